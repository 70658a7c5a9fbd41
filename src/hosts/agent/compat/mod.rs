//! Converts what older releases have written.

pub(crate) mod probe;
