//! Reads that explain a result: what the caller may not see, and what another key has.

use std::time::Duration;

use super::{Answer, Client, Error, Get, Request};

#[doc(hidden)]
impl Client {
    /// Returns whether the caller may read every key below a directory. A listing silently omits the others.
    ///
    /// # Errors
    ///
    /// The errors of [`Client::send`].
    pub async fn may_read_below(&self, directory: &str) -> Result<bool, Error> {
        // Permissions name a key or a prefix, so only one for the whole directory covers a key that nobody would name.
        let key = format!("{}/\u{10ffff}", directory.trim_end_matches('/'));
        let response = self.send(&Get::default().request(&key)).await?;
        Ok(!matches!(response.status, 401 | 403))
    }

    /// Sends a request to the current member only, without telling the observer.
    ///
    /// # Errors
    ///
    /// [`Error::NoMember`] if that member does not respond.
    pub async fn peek(&self, request: &Request) -> Result<Answer, Error> {
        let members = self.members();
        let Some(member) = members.get(self.preferred() % members.len().max(1)) else {
            return Err(Error::NoMember(Vec::new()));
        };
        let sent = self.send_to(member, request).await;
        sent.map_err(|failure| Error::NoMember(vec![(member.clone(), failure.cause)]))
    }
}

/// Returns whether a member confirms that nobody holds or awaits the v2 lock `name`. This works also where the v2 keys are
/// off.
///
/// # Errors
///
/// No member responds, or it has no quorum.
pub async fn is_v2_lock_free(client: &Client, name: &str) -> Result<bool, Error> {
    let name = String::from_iter(form_urlencoded::byte_serialize(name.as_bytes()));
    let request = Request::page(&format!("/v2/locks/queue?name={name}"));
    let response = client.send(&request).await?;
    if response.is_unavailable() {
        return Err(response.to_error());
    }

    let queue: serde_json::Value = serde_json::from_slice(&response.body).unwrap_or_default();
    Ok(response.is_success() && queue["isEmpty"] == true)
}

/// Returns how long the cluster has run since its last restore or recovery. Returns `None` if it has
/// had none, or does not tell.
///
/// # Errors
///
/// The errors of [`Client::send`], or the response of a member that is unavailable.
#[doc(hidden)]
pub async fn fetch_time_since_recovery(client: &Client) -> Result<Option<Duration>, Error> {
    let response = client.send(&Request::page("/v2/locks/queue")).await?;
    if response.is_unavailable() {
        return Err(response.to_error());
    }

    let queues: serde_json::Value = serde_json::from_slice(&response.body).unwrap_or_default();
    let seconds = queues["secondsSinceRecovery"].as_u64();
    Ok(seconds.map(Duration::from_secs))
}
