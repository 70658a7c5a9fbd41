//! The lifecycle of a member: bootstrap, membership changes, backup and restore.
//!
//! - `bootstrap`: from the options and the data directory to a member or a standby.
//! - `membership`: joining, leaving, and the other requests between members.
//! - `diagnosis`: the checks of a running cluster, for `etcdctl doctor` and the console.
//! - `migrate`: brings the data of an earlier release to a cluster version that serves.
//! - `backup`: from the file of a backup to a data directory.
//! - `folders`: the steps on a data directory that `bootstrap` and `migrate` share.
//! - `replay`: applies a log to a store, outside a running member.
//! - `upstream`: readers of etcd's files.

pub mod backup;
pub mod bootstrap;
pub mod diagnosis;
mod folders;
pub mod membership;
pub mod migrate;
mod replay;
pub mod upstream;
