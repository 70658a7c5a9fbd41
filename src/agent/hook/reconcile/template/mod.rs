//! The template language. It turns a template and a snapshot of keys into text, and knows nothing of hooks or files.
//!
//! The `sandbox` runs the `engine` in a child process. `readers` has the functions that read keys, `filters`, `quote` and
//! `ansible` have the filters, and `host` is the variable of that name. `source` and `lint` inspect a template before it runs,
//! `text` prints values, and `trace` names the key behind an error.

pub(crate) mod ansible;
pub(crate) mod engine;
pub(crate) mod filters;
pub(crate) mod host;
pub(crate) mod lint;
pub(crate) mod quote;
pub(crate) mod readers;
pub(crate) mod sandbox;
pub(crate) mod source;
pub(crate) mod text;
pub(crate) mod trace;
