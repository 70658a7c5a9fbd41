//! The released items of `oxetcd::hook`.

pub use oxetcd_hookfile::compat::{KEYS, KeyDoc, TEMPLATE_KEYS};
pub use oxetcd_hookfile::schema::file::{Hook, Problem, ProblemKind, parse};
pub use oxetcd_hookfile::schema::keys::HookKind;
pub use oxetcd_template::sandbox::enable_template_sandbox;
