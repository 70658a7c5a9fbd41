//! The differences of older cluster versions. A member serves at version 10 too, and replays and raises the data of lower
//! ones first. It must get exactly the results that the old release got, so nothing about an old version may change.
//!
//! - `features`: the table of the commands that each version refuses. `access` has those about users and roles.
//! - `rules`: the table of the rules that change the result of an accepted command.
//! - `layout`: the parts that each version's image lacks.
//! - `rollouts`: the rollouts and drains of versions 4 and 5.
//! - `upgrade`: the conversion of the state at a raise.

mod access;
mod features;
mod layout;
pub(crate) mod rollouts;
mod rules;
mod upgrade;

pub(crate) use features::Feature;
pub(crate) use layout::Layout;
pub(crate) use rules::Rule;
