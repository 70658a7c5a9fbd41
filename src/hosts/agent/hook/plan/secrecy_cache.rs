//! Remembers which template keys the cluster has marked as secret.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::timeout;

use oxetcd_base::api::Api;
use oxetcd_base::secrecy::is_secret;
use oxetcd_base::util::digest::digest;
use oxetcd_base::util::mutex::lock;
use oxetcd_client::Client;

/// The longest time by which a question to the cluster delays a rendering.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// Whether each template key is secret, with the digest of the value for which the cluster said so.
/// It saves a request for each rendering of a template that always warns.
#[derive(Debug, Default)]
pub(crate) struct SecrecyCache(Mutex<BTreeMap<String, (String, bool)>>);

impl SecrecyCache {
    pub(crate) async fn is_secret(
        &self,
        client: &Client,
        api: Api,
        key: &str,
        value: &[u8],
    ) -> bool {
        // Ask only if the answer depends on a mark.
        if is_secret(key.as_bytes(), value, false) {
            return true;
        }

        let version = digest([value]);
        let known = lock(&self.0).get(key).cloned();
        if let Some((known_version, is_secret)) = known
            && known_version == version
        {
            return is_secret;
        }

        // Without a response, hide the message this time.
        let Ok(Ok(is_secret)) = timeout(QUERY_TIMEOUT, client.is_marked_key(api, key)).await else {
            return true;
        };
        lock(&self.0).insert(key.to_owned(), (version, is_secret));
        is_secret
    }
}
