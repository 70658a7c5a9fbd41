//! Stores what a hook must remember across restarts, and compares it with the hook's present state.
//!
//! What was applied:
//!
//! - `state_file` says what a state hook last applied. `site` is its part for sites.
//! - `adaptation` updates it for edited settings, and `error` has the reasons why it cannot be used.
//! - `origin` records which cluster the keys came from.
//! - `access` records the modes of files that have no `mode`, and keeps secrets out of public ones.
//! - `registration` records which rollout the hook has joined.
//! - `owned` records which paths the hook has created, and decides which to prune.
//! - `inheritance` carries over the state of a renamed hook, and `migrate` converts that of an earlier release.
//!
//! What a rollback restores:
//!
//! - `backup`, `good` and `unchecked` keep earlier versions of the rendered files.
//! - `lineage` chooses the version that a rollback restores.
//! - `release` keeps the permanent keys that last passed, and `facts` the expiring keys that were last installed.
//! - `balancer_release` keeps the release of a balancer, in the form that identifies its version.
//! - `volatile` keeps off the disk what a hook writes to a tmpfs.
//! - `refusal` keeps the difference of a file that a site may not overwrite.
//!
//! What has changed since:
//!
//! - `drift` and `signature` detect edits by other programs, and `attributes` restores modes and owners.
//! - `edits` has the digests that reveal edited settings, and `versions` compares a hook's definition
//!   with the last one that passed.
//! - `undo` recognizes a change that undoes another.
//! - `writes` knows for which keys each file was last written.
//!
//! Who may write:
//!
//! - `lock_file` keeps two processes from using one state file.
//! - `claim` prevents two hooks from writing the same file, and `declared` knows whose file it is.

pub(crate) mod access;
mod adaptation;
pub(crate) mod attributes;
pub(crate) mod backup;
pub(crate) mod balancer_release;
pub(crate) mod claim;
pub(crate) mod declared;
pub(crate) mod drift;
mod edits;
pub(crate) mod error;
pub(crate) mod facts;
pub(crate) mod good;
pub(crate) mod inheritance;
pub(crate) mod lineage;
pub(crate) mod lock_file;
pub(crate) mod migrate;
pub(crate) mod origin;
pub(crate) mod owned;
pub(crate) mod refusal;
pub(crate) mod registration;
pub(crate) mod release;
mod signature;
pub(crate) mod site;
pub(crate) mod state_file;
pub(crate) mod unchecked;
pub(crate) mod undo;
mod versions;
pub(crate) mod volatile;
pub(crate) mod writes;
