//! The additional reconciliation steps of a site's hook.
//!
//! - `announcer` starts and stops the service's announcer, without restarting the service.
//! - `health` adapts the health check to a turn.
//! - `overwrite` protects the files that no hook has written, and `replaceable` has the exceptions.
//! - `modes` applies `default-mode`.
//! - `preflight` refuses a unit that cannot start.
//! - `switch` reverses a failed switch to another unit.
//! - `passed` records a successful change.
//! - `in_place` repairs drift without a restart, and `starts` notices the next restart.
//!
//! A *balancer* is a hook whose templates list instances. Its edits take turns, and are rendered
//! with the instances in its state file. It *follows* other instances without a turn, by rendering
//! the inputs of its installed files again.
//!
//! - `inputs` keeps and renders those inputs.
//! - `instances` watches the announcements.
//! - `balancer` has the state of following, and `follow` has its steps.
//! - `rebuild` keeps the instances that have yet to appear in a new cluster.
//! - `leaving` follows while a removed balancer waits for its retirement.

mod announcer;
pub(super) mod balancer;
mod follow;
mod health;
pub(super) mod in_place;
pub(super) mod inputs;
pub(super) mod instances;
pub(super) mod leaving;
pub(super) mod modes;
pub(super) mod overwrite;
mod passed;
mod preflight;
mod rebuild;
pub(super) mod replaceable;
pub(super) mod starts;
mod switch;
