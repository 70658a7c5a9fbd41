//! The functions that open a member's data with a released configuration.

use oxetcd_store::HistoryLimits;
use oxetcd_system::compat::member::Config;
use oxetcd_system::config::MemberConfig;
use oxetcd_system::host::Failure;

use crate::bootstrap::local::to_history_limits;
use crate::bootstrap::{self, Started, TokenDirectory};
use crate::membership::PeerAccess;

/// Opens the data directory, and founds a cluster, joins one, restarts, or stands by.
pub async fn start(
    config: &Config,
    urls: (String, String),
    access: &PeerAccess,
    tokens: Option<&TokenDirectory>,
) -> Result<Started, Failure> {
    bootstrap::start_host(&config.clone().into(), urls, access, tokens).await
}

/// Returns the limits of the store's history.
pub fn history_limits(config: &Config) -> HistoryLimits {
    to_history_limits(&MemberConfig::from(config.clone()))
}
