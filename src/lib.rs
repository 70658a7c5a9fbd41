//! oxetcd: etcd 0.4, replicated by Raft, with every acknowledged write durable.
//!
//! The library behind `etcd`, `etcdctl`, `etcd-cloudinit` and `etcd-discovery`. [`server`] runs a member: [`http`]
//! translates requests, [`consensus`] replicates them, [`wal`] makes them durable, and [`store`] applies them. [`client`]
//! is the client of the API.
//!
//! `docs/development/architecture.md` has the map of the modules, their layers and the invariants.

pub mod access;
mod backoff;
pub mod backup;
pub mod bootstrap;
pub mod client;
pub mod cloud_config;
pub mod cluster;
mod compat;
pub mod config;
pub mod consensus;
pub mod console;
pub mod ctl;
pub mod discovery;
mod grpc;
pub mod hook;
pub mod host;
pub mod http;
pub mod limits;
pub mod membership;
pub mod metrics;
pub mod net;
mod plural;
mod proto;
pub mod server;
mod service;
pub mod store;
pub mod transport;
mod user_file;
pub mod wal;
mod yaml;

// The simulated disk in tests/ names this crate as a dependency would; the unit tests include it.
#[cfg(test)]
extern crate self as oxetcd;
