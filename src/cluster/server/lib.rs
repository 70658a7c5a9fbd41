//! The servers of `etcd` and `etcd-discovery`.
//!
//! - `server`: binds the ports, and runs a member, a standby or a worker.
//! - `http`: the endpoints of both ports.
//! - `grpc`: the calls of the v3 API.
//! - `service`: the authorized operations to which `http` and `grpc` translate.
//! - `console`: the page for browsers.
//! - `discovery`: the discovery service.
//! - `memory`: returns freed memory to the system.

mod console;
pub mod discovery;
mod grpc;
pub mod http;
mod jwt;
mod memory;
pub mod server;
mod service;
