//! Runs Raft in a single task, called the driver.
//!
//! Other modules send requests through a [`Handle`], and read the store through [`AppliedState`].
//! The driver receives its work as `DriverInput`s.
//!
//! - `core`: the Raft logic, without I/O.
//! - `executor`: the execution of committed commands.
//! - `pending`: requests and work that have not completed yet.
//! - `driver`: the task that runs the core, and the WAL thread.
//! - `adapter`: glue for the raft crate, whose types stay inside this module.

mod adapter;
mod applied_state;
pub mod authorship;
mod backup;
pub mod change;
mod change_logger;
pub mod core;
pub mod driver;
mod error;
mod executor;
pub mod handle;
pub mod input;
pub mod message;
mod metrics;
mod operation_counts;
mod pending;
mod response;
pub mod settings;
mod shared;

pub use applied_state::{AppliedState, DiskStatus, RaftStatus, Role};
pub use backup::Backup;
pub use change::ClusterChange;
pub use driver::start::{Running, Start};
pub use driver::submissions::run_batcher;
pub use driver::wakes::Wakes;
pub use driver::wal_thread::{commit, gather, make_space};
pub use driver::{End, wall_clock};
pub use error::{DriverError, StartError};
pub use executor::{EntryJob, ExecutedEntry};
pub use handle::{Handle, StopDelay, watch_key_changes, watch_leadership};
pub use input::{DriverInput, InputSender, LiveWatch, LoadStore, StartedWatch, WatchRest};
pub use metrics::Metrics;
pub use pending::member_changes::{command_of, follow_membership};
pub use response::{Position, Refused, Responder, V2Written, V3Written};
pub use settings::Settings;
