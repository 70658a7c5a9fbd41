//! The way to the members for root on a host: for an announcer whose daemon has stopped, and for `endpoint health`.

use serde::{Deserialize, Serialize};

/// The endpoint at which the daemon gives root its [`Fallback`].
pub const FALLBACK_PATH: &str = "/v2/local/fallback";

/// The members, and the means to reach them with the rights that root has at the daemon's socket.
/// It has a private key, and so does not implement `Debug`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Fallback {
    /// The client URLs of the members.
    pub members: Vec<String>,
    /// Whether the daemon forwards to these members. Otherwise it is a member itself, and they are the others.
    pub is_forwarding: bool,
    /// The host's own credentials, if it uses managed TLS.
    pub credentials: Option<String>,
}
