pub mod access;
pub mod api;
pub mod cluster;
mod compat;
pub mod metrics;
pub mod proto;
pub mod util;
pub mod yaml;
