//! Recovery of the changes that a watch has missed. Changes still in the member's history are replayed as events.
//! Older changes are inferred from a listing of the keys.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use oxetcd_base::api::Api;
use oxetcd_client::watch::{Watch, WatchEvent, fetch_progress, fetch_status};
use oxetcd_client::{Client, Error};
use oxetcd_template::watched::subject::Subject;
use oxetcd_template::watched::v3;

use super::changes::Batch;
use super::ledger::Ledger;
use super::listing;
use super::queue::Item;
use super::relist::Listing;
use super::values;
use crate::hook::keys::read_error::ReadError;
use crate::hook::keys::watch::{self, Update};

/// The time to wait for the next event while replaying history, before asking the member whether
/// any events remain.
const PROBE_AFTER: Duration = Duration::from_millis(10);

/// The timeout for reading missed events from a member's watch history.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of attempts to read the event history. An attempt fails if new writes evict
/// the events that it was about to read.
const ATTEMPTS_MAX: usize = 6;

/// The time without an event after which upstream etcd is assumed to have sent all of its history.
const QUIET_AFTER: Duration = Duration::from_secs(1);

/// The number of past events to ask upstream etcd for. It keeps 1,000, and new writes evict the oldest.
const UPSTREAM_EVENTS_MAX: u64 = 900;

/// The keys and events that an event hook reads to find the changes that its watch has missed.
pub(super) struct CatchUp {
    pub(super) listing: Listing,
    /// The missed v2 events that are still in the member's history, up to the index of `listing`.
    pub(super) events: Vec<Item>,
    /// Whether `listing.exempt` includes every key for which the hook has already handled a change
    /// newer than the listing. Used only in v3, where a listing can be from a past revision.
    ///
    /// If false, the command could receive stale values. The hook must then replay the newer
    /// changes.
    pub(super) exempts_ahead: bool,
}

/// Lists the watched keys, so that the caller can find missed changes by comparing them with
/// `ledger`. Keys that the hook has no permission to read are marked as exempt, so that they do not
/// appear deleted.
pub(super) async fn list(
    client: &Client,
    subject: &Subject,
    ledger: &Ledger,
) -> Result<Listing, ReadError> {
    let listing = listing::read(client, subject, ledger.taken()).await?;
    exempt_unreadable(client, subject, ledger, listing).await
}

/// Reads the watched keys, so that a hook can catch up after its watch has fallen behind the
/// member's event history. For v2, also reads the missed events that are still available.
///
/// `oldest` is the index or revision at which that history was last known to start. Returns `None`
/// if a v3 compaction has since removed that revision.
pub(super) async fn read(
    client: &Arc<Client>,
    subject: &Subject,
    ledger: &Ledger,
    oldest: Option<u64>,
) -> Result<Option<CatchUp>, ReadError> {
    let mut events = Vec::new();
    let mut exempts_ahead = false;

    let listing = match (
        subject.api,
        oldest.filter(|oldest| *oldest > ledger.taken()),
    ) {
        (_, None) => list(client, subject, ledger).await?,
        (Api::V3, Some(revision)) => match v3::read(client, subject, revision).await {
            Err(error) if error.code() == Some(tonic::Code::OutOfRange) => return Ok(None),
            range => {
                let listing = Listing::from_range(range?);
                let mut listing = exempt_unreadable(client, subject, ledger, listing).await?;
                if is_same_store(client, ledger, &listing) {
                    let reading = read_keys_ahead(client, subject, ledger, listing.index);
                    match timeout(HISTORY_TIMEOUT, reading).await {
                        Ok(Err(error)) if error.needs_listing() => return Ok(None),
                        Ok(keys) => {
                            listing.exempt.extend(keys?);
                            exempts_ahead = true;
                        }
                        // `read_keys_ahead` can time out waiting for a past event that the hook no
                        // longer has permission to read.
                        Err(_) => {
                            // Use `ledger` instead to find the keys that changed after the listing.
                            // This misses deleted keys, so leave `exempts_ahead` false, which makes
                            // the hook repeat the newer changes.
                            let known = ledger.known().iter();
                            let later = known.filter(|(_, version)| version.index > revision);
                            listing.exempt.extend(later.map(|(key, _)| key.clone()));
                        }
                    }
                }
                listing
            }
        },
        // The v2 API cannot read keys at a past index. List the current keys instead, and replay
        // the events that the server's history still holds.
        (Api::V2, Some(oldest)) => {
            let mut listing = list(client, subject, ledger).await?;
            if is_same_store(client, ledger, &listing)
                && let Some((since, found)) =
                    read_rest(client, subject, oldest, listing.index).await?
            {
                // The hook infers missed changes from the listing. Exclude the keys that the events
                // in `found` already cover, so that no change is reported twice.
                listing.exempt_changed(ledger.known(), since, &found);
                events = found;
            }
            listing
        }
    };

    Ok(Some(CatchUp {
        listing,
        events,
        exempts_ahead,
    }))
}

/// Returns the v3 keys for which the hook has already handled a change newer than revision
/// `reached`. This happens when changes are handled out of order.
///
/// The caller must ignore these keys' values at `reached`, or the hook's command would run with
/// stale values.
async fn read_keys_ahead(
    client: &Arc<Client>,
    subject: &Subject,
    ledger: &Ledger,
    mut reached: u64,
) -> Result<Vec<String>, ReadError> {
    // Replay the event history, because `ledger` does not record the names of deleted keys.
    let mut watch = watch::Watch::since(client, subject, reached.saturating_add(1));
    let mut keys = Vec::new();
    while ledger.last_ahead().is_some_and(|last| last > reached) {
        match watch.next().await? {
            Update::Changes(changes) => {
                let Batch { items, index, .. } = Batch::new(changes, subject, false);
                let handled = items.iter().filter(|item| ledger.is_ahead(item));
                keys.extend(handled.map(|item| item.change.event.node.key.clone()));
                reached = index;
            }
            Update::Progress(index) => reached = index,
            Update::Established { .. } => {}
            Update::Lost(_) => return Err(Error::NoMember(Vec::new()).into()),
        }
    }
    Ok(keys)
}

/// Lists the hook's keys while its watch goes on, and exempts those whose change the watch will
/// still deliver. The caller can then find the changes that have failed, or that the watch has missed
/// because the hook lacked read permission.
pub(super) async fn audit(
    client: &Arc<Client>,
    subject: &Subject,
    ledger: &Ledger,
) -> Result<Listing, ReadError> {
    let mut listing = list(client, subject, ledger).await?;
    let known = ledger.known();
    let handled = ledger.handled();
    let mut deleted: Vec<String> = listing.missing(known).cloned().collect();
    // The watch skips a change that has failed out of order, so that change is no reason to exempt a key.
    deleted.retain(|key| !ledger.has_failed_since(key, handled + 1));

    // Only the events tell a failed deletion from a later one, and a refresh of a TTL from a write.
    let has_unclear_failure = deleted.iter().any(|key| ledger.has_failed(key))
        || listing.has_renewed_failure(known, handled);
    if deleted.is_empty() && !has_unclear_failure || !is_same_store(client, ledger, &listing) {
        return Ok(listing);
    }

    // Do not report a deletion as missed if it happened after index `handled`, because the watch
    // can still deliver it.
    if subject.api == Api::V3 {
        if let Ok(range) = v3::read(client, subject, handled).await
            && range.coverage == listing.coverage
        {
            deleted.retain(|key| {
                range
                    .keys
                    .binary_search_by(|kv| kv.key[..].cmp(key.as_bytes()))
                    .is_ok()
            });
            listing.exempt.extend(deleted);
            return Ok(listing);
        }
    } else if let Ok(Some(events)) = read_history(client, subject, handled + 1, listing.index).await
    {
        exempt_upcoming(&mut listing, ledger, events);
        return Ok(listing);
    } else if has_unclear_failure {
        let events = read_until_quiet(client, subject, handled + 1, listing.index).await;
        exempt_upcoming(&mut listing, ledger, events);
    }

    // The whole history is unknown, so leave the deleted keys to the watch, or to the reread of all
    // keys if the watch fails too. Do not leave a failed key to them: the change that failed may be
    // its deletion, which no watch repeats.
    deleted.retain(|key| !ledger.has_failed(key));
    listing.exempt.extend(deleted);
    Ok(listing)
}

/// Exempts the keys for which the watch will deliver one of these v2 `events`.
fn exempt_upcoming(listing: &mut Listing, ledger: &Ledger, mut events: Vec<Item>) {
    events.retain(|item| !ledger.has_failed_since(&item.change.event.node.key, item.position));
    listing.exempt_changed(ledger.known(), ledger.handled() + 1, &events);
}

fn is_same_store(client: &Client, ledger: &Ledger, listing: &Listing) -> bool {
    listing.index >= ledger.taken() && !ledger.is_of_another(client.cluster_id().as_deref())
}

async fn exempt_unreadable(
    client: &Client,
    subject: &Subject,
    ledger: &Ledger,
    mut listing: Listing,
) -> Result<Listing, ReadError> {
    let missing = listing.missing(ledger.known()).cloned().collect();
    listing.exempt = listing
        .coverage
        .find_unreadable(client, subject, missing)
        .await?;
    Ok(listing)
}

/// Reads the v2 events from index `since` to `until`. A member keeps only a limited history, so the
/// read starts later if the oldest of those events are gone.
///
/// Returns the index at which the read started, and the events. Returns `None` if the read could
/// not be completed, for example after a timeout.
async fn read_rest(
    client: &Arc<Client>,
    subject: &Subject,
    mut since: u64,
    until: u64,
) -> Result<Option<(u64, Vec<Item>)>, ReadError> {
    for attempt in 0..ATTEMPTS_MAX {
        let error = match read_history(client, subject, since, until).await {
            Ok(events) => return Ok(events.map(|events| (since, events))),
            Err(error) => ReadError::from(error),
        };
        let oldest = error.oldest_index().ok_or(error)?;
        // Retry from the oldest event that the member still has. On later retries, skip ahead by a
        // growing margin, because steady writes can evict that event before the request arrives.
        since = oldest.saturating_add(if attempt == 0 { 0 } else { 4 << (2 * attempt) });
    }
    Ok(None)
}

/// Reads the v2 events from `since` up to `until`. Returns `None` on a timeout, or if the server is upstream etcd, which
/// does not signal that it has sent all events.
async fn read_history(
    client: &Arc<Client>,
    subject: &Subject,
    since: u64,
    until: u64,
) -> Result<Option<Vec<Item>>, Error> {
    let from = |since| watch::to_v2(subject, Some(since));

    let reading = async {
        let mut watch = Watch::start_exact(Arc::clone(client), from(since));
        let mut events = Vec::new();
        let mut next = since;
        let mut current = None;

        while next <= until {
            let reached = tokio::select! {
                event = watch.next() => match event? {
                    WatchEvent::Established { member, .. } => {
                        if fetch_status(client, &member).await.is_ok_and(|status| !status.is_oxetcd) {
                            return Ok(None);
                        }
                        current = Some(member);
                        None
                    }
                    WatchEvent::Change(change) => {
                        let index = change.event.node.modified_index;
                        events.extend((index <= until).then(|| Item::new(index, values::decode(change))));
                        Some(index)
                    }
                    WatchEvent::Progress { index } => Some(index),
                    WatchEvent::Lost { .. } => return Err(Error::NoMember(Vec::new())),
                },
                Some(index) = async {
                    sleep(PROBE_AFTER).await;
                    fetch_progress(client, current.as_ref()?, &from(next)).await
                } => Some(index),
            };
            next = reached.map_or(next, |index| next.max(index.saturating_add(1)));
        }
        Ok(Some(events))
    };

    timeout(HISTORY_TIMEOUT, reading).await.unwrap_or(Ok(None))
}

/// Reads the recent v2 events from `since` up to `until`, from a server that does not signal their end.
/// The result may lack some of them.
async fn read_until_quiet(
    client: &Arc<Client>,
    subject: &Subject,
    since: u64,
    until: u64,
) -> Vec<Item> {
    let mut next = since.max(until.saturating_sub(UPSTREAM_EVENTS_MAX));
    let mut watch = Watch::start_exact(Arc::clone(client), watch::to_v2(subject, Some(next)));
    let mut events = Vec::new();

    while next <= until
        && let Ok(Ok(event)) = timeout(QUIET_AFTER, watch.next()).await
    {
        match event {
            WatchEvent::Change(change) => {
                let index = change.event.node.modified_index;
                events.extend((index <= until).then(|| Item::new(index, change)));
                next = index.saturating_add(1);
            }
            WatchEvent::Established { .. } => {}
            WatchEvent::Progress { .. } | WatchEvent::Lost { .. } => break,
        }
    }
    events
}
