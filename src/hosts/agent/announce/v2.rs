//! Announces a service with a v2 key. The announcer recognizes its own write by the key's
//! `createdIndex`, which TTL renewals preserve.

use std::sync::Arc;

use oxetcd_client::v3::is_etcd_3;
use oxetcd_client::watch::{Watch, WatchEvent, WatchSubject};
use oxetcd_client::{Answer, Client, Delete, Get, Node, Put, Request};

use super::claim::{Found, StorePosition};
use super::keyspace::{AnnounceFailure, Entry, Keyspace};

const UNAUTHORIZED: u16 = 401;
const NOT_FOUND: u16 = 404;

/// The HTTP status codes which show that the announced key was removed (404), or was changed so
/// that a conditional request failed (412).
const CHANGED: [u16; 2] = [NOT_FOUND, 412];

/// The result of this announcer's last attempt to write its key.
#[derive(Clone, Copy)]
enum Written {
    Never,
    /// The write got no response. If the key has the expected value, this announcer assumes that it owns the key.
    Unconfirmed,
    /// The write created the node with this `createdIndex`.
    At(u64),
}

/// A handle with which an announcer reads and writes its key through the v2 API.
pub(super) struct Key<'a> {
    client: Arc<Client>,
    entry: Entry<'a>,
    written: Written,
    /// Whether the server that stored the key supports TTL refreshes. Before etcd 3, a refresh
    /// request may erase the key's value.
    can_refresh: bool,
    /// Whether the last server that responded is oxetcd.
    is_oxetcd: bool,
    /// The key's `modifiedIndex` at the last read or write. `None` if the announcer's user lacks
    /// permission to read the key.
    modified_index: Option<u64>,
    /// The index of the store at the last read or write.
    index: u64,
    changed_at: u64,
    shared_write: Option<u64>,
}

impl Key<'_> {
    /// Sends a request. Returns the response if it is a success or has an `expected` status.
    async fn send(&self, request: &Request, expected: &[u16]) -> Result<Answer, AnnounceFailure> {
        let client = &self.client;
        let why = match self.entry.limit(client, client.send(request)).await? {
            Ok(response) if response.is_success() || expected.contains(&response.status) => {
                return Ok(response);
            }
            Ok(response) if response.is_worth_failover() => response.to_error().to_string(),
            Ok(response) => return Err(AnnounceFailure::Refused(response.to_error().into())),
            Err(error) => error.to_string(),
        };

        client.prefer_next();
        Err(AnnounceFailure::Unavailable(why))
    }

    /// Returns the node in a successful response. Also records the node's modification index and
    /// the store's index.
    fn record_indices(&mut self, response: &Answer) -> Result<Node, AnnounceFailure> {
        let event = response.event();
        let node = event
            .map_err(|error| AnnounceFailure::Unavailable(error.to_string()))?
            .node;

        self.modified_index = Some(node.modified_index);
        self.changed_at = node.modified_index;
        self.index = node.modified_index.max(response.index.unwrap_or(0));
        Ok(node)
    }

    /// Records whether the sender of a response supports TTL refreshes, which wake no watcher.
    async fn note_server(&mut self, response: &Answer) {
        self.is_oxetcd = response.is_oxetcd;
        if response.is_oxetcd {
            self.can_refresh = true;
        } else if !self.can_refresh {
            // After a failure, the next renewal writes the key, and asks again.
            let version = self.send(&Request::page("/version"), &[NOT_FOUND]).await;
            self.can_refresh = version.is_ok_and(|version| is_etcd_3(&version.body));
        }
    }

    /// Returns the `prevValue` condition for this announcer's requests. It makes a request fail if
    /// another process has written a different value to the key.
    ///
    /// Returns `None` for an empty value, because the API rejects an empty `prevValue`.
    fn condition(&self) -> Option<String> {
        (!self.entry.value.is_empty()).then(|| self.entry.value.to_owned())
    }
}

impl<'a> Keyspace<'a> for Key<'a> {
    fn new(client: Arc<Client>, entry: Entry<'a>) -> Self {
        Self {
            client,
            entry,
            written: Written::Never,
            can_refresh: false,
            is_oxetcd: false,
            modified_index: None,
            index: 0,
            changed_at: 0,
            shared_write: None,
        }
    }

    async fn read(&mut self) -> Result<Found, AnnounceFailure> {
        let get = Get {
            quorum: true,
            consistent: true,
            ..Get::default()
        };
        let request = get.request(self.entry.key);
        let response = self.send(&request, &[NOT_FOUND, UNAUTHORIZED]).await?;
        self.shared_write = None;

        if response.status == UNAUTHORIZED {
            // This user cannot read the key, but may still be allowed to write it. Assume that the
            // key belongs to this announcer. Its index is unknown, so later renewals and removals
            // compare only its value.
            self.modified_index = None;
            return Ok(Found::Own);
        }
        if !response.is_success() {
            self.changed_at = response.index.unwrap_or(self.index);
            return Ok(Found::Missing);
        }

        let node = self.record_indices(&response)?;
        self.note_server(&response).await;
        if node.dir || node.value.unwrap_or_default() != self.entry.value {
            let is_permanent = !node.dir && node.ttl.is_none();
            return Ok(if is_permanent {
                Found::Permanent
            } else {
                Found::Different
            });
        }

        Ok(match (self.written, node.ttl) {
            (_, None) => Found::Orphaned,
            (Written::Unconfirmed, _) => Found::Own,
            (Written::At(index), _) if index == node.created_index => Found::Own,
            (Written::Never | Written::At(_), Some(ttl)) => {
                self.shared_write = Some(node.created_index);
                Found::Shared(ttl.try_into().unwrap_or(0))
            }
        })
    }

    async fn write(&mut self) -> Result<(), AnnounceFailure> {
        let set = Put {
            ttl: Some(self.entry.ttl.as_secs()),
            value: Some(self.entry.value.to_owned().into()),
            ..Put::default()
        };

        self.written = Written::Unconfirmed;
        self.can_refresh = false;
        let response = self.send(&set.request(self.entry.key), &[]).await?;

        self.written = Written::At(self.record_indices(&response)?.created_index);
        self.note_server(&response).await;
        self.shared_write = None;
        Ok(())
    }

    async fn inherit(&mut self) -> Result<bool, AnnounceFailure> {
        let Some(created_index) = self.shared_write.take() else {
            return Ok(false);
        };

        self.written = Written::At(created_index);
        self.renew().await
    }

    async fn renew(&mut self) -> Result<bool, AnnounceFailure> {
        if !self.can_refresh {
            return self.write().await.map(|()| true);
        }

        let refresh = Put {
            ttl: Some(self.entry.ttl.as_secs()),
            refresh: true,
            prev_exist: Some(true),
            prev_index: self.modified_index,
            prev_value: self.condition(),
            ..Put::default()
        };
        let request = refresh.request(self.entry.key);
        let response = self.send(&request, &CHANGED).await?;

        if response.is_success() && self.modified_index.is_some() {
            self.record_indices(&response)?;
        }
        Ok(response.is_success())
    }

    fn own_index(&self) -> Option<u64> {
        if self.can_refresh && self.is_oxetcd {
            self.modified_index
        } else {
            None
        }
    }

    async fn remove(&mut self) -> Result<bool, AnnounceFailure> {
        self.shared_write = None;
        let delete = Delete {
            prev_index: self.modified_index,
            prev_value: self.condition(),
            ..Delete::default()
        };
        let response = self.send(&delete.request(self.entry.key), &CHANGED).await?;

        self.changed_at = match response.event() {
            Ok(event) => event.node.modified_index,
            Err(_) => response.index.unwrap_or(self.index),
        };
        Ok(response.is_success() || self.modified_index.is_none())
    }

    async fn release(&mut self) {
        self.written = Written::Never;
    }

    fn removal(&self) -> impl Future<Output = bool> + 'a {
        let subject = WatchSubject {
            key: self.entry.key.to_owned(),
            recursive: false,
            since: Some(self.index.saturating_add(1)),
        };
        let mut watch = Watch::start(Arc::clone(&self.client), subject);
        async move {
            while let Ok(event) = watch.next().await {
                if let WatchEvent::Change(change) = event
                    && ["delete", "compareAndDelete", "expire"].contains(&&*change.event.action)
                {
                    return true;
                }
            }
            false
        }
    }

    fn sighting(&self) -> StorePosition {
        StorePosition {
            cluster_id: self.client.cluster_id(),
            index: self.index,
            shared_write: self.shared_write,
        }
    }

    fn changed_at(&self) -> u64 {
        self.changed_at
    }
}
