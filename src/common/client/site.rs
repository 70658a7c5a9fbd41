//! Reads the hooks, the keys and the hosts of a site.

use serde::de::DeserializeOwned;

use oxetcd_base::cluster::ClusterVersion;
use oxetcd_fleet::history::RefusedChange;
use oxetcd_fleet::services::view::{SERVICES_PATH, ServiceView};
use oxetcd_fleet::site::{REFUSED_DIFF_PATH, SITES_PATH, SiteHooks, SiteStatus, StoredSite};

use super::{Answer, Client, HookKeysError, RecordError, Request, records};

#[doc(hidden)]
impl Client {
    /// Fetches the hooks that `site` assigns to this host, over a verified connection. Linearizable.
    pub async fn fetch_site_hooks(&self, site: &str) -> Result<SiteHooks, HookKeysError> {
        self.fetch_verified(&format!("site={}", encode(site))).await
    }

    pub async fn fetch_site_status(&self, site: &str) -> Result<SiteStatus, RecordError> {
        let target = format!("{SITES_PATH}{}", encode(site));
        let response = self.send_repeatedly(Request::page(&target)).await?;
        let status: SiteStatus = parse(&response)?;

        // An older cluster would ignore some of a site's settings.
        if response.is_too_old || status.cluster_version < ClusterVersion::OLDEST_SERVED.0 {
            return Err(records::refuse_old_cluster(&response.member));
        }
        Ok(status)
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
        parse(&self.send_repeatedly(Request::page(target)).await?)
    }
}

fn parse<T: DeserializeOwned>(response: &Answer) -> Result<T, RecordError> {
    if !response.is_success()
        && let Ok(RefusedChange { message, .. }) = serde_json::from_slice(&response.body)
    {
        return Err(RecordError::Refused(message));
    }
    records::parse(response)
}

fn encode(name: &str) -> String {
    form_urlencoded::byte_serialize(name.as_bytes()).collect()
}
