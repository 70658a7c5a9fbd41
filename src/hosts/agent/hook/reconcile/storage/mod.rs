//! Stores what a state hook must remember across restarts.
//!
//! - `record` is the state file, which says what was last applied. `site` is its part for sites.
//! - `origin` records which cluster the keys came from.
//! - `registration` records which rollout the hook has joined.
//! - `backup`, `good` and `unchecked` keep earlier versions of the rendered files.
//! - `lineage` chooses the version that a rollback restores.
//! - `claim` prevents two hooks from writing the same file, and `declared` knows whose file it is.
//! - `inheritance` carries over the state of a renamed hook.
//! - `refusal` keeps the difference of a file that a site may not overwrite.
//! - `drift` detects edits by other programs, and `attributes` restores modes and owners.

pub(crate) mod attributes;
pub(crate) mod backup;
pub(crate) mod claim;
pub(crate) mod declared;
pub(crate) mod drift;
pub(crate) mod good;
pub(crate) mod inheritance;
pub(crate) mod lineage;
pub(crate) mod origin;
pub(crate) mod record;
pub(crate) mod refusal;
pub(crate) mod registration;
pub(crate) mod site;
pub(crate) mod unchecked;
