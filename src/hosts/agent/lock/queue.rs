//! Creates, renews and removes the v2 node that holds this process's place in a lock's queue.

use std::pin::pin;
use std::time::Duration;

use tokio::time::sleep;

use oxetcd_client::error_code::{COMPARE_FAILED, NOT_FOUND};
use oxetcd_client::{Client, Delete, Error, Fault, Get, Node, Put, Request};
use oxetcd_system::config::hostname;
use oxetcd_system::host::stderr;

use super::clock::{now, sleep_until, timeout};
use super::rival::queued;
use super::{Contender, LockError, Rivals, TieBreak};

/// The grace period between SIGTERM and SIGKILL for a command whose lock was lost.
pub(super) const KILL_AFTER: Duration = Duration::from_secs(5);

const RETRY_AFTER: Duration = Duration::from_millis(250);

const WATCH_RETRY_AFTER: Duration = Duration::from_secs(1);

/// The total timeout for adding this process's key to the lock's queue. It is long enough to
/// outlast a leader election.
const CREATE_TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout of one attempt to create this process's key in the lock queue. It is long enough to
/// receive the error from a member that times out waiting for a leader.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(6);

/// The timeout for releasing the lock. After a timeout, the lock may stay held until its TTL
/// expires.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// The error codes that mean that this process has lost its key in the lock queue: the key is
/// missing, or has a different value.
const GONE: [u64; 2] = [NOT_FOUND, COMPARE_FAILED];

/// Returns how long before its lock may expire a holder gives up renewing it, to leave time for terminating the command.
pub fn stop_margin(ttl: Duration) -> Duration {
    (ttl / 4).min(KILL_AFTER)
}

/// This process's key in the queue of a lock. The key's TTL is renewed until the key is released.
pub(super) struct QueueNode<'c> {
    client: &'c Client,
    directory: String,
    key: String,
    /// The node's value, which is unique to this process.
    value: String,
    /// A replacement for `value` that the cluster has not confirmed yet. Every renewal retries the
    /// write. Set when this process lets another process take the lock first.
    unconfirmed: Option<String>,
    /// Whether the server supports TTL-only refreshes, which succeed even while an alarm blocks writes.
    can_refresh: bool,
    ttl: Duration,
    /// The node's `createdIndex`, which determines its position in the queue.
    pub(super) index: u64,
    /// The earliest time at which this queue key may expire, as a duration since boot.
    pub(super) deadline: Duration,
    renew_at: Duration,
}

impl<'c> QueueNode<'c> {
    /// Joins the lock's queue, by creating an in-order key in `directory`.
    ///
    /// # Errors
    ///
    /// The cluster refuses the write, or does not respond within 30 s.
    pub(super) async fn create(
        client: &'c Client,
        directory: &str,
        ttl: u64,
    ) -> Result<Self, LockError> {
        let token = oxetcd_client::random_key().ok_or(LockError::NoRandomNumbers)?;
        let host = hostname().unwrap_or_default();
        let value = format!("pid {} {token} on {host}", std::process::id());
        let put = Put {
            value: Some(value.clone().into()),
            ttl: Some(ttl),
            ..Put::default()
        };

        // Use one idempotency key for all attempts, so that a retry after a lost response creates no second node.
        let mut request = put.request_in_order(directory);
        request.idempotency_key = Some(token);

        let started = now();
        let (node, can_refresh) = loop {
            let limit = if client.repeats_writes() {
                ATTEMPT_TIMEOUT
            } else {
                CREATE_TIMEOUT
            };
            let sent = timeout(limit, client.send(&request)).await;

            let may_retry = (now() - started) < CREATE_TIMEOUT;
            match sent {
                Some(Ok(response))
                    if response.is_worth_failover() && client.repeats_writes() && may_retry => {}
                Some(Ok(response)) => break (response.event()?.node, response.is_oxetcd),
                Some(Err(Error::NoResponse { .. })) | None
                    if client.repeats_writes() && may_retry => {}
                Some(Err(error)) => return Err(error.into()),
                None => {
                    let seconds = (now() - started).as_secs();
                    return Err(LockError::NoResponse(directory.to_owned(), seconds));
                }
            }

            client.prefer_next();
            sleep(RETRY_AFTER).await;
        };

        let ttl = Duration::from_secs(ttl);
        Ok(Self {
            client,
            directory: String::from(directory),
            key: node.key,
            value,
            unconfirmed: None,
            can_refresh,
            ttl,
            index: node.created_index,
            deadline: started + ttl,
            renew_at: started + ttl / 3,
        })
    }

    /// Waits until this process's key is at the head of the lock's queue. Renews the key meanwhile.
    ///
    /// # Errors
    ///
    /// - The key was removed or has expired.
    /// - The queue cannot be read.
    pub(super) async fn wait_for_lock(&mut self) -> Result<(), LockError> {
        let get = Get {
            quorum: true,
            consistent: true,
            ..Get::default()
        };
        let list = get.request(&self.directory);

        loop {
            if now() >= self.renew_at {
                // Extend `deadline`, so that `renew` does not time out at once. The deadline can
                // already be close if an election delayed the key's creation. Extending it is safe,
                // because the lock is not held yet.
                self.deadline = self.deadline.max(now() + self.ttl / 2);
                self.renew().await?;
            }

            let response = match timeout(self.ttl / 3, self.client.send(&list)).await {
                Some(Ok(response)) if !response.is_unavailable() => response,
                _ => {
                    self.client.prefer_next();
                    sleep(RETRY_AFTER).await;
                    continue;
                }
            };

            let nodes = response.event()?.node.nodes;
            if !nodes.iter().any(|node| node.key == self.key) {
                return Err(LockError::Removed(self.directory.clone()));
            }

            let Some(before) = find_before(&nodes, self.index) else {
                // Renew first, so that the command starts with most of the TTL left.
                self.renew().await?;
                if now() < self.deadline - self.ttl / 2 {
                    return Ok(());
                }
                // The key was just renewed, yet at most half of its TTL is left, so this process
                // was probably suspended. Read the lock queue again, because the key may have
                // expired meanwhile.
                continue;
            };

            let first = queued(&nodes).min_by_key(|node| node.created_index);
            let host = first.and_then(|node| node.value.as_deref()?.split_once(" on "));
            let host = host.map_or("another process", |(_, host)| host);
            super::report(&format!("waiting for {}, held by {host}", self.directory));

            let since = response.index.map(|index| index.saturating_add(1));
            tokio::select! {
                () = wait_for_removal(self.client, &before.key, since) => {}
                () = sleep_until(self.renew_at) => {}
            }
        }
    }

    /// Waits until nobody holds the v3 lock of the same name, because v2 and v3 locks must exclude
    /// each other. Meanwhile, keeps renewing this process's key in the v2 lock queue.
    ///
    /// # Errors
    ///
    /// This process's key was removed, or cannot be renewed.
    pub(super) async fn wait_for_rivals(&mut self, rivals: &mut Rivals) -> Result<(), LockError> {
        loop {
            let contender = Contender::new(self.index, self.value.as_bytes());
            let deciding = async {
                loop {
                    match rivals.check(&contender).await {
                        TieBreak::Wait => {}
                        TieBreak::Run => return None,
                        TieBreak::Yield(note) => return Some(note),
                    }
                }
            };
            let note = tokio::select! {
                note = deciding => note,
                lost = self.keep() => return Err(lost),
            };
            let Some(note) = note else {
                return Ok(());
            };

            self.unconfirmed = Some(format!("{note} {}", self.value));
            self.renew().await?;
        }
    }

    /// Keeps renewing this process's key in the lock queue, and returns only when the lock is lost.
    /// If renewals fail, returns before the key expires, so that the command can be terminated
    /// before another process gets the lock.
    pub(super) async fn keep(&mut self) -> LockError {
        let client = self.client;
        loop {
            tokio::select! {
                () = wait_for_removal(client, &self.key, None) => {}
                () = sleep_until(self.renew_at) => {}
            }
            if let Err(lost) = self.renew().await {
                return lost;
            }
        }
    }

    fn to_renewal(&self) -> Request {
        let unchanged_value = (!self.can_refresh).then(|| self.value.clone());
        let value = self.unconfirmed.clone().or(unchanged_value);
        let put = Put {
            refresh: value.is_none(),
            value: value.map(Into::into),
            prev_value: Some(self.value.clone()),
            ttl: Some(self.ttl.as_secs()),
            ..Put::default()
        };
        put.request(&self.key)
    }

    fn confirm_value(&mut self) {
        if let Some(value) = self.unconfirmed.take() {
            self.value = value;
        }
    }

    /// Renews this process's key in the lock queue. Also writes the key's new value, if one is
    /// pending. Retries until shortly before the key may expire.
    async fn renew(&mut self) -> Result<(), LockError> {
        let give_up_at = self.deadline - stop_margin(self.ttl);
        let mut failure = None;

        while now() < give_up_at {
            let started = now();
            let limit = (self.ttl / 6).min(give_up_at.saturating_sub(started));

            let sent = timeout(limit, self.client.send(&self.to_renewal())).await;

            match sent.map(|sent| sent.and_then(|response| response.event())) {
                Some(Ok(_)) => {
                    self.confirm_value();
                    self.deadline = started + self.ttl;
                    self.renew_at = started + self.ttl / 3;
                    // Refresh the member list. Ignore a failure, because the known members remain usable.
                    let _ = timeout(self.ttl / 6, self.client.sync_again()).await;
                    return Ok(());
                }
                Some(Err(Error::Api(error))) if GONE.contains(&error.error_code) => {
                    if self.unconfirmed.is_none() {
                        return Err(LockError::Removed(self.directory.clone()));
                    }
                    // An earlier attempt may have written the new value, and only its response was
                    // lost. Retry with the new value as `prevValue`.
                    self.confirm_value();
                }
                // Remember the latest error, but never replace a server's refusal with a connection
                // error, which is less informative.
                Some(Err(error))
                    if is_refusal(&error) || !failure.as_ref().is_some_and(is_refusal) =>
                {
                    failure = Some(error);
                }
                Some(Err(_)) | None => {}
            }

            self.client.prefer_next();
            sleep(RETRY_AFTER.min(self.ttl / 10)).await;
        }

        Err(LockError::NotRenewed(
            self.directory.clone(),
            failure.map(Box::new),
        ))
    }

    /// Deletes this process's key from the lock queue, so that the next contender is granted the
    /// lock at once.
    pub(super) async fn release(self) {
        let remove = async |value: &String| {
            let delete = Delete {
                prev_value: Some(value.clone()),
                ..Delete::default()
            };
            let request = delete.request(&self.key);
            loop {
                match timeout(RELEASE_TIMEOUT / 4, self.client.send(&request)).await {
                    Some(Ok(response)) if !response.is_worth_failover() => {
                        return response.is_success()
                            || matches!(response.event(), Err(Error::Api(error)) if GONE.contains(&error.error_code));
                    }
                    _ => {
                        self.client.prefer_next();
                        sleep(RETRY_AFTER).await;
                    }
                }
            }
        };

        let removing = async {
            let is_removed = remove(&self.value).await;
            match &self.unconfirmed {
                Some(value) => remove(value).await && is_removed,
                None => is_removed,
            }
        };

        let started = now();
        let mut removing = pin!(removing);
        let mut removed = timeout(RELEASE_TIMEOUT, &mut removing).await;
        while removed.is_none() && self.client.is_awaiting_proxy(now() - started) {
            removed = timeout(RELEASE_TIMEOUT, &mut removing).await;
        }

        if removed != Some(true) {
            let left = self.deadline.saturating_sub(now());
            stderr::line(format_args!(
                "etcdctl: cannot release the lock {}; it expires within {} s",
                self.directory,
                left.as_secs() + 1
            ));
        }
    }
}

/// Returns whether the cluster rejected the request, as opposed to being unavailable.
fn is_refusal(error: &Error) -> bool {
    error.fault() == Fault::Refused
}

/// Returns the entry of a lock's queue that directly precedes the entry created at `index`, or
/// `None` if there is no earlier entry.
fn find_before(nodes: &[Node], index: u64) -> Option<&Node> {
    queued(nodes)
        .filter(|node| node.created_index < index)
        .max_by_key(|node| node.created_index)
}

/// Waits until `key` may have been removed. Spurious wakeups are possible, so the caller must check.
async fn wait_for_removal(client: &Client, key: &str, mut since: Option<u64>) {
    while let Ok((_, event)) = client.watch(key, false, since).await {
        // Keep waiting unless the event is a removal, because TTL renewals also trigger the watch.
        if event.node.key != key || event.node.value.is_none() {
            return;
        }
        since = Some(event.node.modified_index.saturating_add(1));
    }
    sleep(WATCH_RETRY_AFTER).await;
}

#[cfg(test)]
mod tests {
    use oxetcd_client::Node;

    use super::find_before;

    #[test]
    fn each_node_waits_for_the_one_before_it() {
        let node = |index: u64, dir| Node {
            key: format!("/lock/{index:020}"),
            created_index: index,
            dir,
            ..Node::default()
        };
        let nodes = [
            node(9, false),
            node(3, true),
            node(7, false),
            node(5, false),
            Node {
                key: String::from("/lock/settings"),
                created_index: 6,
                ..Node::default()
            },
        ];
        let before = |index| find_before(&nodes, index).map(|node| node.created_index);
        assert_eq!(before(9), Some(7));
        assert_eq!(before(7), Some(5));
        assert_eq!(before(5), None);
    }
}
