//! One listing and one watch for all hooks by state on the same key. Events update the listing in place.
//!
//! The keys are listed again whenever the watch is established, since the rights or the store may have changed.
//! A transaction arrives as several events, so a snapshot is handed out only at an index that the store has shown. In v3
//! the events of a revision arrive together, so every state of the tree may be handed out.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until};

use super::tree::Tree;
use crate::agent::hook::coverage::Coverage;
use crate::agent::hook::listing;
use crate::agent::hook::read_error::ReadError;
use crate::agent::hook::subject::{Api, Subject};
use crate::agent::hook::v3::{Warnings, read};
use crate::agent::hook::watch::{Changes, Update, Watch, to_v2};
use crate::client::watch::{fetch_progress, fetch_status};
use crate::client::{Client, Error, Event};
use crate::cluster::Address;

/// The delay before a watch is started again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The time without events after which the member is asked whether more are due.
const PROBE_AFTER: Duration = Duration::from_millis(10);

/// The longest wait for due events; then the keys are listed instead.
const SETTLE_MAX: Duration = Duration::from_secs(3);

/// The time between listings, for changes without a visible event: a directory that a hidden key creates, or the
/// removal of one that the hook may read only in part.
const LIST_EVERY: Duration = Duration::from_secs(600);

/// The number of requests that may be queued; further hooks wait.
const REQUESTS_MAX: usize = 1024;

type Request = oneshot::Sender<Arc<Tree>>;

/// The feeds of a process, by subject.
#[derive(Default)]
pub(in crate::agent::hook) struct Feeds(RefCell<BTreeMap<Subject, Weak<Feed>>>);

/// The handle of a feed, which ends when the last hook drops it.
pub(in crate::agent::hook) struct Feed {
    pub(super) state: watch::Receiver<FeedState>,
    requests: mpsc::Sender<Request>,
    task: JoinHandle<()>,
}

/// The state that a feed publishes.
#[derive(Clone, Debug, Default)]
pub(super) struct FeedState {
    /// The number of listings and changes so far.
    pub(super) version: u64,
    /// The index up to which changes are known.
    pub(super) index: u64,
    /// The index at which the present watch began.
    pub(super) start: u64,
    /// The reason why the keys cannot be followed at present.
    pub(super) outage: Option<String>,
    /// Whether a member has responded at any time.
    pub(super) was_reached: bool,
    /// Warnings about the keys.
    pub(super) warnings: Warnings,
    pub(super) coverage: Coverage,
    /// Whether there are no keys.
    pub(super) is_empty: bool,
    /// The number of v3 keys that templates do not see.
    pub(super) omitted: usize,
}

impl Feeds {
    /// Returns the feed of a subject, and starts it if no hook uses it yet.
    pub(in crate::agent::hook) fn subscribe(
        &self,
        client: &Arc<Client>,
        subject: &Subject,
    ) -> Rc<Feed> {
        let mut feeds = self.0.borrow_mut();
        let known = feeds.entry(subject.clone()).or_default();
        known.upgrade().unwrap_or_else(|| {
            let feed = Rc::new(Feed::start(Arc::clone(client), subject.clone()));
            *known = Rc::downgrade(&feed);
            feed
        })
    }
}

impl Feed {
    fn start(client: Arc<Client>, subject: Subject) -> Self {
        let (requests, queue) = mpsc::channel(REQUESTS_MAX);
        let (sender, state) = watch::channel(FeedState::default());
        let mut tree = Tree::empty(&subject.key, subject.api, 0);
        tree.is_partial = true;
        let follower = Follower {
            tree: Arc::new(tree),
            client,
            subject,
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
        let requests = self.requests.clone();
        async move {
            let (request, response) = oneshot::channel();
            requests.send(request).await.ok()?;
            response.await.ok()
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
    subject: Subject,
    state: watch::Sender<FeedState>,
    queue: mpsc::Receiver<Request>,
    /// The watched member; none during an outage.
    member: Option<Address>,
    /// The index of the listing with which the watch began.
    start: u64,
    tree: Arc<Tree>,
    /// Whether `tree` is known to hold no partial transaction.
    is_consistent: bool,
    /// The index of the store at which `waiting` is served, and the deadline for reaching it.
    barrier: Option<(u64, Instant)>,
    waiting: Vec<Request>,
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
            let Err(error) = followed else {
                continue;
            };
            let what = match &error {
                _ if error.needs_listing() => continue,
                _ if error.is_unauthorized() => "may not read the keys",
                _ if error.is_unavailable() => "no member can be watched",
                ReadError::Client(_) | ReadError::V3(_) => "cannot read the keys",
            };
            let cause = error.explain(&self.subject);
            self.state.send_modify(|state| {
                state.outage = Some(format!("{what} ({cause}); retrying"));
                state.was_reached |= error.is_refusal();
            });
            sleep(RETRY_AFTER).await;
            self.client.reload_credentials();
        }
    }

    /// Follows one watch from the current index. Returns `Ok` if the store is another one, or the watch needs another range.
    async fn follow(&mut self) -> Result<(), ReadError> {
        let mut watch = Watch::from_now(&self.client, &self.subject);
        let is_v2 = self.subject.api == Api::V2;
        self.member = None;
        loop {
            let is_live = self.member.is_some();
            tokio::select! {
                update = watch.next() => match update? {
                    Update::Established { index, since, .. } if index.saturating_add(1) < since => return Ok(()),
                    Update::Established { member, index, .. } => {
                        if is_v2 { self.list(index).await? } else { self.list_v3().await? }
                        if watch.differs_from(self.tree.coverage) {
                            return Ok(());
                        }
                        (self.member, self.start) = (Some(member), self.tree.index);
                        self.publish();
                    }
                    Update::Changes(Changes::V2(change)) => self.apply(&change.event),
                    Update::Changes(Changes::V3(events)) => {
                        Arc::make_mut(&mut self.tree).apply_revisions(&self.subject, &events, &mut self.warnings);
                        self.publish();
                    }
                    Update::Progress(index) => self.state.send_modify(|state| state.index = index),
                    Update::Lost(cause) => self.mark_lost(&cause),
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

    async fn list(&mut self, at_least: u64) -> Result<(), Error> {
        let (index, node, coverage) =
            listing::read_tree(&self.client, &self.subject, at_least).await?;
        self.replace_tree(Tree::new(&self.subject.key, index, node), coverage)
            .await?;
        self.list_at = Instant::now() + LIST_EVERY;
        self.serve();
        Ok(())
    }

    async fn list_v3(&mut self) -> Result<(), ReadError> {
        let range = read(&self.client, &self.subject, 0).await?;
        let coverage = range.coverage;
        let listed = if range.is_whole {
            Coverage::Whole
        } else {
            coverage
        };
        let tree = Tree::from_range(&self.subject, range, &mut self.warnings);
        self.replace_tree(tree, listed).await?;
        // The watch may still cover less than the listing.
        Arc::make_mut(&mut self.tree).coverage = coverage;
        self.serve();
        Ok(())
    }

    /// Uses a new listing. Keys that may no longer be read keep their last values.
    async fn replace_tree(&mut self, mut tree: Tree, coverage: Coverage) -> Result<(), Error> {
        tree.note_cluster(&self.client);
        if coverage != Coverage::Whole {
            let missing = tree.missing(&self.tree);
            let unreadable = coverage
                .find_unreadable(&self.client, &self.subject, missing)
                .await?;
            tree.keep(&self.tree, &unreadable, &mut self.warnings);
            tree.is_partial = coverage.is_partial() && self.tree.is_partial;
        }
        tree.coverage = coverage;
        self.tree = Arc::new(tree);
        Ok(())
    }

    fn apply(&mut self, event: &Event) {
        let index = event.node.modified_index;
        if index <= self.tree.index {
            return;
        }
        if self.barrier.is_some_and(|(barrier, _)| index > barrier) {
            self.serve();
        }
        Arc::make_mut(&mut self.tree).apply(event);
        self.is_consistent = false;
        self.publish();
    }

    fn publish(&self) {
        self.state.send_modify(|state| {
            *state = FeedState {
                version: state.version + 1,
                index: self.tree.index,
                start: self.start,
                outage: None,
                was_reached: true,
                warnings: self.warnings.clone(),
                coverage: self.tree.coverage,
                is_empty: self.tree.is_empty(),
                omitted: self.tree.count_omitted(),
            };
        });
    }

    /// Serves a request, or sets the barrier at which it will be.
    async fn accept(&mut self, request: Request) -> Result<(), Error> {
        self.waiting.push(request);
        if !self.subject.recursive && self.subject.api == Api::V2 {
            // The listing of a directory has its children, whose changes this watch does not report.
            return self.list(self.tree.index).await;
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
        let subject = to_v2(&self.subject, Some(self.tree.index + 1));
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
            let _ = request.send(Arc::clone(&self.tree));
        }
    }
}
