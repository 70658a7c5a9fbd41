//! The endpoints of the v2 API.

pub(super) mod about;
pub(super) mod alarms;
pub(super) mod auth;
pub mod auth_requests;
pub(super) mod backup;
pub(super) mod events;
pub(super) mod fleet;
pub(super) mod followers;
pub(super) mod history;
pub(super) mod hosts;
pub(super) mod idempotency;
pub mod json;
pub(super) mod keys;
pub(super) mod locks;
pub(super) mod long_responses;
pub(super) mod members;
pub(crate) mod multipart;
pub(super) mod nodes;
pub mod params;
pub(super) mod records;
pub(super) mod renewals;
mod secrets;
pub(super) mod sites;
pub(super) mod stats;
pub(super) mod transaction;
pub(super) mod watching;
