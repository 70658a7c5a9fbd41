//! Implements the template language, which turns a template and a snapshot of keys into text. It
//! knows nothing of hooks or files.
//!
//! - `watched` describes the watched keys, reads them, and holds their snapshot.
//! - `engine` renders a template, and `sandbox` runs the engine in a child process.
//! - `readers` provides the functions that read keys, and `host` provides the `host` variable.
//! - `filters`, `quote` and `ansible` provide the filters, and `confd` provides confd's functions.
//! - `pattern` matches keys against globs.
//! - `site` has the variables of a site's service.
//! - `source` and `lint` inspect a template before it runs.
//! - `defects` refuses the constructs that MiniJinja would render wrongly.
//! - `text` converts values to text.
//! - `trace` finds the key that caused an error, and `usage` lists the keys that a template has used.

pub(crate) mod ansible;
pub mod confd;
mod defects;
pub mod engine;
pub(crate) mod filters;
pub mod host;
pub mod lint;
mod pattern;
pub mod quote;
pub(crate) mod readers;
pub mod sandbox;
pub mod site;
pub mod source;
pub mod text;
pub(crate) mod trace;
pub mod usage;
pub mod watched;
