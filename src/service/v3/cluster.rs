//! The addresses at which v3 clients reach the members.

use std::sync::Arc;
use std::time::Duration;

use tracing::{debug, info};

use crate::access::Principal;
use crate::cluster::{Address, ClusterVersion, Member, MemberId};
use crate::service::Service;
use crate::store::mvcc::Operation;
use crate::store::{Store, codec};

/// The time between two checks whether the cluster has this member's v3 URL.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the URLs of a member for a v3 client; none for one that has not joined. `local` is the serving member, if the client
/// is on its host.
pub(crate) fn list_client_urls(
    store: &Store,
    id: MemberId,
    local: Option<MemberId>,
) -> Vec<String> {
    match (store.member(id), store.client_urls(id)) {
        (Some(member), []) => vec![choose_client_url(store, member, local).to_owned()],
        (_, urls) => urls.to_vec(),
    }
}

fn choose_client_url<'a>(store: &'a Store, member: &'a Member, local: Option<MemberId>) -> &'a str {
    let is_loopback = |url: &str| Address::parse(url).is_ok_and(|address| address.is_loopback());
    // A member that peers reach on loopback is on their host.
    let is_on_its_host = local.is_some_and(|id| id == member.id || is_loopback(&member.peer_url));
    let v3 = store.v3_url(member.id);
    v3.filter(|url| is_on_its_host || !is_loopback(url))
        .unwrap_or(&member.client_url)
}

impl Service {
    /// Keeps the recorded v3 URL of this member equal to `url`. It never ends: the cluster version may be raised later, and
    /// what a member has applied at its start may be outdated.
    pub(crate) async fn announce_v3_url(self: Arc<Self>, member: MemberId, url: Option<String>) {
        let differs = || {
            let store = &self.applied().store;
            store.has_v3()
                && store.v3_url(member) != url.as_deref()
                && store.members().any(|one| one.id == member)
        };
        loop {
            if differs() && self.barrier().await.is_ok() && differs() {
                let operation = Operation::Announce {
                    member,
                    url: url.clone(),
                };
                match self.submit(&Principal::Root, &operation).await {
                    Ok(_) => info!(
                        url = url.as_deref().unwrap_or("none"),
                        "v3 address recorded"
                    ),
                    Err(error) => debug!(%error, "v3 address not recorded yet"),
                }
            }
            tokio::time::sleep(ANNOUNCE_INTERVAL).await;
        }
    }

    /// Keeps the recorded client URLs of this member equal to `urls`, in the same way.
    pub(crate) async fn announce_client_urls(self: Arc<Self>, member: MemberId, urls: Vec<String>) {
        let differs = || {
            let store = &self.applied().store;
            store.version() >= ClusterVersion::V4
                && store.client_urls(member) != urls
                && store.member(member).is_some()
        };
        loop {
            if differs() && self.barrier().await.is_ok() && differs() {
                let command = codec::encode_client_urls(member, &urls);
                if let Err(refused) = self.handle.write_encoded(command).await {
                    debug!(?refused, "client URLs not recorded yet");
                }
            }
            tokio::time::sleep(ANNOUNCE_INTERVAL).await;
        }
    }
}
