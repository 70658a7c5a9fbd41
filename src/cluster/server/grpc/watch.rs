//! The Watch service.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use futures_util::future::OptionFuture;
use futures_util::stream::{self, Fuse};
use futures_util::{FutureExt, StreamExt};
use prost::Message;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};
use tonic::Status;

use oxetcd_base::access::ranges::KeyRange;
use oxetcd_base::proto::{
    Event, EventType, FilterType, RequestUnion, WatchCreateRequest, WatchRequest, WatchResponse,
};
use oxetcd_store::mvcc::{WatchEvent, WatchId, WatchSpec};
use oxetcd_system::limits::{Resource, Share};

use super::capacity::LONG_BYTES;
use super::kv::to_message;
use super::{Call, Messages};
use crate::service::v3::{self, Header, V3Error, Watches};

/// The id in a response that is about no watch, or about all.
const NO_WATCH: WatchId = -1;

/// The bytes of a range that count as one more watch, which bounds the memory of long keys.
const BYTES_PER_WATCH: usize = 4096;

/// The approximate bytes of a version in a response, besides its key and value.
const VERSION_BYTES: usize = 24;

/// The state of one call.
struct Session {
    call: Call,
    requests: Fuse<Messages<WatchRequest>>,
    watches: Watches,
    /// The part of the client's budget that each watch has, and whether its responses may be split.
    open: BTreeMap<WatchId, (Share, bool)>,
    /// The remaining fragments of a response.
    fragments: VecDeque<WatchResponse>,
    /// The events of a long response that waits for capacity. Until they are converted, they only refer to the store's versions.
    waiting: Option<(WatchId, Header, Vec<WatchEvent>)>,
    /// The capacity of the last response and its fragments, if they are long.
    permit: Option<OwnedSemaphorePermit>,
    progress: Interval,
}

pub(super) async fn watch(
    call: Call,
    requests: Messages<WatchRequest>,
) -> Result<Messages<WatchResponse>, Status> {
    let interval = call.service.limits.progress_interval;
    let mut progress = interval_at(Instant::now() + interval, interval);
    progress.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let session = Session {
        watches: call.service.open_stream(call.caller.clone()),
        call,
        requests: requests.fuse(),
        open: BTreeMap::new(),
        fragments: VecDeque::new(),
        waiting: None,
        permit: None,
        progress,
    };
    let responses = stream::unfold(session, async |mut session| {
        Some((session.next().await, session))
    });
    Ok(responses.boxed())
}

impl Session {
    /// Waits for the next response. Requests are read only here, so a client that does not read cannot queue any.
    async fn next(&mut self) -> Result<WatchResponse, Status> {
        if let Some(fragment) = self.fragments.pop_front() {
            return Ok(fragment);
        }
        self.permit = None;
        // It keeps its place in the queue until there is a response. Beyond that it would take capacity for a stalled stream.
        let mut acquiring = None;
        loop {
            if let (Some((.., events)), None) = (&self.waiting, &acquiring) {
                let (unsent, length) = (self.call.unsent.clone(), measure(events));
                acquiring = Some(Box::pin(async move { unsent.acquire(length).await }));
            }
            // The end of the requests does not end the watches.
            let request = tokio::select! {
                Some(request) = self.requests.next() => request?.request_union,
                next = self.watches.next(), if self.waiting.is_none() => match self.translate(next?) {
                    Some(response) => return Ok(response),
                    None => continue,
                },
                Some(permit) = OptionFuture::from(acquiring.as_mut()) => {
                    (self.permit, acquiring) = (permit, None);
                    match self.waiting.take() {
                        Some((id, header, events)) => return Ok(self.with_events(id, header, &events)),
                        None => continue,
                    }
                }
                _ = self.progress.tick() => {
                    self.watches.notify_idle();
                    continue;
                }
            };
            match request {
                Some(RequestUnion::CreateRequest(request)) => return self.create(request).await,
                Some(RequestUnion::CancelRequest(request)) => {
                    let (id, header) = (request.watch_id, self.call.service.header());
                    if self.watches.cancel(id) {
                        self.waiting.take_if(|(of, ..)| *of == id);
                        return Ok(self.ended(id, header));
                    }
                }
                Some(RequestUnion::ProgressRequest(_)) => {
                    self.watches.request_progress();
                    // Before the next request, which would share its response, but never before waiting events.
                    if self.waiting.is_none()
                        && let Some(next) = self.watches.next().now_or_never()
                        && let Some(response) = self.translate(next?)
                    {
                        return Ok(response);
                    }
                }
                None => {}
            }
        }
    }

    async fn create(&mut self, request: WatchCreateRequest) -> Result<WatchResponse, Status> {
        let weight = 1 + (request.key.len() + request.range_end.len()) / BYTES_PER_WATCH;
        let may_split = request.fragment;
        let taken = self.call.take(Resource::Watches, weight);
        let (share, spec) = match taken.and_then(|share| Ok((share, to_spec(request)?))) {
            Ok(accepted) => accepted,
            Err(status) => return Ok(self.refused(status.message().to_owned())),
        };
        match self.watches.create(spec).await {
            Ok((Ok(id), header)) => {
                self.open.insert(id, (share, may_split));
                Ok(WatchResponse {
                    created: true,
                    ..self.about(id, header)
                })
            }
            Ok((Err(error), _)) => Ok(self.refused(error.to_string())),
            Err(V3Error::Store(error)) => Ok(self.refused(to_reason(&error.into()))),
            // The client logs in again, or tries another member, when the stream ends.
            Err(
                error @ (V3Error::LoginEnded(_) | V3Error::Unavailable(_) | V3Error::NeedsAuthor),
            ) => Err(error.into()),
        }
    }

    /// Returns the message for a response; none if it is long, and has to wait for capacity.
    fn translate(
        &mut self,
        (response, header): (v3::WatchResponse, Header),
    ) -> Option<WatchResponse> {
        Some(match response {
            v3::WatchResponse::Events(id, events) if measure(&events) > LONG_BYTES => {
                self.waiting = Some((id, header, events));
                return None;
            }
            v3::WatchResponse::Events(id, events) => self.with_events(id, header, &events),
            v3::WatchResponse::Progress(id) => self.about(id.unwrap_or(NO_WATCH), header),
            v3::WatchResponse::Compacted(id, compact_revision) => WatchResponse {
                compact_revision,
                ..self.ended(id, header)
            },
            v3::WatchResponse::Denied(id, error) => WatchResponse {
                cancel_reason: to_reason(&error.into()),
                ..self.ended(id, header)
            },
        })
    }

    /// Returns a response with events, or its first fragment.
    fn with_events(&mut self, id: WatchId, header: Header, events: &[WatchEvent]) -> WatchResponse {
        let may_split = self.open.get(&id).is_some_and(|(_, may_split)| *may_split);
        let (mut response, mut bytes) = (self.about(id, header), 0);
        if !may_split {
            response.events = events.iter().map(to_event).collect();
            return response;
        }

        for event in events.iter().map(to_event) {
            // With its tag and its length.
            let length = event.encoded_len() + 4;
            if bytes > 0 && bytes + length > self.call.service.limits.request_bytes {
                response.fragment = true;
                let next = self.about(id, header);
                (self.fragments).push_back(std::mem::replace(&mut response, next));
                bytes = 0;
            }
            bytes += length;
            response.events.push(event);
        }
        let Some(first) = self.fragments.pop_front() else {
            return response;
        };
        self.fragments.push_back(response);
        first
    }

    fn about(&self, watch_id: WatchId, header: Header) -> WatchResponse {
        WatchResponse {
            header: self.call.respond(header),
            watch_id,
            ..WatchResponse::default()
        }
    }

    fn refused(&self, cancel_reason: String) -> WatchResponse {
        WatchResponse {
            created: true,
            canceled: true,
            cancel_reason,
            ..self.about(NO_WATCH, self.call.service.header())
        }
    }

    fn ended(&mut self, id: WatchId, header: Header) -> WatchResponse {
        self.open.remove(&id);
        WatchResponse {
            canceled: true,
            ..self.about(id, header)
        }
    }
}

fn to_spec(request: WatchCreateRequest) -> Result<WatchSpec, Status> {
    let has = |filter: FilterType| request.filters.contains(&(filter as i32));
    if (request.filters.iter()).any(|filter| FilterType::try_from(*filter).is_err()) {
        return Err(Status::invalid_argument("a watch has an unknown filter"));
    }
    // The smallest key stands for an empty one.
    let key = Some(request.key).filter(|key| !key.is_empty());
    Ok(WatchSpec {
        id: request.watch_id,
        range: KeyRange {
            key: key.unwrap_or(Bytes::from_static(&[0])),
            end: request.range_end,
        },
        start: request.start_revision,
        no_put: has(FilterType::Noput),
        no_delete: has(FilterType::Nodelete),
        prev_kv: request.prev_kv,
        progress_notify: request.progress_notify,
    })
}

/// Returns the approximate length of a response with these events.
fn measure(events: &[WatchEvent]) -> usize {
    let versions = events
        .iter()
        .flat_map(|event| event.previous.iter().chain([&event.kv]));
    versions
        .map(|version| version.key.len() + version.value.len() + VERSION_BYTES)
        .sum()
}

fn to_event(event: &WatchEvent) -> Event {
    let kind = if event.kv.is_tombstone() {
        EventType::Delete
    } else {
        EventType::Put
    };
    Event {
        r#type: kind as i32,
        kv: Some(to_message(&event.kv)),
        prev_kv: event.previous.as_deref().map(to_message),
    }
}

/// Spells a status as Go does. etcd's client compares this text to decide whether to authenticate again.
fn to_reason(status: &Status) -> String {
    let (code, message) = (status.code(), status.message());
    format!("rpc error: code = {code:?} desc = {message}")
}
