//! The view of all hosts.

use super::{Client, Request};
use crate::fleet::report::FLEET_PATH;
use crate::fleet::report::view::View;

/// The failure to read the view.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FleetError {
    #[error(
        "only root may read the reports of the hosts: run this as root on a member, or with --username root"
    )]
    Denied,
    #[error(
        "the release of this member has no reports of hosts: upgrade it, or ask another member"
    )]
    Unsupported,
    #[error(transparent)]
    Unreachable(#[from] super::Error),
    #[error("{0}")]
    Other(String),
}

impl Client {
    /// Reads the view of all hosts.
    pub(crate) async fn read_fleet(&self) -> Result<View, FleetError> {
        let response = self.send(&Request::page(FLEET_PATH)).await?;
        let member = &response.member;
        match response.status {
            200 => serde_json::from_slice(&response.body).map_err(|error| {
                FleetError::Other(format!("{member}: not a list of hosts: {error}"))
            }),
            401 => Err(FleetError::Denied),
            403 => Err(FleetError::Other(response.to_error().to_string())),
            404 => Err(FleetError::Unsupported),
            status => Err(FleetError::Other(format!(
                "{member}: status {status}: {}",
                String::from_utf8_lossy(&response.body)
                    .trim()
                    .escape_debug()
            ))),
        }
    }
}
