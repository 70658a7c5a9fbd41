//! The additional installation steps of a site's hook.
//!
//! - `announcer` starts and stops the service's announcer, without restarting the service.
//! - `health` adapts the health check to a turn.
//! - `overwrite` protects the files that no hook has written, and `replaceable` has the exceptions.
//! - `modes` applies `default-mode`.
//! - `preflight` refuses a unit that cannot start.
//! - `switch` reverses a failed switch to another unit.
//! - `passed` records a successful change.
//! - `in_place` repairs drift without a restart, and `starts` notices the next restart.

mod announcer;
mod health;
pub(crate) mod in_place;
pub(crate) mod modes;
pub(crate) mod overwrite;
mod passed;
mod preflight;
pub(crate) mod replaceable;
pub(crate) mod starts;
mod switch;
