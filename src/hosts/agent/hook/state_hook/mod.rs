//! Runs one state hook, which renders files from keys and runs one command for any number of changes.
//!
//! - `run` has the main loop, and `schedule` decides when the hook acts. `whole` asks the cluster
//!   whether a change may skip the delay, and `settled` holds back the keys that may not. `sole_key`
//!   recognizes a hook that has no further write to wait for.
//! - `executor` carries out the tasks of the hook's state machine, such as asking for a turn.
//! - `revert` repeats `prepare` after a reverted change.
//! - `once` and `preview` support one-off commands such as `etcdctl hook write`.
//! - `warnings` and `service_names` find probable mistakes in the hook's settings.
//!
//! A change passes through these folders:
//!
//! 1. `keys` provides a consistent snapshot of the hook's keys.
//! 2. `render` turns that snapshot into file contents.
//! 3. `install` checks the files, replaces them, runs the command, and rolls back after a failure.
//! 4. `record` saves the result in the state directory.
//!
//! A hook that has `verify`, rolls back or takes turns is called *guarded*. A guarded hook also saves
//! its progress between steps.

mod executor;
pub(crate) mod once;
pub(crate) mod preview;
mod revert;
pub(crate) mod run;
mod schedule;
mod service_names;
mod settled;
mod sole_key;
mod warnings;
mod whole;
