//! Connections to other hosts: [`connect()`] opens one, TLS included, and [`staggered_race`] tries several
//! hosts at once. [`links`] is the TLS of links between members.

#[cfg(test)]
#[path = "../../tests/daemon/authority.rs"]
#[allow(dead_code, unreachable_pub, reason = "the daemon's tests use it too")]
pub(crate) mod authority;
mod certificate;
mod connect;
mod dated;
pub(crate) mod explain;
pub(crate) mod exposure;
mod generated;
mod go_chain;
mod guarded;
pub(crate) mod http;
pub mod links;
pub(crate) mod liveness;
pub(crate) mod managed;
pub(crate) mod pem;
mod pinned;
pub(crate) mod pool;
#[cfg(test)]
#[path = "../../tests/daemon/ports.rs"]
#[allow(unreachable_pub, reason = "the daemon's tests use it too")]
pub(crate) mod ports;
mod proxy;
mod race;
mod restricted;
pub(crate) mod roles;
mod stream;
mod thread;
pub mod tls;
mod tls_failures;
mod validity;
pub(crate) mod watch;

pub use certificate::{common_name, is_for_name};
pub use connect::{ConnectError, ConnectOptions, connect, connect_tcp};
pub(crate) use connect::{Duplex, open_duplex};
pub use guarded::Guarded;
pub(crate) use proxy::ProxyRule;
pub use race::staggered_race;
pub use stream::Stream;
pub use thread::RuntimeThread;
pub(crate) use validity::Expiry;
