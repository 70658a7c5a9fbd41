//! The task of a watch of either API: its queue to the receiver, and its failover from member to member.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use oxetcd_base::cluster::Address;
use oxetcd_base::util::backoff::{Backoff, jitter};

use crate::{Cause, Client, Error};

/// The delay after a round in which no member could be watched; it doubles with each.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The longest delay between rounds.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3);

/// The size of the queue, in KiB. A longer event waits until the queue is empty.
const QUEUE_KIB_MAX: u32 = 8 << 10;

/// An entry of the queue.
struct Queued<T: Item> {
    item: Result<T, T::Error>,
    is_continuous: bool,
    _space: Option<OwnedSemaphorePermit>,
}

/// An item of a watch.
pub(crate) trait Item: Send + 'static {
    /// The error that ends the watch.
    type Error: From<Error> + Clone + Send;
    /// The number of items that may be queued; then the task waits.
    const QUEUE_MAX: usize;

    /// Returns the item that reports that no member can be watched.
    fn lost(cause: String) -> Self;
}

/// The receiver of a watch. Dropping it ends the task.
pub(crate) struct Task<T: Item> {
    queue: mpsc::Receiver<Queued<T>>,
    /// The error that ended the watch.
    error: Option<T::Error>,
    /// Whether the last item begins a stream that continues the one before it.
    pub(crate) is_continuous: bool,
    task: JoinHandle<()>,
}

/// The task's side of a watch. It tries the members in rounds, each member once in a round.
pub(crate) struct Failover<T: Item> {
    client: Arc<Client>,
    queue: mpsc::Sender<Queued<T>>,
    free_kib: Arc<Semaphore>,
    /// The position of the current member in the client's list.
    index: usize,
    /// The members that have failed in this round.
    tried: Vec<(Address, Cause)>,
    backoff: Backoff,
    /// Whether any member has accepted the watch so far.
    was_established: bool,
}

impl<T: Item> Task<T> {
    /// Spawns `follow`, which delivers items until it returns the error that ends the watch.
    pub(crate) fn spawn<F>(client: Arc<Client>, follow: impl FnOnce(Failover<T>) -> F) -> Self
    where
        F: Future<Output = T::Error> + Send + 'static,
    {
        let (sender, queue) = mpsc::channel(T::QUEUE_MAX);
        let following = follow(Failover {
            index: client.preferred(),
            client,
            queue: sender.clone(),
            free_kib: Arc::new(Semaphore::new(QUEUE_KIB_MAX as usize)),
            tried: Vec::new(),
            backoff: Backoff::new(RETRY_AFTER, RETRY_AFTER_MAX),
            was_established: false,
        });
        let task = tokio::spawn(async move {
            let end = Queued {
                item: Err(following.await),
                is_continuous: false,
                _space: None,
            };
            let _ = sender.send(end).await;
        });
        Self {
            queue,
            error: None,
            is_continuous: false,
            task,
        }
    }

    /// Returns the next item, or each time the error that ended the watch. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<T, T::Error> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        let item = match self.queue.recv().await {
            Some(queued) => {
                self.is_continuous = queued.is_continuous;
                queued.item
            }
            None => Err(Error::NoMember(Vec::new()).into()),
        };
        item.inspect_err(|error| self.error = Some(error.clone()))
    }
}

impl<T: Item> Drop for Task<T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl<T: Item> Failover<T> {
    /// Returns the member to watch. After a round without one, it reports the loss and backs off.
    ///
    /// # Errors
    ///
    /// [`Error::NoMember`] if the first round ends before the watch was established.
    pub(crate) async fn next_member(&mut self) -> Result<Address, Error> {
        loop {
            // The list changes while a watch lasts.
            let mut members = self.client.members();
            let first = self.index % members.len().max(1);
            members.rotate_left(first);
            let is_new = |member: &Address| self.tried.iter().all(|(tried, _)| tried != member);
            if let Some(member) = members.into_iter().find(is_new) {
                return Ok(member);
            }
            let hosts = Box::pin(self.client.resolve_names(&self.tried)).await;
            if !hosts.is_empty() {
                continue;
            }

            let error = Error::NoMember(std::mem::take(&mut self.tried));
            if !self.was_established {
                return Err(error);
            }
            self.send(T::lost(error.to_string()), 0).await;
            sleep(jitter(self.backoff.next_delay())).await;
        }
    }

    /// Starts a new round, because a member has accepted the watch, and delivers the item that says so.
    pub(crate) async fn establish(&mut self, item: T, is_continuous: bool) {
        self.was_established = true;
        self.tried.clear();
        self.backoff.reset();
        self.enqueue(item, 0, is_continuous).await;
    }

    /// Leaves the current member for the rest of the round.
    pub(crate) fn fail(&mut self, member: Address, cause: Cause) {
        self.tried.push((member, cause));
        self.skip();
    }

    /// Leaves the current member, which is tried again after the others.
    pub(crate) fn skip(&mut self) {
        self.index = self.index.wrapping_add(1);
    }

    /// Makes the client's other requests start at the member that is watched next.
    pub(crate) fn prefer_next_member(&self) {
        self.client.preferred.store(self.index, Ordering::Relaxed);
    }

    /// Delivers an item that counts as `bytes`; waits while the queue is full.
    pub(crate) async fn send(&self, item: T, bytes: usize) {
        self.enqueue(item, bytes, false).await;
    }

    async fn enqueue(&self, item: T, bytes: usize, is_continuous: bool) {
        let kib = u32::try_from(bytes >> 10).map_or(QUEUE_KIB_MAX, |kib| kib.min(QUEUE_KIB_MAX));
        // The semaphore is never closed. Without a receiver, the task is about to be aborted.
        let permit = Arc::clone(&self.free_kib).acquire_many_owned(kib).await;
        let queued = Queued {
            item: Ok(item),
            is_continuous,
            _space: permit.ok(),
        };
        let _ = self.queue.send(queued).await;
    }
}
