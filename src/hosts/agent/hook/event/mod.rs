//! Runs event hooks and `exec-watch`, which execute a command for each change of the watched keys.

mod catch_up;
mod changes;
pub(super) mod ledger;
pub(super) mod queue;
pub(super) mod relist;
pub(super) mod run;
pub(super) mod saver;
pub(super) mod state;
