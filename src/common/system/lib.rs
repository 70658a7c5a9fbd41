//! The interface between a program and the operating system.
//!
//! - `config`: from flags, variables and a file to a validated configuration.
//! - `host`: signals, systemd, logging, exit statuses, and atomic replacement of files.
//! - `net`: connections to other hosts, and TLS.
//! - `limits`: what the clients of a port may use at the same time.

pub mod config;
pub mod host;
pub mod limits;
pub mod net;
