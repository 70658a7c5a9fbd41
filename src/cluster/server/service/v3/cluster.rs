//! Publishes each member's client URLs in the store, and selects the URLs to show to a v3 client.

use std::sync::Arc;
use std::time::Duration;

use tracing::{debug, info};

use oxetcd_base::access::Principal;
use oxetcd_base::cluster::{Address, Member, MemberId};
use oxetcd_base::util::tick::wait_for_tick;
use oxetcd_store::mvcc::Operation;
use oxetcd_store::{Store, codec};

use crate::service::Service;

/// The interval at which a member checks that the client URLs stored for it in the cluster are up
/// to date.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the client URLs of member `id` to show to a v3 client, or an empty list if that member
/// has not joined.
///
/// Set `local` to the serving member's id only if the client runs on the serving member's host.
/// Such a client can also use loopback URLs.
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
    // A loopback URL works only if the client and `member` are on the same host. Assume that they
    // are if both run on this server's host:
    //
    // - The client runs here if `local`, this server's id, is set.
    // - `member` runs here if it is this server, or has a loopback peer URL.
    let is_on_its_host = local.is_some_and(|id| id == member.id || is_loopback(&member.peer_url));

    let v3 = store.v3_url(member.id);
    v3.filter(|url| is_on_its_host || !is_loopback(url))
        .unwrap_or(&member.client_url)
}

impl Service {
    /// Keeps this member's v3 URL in the store equal to `url`. Never returns.
    ///
    /// One check at startup is not enough: the local store may still be stale.
    pub(crate) async fn announce_v3_url(self: Arc<Self>, member: MemberId, url: Option<String>) {
        let differs = || {
            let store = &self.applied().store;
            store.v3_url(member) != url.as_deref()
                && store.members().any(|known| known.id == member)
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
            wait_for_tick(ANNOUNCE_INTERVAL).await;
        }
    }

    /// Keeps this member's client URLs in the store equal to `urls`. Never returns.
    pub(crate) async fn announce_client_urls(self: Arc<Self>, member: MemberId, urls: Vec<String>) {
        let differs = || {
            let store = &self.applied().store;
            store.client_urls(member) != urls && store.member(member).is_some()
        };

        loop {
            if differs() && self.barrier().await.is_ok() && differs() {
                let command = codec::encode_client_urls(member, &urls);
                if let Err(refused) = self.handle.write_encoded(command).await {
                    debug!(?refused, "client URLs not recorded yet");
                }
            }
            wait_for_tick(ANNOUNCE_INTERVAL).await;
        }
    }
}
