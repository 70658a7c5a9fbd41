//! Serves v3 watch streams, and checks the caller's permissions for them. A single watch ends when
//! the caller loses read access to its key range. The whole stream ends when the caller's login is
//! no longer valid.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::{KeyRange, Permission};
use oxetcd_store::Store;
use oxetcd_store::mvcc::{
    Error, Notice, Revision, WatchError, WatchEvent, WatchId, WatchSpec, WatchStream,
};

use super::{Header, Service, V3Error};

/// The watches of one v3 watch stream. They are cancelled when this value is dropped.
pub(crate) struct Watches {
    service: Arc<Service>,
    caller: Principal,
    stream: WatchStream,
    /// The hash of the access rules under which all watches were last authorized. `None` forces a reauthorization.
    rules: Option<u64>,
    /// Whether the caller's credentials have ever been valid on this stream.
    was_valid: bool,
    /// The progress notifications and permission denials to send before any further events, at most
    /// one per watch.
    queued: VecDeque<(WatchResponse, Header)>,
    is_progress_due: bool,
}

type Next = Result<(WatchResponse, Header), V3Error>;

#[derive(Debug)]
pub(crate) enum WatchResponse {
    /// Events for one watch. The events of one revision are never split across responses. As in
    /// etcd, the header has the store's current revision, even while the watch is replaying older
    /// events.
    Events(WatchId, Vec<WatchEvent>),
    /// A progress notification: the watch has delivered all events up to the revision in the
    /// response header. Without a watch ID, the notification applies to every watch of the stream.
    Progress(Option<WatchId>),
    /// The watch has ended, because a compaction removed events that the watch had yet to deliver.
    /// Holds the watch's ID and the compaction revision.
    Compacted(WatchId, Revision),
    /// The watch has ended, because the caller may no longer read its range.
    Denied(WatchId, Error),
}

impl Service {
    pub(crate) fn open_stream(self: &Arc<Self>, caller: Principal) -> Watches {
        let store = &self.applied().store;
        Watches {
            stream: WatchStream::new(self.handle.watch_index().clone()),
            rules: Some(store.access_hash()),
            was_valid: store.rights(&caller).is_ok(),
            service: self.clone(),
            caller,
            queued: VecDeque::new(),
            is_progress_due: false,
        }
    }

    /// Returns the number of open v3 watch streams, and the total number of watches in them.
    pub(crate) fn count_streams(&self) -> (usize, usize) {
        self.handle.watch_index().counts()
    }
}

impl Watches {
    /// Adds a watch to the stream. The outer error is an authorization failure; the inner error means that `spec` was rejected.
    pub(crate) async fn create(
        &mut self,
        spec: WatchSpec,
    ) -> Result<(Result<WatchId, WatchError>, Header), V3Error> {
        let check = |store: &Store| may_read(store, &self.caller, &spec.range);
        let created = self.service.check(check).await.and_then(|_| {
            self.service.inspect(|applied| {
                let store = &applied.store;
                may_read(store, &self.caller, &spec.range)?;
                if self.rules.is_some_and(|hash| hash != store.access_hash()) {
                    self.rules = None;
                }
                self.was_valid = true;
                Ok(self.stream.create(store.keyspace(), spec))
            })
        });

        if let Err(V3Error::Store(_)) = created {
            self.check_login(&self.service.applied().store)?;
        }
        created
    }

    /// Cancels the watch `id`. Returns whether that watch existed.
    pub(crate) fn cancel(&mut self, id: WatchId) -> bool {
        let is_stale = |response: &WatchResponse| matches!(response, WatchResponse::Progress(Some(watch)) if *watch == id);
        self.queued.retain(|(response, _)| !is_stale(response));
        self.stream.cancel(id)
    }

    /// Requests a progress notification for the whole stream. It is sent after all events up to the current revision.
    pub(crate) fn request_progress(&mut self) {
        let applied = self.service.applied();
        self.stream.request_progress(applied.store.keyspace());
    }

    /// Schedules a progress notification for each idle watch that has asked for periodic notifications.
    pub(crate) fn notify_idle(&mut self) {
        self.is_progress_due = true;
    }

    /// Waits for the next response. The future is cancel-safe.
    ///
    /// # Errors
    ///
    /// [`V3Error::LoginEnded`]: the caller's login is no longer valid. This ends the stream.
    pub(crate) fn next(&mut self) -> impl Future<Output = Next> {
        poll_fn(|context| self.poll_next(context))
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Next> {
        if let Some(queued) = self.queued.pop_front() {
            return Poll::Ready(Ok(queued));
        }

        let (synced, header) = {
            let service = self.service.clone();
            let applied = service.applied();
            let header = Header::of(&applied);
            self.reauthorize(&applied.store, header)?;
            let latest = applied.store.keyspace();
            (self.stream.sync(latest, context.waker()), header)
        };

        let is_busy = self.stream.has_backlog();
        if std::mem::take(&mut self.is_progress_due) {
            let idle = self.stream.idle_watches(&synced).into_iter();
            (self.queued).extend(idle.map(|id| (WatchResponse::Progress(Some(id)), header)));
        }
        if let Some(queued) = self.queued.pop_front() {
            return Poll::Ready(Ok(queued));
        }

        let (response, revision) = match self.stream.next_notice(&synced) {
            Some(Notice::Events(id, events, _)) => {
                (WatchResponse::Events(id, events), header.revision)
            }
            Some(Notice::Progress(reached)) => (WatchResponse::Progress(None), reached),
            Some(Notice::Compacted(id, at)) => (WatchResponse::Compacted(id, at), header.revision),
            None => {
                if is_busy {
                    // Yield to other tasks, then continue: `next_notice` scans only part of the
                    // backlog per call. Without this wakeup, the rest would wait for the next
                    // change.
                    context.waker().wake_by_ref();
                }
                return Poll::Pending;
            }
        };
        Poll::Ready(Ok((response, Header { revision, ..header })))
    }

    /// Rechecks the caller's permissions if the access rules have changed. Cancels each watch whose
    /// keys the caller may no longer read.
    fn reauthorize(&mut self, store: &Store, header: Header) -> Result<(), V3Error> {
        if self.rules == Some(store.access_hash()) {
            return Ok(());
        }

        self.check_login(store)?;
        self.rules = Some(store.access_hash());

        let checked = self.stream.ranges();
        let denied: Vec<_> = checked
            .filter_map(|(id, range)| Some((id, may_read(store, &self.caller, range).err()?)))
            .collect();
        for (id, error) in denied {
            self.stream.cancel(id);
            (self.queued).push_back((WatchResponse::Denied(id, error), header));
        }
        Ok(())
    }

    /// Fails if the caller's login is no longer valid: the password changed, the user was removed, or a login is now required.
    fn check_login(&self, store: &Store) -> Result<(), V3Error> {
        match store.rights(&self.caller) {
            Err(error) if self.was_valid => Err(V3Error::LoginEnded(error)),
            // Keep the stream open if the credentials were never valid, because the client would
            // only reconnect with the same ones. Its watches are still refused.
            Ok(_) | Err(_) => Ok(()),
        }
    }
}

fn may_read(store: &Store, caller: &Principal, range: &KeyRange) -> Result<(), Error> {
    let is_permitted = store.rights(caller)?.permits(Permission::Read, range);
    if is_permitted {
        Ok(())
    } else {
        Err(Error::PermissionDenied)
    }
}
