//! Commands for users, roles, certificates and secrets.

pub(crate) mod auth;
mod browser;
pub(crate) mod certificates;
pub(crate) mod host_add;
pub(crate) mod host_api;
pub(crate) mod host_print;
pub(crate) mod replaced_keys;
pub(crate) mod role;
pub(crate) mod role_ranges;
pub(crate) mod secret;
pub(crate) mod tls;
pub(crate) mod token;
pub(crate) mod user;
