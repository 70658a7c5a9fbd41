//! The policy of the connections to a port.

use std::sync::Arc;

use tokio::sync::watch;

use crate::http::auth::cors::Cors;
use crate::http::auth::hosts::AllowedHosts;
use crate::http::{Limits, ServerMetrics};

/// The names in certificates whose holders may change the cluster at the peer port.
#[derive(Clone, Debug, Default)]
pub struct PeerNames {
    /// From any host (`-peer-allowed-names`).
    pub allowed: Vec<String>,
    /// The host name or address of this member's peer port: only from this host.
    pub own: String,
}

/// The policy for all requests and connections at a port.
#[derive(Clone)]
pub struct ConnectionPolicy {
    /// The origins that may send requests.
    pub cors: Cors,
    /// By which names the server may be addressed from its own host.
    pub hosts: AllowedHosts,
    /// The certificate names that give rights at the peer port.
    pub peer_names: PeerNames,
    /// Whether the console may send changes.
    pub console_edits: bool,
    /// The limits of one client.
    pub limits: Limits,
    /// When it becomes true, or its sender is dropped, watches and idle connections end.
    pub stop: watch::Receiver<bool>,
    /// The metrics of the server.
    pub metrics: Arc<ServerMetrics>,
}
