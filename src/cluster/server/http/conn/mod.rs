//! Connections and the threads that serve them.

pub(super) mod accept;
pub(super) mod activity;
pub(super) mod balance;
pub(super) mod burst;
mod connection;
mod frames;
mod hpack;
mod http2;
mod http2_requests;
pub(super) mod interrupts;
pub(super) mod listener;
pub(super) mod policy;
pub(super) mod protocols;
mod repair;
pub(super) mod serve;
pub(super) mod source;
pub(super) mod threads;
pub(super) mod unix;
