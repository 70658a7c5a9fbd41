//! Decides whether a change is in force.
//!
//! The leader records an outcome for each change. A job, such as `etcdctl apply`, needs more than
//! that: its file has values from other changes too, and its site has services that it does not
//! touch. [`decide`] turns the job's observations into a verdict, or names the observation that it
//! lacks. The client makes that observation, records it, and asks again. So the rules run in the
//! client.
//!
//! - `job` says what a command waits for, and `observations` holds what it has seen so far.
//! - `rules` decides the verdict of a job.
//! - `change` has the verdicts, and the rule for one change, which the history and the status use too.
//! - `keys` turns the hosts' confirmations into results, for a job whose keys have no outcome.
//! - `values` and `instances` have the rules for replaced values and for the instances of a site.

mod change;
mod instances;
mod job;
mod keys;
mod observations;
mod rules;
#[cfg(test)]
mod tests;
mod values;

pub use self::change::{ChangeFault, ChangeVerdict, list_exceptions};
pub use self::instances::{AwaitedInstances, INSTANCE_GRACE, REPORT_DELAY, list_down};
pub use self::job::{ChangeRole, Goal, Job, Question, list_lagging_at_start};
pub use self::keys::{
    AwaitedKeys, KeysProgress, KeysVersion, Reversal, awaits_retry, has_halted_by_loss,
};
pub use self::observations::JobObservations;
pub(crate) use self::rules::{RESTART_GRACE, RETRY_GRACE};
pub use self::rules::{decide, find_decisive_change, judge_keys};
pub use self::values::ValueLoss;
