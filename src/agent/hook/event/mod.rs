//! Event hooks: one command for each change.

mod catch_up;
mod changes;
pub(super) mod ledger;
pub(super) mod queue;
pub(super) mod relist;
pub(super) mod run;
pub(super) mod saver;
pub(super) mod state;
