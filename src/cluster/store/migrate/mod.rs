//! The stored data of cluster versions below 9, which a member replays and raises before it serves clients. A replay must
//! give exactly the results that the old release gave, so nothing here may change.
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
