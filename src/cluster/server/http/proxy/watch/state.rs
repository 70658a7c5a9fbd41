//! Tracks what the client of a watch stream has requested and received, so that another member can
//! continue the stream. This module does no I/O.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use tonic::Status;

use oxetcd_base::proto::{
    EventType, KeyValue, RequestUnion, ResponseHeader, WatchCreateRequest, WatchProgressRequest,
    WatchResponse,
};
use oxetcd_store::mvcc::{Error, WatchId};

/// The ID in a progress notification for the whole stream.
const ALL_WATCHES: WatchId = -1;

/// The watches of one stream.
#[derive(Default)]
pub(super) struct StreamState {
    /// The requests that have yet to be sent to the member.
    pub(super) outbox: VecDeque<RequestUnion>,
    pub(super) last_put: Option<SeenPut>,
    watches: BTreeMap<WatchId, Watch>,
    /// The client's request for a new watch, until a member has responded to it.
    creating: Option<WatchCreateRequest>,
    /// The watches that the new member has yet to confirm, in the order of their requests.
    restoring: VecDeque<WatchId>,
    /// The lowest ID that the proxy may assign to a watch whose client has not chosen one.
    next_id: WatchId,
    /// The number of the client's progress requests that have no response yet.
    progress_owed: usize,
    /// Whether the proxy made the last progress request, rather than the client.
    is_own_progress: bool,
    /// The header with the highest revision so far.
    header: ResponseHeader,
    /// Whether the next response is the first one from a new member.
    has_new_member: bool,
}

struct Watch {
    /// The request that continues the watch. Its start is the first revision not yet delivered.
    request: WatchCreateRequest,
    is_cancelled: bool,
}

/// A write that the client has received. A store that lacks this write has another history.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SeenPut {
    pub(super) key: Bytes,
    pub(super) revision: i64,
    checksum: u32,
}

/// The handling of a member's response.
#[derive(Debug, PartialEq)]
pub(super) enum Delivery {
    Forward,
    /// The response is to a request of the proxy itself.
    Skip,
    Replace(WatchResponse),
}

impl StreamState {
    /// Returns whether the next request may be read. Watches are created one at a time, which bounds
    /// the queue and gives them the IDs that a member would give.
    pub(super) fn can_take_request(&self) -> bool {
        self.outbox.is_empty() && self.restoring.is_empty() && self.creating.is_none()
    }

    /// Records a request of the client, and queues it for the member.
    pub(super) fn take_request(&mut self, mut request: RequestUnion) {
        match &mut request {
            RequestUnion::CreateRequest(create) => {
                self.creating = Some(create.clone());

                // Choose the ID here, because a new member would reuse the IDs of ended watches.
                if create.watch_id == 0 {
                    while self.watches.contains_key(&self.next_id) {
                        self.next_id += 1;
                    }
                    create.watch_id = self.next_id;
                }
            }
            RequestUnion::CancelRequest(cancel) => {
                if let Some(watch) = self.watches.get_mut(&cancel.watch_id) {
                    watch.is_cancelled = true;
                }
            }
            RequestUnion::ProgressRequest(_) => {
                self.progress_owed += 1;
                self.is_own_progress = false;
            }
        }
        self.outbox.push_back(request);
    }

    /// Asks the member for its revision. Without that, an idle watch would resume at a revision
    /// that may have been compacted long ago.
    pub(super) fn request_own_progress(&mut self) {
        if self.can_take_request() && !self.watches.is_empty() {
            self.is_own_progress = true;
            self.queue_progress_request();
        }
    }

    /// Records a member's response. Of a fragmented response, pass only the last fragment.
    ///
    /// # Errors
    ///
    /// `Unavailable` if a new member cannot continue the stream.
    pub(super) fn take_response(&mut self, response: &WatchResponse) -> Result<Delivery, Status> {
        let header = response.header.clone().unwrap_or_default();
        let revision = header.revision;
        let is_first = std::mem::take(&mut self.has_new_member);
        if revision >= self.header.revision {
            self.header = header;
        } else if is_first {
            return Err(refuse_other_history());
        }

        if response.created {
            if let Some(id) = self.restoring.pop_front() {
                return self.finish_restoring(id, response);
            }
            self.finish_creating(response, revision);
        } else if response.canceled {
            self.watches.remove(&response.watch_id);
        } else if response.events.is_empty() {
            return Ok(self.take_progress(response.watch_id, revision));
        } else {
            self.take_events(response);
        }
        Ok(Delivery::Forward)
    }

    /// Queues the requests that continue the stream at a new member. Returns the responses to
    /// cancellations that the old member has not confirmed.
    pub(super) fn restart(&mut self) -> Vec<WatchResponse> {
        let cancelled = self.watches.extract_if(.., |_, watch| watch.is_cancelled);
        let confirmations = Vec::from_iter(cancelled.map(|(watch_id, _)| WatchResponse {
            header: Some(self.header.clone()),
            watch_id,
            canceled: true,
            ..WatchResponse::default()
        }));

        // In a request, the ID 0 lets the member choose. The watch 0 still keeps its ID, because
        // that is a member's first choice on a new stream.
        let requests = self.watches.values().map(|watch| watch.request.clone());
        self.outbox = requests.map(RequestUnion::CreateRequest).collect();
        self.restoring = self.watches.keys().copied().collect();
        self.has_new_member = true;

        if let Some(create) = self.creating.take() {
            self.take_request(RequestUnion::CreateRequest(create));
        }
        if self.progress_owed > 0 {
            self.queue_progress_request();
        }
        confirmations
    }

    fn queue_progress_request(&mut self) {
        let request = RequestUnion::ProgressRequest(WatchProgressRequest {});
        self.outbox.push_back(request);
    }

    fn finish_creating(&mut self, response: &WatchResponse, revision: i64) {
        let Some(mut request) = self.creating.take() else {
            return;
        };
        if response.canceled {
            return;
        }

        if request.watch_id == 0 {
            self.next_id += 1;
        }
        if request.start_revision == 0 {
            request.start_revision = revision.saturating_add(1);
        }
        request.watch_id = response.watch_id;

        let watch = Watch {
            request,
            is_cancelled: false,
        };
        self.watches.insert(response.watch_id, watch);
    }

    fn finish_restoring(
        &mut self,
        id: WatchId,
        response: &WatchResponse,
    ) -> Result<Delivery, Status> {
        if !response.canceled {
            return Ok(Delivery::Skip);
        }

        // As at a member, a lost permission ends one watch. After any other refusal the client
        // must log in again or retry, which it does when the stream ends.
        let reason = &response.cancel_reason;
        if !reason.ends_with(&Error::PermissionDenied.to_string()) {
            return Err(Status::unavailable(format!(
                "the proxy cannot resume a watch: {reason}"
            )));
        }

        self.watches.remove(&id);
        Ok(Delivery::Replace(WatchResponse {
            watch_id: id,
            created: false,
            ..response.clone()
        }))
    }

    fn take_progress(&mut self, id: WatchId, revision: i64) -> Delivery {
        if let Some(watch) = self.watches.get_mut(&id) {
            watch.advance(revision);
        } else if id == ALL_WATCHES {
            for watch in self.watches.values_mut() {
                watch.advance(revision);
            }

            if self.is_own_progress && self.progress_owed == 0 {
                return Delivery::Skip;
            }
            self.progress_owed = self.progress_owed.saturating_sub(1);
        }
        Delivery::Forward
    }

    fn take_events(&mut self, response: &WatchResponse) {
        // Ignore the header's revision, which is ahead of the events while a watch catches up.
        if let Some(watch) = self.watches.get_mut(&response.watch_id)
            && let Some(last) = response.events.last().and_then(|event| event.kv.as_ref())
        {
            watch.advance(last.mod_revision);
        }

        let mut events = response.events.iter();
        let put = events.rfind(|event| event.r#type == EventType::Put as i32);
        if let Some(put) = put.and_then(|event| event.kv.as_ref())
            && self
                .last_put
                .as_ref()
                .is_none_or(|last| last.revision < put.mod_revision)
        {
            self.last_put = Some(SeenPut::new(put));
        }
    }
}

impl Watch {
    /// Records that the client has all events up to `revision`.
    fn advance(&mut self, revision: i64) {
        let start = &mut self.request.start_revision;
        *start = revision.saturating_add(1).max(*start);
    }
}

impl SeenPut {
    pub(super) fn new(version: &KeyValue) -> Self {
        Self {
            // Copy the key, because it may share the buffer of a long response.
            key: Bytes::copy_from_slice(&version.key),
            revision: version.mod_revision,
            checksum: crc32c::crc32c(&version.value),
        }
    }
}

/// Returns the error that ends a stream whose history the cluster no longer has.
pub(super) fn refuse_other_history() -> Status {
    Status::unavailable(
        "the proxy cannot resume the watches, because the cluster was restored or replaced: read the keys, and watch again",
    )
}
