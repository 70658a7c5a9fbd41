//! Raft, and the one task that runs it.
//!
//! In reading order: `input` is what the driver receives and `answer` how requests are answered; `handle`
//! is the way in for requests, which `submissions` sends, `wakes` the way back, and `applied_state` what
//! every task may read.
//! `driver` is the task, with its `timer`, `core` what it runs, `wal_thread` the owner of the log on disk.
//!
//! `core` is built from `pending_writes`, `pending_reads`, `subscriptions` and `member_changes` (the
//! requests that wait), `change` (what a membership change requires), `apply` (committed entries into the
//! store), `pending_ready` (what waits for the disk), `snapshot_schedule` (when a snapshot is due),
//! `hashes`, `clock` and `raft_log`. `message_check` keeps impossible messages from it, `metrics` is what all of them
//! measure, `backup` a snapshot for a client. `convert` keeps the raft crate's types out of all other rooms.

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

pub use self::core::clock;
pub use self::core::snapshot_schedule;
pub use self::driver::outbox;
pub use self::driver::start;
pub use answer::{Position, Refused, Written};
pub use applied_state::{AppliedState, DiskStatus, RaftStatus, Role};
pub use backup::Backup;
pub use change::Change;
pub use driver::start::{Running, Start};
pub use driver::submissions::submit_together;
pub use driver::wakes::Wakes;
pub use driver::wal_thread::{commit, gather};
pub use driver::{End, wall_clock};
pub use error::{DriverError, StartError};
pub use handle::Handle;
pub use input::{Input, Inputs, LiveWatch, StartedWatch, WatchRest};
pub use metrics::Metrics;
pub use pending::member_changes::command_of;
pub use settings::Settings;
