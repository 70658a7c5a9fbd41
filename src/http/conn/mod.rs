//! Connections and worker threads.

pub(super) mod accept;
pub(super) mod activity;
mod authority;
pub(super) mod balance;
mod http2;
pub(super) mod interrupts;
pub(super) mod policy;
pub(super) mod protocols;
pub(super) mod serve;
pub(super) mod source;
pub(super) mod unix;
pub(super) mod workers;
