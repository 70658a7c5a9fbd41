//! The migration of a member's data from an earlier release.

pub(crate) mod first_release;
