//! Implements confd's functions, which a template calls after its conversion from Go's syntax.
//!
//! - `view` has the functions that read keys, and `library` has the others.
//! - `format` and `value` follow Go's rules for printing and for types.

pub mod format;
mod library;
mod value;
mod view;

pub(super) use view::add as add_functions;
