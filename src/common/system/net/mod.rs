//! Connections to other hosts: [`connect()`] opens one, TLS included, and [`staggered_race`] tries several
//! hosts at once. [`links`] is the TLS of links between members.

mod certificate;
mod connect;
mod dated;
pub mod explain;
pub mod exposure;
mod generated;
mod go_chain;
mod guarded;
pub mod http;
pub mod links;
pub mod liveness;
pub mod managed;
pub mod names;
pub mod pem;
mod pinned;
pub mod pool;
mod proxy;
mod race;
mod reach;
mod restricted;
pub mod roles;
mod stream;
mod thread;
pub mod tls;
mod tls_failures;
mod validity;
pub mod watch;

pub use certificate::{common_name, is_for_name};
pub use connect::{
    ConnectError, ConnectOptions, Duplex, connect, connect_tcp, open_duplex, open_for_http2,
};
pub use guarded::Guarded;
pub use proxy::ProxyRule;
pub use race::{find_responsive, staggered_race};
pub use reach::check_reach;
pub use stream::Stream;
pub use thread::RuntimeThread;
pub use validity::Expiry;
