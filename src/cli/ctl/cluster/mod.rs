//! Commands that administer the cluster: its members and settings, `health`, `backup` and `security`, and also the
//! `console` and the `demo`.

pub(super) mod alarm;
pub(super) mod backup;
pub(super) mod config;
pub(super) mod console;
pub(super) mod demo;
pub(super) mod discovery;
pub(super) mod health;
pub(super) mod member;
pub(super) mod members;
pub(super) mod recover;
pub(super) mod security;
pub(super) mod version;
