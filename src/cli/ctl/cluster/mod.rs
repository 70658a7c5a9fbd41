//! Commands that administer the cluster.

pub(super) mod alarm;
pub(super) mod config;
pub(super) mod discovery;
pub(super) mod member;
pub(super) mod recover;
pub(super) mod version;
