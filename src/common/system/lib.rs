pub mod compat;
pub mod config;
pub mod host;
pub mod limits;
pub mod net;
