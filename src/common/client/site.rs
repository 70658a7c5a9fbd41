//! Reads the hooks, the keys and the hosts of a site.

use serde::de::DeserializeOwned;

use oxetcd_fleet::history::RefusedChange;
use oxetcd_fleet::services::view::{SERVICES_PATH, ServiceView};
use oxetcd_fleet::site::{REFUSED_DIFF_PATH, SITES_PATH, SiteHooks, SiteStatus, StoredSite};

use super::{Client, HookKeysError, RecordError, Request, records};

#[doc(hidden)]
impl Client {
    /// Fetches the hooks that `site` assigns to this host, over a verified connection. Linearizable.
    pub async fn fetch_site_hooks(&self, site: &str) -> Result<SiteHooks, HookKeysError> {
        self.fetch_verified(&format!("site={}", encode(site))).await
    }

    pub async fn fetch_site_status(&self, site: &str) -> Result<SiteStatus, RecordError> {
        self.fetch_about_site(&format!("{SITES_PATH}{}", encode(site)))
            .await
    }

    pub async fn fetch_service_view(&self, site: &str) -> Result<ServiceView, RecordError> {
        self.fetch_about_site(&format!("{SERVICES_PATH}?site={}", encode(site)))
            .await
    }

    /// Fetches the keys of `site` that the caller may read. Linearizable.
    pub async fn fetch_site_keys(&self, site: &str) -> Result<StoredSite, RecordError> {
        self.fetch_about_site(&format!("{SITES_PATH}{}/keys", encode(site)))
            .await
    }

    /// Fetches the diff of the files that `host` last refused to overwrite. Needs root.
    pub async fn fetch_refused_diff(&self, host: &str) -> Result<Option<String>, RecordError> {
        self.fetch_about_site(&format!("{REFUSED_DIFF_PATH}?host={}", encode(host)))
            .await
    }

    async fn fetch_about_site<T: DeserializeOwned>(&self, target: &str) -> Result<T, RecordError> {
        let response = self.send_repeatedly(Request::page(target)).await?;
        if !response.is_success()
            && let Ok(RefusedChange { message, .. }) = serde_json::from_slice(&response.body)
        {
            return Err(RecordError::Refused(message));
        }

        match records::parse(&response) {
            Err(error) if error.is_unsupported() => Err(RecordError::Unsupported(format!(
                "{} knows no sites: upgrade all members to oxetcd 0.5.0 or later",
                response.member
            ))),
            result => result,
        }
    }
}

fn encode(name: &str) -> String {
    form_urlencoded::byte_serialize(name.as_bytes()).collect()
}
