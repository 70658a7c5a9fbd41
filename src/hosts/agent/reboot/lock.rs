//! Reads and changes the reboot lock, which is shared with locksmith, CoreOS's reboot manager.
//!
//! A separate key stores a holder's host name and whether it is a worker, because locksmith drops
//! unknown fields from the lock. One transaction updates both keys.

use std::sync::Arc;

use hyper::Method;
use serde_json::{Value, json};
use tokio::time::sleep;

use oxetcd_client::error_code::NOT_FOUND;
use oxetcd_client::watch::{Watch, WatchEvent, WatchSubject};
use oxetcd_client::{Answer, Client, Error, Get, Node, Request};
use oxetcd_fleet::rollout::REBOOT_LOCK;
use oxetcd_fleet::rollout::semaphore::{Note, Semaphore};

use super::plan::{Claim, Holder};
use super::{POLL_INTERVAL, RebootError, RebootFailure};

/// A snapshot of the reboot lock. A write succeeds only if the lock is unchanged since the snapshot.
pub struct Lock {
    pub semaphore: Semaphore,
    pub holders: Vec<Holder>,
    /// The `modifiedIndex` of the lock's key, or `None` if the key does not exist.
    index: Option<u64>,
}

impl Lock {
    /// Reads the lock linearizably.
    pub async fn read(client: &Client) -> Result<Self, RebootFailure> {
        let node = get(client, REBOOT_LOCK).await?;
        let semaphore = match &node {
            None => Semaphore::default(),
            Some(node) => serde_json::from_str(node.value.as_deref().unwrap_or_default()).map_err(|error| {
                RebootError::Refused(format!(
                    "{REBOOT_LOCK} is not a reboot lock: {error}; correct it, or remove it if no host is rebooting"
                ))
            })?,
        };

        let mut holders = Vec::new();
        for id in semaphore.holders() {
            let value = get(client, &Note::key(id))
                .await?
                .and_then(|node| node.value);
            let note = value.and_then(|value| Note::parse(value.as_bytes()));
            holders.push(Holder {
                id: id.clone(),
                is_worker: note.as_ref().is_some_and(|note| note.worker),
                name: note.map(|note| note.name),
            });
        }

        let index = node.map(|node| node.modified_index);
        Ok(Self {
            semaphore,
            holders,
            index,
        })
    }

    /// Waits until the reboot lock's key changes. May also return without a change, for example
    /// after an error.
    pub(super) async fn wait_for_change(&self, client: &Arc<Client>) {
        // Watch from the current index, because the event history may no longer include the lock's last change.
        let subject = WatchSubject {
            key: REBOOT_LOCK.to_owned(),
            recursive: false,
            since: None,
        };
        let mut watch = Watch::start(Arc::clone(client), subject);

        while let Ok(event) = watch.next().await {
            if matches!(
                event,
                WatchEvent::Change(_) | WatchEvent::Established { .. }
            ) {
                let Ok(node) = get(client, REBOOT_LOCK).await else {
                    break;
                };
                if node.map(|node| node.modified_index) != self.index {
                    return;
                }
            }
        }

        sleep(POLL_INTERVAL).await;
    }

    pub(super) fn claim<'a>(&'a self, own: &'a Holder) -> Claim<'a> {
        Claim {
            own,
            holders: &self.holders,
            available: self.semaphore.available(),
        }
    }

    pub(super) async fn take(mut self, client: &Client, own: &Holder) -> Result<(), RebootFailure> {
        self.semaphore.add(&own.id);
        let note = json!(Note {
            name: own.label().to_owned(),
            worker: own.is_worker,
        });
        let set = json!({"action": "set", "key": Note::key(&own.id), "value": note.to_string()});
        self.write(client, Some(set)).await
    }

    pub async fn release(mut self, client: &Client, holder: &Holder) -> Result<(), RebootFailure> {
        let is_held = self.claim(holder).is_held();
        if is_held {
            self.semaphore.remove(&holder.id);
        }

        let delete = json!({"action": "delete", "key": Note::key(&holder.id)});
        let has_note = is_held && holder.name.is_some();
        let note_change = if has_note { Some(delete) } else { None };
        // Write the lock's key even if `holder` did not hold the lock. Any attempt to take the lock
        // that is still in flight then fails its compare-and-swap.
        self.write(client, note_change).await
    }

    pub async fn set_max(mut self, client: &Client, max: i64) -> Result<(), RebootFailure> {
        self.semaphore.set_max(max);
        self.write(client, None).await
    }

    async fn write(&self, client: &Client, note: Option<Value>) -> Result<(), RebootFailure> {
        let compare = match self.index {
            Some(index) => json!({"key": REBOOT_LOCK, "index": index}),
            None => json!({"key": REBOOT_LOCK, "exists": false}),
        };
        let value = self.semaphore.to_json();
        let set = json!({"action": "set", "key": REBOOT_LOCK, "value": value});
        let then = Vec::from_iter([set].into_iter().chain(note));
        let body = json!({"compare": [compare], "then": then});

        let request = Request::json(Method::POST, "/v2/txn", &body);
        let response = check(client.send(&request).await?)?;
        let result: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        if result["succeeded"] == true {
            Ok(())
        } else {
            Err(RebootFailure::Conflict)
        }
    }
}

async fn get(client: &Client, key: &str) -> Result<Option<Node>, RebootFailure> {
    let get = Get {
        quorum: true,
        consistent: true,
        ..Get::default()
    };
    let response = client.send(&get.request(key)).await?;
    match response.event() {
        Ok(event) => Ok(Some(event.node)),
        Err(Error::Api(error)) if error.error_code == NOT_FOUND => Ok(None),
        Err(error) => check(response).and(Err(RebootError::Client(error).into())),
    }
}

fn check(response: Answer) -> Result<Answer, RebootFailure> {
    let failure = match response.status {
        200..300 => return Ok(response),
        _ if response.is_unavailable() => RebootFailure::Unavailable,
        _ => RebootFailure::Fatal,
    };
    Err(failure(RebootError::LockResponse(Box::new(response))))
}
