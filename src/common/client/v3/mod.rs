//! A client of the v3 API, over its JSON gateway or gRPC, for members of this project and for etcd 3.4 and later.
//!
//! [`Client::call`] makes one call, [`Client::range_all`] reads a long range at one revision, and a [`Watch`] delivers every event from
//! a revision on. They use the endpoints, connections and redirects of [`Client`].

mod call;
mod error;
mod grpc;
mod login;
mod range;
mod responses;
mod table;
mod watch;

pub use super::connection::MessageLimits;
pub use error::Error;
pub(super) use login::Login;
pub use range::prefix_end;
pub use table::Call;
pub use watch::{Watch, WatchEvent};

#[cfg(doc)]
use super::Client;

/// The prefix of all paths of the gateway.
pub(super) const PREFIX: &str = "/v3/";

/// The path of a watch.
pub(super) const WATCH: &str = "/v3/watch";

/// The path of the call whose body has the password.
pub(super) const AUTHENTICATE: &str = "/v3/auth/authenticate";

/// Returns whether a response of `/version` is that of etcd 3.
pub fn is_etcd_3(version: &[u8]) -> bool {
    let json: serde_json::Value = serde_json::from_slice(version).unwrap_or_default();
    json["etcdserver"]
        .as_str()
        .is_some_and(|number| number.starts_with("3."))
}
