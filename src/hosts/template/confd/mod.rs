//! Converts confd's templates from Go's syntax, and implements the functions that they then call.
//!
//! - `conversion` translates a template to Jinja.
//! - `view` has the functions that read keys, and `library` has the others.
//! - `format` and `value` follow Go's rules for printing and for types.

pub mod conversion;
mod format;
mod library;
mod value;
mod view;

pub(super) use view::add as add_functions;
