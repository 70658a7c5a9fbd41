//! Putting rendered files into effect.
//!
//! `guard` carries out what `rollout::Machine` decides, with the steps in `trial`. `apply` runs the `file_checks` and replaces
//! the files. `activate` then drives the turn, with its `observer`, its `process` and the `withheld` services.
//! `deferred` has the disk work that can wait until after the command.

pub(crate) mod activate;
pub(crate) mod apply;
pub(crate) mod deferred;
pub(crate) mod file_checks;
pub(crate) mod guard;
pub(crate) mod observer;
pub(crate) mod process;
pub(crate) mod trial;
pub(crate) mod withheld;
