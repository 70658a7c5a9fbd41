//! Implements *feeds*. A feed is an in-memory copy of a set of keys, which is read once and then
//! updated by a watch. All state hooks with the same keys share one feed.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use oxetcd_client::Client;
use oxetcd_template::watched::subject::Subject;
use oxetcd_template::watched::tree::Tree;

use super::follower::{Follower, TreeRequest};

pub(crate) use super::follower::{FeedState, Relisting};

/// The capacity of the channel on which hooks request a snapshot of their keys. A hook waits while
/// the channel is full.
const REQUESTS_MAX: usize = 1024;

/// The properties in which the subscribers of one feed agree.
type FeedKey = (Vec<Subject>, Relisting);

/// The watches and cached keys of this process's hooks. Hooks that watch the same set of keys share
/// one `Feed`.
#[derive(Default)]
pub(crate) struct Feeds {
    by_subjects: RefCell<BTreeMap<FeedKey, Weak<Feed>>>,
    /// The number of running feeds.
    count: Arc<AtomicUsize>,
}

/// A handle to a background task that reads and watches a set of keys for all hooks that use those
/// keys. The task ends when the last hook drops the handle.
pub(crate) struct Feed {
    pub(crate) state: watch::Receiver<FeedState>,
    requests: mpsc::Sender<TreeRequest>,
    task: JoinHandle<()>,
    count: Arc<AtomicUsize>,
}

impl Feeds {
    /// Returns the `Feed` for the keys in `subjects`. Starts the feed if no hook uses it yet.
    pub(crate) fn subscribe(
        &self,
        client: &Arc<Client>,
        subjects: &[Subject],
        relisting: Relisting,
    ) -> Rc<Feed> {
        let mut feeds = self.by_subjects.borrow_mut();
        let known = feeds.entry((subjects.to_vec(), relisting)).or_default();
        if let Some(feed) = known.upgrade() {
            return feed;
        }

        let count = Arc::clone(&self.count);
        count.fetch_add(1, Ordering::Relaxed);
        let (requests, queue) = mpsc::channel(REQUESTS_MAX);
        let (sender, state) = watch::channel(FeedState::default());
        let follower = Follower::new(client, subjects, relisting, sender, queue, &count);

        let feed = Rc::new(Feed {
            state,
            requests,
            task: tokio::spawn(follower.run()),
            count,
        });
        *known = Rc::downgrade(&feed);
        feed
    }
}

impl Feed {
    /// Returns a snapshot of the keys that includes every change that the hooks have been notified
    /// of. Waits while the cluster is unreachable. Returns `None` if the background task that
    /// watches the keys has ended.
    pub(crate) fn snapshot(&self) -> impl Future<Output = Option<Arc<Tree>>> + use<> {
        self.request(false)
    }

    /// Like [`Feed::snapshot`], but linearizable: the result includes every change that the cluster has committed.
    pub(crate) fn read_latest(&self) -> impl Future<Output = Option<Arc<Tree>>> + use<> {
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
        self.count.fetch_sub(1, Ordering::Relaxed);
    }
}
