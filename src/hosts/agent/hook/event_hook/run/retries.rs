//! Runs the command again for the keys that the hook has given up, when `hook retry` asks for that.
//!
//! A busy hook may never be idle, so this compares only the failed keys, and the queue goes on meanwhile.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::LocalBoxFuture;

use super::{Run, Source};
use crate::hook::event_hook::catch_up;
use crate::hook::event_hook::ledger::{KnownKeys, Ledger};
use crate::hook::event_hook::queue::Item;
use crate::hook::event_hook::relist::{Listing, Selection};
use crate::hook::keys::read_error::ReadError;
use crate::hook::plan::state::RETRY;

/// The interval at which a failing hook looks for corrections, and for the file that `hook retry` creates.
const RETRY_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A read of the keys for a retry. The hook takes no events meanwhile, so that the result is not older
/// than any queued change.
pub(super) type RetryRead = LocalBoxFuture<'static, Result<Listing, ReadError>>;

impl Run {
    /// Returns the time at which to look for corrections and for a request of `hook retry`, if a key is failing.
    pub(super) fn find_retry_check(&self) -> Option<Instant> {
        // Each turn of the event loop restarts a comparison of all keys, so a slow one would never end.
        let is_reading = self.may_audit() || self.may_relist() || self.retry_read.is_some();
        let is_due = self.failing_keys.count() > 0 && self.plan.state.is_some() && !is_reading;
        is_due.then(|| self.retry_checked_at + RETRY_CHECK_INTERVAL)
    }

    /// Ends the delays of retries, and starts to read the failed keys, if `hook retry` has asked for that.
    pub(super) fn check_retry_request(&mut self) {
        self.retry_checked_at = Instant::now();
        let marker = self
            .plan
            .state
            .as_ref()
            .map(|state| state.with_extension(RETRY));
        if marker.is_none_or(|marker| std::fs::remove_file(marker).is_err()) {
            return;
        }

        self.print("retrying the failed changes, as requested");
        self.queue.retry_now(Instant::now());

        let failed = self.list_given_up();
        if failed.is_empty() {
            return;
        }

        let client = Arc::clone(&self.client);
        let subject = self.plan.subject.clone();
        let ledger = Ledger::new(self.ledger.taken(), [], failed);
        let read = async move { catch_up::audit(&client, &subject, &ledger).await };
        self.retry_read = Some(Box::pin(read));
    }

    /// Queues a change for each key that is still given up, with its state in `listing`.
    pub(super) fn enqueue_retries(&mut self, listing: Result<Listing, ReadError>) {
        self.retry_read = None;

        let taken = self.ledger.taken();
        let is_current = matches!(self.source, Source::Watch(_)) && !self.is_in_another_cluster();
        let Some(listing) = listing
            .ok()
            .filter(|listing| is_current && listing.index >= taken)
        else {
            // Leave the keys to the comparison that follows once the hook has its watch again.
            self.is_audited = false;
            self.needs_audit = true;
            return;
        };

        let failed = self.list_given_up();
        let mut items = listing.changes(&failed, Selection::Changed);
        items.retain(|item| {
            let event = &item.change.event;
            // A later change comes from the watch, but a refresh of a TTL does not.
            let is_later = event.action != "delete"
                && event.node.modified_index > taken
                && event.node.ttl.is_none();
            failed.contains_key(&event.node.key) && !is_later
        });

        // Use an index that is already handled, so that the point from which the watch resumes stays.
        let position = self.ledger.handled();
        self.backlog
            .extend(items.into_iter().map(|item| Item { position, ..item }));
    }

    /// Lists the keys whose last change has failed, and for which no run is to come.
    fn list_given_up(&self) -> KnownKeys {
        let changes = self.backlog.iter().map(|item| &item.change);
        let waiting = BTreeSet::from_iter(changes.map(|change| &change.event.node.key));

        let mut failed = KnownKeys::new();
        for (key, version) in self.ledger.known() {
            if version.has_failed() && !self.queue.is_pending(key) && !waiting.contains(key) {
                failed.insert(key.clone(), *version);
            }
        }
        failed
    }
}

/// Waits for the result of `read`, or for ever if there is none.
pub(super) async fn finish_read(read: Option<&mut RetryRead>) -> Result<Listing, ReadError> {
    match read {
        Some(read) => read.await,
        None => std::future::pending().await,
    }
}
