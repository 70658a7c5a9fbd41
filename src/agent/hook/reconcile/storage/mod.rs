//! The persistent state of a state hook.
//!
//! `record` is the state file, `origin` names the cluster, and `registration` notes the rollout. `backup`, `good` and `unchecked`
//! keep earlier versions of the rendered files, and `lineage` chooses the version for a rollback. `claim` gives each file one
//! writer, and `drift` finds the edits of other programs.

pub(crate) mod backup;
pub(crate) mod claim;
pub(crate) mod drift;
pub(crate) mod good;
pub(crate) mod lineage;
pub(crate) mod origin;
pub(crate) mod record;
pub(crate) mod registration;
pub(crate) mod unchecked;
