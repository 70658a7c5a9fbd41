//! A client of the v3 API, over gRPC: for oxetcd, for etcd 3.3 and later, and for its `grpc-proxy`.
//!
//! [`Client::call`] makes one call, [`Client::range_all`] reads a long range at one revision, and a [`Watch`] delivers every event from
//! a revision on. They use the endpoints and the credentials of [`Client`].

mod call;
mod channel;
mod error;
mod grpc;
mod login;
mod range;
mod range_stream;
mod responses;
mod table;
mod transport;
mod watch;

pub use super::connection::MessageLimits;
pub(super) use channel::Channels;
pub use error::Error;
pub(super) use login::Login;
pub use range::prefix_end;
pub use range_stream::RangeStream;
pub use table::Call;
pub use watch::{Watch, WatchEvent};

#[cfg(doc)]
use super::Client;

/// Returns whether a response of `/version` is that of etcd 3.
pub fn is_etcd_3(version: &[u8]) -> bool {
    let json: serde_json::Value = serde_json::from_slice(version).unwrap_or_default();
    json["etcdserver"]
        .as_str()
        .is_some_and(|number| number.starts_with("3."))
}
