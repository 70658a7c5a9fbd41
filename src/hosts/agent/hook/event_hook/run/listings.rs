//! Full reads of the watched keys: at startup, after a gap in the event history, and after a permission change.

use oxetcd_base::api::Api;
use oxetcd_base::util::backoff::{Backoff, jitter};
use oxetcd_base::util::plural::counted;
use oxetcd_base::util::user_file::excerpt;
use oxetcd_client::Client;

use super::{RETRY_AFTER, Run};
use crate::hook::event_hook::catch_up::{self, CatchUp};
use crate::hook::event_hook::ledger::{KeyUpdate, KnownKeys, Ledger};
use crate::hook::event_hook::queue::Item;
use crate::hook::event_hook::relist::{Listing, Selection, follows_missed_change};
use crate::hook::keys::read_error::ReadError;
use crate::hook::plan::Plan;
use crate::hook::status::notify::{EXEC_WATCH, Notify};
use crate::hook::status::skips::SkipCause;

impl Run {
    /// Starts the watch, and queues any initial changes. Resumes from the saved progress in
    /// `ledger`. If `ledger` is `None`, begins by reading all keys.
    pub(super) async fn start(&mut self, ledger: Option<Ledger>) -> Result<(), ReadError> {
        let resumes = ledger.is_some();
        if let Some(ledger) = ledger {
            self.ledger = ledger;
            if !self.plan.initial {
                if !self.ledger.has_keys_of_another() {
                    self.resume();
                }
                return Ok(());
            }
        }

        let read = async || catch_up::list(&self.client, &self.plan.subject, &self.ledger).await;
        // A hook retries until the read succeeds, whereas `etcdctl exec-watch` fails at the first
        // error. Only hooks have a name.
        let mut listing = match self.plan.name {
            Some(_) => retry(&self.client, &self.plan, &self.notify, read).await,
            None => read().await?,
        };
        self.note_store(&mut listing);

        if !resumes {
            let (from, known) = if self.plan.initial {
                (listing.index, KnownKeys::new())
            } else {
                let from = self.plan.after.unwrap_or(listing.index);
                (from, listing.known_at(from))
            };
            self.ledger = Ledger::new(from, [], known).in_cluster(self.client.cluster_id());
        } else if self.ledger.has_keys_of_another() {
            self.enqueue_listing(&listing, Selection::All, Vec::new());
            return Ok(());
        }

        self.has_listed = !resumes;
        if self.plan.initial {
            self.enqueue_past(listing.unchanged(self.ledger.known(), self.ledger.handled()));
        }
        self.resume();
        Ok(())
    }

    pub(super) fn is_in_another_cluster(&self) -> bool {
        self.ledger
            .is_of_another(self.client.cluster_id().as_deref())
    }

    /// Records the cluster ID from the last response in the hook's state file, unless the file
    /// already has an ID. The hook uses the ID to detect that the cluster was replaced.
    pub(super) fn note_cluster(&mut self) {
        if self.ledger.cluster().is_none() {
            self.ledger = std::mem::take(&mut self.ledger).in_cluster(self.client.cluster_id());
            self.saver.request_rewrite();
        }
    }

    /// Checks whether the store was replaced, which shows as a different cluster ID or a lower
    /// store index. If so, resets `self.ledger`, the record of handled changes.
    ///
    /// Also omits the unusable keys from `listing`, and reports them.
    fn note_store(&mut self, listing: &mut Listing) {
        self.omit_unusable(listing);

        let is_another = self.is_in_another_cluster();
        let is_replaced = !is_another && listing.index < self.ledger.taken();
        if is_replaced {
            self.print("the store was replaced: its index is lower than before");
        }
        if is_another || is_replaced {
            let kept = listing.kept(self.ledger.known());
            self.ledger.move_to(self.client.cluster_id(), kept);
        }

        self.forget_lost(listing);
        self.note_cluster();
        self.has_listed = true;
    }

    /// Forgets the keys that were lost with the previous store, so that they yield no `delete`.
    fn forget_lost(&mut self, listing: &Listing) {
        let lost = listing.list_lost(self.ledger.known());
        let Some(last) = lost.last() else {
            return;
        };

        self.print(&format!(
            "the new cluster lacks {} of the previous one, such as {}; running no command for that, because nobody has deleted a key",
            counted(lost.len(), "key", "keys"),
            excerpt(last)
        ));
        for key in lost {
            self.ledger.apply(&KeyUpdate::Deleted(key));
        }
        self.saver.request_rewrite();

        self.failing_keys.retain_marked(&self.ledger);
        self.show_failures();
    }

    /// Returns whether to skip v3 keys that contain a NUL byte. An environment variable cannot hold
    /// NUL, so those keys are skipped unless the command receives its event as JSON.
    pub(super) fn omits_nul(&self) -> bool {
        self.plan.subject.api == Api::V3 && !self.plan.spec.json
    }

    /// Omits the keys that the command cannot receive. Reports all keys that `listing` lacks because
    /// of unusable names or missing read permission.
    fn omit_unusable(&mut self, listing: &mut Listing) {
        if self.omits_nul() {
            listing.omit_nul(self.ledger.known());
        }

        self.warn(&listing.warnings);
        self.omitted.clone_from(&listing.omitted);
        self.lookout.set_omitted(self.omitted.len());
        self.lookout.set_coverage(listing.coverage);
    }

    /// Queues the changes that the watch skipped while the hook lacked read permission, and those that
    /// have failed. Finds them by comparing `listing` with the key versions that the hook has already handled.
    pub(super) fn audit(&mut self, listing: Result<Listing, ReadError>) {
        self.needs_audit = false;
        let handled = self.ledger.handled();
        match listing {
            Ok(mut listing) if listing.index >= handled && !self.is_in_another_cluster() => {
                self.is_audited = true;
                self.omit_unusable(&mut listing);
                self.forget_lost(&listing);
                if self.ledger.add_digests(listing.known_at(handled)) {
                    self.saver.request_rewrite();
                }
                self.enqueue_past(listing.missed(self.ledger.known(), handled));
            }
            // Ignore a listing that comes from another cluster, or that is older than the changes
            // already handled. `handle_established` detects both cases when the watch reconnects,
            // and rereads all keys.
            Ok(_) => {}
            Err(error) => self.print(&format!("cannot compare the keys with the state: {error}")),
        }
    }

    /// Queues events that do not come from the watch: missed changes, or the `get` events that
    /// report the existing keys at startup.
    fn enqueue_past(&mut self, items: Vec<Item>) {
        // Use an index that is already handled, so that these events do not move the point from
        // which the watch resumes.
        let position = self.ledger.handled();
        self.backlog = items
            .into_iter()
            .map(|item| Item { position, ..item })
            .collect();
    }

    /// Queues the changes that the watch missed because the cluster had already discarded their
    /// events.
    ///
    /// `read` holds the keys and events from which to reconstruct those changes. It is `None` if
    /// reading them failed because of a compaction.
    pub(super) fn handle_gap(&mut self, read: Option<CatchUp>) {
        let Some(CatchUp {
            mut listing,
            events,
            exempts_ahead,
        }) = read
        else {
            // A compaction has removed the revision that was being read. Restart the watch: it will
            // fail again, and its error gives the oldest revision that can still be read.
            return self.resume();
        };

        let is_same_store = !self.is_in_another_cluster() && listing.index >= self.ledger.taken();
        self.note_store(&mut listing);
        if self.plan.subject.api == Api::V3 && !exempts_ahead {
            // A v3 listing can be from a past revision, so the hook might already have handled
            // newer changes. Run the command for those changes again, so that it sees the newest
            // values last.
            self.ledger.forget_ahead();
        }

        // Warn only if keys have changed during the gap, because an idle hook misses nothing in one.
        let known = self.ledger.known();
        if is_same_store && (listing.differs_from(known) || follows_missed_change(&events, known)) {
            self.note_skip(SkipCause::History);
        }

        self.enqueue_listing(&listing, Selection::Changed, events);
        let index = listing.index;
        let count = counted(self.backlog.len(), "change", "changes");
        self.print(&format!("read all keys at index {index}: {count}"));
    }

    /// Queues the differences between `listing` and the hook's known keys, followed by `events`.
    /// Then resumes the watch after the listing's index.
    fn enqueue_listing(&mut self, listing: &Listing, selection: Selection, mut events: Vec<Item>) {
        let mut items = listing.changes(self.ledger.known(), selection);
        if listing.index <= self.ledger.handled() {
            self.ledger.restart_at(listing.index.saturating_sub(1));
        }

        // Give all changes from the listing the same index, so that the saved progress advances
        // only when all of them are handled. If the hook restarts before then, it lists the keys
        // again.
        let position = self.ledger.handled().saturating_add(1);
        for item in &mut items {
            item.position = position;
            self.ledger.take(position);
        }
        events.retain(|event| self.ledger.take_item(event));
        self.ledger.skip_to(listing.index);

        self.saver.request_rewrite();
        self.backlog = items.into_iter().chain(events).collect();
        self.watch_from(listing.index.saturating_add(1));
    }
}

/// Retries `read` until it succeeds. Shows each error in the hook's status, but logs only the
/// first.
pub(super) async fn retry<T>(
    client: &Client,
    plan: &Plan,
    notify: &Notify,
    read: impl AsyncFn() -> Result<T, ReadError>,
) -> T {
    let name = plan.name.as_deref().unwrap_or(EXEC_WATCH);
    let mut backoff = Backoff::new(RETRY_AFTER, RETRY_AFTER * 3);
    loop {
        let error = match read().await {
            Ok(found) => return found,
            Err(error) => error.explain(&plan.subject),
        };
        let text = format!("cannot read the keys ({error}); retrying");
        if notify.update(name, |status| status.block(&text)) {
            notify.log(plan.name.as_deref(), &text);
        }
        tokio::time::sleep(jitter(backoff.next_delay())).await;
        client.reload_credentials();
    }
}
