//! The meaning of a hook, apart from running it.
//!
//! - `schema` parses and validates hook definitions.
//! - `wanted` describes what each path of a hook should be.
//! - `render` passes a hook's templates to the sandbox, and `copies` adds the paths that are not templates.
//! - `site` finds the variables and secrets of a site's service.
//! - `offline` renders a hook from keys in memory.
//! - `steps` finds the commands that an edit of a hook makes necessary.
//! - `path_claims` finds the paths that cannot exist together.
//! - `units` relates paths to the units of systemd, and `unit_calls` finds the units that a command names.
//! - `loaded_units` lists the units that a hook restarts or reloads.
//! - `leftovers` describes the files that stay when no hook names them any more.
//! - `announce_settings` and `reboot_window` have the agent's other settings, which a cloud-config also sets.

pub mod announce_settings;
pub mod copies;
pub mod leftovers;
pub mod loaded_units;
pub mod offline;
pub mod path_claims;
pub mod reboot_window;
pub mod render;
pub mod schema;
pub mod site;
pub mod steps;
pub mod unit_calls;
pub mod units;
pub mod wanted;

#[cfg(test)]
mod tests;
