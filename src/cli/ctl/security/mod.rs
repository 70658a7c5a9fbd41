//! Commands for users, roles, certificates and secrets.

pub(super) mod auth;
mod browser;
pub(super) mod certificates;
pub(super) mod host_add;
pub(super) mod host_api;
pub(super) mod host_print;
pub(super) mod replaced_keys;
pub(super) mod role;
pub(super) mod role_ranges;
pub(super) mod secret;
pub(super) mod tls;
pub(super) mod token;
pub(super) mod user;
