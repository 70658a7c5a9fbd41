//! Judges the health of a site's service, for announcers, turns and `etcdctl site probe`.
//!
//! - `tracker` judges the units and their crashes, and then calls `port`.
//! - `port` checks the port by HTTP, or leaves it to `tcp`.
//! - `http` makes one request.
//! - `tcp` checks a port by its listening socket, or by a connection.
//! - `fault` says why a check has failed.
//!
//! None of this starts a process. The caller runs the user's `health` command, in its own sandbox.

mod fault;
mod http;
mod port;
mod tcp;
mod tracker;

pub use self::fault::{HealthFault, to_health_command};
pub(crate) use self::tcp::TcpCheck;
pub use self::tracker::HealthTracker;
pub(crate) use self::tracker::count_restarts;
