//! Commands for users, roles, certificates and secrets.

pub(super) mod auth;
mod browser;
pub(super) mod certificates;
pub(super) mod role;
pub(super) mod secret;
pub(super) mod tls;
pub(super) mod user;
