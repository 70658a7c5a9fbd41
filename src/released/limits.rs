//! The released items of `oxetcd::limits`.

pub use oxetcd_system::limits::{
    Budget, Client, Exceeded, Limit, Resource, Share, Usage, client_port, monitoring_port,
    peer_port, raise_open_files,
};
