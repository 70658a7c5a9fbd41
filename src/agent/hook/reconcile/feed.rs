//! One listing and one watch for all hooks by state on the same key. Events update the listing in place.
//!
//! The keys are listed again whenever the watch is established, since the rights or the store may have changed.
//! A transaction arrives as several events, so a snapshot is handed out only at an index that the store has shown. In v3
//! the events of a revision arrive together, so every state of the tree may be handed out.
//!
//! A list of keys has a watch for each. Their events have no common order, so they only cause a new listing.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_all;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until};

use super::state::{KeyReadError, PROBE_AFTER, SETTLE_MAX, read_parts};
use super::tree::Tree;
use crate::agent::hook::read_error::ReadError;
use crate::agent::hook::subject::{Api, Subject};
use crate::agent::hook::v3::Warnings;
use crate::agent::hook::watch::{Changes, Update, Watch, to_v2};
use crate::client::watch::{fetch_progress, fetch_status};
use crate::client::{Client, Event};
use crate::cluster::Address;

/// The delay before a watch is started again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The time between listings, for changes without a visible event: a directory that a hidden key creates, or the
/// removal of one that the hook may read only in part.
const LIST_EVERY: Duration = Duration::from_secs(600);

/// The number of requests that may be queued; further hooks wait.
const REQUESTS_MAX: usize = 1024;

/// A hook's request for the keys.
struct TreeRequest {
    response: oneshot::Sender<Arc<Tree>>,
    is_linearizable: bool,
}

/// The feeds of a process, by subject.
#[derive(Default)]
pub(in crate::agent::hook) struct Feeds(RefCell<BTreeMap<Vec<Subject>, Weak<Feed>>>);

/// The handle of a feed, which ends when the last hook drops it.
pub(in crate::agent::hook) struct Feed {
    pub(super) state: watch::Receiver<FeedState>,
    requests: mpsc::Sender<TreeRequest>,
    task: JoinHandle<()>,
}

/// The state that a feed publishes.
#[derive(Clone, Debug, Default)]
pub(super) struct FeedState {
    /// The number of listings and changes so far.
    pub(super) version: u64,
    /// The index up to which changes are known.
    pub(super) index: u64,
    /// The index of the last event that arrived after a listing with its change. It does not count in `version`.
    pub(super) overtaken: u64,
    /// The index at which the present watch began.
    pub(super) start: u64,
    /// The reason why the keys cannot be followed at present.
    pub(super) outage: Option<String>,
    /// Whether a member has responded at any time.
    pub(super) was_reached: bool,
    /// Warnings about the keys.
    pub(super) warnings: Warnings,
    /// The warning that the user may read only a part of the keys.
    pub(super) unreadable: Option<String>,
    /// Whether a subject has no keys.
    pub(super) is_empty: bool,
    /// The number of v3 keys that templates do not see.
    pub(super) omitted: usize,
}

impl Feeds {
    /// Returns the feed of these subjects, and starts it if no hook uses it yet.
    pub(in crate::agent::hook) fn subscribe(
        &self,
        client: &Arc<Client>,
        subjects: &[Subject],
    ) -> Rc<Feed> {
        let mut feeds = self.0.borrow_mut();
        let known = feeds.entry(subjects.to_vec()).or_default();
        known.upgrade().unwrap_or_else(|| {
            let feed = Rc::new(Feed::start(Arc::clone(client), subjects.to_vec()));
            *known = Rc::downgrade(&feed);
            feed
        })
    }
}

impl Feed {
    fn start(client: Arc<Client>, subjects: Vec<Subject>) -> Self {
        let (requests, queue) = mpsc::channel(REQUESTS_MAX);
        let (sender, state) = watch::channel(FeedState::default());
        let unknown = subjects.iter().map(|subject| {
            let mut tree = Tree::empty(&subject.key, subject.api, 0);
            tree.is_partial = true;
            tree
        });
        let follower = Follower {
            tree: Arc::new(Tree::join(unknown.collect())),
            client,
            subjects,
            state: sender,
            queue,
            member: None,
            start: 0,
            is_consistent: false,
            barrier: None,
            waiting: Vec::new(),
            list_at: Instant::now(),
            warnings: Warnings::default(),
        };
        Self {
            state,
            requests,
            task: tokio::spawn(follower.run()),
        }
    }

    /// Returns the keys with all changes published so far. Waits during an outage; `None` if the feed has ended.
    pub(super) fn snapshot(&self) -> impl Future<Output = Option<Arc<Tree>>> + use<> {
        self.request(false)
    }

    /// Returns the keys with all committed changes, and otherwise acts as [`Feed::snapshot`].
    pub(super) fn read_latest(&self) -> impl Future<Output = Option<Arc<Tree>>> + use<> {
        self.request(true)
    }

    fn request(&self, is_linearizable: bool) -> impl Future<Output = Option<Arc<Tree>>> + use<> {
        let requests = self.requests.clone();
        async move {
            let (response, tree) = oneshot::channel();
            requests
                .send(TreeRequest {
                    response,
                    is_linearizable,
                })
                .await
                .ok()?;
            tree.await.ok()
        }
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The task of a feed.
struct Follower {
    client: Arc<Client>,
    /// At least one; they differ only in their keys.
    subjects: Vec<Subject>,
    state: watch::Sender<FeedState>,
    queue: mpsc::Receiver<TreeRequest>,
    /// The watched member; none during an outage.
    member: Option<Address>,
    /// The index of the listing with which the watch began.
    start: u64,
    tree: Arc<Tree>,
    /// Whether `tree` is known to hold no partial transaction.
    is_consistent: bool,
    /// The index of the store at which `waiting` is served, and the deadline for reaching it.
    barrier: Option<(u64, Instant)>,
    waiting: Vec<TreeRequest>,
    list_at: Instant,
    warnings: Warnings,
}

impl Follower {
    async fn run(mut self) {
        loop {
            let mut reloads = self.client.reloads();
            let followed = tokio::select! {
                followed = self.follow() => followed,
                Ok(()) = reloads.changed() => Ok(()),
            };
            let Err(cause) = followed else {
                continue;
            };
            let error = &cause.error;
            let what = if error.needs_listing() {
                continue;
            } else if error.is_unauthorized() {
                "may not read the keys"
            } else if error.is_unavailable() {
                "no member can be watched"
            } else {
                "cannot read the keys"
            };
            self.state.send_modify(|state| {
                state.outage = Some(format!("{what} ({cause}); retrying"));
                state.was_reached |= error.is_refusal();
            });
            sleep(RETRY_AFTER).await;
            self.client.reload_credentials();
        }
    }

    /// Follows the watches from the current index. Returns `Ok` if the store is another one, or a watch needs another range.
    async fn follow(&mut self) -> Result<(), Box<KeyReadError>> {
        let start = |subject| Watch::from_now(&self.client, subject);
        let mut watches: Vec<Watch> = self.subjects.iter().map(start).collect();
        let mut established = vec![false; watches.len()];
        let is_v2 = self.subjects[0].api == Api::V2;
        self.member = None;
        loop {
            let is_live = self.member.is_some();
            tokio::select! {
                (update, at) = next_update(&mut watches) => match update.map_err(|error| KeyReadError::new(error, &self.subjects[at]))? {
                    Update::Established { index, since, .. } if index.saturating_add(1) < since => return Ok(()),
                    Update::Established { member, index, .. } => {
                        established[at] = true;
                        if established.contains(&false) {
                            continue;
                        }
                        self.list(index).await?;
                        if watches.iter().zip(self.tree.parts()).any(|(watch, part)| watch.differs_from(part.coverage)) {
                            return Ok(());
                        }
                        (self.member, self.start) = (Some(member), self.tree.index);
                        self.publish();
                    }
                    // The events of a large change keep arriving after the listing that has them all.
                    Update::Changes(changes) if watches.len() > 1 && changes.last_index() <= self.tree.index => {
                        self.note_overtaken(changes.last_index());
                    }
                    Update::Changes(_) if watches.len() > 1 => {
                        self.is_consistent = false;
                        self.state.send_modify(|state| state.version += u64::from(is_live));
                    }
                    Update::Changes(Changes::V2(change)) => self.apply(&change.event),
                    Update::Changes(Changes::V3(events)) => {
                        Arc::make_mut(&mut self.tree).apply_revisions(&self.subjects[0], &events, &mut self.warnings);
                        self.publish();
                    }
                    Update::Progress(_) if watches.len() > 1 => {}
                    Update::Progress(index) => self.state.send_modify(|state| state.index = index),
                    Update::Lost(cause) => {
                        established[at] = false;
                        self.mark_lost(&cause);
                    }
                },
                Some(request) = self.queue.recv(), if is_live => self.accept(request).await?,
                () = sleep(PROBE_AFTER), if is_live && self.barrier.is_some() => self.probe().await,
                () = sleep_until(self.list_at), if is_live && is_v2 => {
                    self.list(self.tree.index).await?;
                    self.publish();
                }
            }
        }
    }

    fn mark_lost(&mut self, cause: &str) {
        self.client.reload_credentials();
        self.member = None;
        let outage = format!("watch interrupted ({cause}); trying all members");
        self.state.send_modify(|state| state.outage = Some(outage));
    }

    async fn list(&mut self, at_least: u64) -> Result<(), Box<KeyReadError>> {
        let parts = read_parts(
            &self.client,
            &self.subjects,
            at_least,
            self.tree.parts(),
            &mut self.warnings,
        )
        .await?;
        self.tree = Arc::new(Tree::join(parts));
        self.list_at = Instant::now() + LIST_EVERY;
        self.serve();
        Ok(())
    }

    fn apply(&mut self, event: &Event) {
        let index = event.node.modified_index;
        if index <= self.tree.index {
            return self.note_overtaken(index);
        }
        if self.barrier.is_some_and(|(barrier, _)| index > barrier) {
            self.serve();
        }
        Arc::make_mut(&mut self.tree).apply(event);
        self.is_consistent = false;
        self.publish();
    }

    fn note_overtaken(&self, index: u64) {
        self.state.send_modify(|state| state.overtaken = index);
    }

    fn publish(&self) {
        self.show(true);
    }

    /// Publishes the state. With `has_changed`, all hooks render again.
    fn show(&self, has_changed: bool) {
        let parts = self.tree.parts();
        let unreadable = (parts.iter().zip(&self.subjects))
            .find_map(|(part, subject)| part.coverage.describe(subject));
        self.state.send_modify(|state| {
            *state = FeedState {
                version: state.version + u64::from(has_changed),
                index: self.tree.index,
                overtaken: state.overtaken,
                start: self.start,
                outage: None,
                was_reached: true,
                warnings: self.warnings.clone(),
                unreadable,
                is_empty: parts.iter().any(Tree::is_empty),
                omitted: self.tree.count_omitted(),
            };
        });
    }

    /// Serves a request, or sets the barrier at which it will be.
    async fn accept(&mut self, request: TreeRequest) -> Result<(), Box<KeyReadError>> {
        let Subject { api, recursive, .. } = self.subjects[0];
        // The listing of a v2 directory has its children, whose changes only a recursive watch reports.
        let needs_listing = request.is_linearizable
            || !recursive && api == Api::V2
            || self.subjects.len() > 1 && !self.is_consistent;
        self.waiting.push(request);
        if needs_listing {
            // Other hooks may have this tree, and the events that the listing overtakes are skipped.
            let served = self.is_consistent.then(|| Arc::clone(&self.tree));
            self.list(self.tree.index).await?;
            self.show(served.is_some_and(|tree| tree.digest() != self.tree.digest()));
            return Ok(());
        }
        if self.is_consistent {
            self.serve();
        } else if let (None, Some(member)) = (self.barrier, &self.member) {
            // Other servers lose events, and cannot be probed.
            match fetch_status(&self.client, member)
                .await
                .ok()
                .filter(|status| status.is_oxetcd)
            {
                Some(status) if status.index == self.tree.index => self.serve(),
                Some(status) if status.index > self.tree.index => {
                    self.barrier = Some((status.index, Instant::now() + SETTLE_MAX));
                }
                _ => self.list(self.tree.index).await?,
            }
        }
        Ok(())
    }

    /// Serves the waiting requests if the member has no further event up to the barrier.
    async fn probe(&mut self) {
        let (Some(member), Some((barrier, deadline))) = (&self.member, self.barrier) else {
            return;
        };
        let subject = to_v2(&self.subjects[0], Some(self.tree.index + 1));
        if fetch_progress(&self.client, member, &subject).await >= Some(barrier) {
            self.serve();
        } else if Instant::now() > deadline {
            self.list_at = deadline;
        }
    }

    fn serve(&mut self) {
        (self.is_consistent, self.barrier) = (true, None);
        for request in self.waiting.drain(..) {
            // The hook may have stopped.
            let _ = request.response.send(Arc::clone(&self.tree));
        }
    }
}

/// Returns the next item of any watch, and the position of that watch. Cancel safe.
async fn next_update(watches: &mut [Watch]) -> (Result<Update, ReadError>, usize) {
    let mut pending = Vec::new();
    for watch in watches {
        pending.push(Box::pin(watch.next()));
    }
    let (update, at, _) = select_all(pending).await;
    (update, at)
}
