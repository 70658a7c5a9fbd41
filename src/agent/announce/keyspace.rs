//! The requests that an announcer needs of an API.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::SECOND;
use super::claim::{Found, Sighting};
use crate::api::Api;
use crate::client::{Client, v3};

/// The longest time for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The key to announce.
#[derive(Clone, Copy)]
pub(crate) struct Entry<'a> {
    pub(crate) api: Api,
    pub(crate) key: &'a str,
    pub(crate) value: &'a str,
    pub(crate) ttl: Duration,
    /// The time that balancers need to follow a change of the key.
    pub(crate) stop_delay: Duration,
}

/// The failure of a request.
pub(super) enum AnnounceFailure {
    /// A retry may succeed.
    Unavailable(String),
    /// The error of either API.
    Refused(v3::Error),
    /// The key was not written, since the host is drained or a hook withholds the service.
    KeptOut,
}

impl Entry<'_> {
    pub(super) fn request_timeout(&self) -> Duration {
        (self.ttl / 6).clamp(SECOND, REQUEST_TIMEOUT)
    }

    /// Awaits a request, and leaves a member that does not respond in time.
    pub(super) async fn limit<T>(
        &self,
        client: &Client,
        request: impl Future<Output = T>,
    ) -> Result<T, AnnounceFailure> {
        timeout(self.request_timeout(), request).await.map_err(|_| {
            client.prefer_next();
            AnnounceFailure::Unavailable("no response".to_owned())
        })
    }
}

/// The announced key in one of the two keyspaces.
pub(super) trait Keyspace<'a>: Sized {
    fn new(client: Arc<Client>, entry: Entry<'a>) -> Self;

    /// Reads the key linearizably.
    async fn read(&mut self) -> Result<Found, AnnounceFailure>;

    /// Writes the key, and so becomes its owner.
    async fn write(&mut self) -> Result<(), AnnounceFailure>;

    /// Renews the own write. Returns false if it is gone.
    async fn renew(&mut self) -> Result<bool, AnnounceFailure>;

    /// Returns the index or revision of the key that was just written or renewed; none if its renewals cannot be shared.
    fn own_index(&self) -> Option<u64>;

    /// Removes the key as it was last read. Returns false if it has changed since.
    async fn remove(&mut self) -> Result<bool, AnnounceFailure>;

    /// Forgets the own write, which is gone.
    async fn release(&mut self);

    /// Returns a future that ends when the key is removed after the last read or write, with false if the watch fails.
    fn removal(&self) -> impl Future<Output = bool> + 'a;

    /// Returns the position of the last read or write.
    fn sighting(&self) -> Sighting;

    /// Returns the index or revision of the write or removal just made. After a read, it is at least that of the last change.
    fn changed_at(&self) -> u64;

    fn client(&self) -> &Arc<Client>;
}
