//! A feed shares one listing and one watch among all state hooks with the same keys. Events update the listing in place.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use super::follower::{Follower, TreeRequest};
use super::tree::Tree;
use crate::agent::hook::subject::Subject;
use crate::client::Client;

pub(crate) use super::follower::FeedState;

/// The capacity of a feed's queue of snapshot requests. Hooks wait while the queue is full.
const REQUESTS_MAX: usize = 1024;

/// The feeds of a process, by subject.
#[derive(Default)]
pub(crate) struct Feeds(RefCell<BTreeMap<Vec<Subject>, Weak<Feed>>>);

/// A handle to the shared listing and watch of a set of keys. The background task ends when the
/// last hook drops the handle.
pub(crate) struct Feed {
    pub(crate) state: watch::Receiver<FeedState>,
    requests: mpsc::Sender<TreeRequest>,
    task: JoinHandle<()>,
}

impl Feeds {
    /// Returns the feed of these subjects, and starts it if no hook uses it yet.
    pub(crate) fn subscribe(&self, client: &Arc<Client>, subjects: &[Subject]) -> Rc<Feed> {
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
        let follower = Follower::new(client, subjects, sender, queue);
        Self {
            state,
            requests,
            task: tokio::spawn(follower.run()),
        }
    }

    /// Returns the keys with all changes published so far. Waits during an outage; `None` if the feed has ended.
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
    }
}
