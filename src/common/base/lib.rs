//! The types and rules that all programs share.
//!
//! - `cluster`: members, and the rules for joining and leaving.
//! - `access`: callers, users and roles, and the rights that a request needs.
//! - `api`: the choice between the v2 and the v3 API.
//! - `secrecy`: the rule for which values are secret.
//! - `proto`: the messages of the v3 API.
//! - `metrics`: the table of metrics, and the formats of Prometheus.
//! - `yaml`: YAML with positions.
//! - `util`: utilities for text, time and files.

pub mod access;
pub mod api;
pub mod cluster;
pub mod metrics;
pub mod proto;
pub mod secrecy;
pub mod util;
pub mod yaml;
