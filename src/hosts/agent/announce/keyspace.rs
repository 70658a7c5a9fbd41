//! The key operations that an announcer needs, abstracted over the v2 and v3 APIs.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use tonic::Code;

use oxetcd_base::access::site_layout::parse_instance_key;
use oxetcd_base::api::Api;
use oxetcd_client::{Client, v3};

use super::SECOND;
use super::claim::{Found, StorePosition};

/// The maximum timeout of an announcer's requests. `Entry::request_timeout` chooses a shorter
/// timeout if the key's TTL is short.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The key that an announcer writes, with its value and timing settings.
#[derive(Clone, Copy)]
pub struct Entry<'a> {
    pub api: Api,
    pub key: &'a str,
    pub value: &'a str,
    pub ttl: Duration,
    /// The time that load balancers need to apply a change of the key.
    pub stop_delay: Duration,
}

pub(super) enum AnnounceFailure {
    /// A transient failure, such as a cluster outage. A retry may succeed.
    Unavailable(String),
    /// The cluster rejected the request, and a retry will not help. v2 errors are converted to the v3 type.
    Refused(v3::Error),
    /// The key was deliberately not written, because the host is drained or a hook is keeping the
    /// service withdrawn during a change.
    KeptOut,
}

impl Entry<'_> {
    pub(super) fn request_timeout(&self) -> Duration {
        (self.ttl / 6).clamp(SECOND, REQUEST_TIMEOUT)
    }

    /// Describes why the cluster has refused the key. If a permission is missing, names the grant.
    pub(super) fn explain_refusal(&self, error: &v3::Error) -> String {
        let is_denied_in_v2 = matches!(error, v3::Error::Client(error) if error.is_unauthorized());
        if !is_denied_in_v2 && !error.is_permission_denied() {
            return error.to_string();
        }

        let key = generalize(self.key);
        let grant = match self.api {
            Api::V2 => format!("grant ROLE --path '{key}' --readwrite"),
            Api::V3 => format!("grant-permission ROLE readwrite '{key}'"),
        };

        // A hand-written announcer may also have a key of this form.
        if self.api == Api::V2 && parse_instance_key(self.key).is_some() {
            return format!(
                "access denied; apply the site or, outside a site, run etcdctl role {grant}"
            );
        }
        format!("access denied; run etcdctl role {grant}")
    }

    /// Returns the refusal to replace a permanent key that has another value.
    pub(super) fn refuse_permanent_key(&self) -> AnnounceFailure {
        let key = self.key;
        let remove = match self.api {
            Api::V2 => "rm",
            Api::V3 => "v3 del",
        };
        AnnounceFailure::Refused(v3::Error::Status {
            code: Code::FailedPrecondition,
            message: format!(
                "{key} is a permanent key with another value, which an announcer would overwrite and later remove; \
                 announce another key, or first run etcdctl {remove} {key}"
            ),
        })
    }

    /// Awaits a request with a timeout. After a timeout, the client switches to the next member.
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

/// Replaces this host's name at the end of `key` by `${host}`, so that one grant serves all hosts.
fn generalize(key: &str) -> String {
    let host = nix::unistd::gethostname().unwrap_or_default();
    match key.rsplit_once('/') {
        Some((service, instance)) if host == instance => format!("{service}/${{host}}"),
        Some(_) | None => key.to_owned(),
    }
}

/// The operations on an announcer's key, implemented once for v2 and once for v3.
pub(super) trait Keyspace<'a>: Sized {
    fn new(client: Arc<Client>, entry: Entry<'a>) -> Self;

    /// Reads the key linearizably.
    async fn read(&mut self) -> Result<Found, AnnounceFailure>;

    /// Writes the key, which makes this announcer the key's owner.
    async fn write(&mut self) -> Result<(), AnnounceFailure>;

    /// Becomes the owner of a key that the last read found [`Found::Shared`], and renews it without
    /// an event. Returns false if the key has to be written instead.
    async fn inherit(&mut self) -> Result<bool, AnnounceFailure>;

    /// Renews the key's TTL. Returns false if the v2 key has been changed or removed, or if the v3
    /// key's lease is gone.
    async fn renew(&mut self) -> Result<bool, AnnounceFailure>;

    /// Returns the index or revision that the local daemon needs to renew the key for this
    /// announcer. The daemon renews the key only while the key still has that index.
    ///
    /// Returns `None` if the announcer must renew the key itself.
    fn own_index(&self) -> Option<u64>;

    /// Removes the key if it is unchanged since the last read. Returns false if it has changed.
    async fn remove(&mut self) -> Result<bool, AnnounceFailure>;

    /// Forgets that this announcer owns the key, and revokes the key's lease if it has one. Called
    /// after the service is withdrawn.
    async fn release(&mut self);

    /// Watches for a removal of the key after this announcer's last read or write. The future
    /// yields true when the key may have been removed, and false if the watch fails.
    fn removal(&self) -> impl Future<Output = bool> + 'a;

    /// Returns the cluster id and store index seen at the last read or write of the key.
    fn sighting(&self) -> StorePosition;

    /// Returns an upper bound on the index or revision at which the key was last written or
    /// removed. The bound is not always exact, because a read can set it to the current index of
    /// the whole store.
    fn changed_at(&self) -> u64;
}
