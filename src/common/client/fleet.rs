//! The view of all hosts, and the followers of an announcement.

use oxetcd_base::api::Api;
use oxetcd_fleet::report::view::FleetView;
use oxetcd_fleet::report::{FLEET_PATH, FOLLOWERS_PATH, FollowerProgress};

use super::{Client, Request};

/// The failure to read the view.
#[derive(Debug, thiserror::Error)]
pub enum FleetError {
    #[error(
        "only root may read the reports of the hosts: run this as root on a member, or with --username root"
    )]
    Denied,
    #[error("this server has no reports of hosts: it is not oxetcd, or its release is too old")]
    Unsupported,
    #[error(transparent)]
    Unreachable(#[from] super::Error),
    #[error("{0}")]
    Other(String),
}

#[doc(hidden)]
impl Client {
    /// Reads the view of all hosts.
    pub async fn read_fleet(&self) -> Result<FleetView, FleetError> {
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

    /// Waits for less than a second until all followers of a key have applied its changes up to `index`, and returns
    /// those that have not.
    ///
    /// # Errors
    ///
    /// [`FleetError::Unsupported`] from  another kind of server, and [`FleetError::Denied`] unless the
    /// caller may write the key. After any other error, a retry may succeed.
    pub async fn wait_for_followers(
        &self,
        api: Api,
        key: &str,
        index: u64,
    ) -> Result<FollowerProgress, FleetError> {
        let api = api.name();
        let key = String::from_iter(form_urlencoded::byte_serialize(key.as_bytes()));
        let path = format!("{FOLLOWERS_PATH}?api={api}&key={key}&index={index}");

        let response = self.send(&Request::page(&path)).await?;
        match response.status {
            200 => serde_json::from_slice(&response.body).map_err(|_| FleetError::Unsupported),
            401 | 403 => Err(FleetError::Denied),
            408 | 429 | 500 | 502..=504 => Err(FleetError::Other(response.to_error().to_string())),
            _ => Err(FleetError::Unsupported),
        }
    }
}
