//! Predicts what applying a site does on each host.
//!
//! The plan has no model of its own. It parses and renders the stored and the new hooks with the code
//! that hosts use, and compares the results.
//!
//! - `planner` compares the two versions of each service, and `model` has its result.
//! - `binding` matches the site's targets with the cluster's hosts.
//! - `support` names the hosts that are too old for a service.
//! - `secrets` merges the supplied secrets with the stored ones.
//! - `version` parses a site's keys, and `rendering` renders a service for one host, within the site's `budget`.
//! - `inspection` checks the rendered files, and `modes` the modes that hosts have kept.
//! - `harms` makes errors of the findings that would harm a service that changes.
//! - `delivery` checks that secrets reach their programs unaltered, and stay private.
//! - `survey` renders services whether or not they change.
//! - `effect` compares two renderings, and `diff` formats the difference of a file.
//! - `secret_files` compares the files that use a secret, if necessary by their `template_inputs`.
//! - `secret_faults` tells the mistakes of a template from the effects of placeholders.
//! - `former_values` hides the public values that become secrets, and `copies` those that stay public.
//! - `order` and `after` find the waits, and the balancers that follow.
//! - `batches` describes the hosts that change side by side.
//! - `addresses` compares the addresses of the site file with the cluster.
//! - `takeover` refuses the renames and adoptions that need an apply of their own.
//! - `offline` renders without a cluster.

mod addresses;
mod after;
mod batches;
mod binding;
mod budget;
mod copies;
mod delivery;
mod diff;
mod effect;
mod former_values;
mod harms;
mod inspection;
mod model;
mod modes;
mod offline;
mod order;
mod outages;
mod planner;
mod rendering;
mod secret_faults;
mod secret_files;
mod secrets;
mod support;
mod survey;
mod takeover;
mod template_inputs;
mod units;
mod version;

#[cfg(test)]
mod harm_tests;
#[cfg(test)]
mod secrecy_tests;
#[cfg(test)]
mod tests;

pub use binding::list_missing;
pub use model::{
    Action, CommandKind, FileChange, Plan, PlanInput, PlannedCommand, RightsChange, ServiceChange,
};
pub use modes::warn_of_kept_modes;
pub use offline::render_site;
pub use planner::plan;
