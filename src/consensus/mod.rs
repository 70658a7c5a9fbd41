//! Raft, and the one task that runs it.
//!
//! This level is the interface: [`Handle`] for requests, [`Input`] for the driver, [`AppliedState`] for readers.
//!
//! - `core`: the Raft logic, without I/O.
//! - `pending`: requests and work that wait.
//! - `driver`: the task that runs the core, and the WAL thread.
//! - `adapter`: glue for the raft crate, whose types stay inside this module.

mod adapter;
mod answer;
mod applied_state;
mod backup;
pub mod change;
pub mod core;
pub mod driver;
mod error;
pub mod handle;
pub mod input;
pub mod message;
mod metrics;
mod pending;
pub mod settings;
mod v3;

pub use self::core::clock;
pub use self::core::snapshot_schedule;
pub use self::driver::outbox;
pub use self::driver::start;
pub use answer::{Position, Refused, Written};
pub use applied_state::{AppliedState, DiskStatus, RaftStatus, Role};
pub use backup::Backup;
pub use change::Change;
pub use driver::start::{Running, Start};
pub use driver::submissions::{run_batcher, run_batcher as submit_together};
pub use driver::wakes::Wakes;
pub use driver::wal_thread::{commit, gather};
pub use driver::{End, wall_clock};
pub use error::{DriverError, StartError};
pub use handle::Handle;
pub use input::{Input, Inputs, LiveWatch, StartedWatch, WatchRest};
pub use metrics::Metrics;
pub use pending::member_changes::command_of;
pub use settings::Settings;
pub(crate) use v3::StopDelay;
#[doc(hidden)]
pub use v3::{V3Write, V3Written};
