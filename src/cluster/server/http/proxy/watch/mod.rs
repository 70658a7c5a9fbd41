//! A v3 watch stream that outlives its member, as it does through etcd's `grpc-proxy`.
//!
//! `state` tracks the next revision of each watch. When the member fails, `reopen` finds a member
//! with the same history, and the watches are created there again under their old IDs.

mod reopen;
mod state;

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, Fuse};
use tokio::sync::mpsc;
use tokio::time::Interval;
use tonic::Status;

use oxetcd_base::proto::{WatchRequest, WatchResponse};
use oxetcd_base::util::tick::aligned_interval;

pub(super) use self::reopen::WatchCall;
use self::state::{Delivery, StreamState};
use crate::grpc::{Messages, PREFIX_BYTES};
use crate::http::v3::Payload;

/// The interval at which the proxy asks for a stream's progress. A resumed watch ends as compacted
/// only if a compaction has passed the revision of the last response.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The requests on their way to a member. While the queue is full, no more are read from the client.
const QUEUED_REQUESTS_MAX: usize = 16;

/// The requests of a watch stream, which pass through the proxy's state on their way to the member.
pub(super) struct WatchRequests {
    from_client: Fuse<Messages<Bytes>>,
    to_member: mpsc::Sender<Bytes>,
}

struct WatchRelay {
    call: WatchCall,
    requests: WatchRequests,
    responses: Messages<Bytes>,
    state: StreamState,
    /// The first fragments of one response. They are held back until the last one arrives, because
    /// another member could not continue in the middle of a revision.
    fragments: Vec<Bytes>,
    /// The frames for the client. No response is read from the member until they are sent.
    ready: VecDeque<Bytes>,
    progress: Interval,
}

impl WatchRequests {
    /// Takes the client's requests, and replaces them with the requests for the first member.
    pub(super) fn intercept(requests: &mut Payload) -> Self {
        let (to_member, queued) = open_queue();
        Self {
            from_client: std::mem::replace(requests, queued).into_stream().fuse(),
            to_member,
        }
    }

    /// Returns the responses for the client, given those of the first member.
    pub(super) fn relay(self, call: WatchCall, responses: Messages<Bytes>) -> Messages<Bytes> {
        let relay = Box::new(WatchRelay {
            call,
            requests: self,
            responses,
            state: StreamState::default(),
            fragments: Vec::new(),
            ready: VecDeque::new(),
            progress: aligned_interval(PROGRESS_INTERVAL),
        });
        stream::unfold(relay, |mut relay| async move {
            Some((relay.next().await, relay))
        })
        .boxed()
    }
}

impl WatchRelay {
    /// Waits for the next frame for the client. An error ends the stream.
    async fn next(&mut self) -> Result<Bytes, Status> {
        loop {
            if let Some(frame) = self.ready.pop_front() {
                return Ok(frame);
            }

            match self.wait_for_response().await? {
                Some(Ok(frame)) => self.take_frame(frame)?,
                Some(Err(status)) if !self.call.is_member_failure(&status) => return Err(status),
                // Box the future, so that idle streams reserve no memory for it.
                Some(Err(_)) | None => Box::pin(self.resume()).await?,
            }
        }
    }

    /// Passes requests on until the member responds. The outer error is a bad request.
    async fn wait_for_response(&mut self) -> Result<Option<Result<Bytes, Status>>, Status> {
        let format = self.call.format;
        loop {
            // The end of the client's requests does not end its watches.
            tokio::select! {
                response = self.responses.next() => return Ok(response),
                Some(request) = self.requests.from_client.next(), if self.state.can_take_request() => {
                    let request: WatchRequest = format.decode(&request?[..])?;
                    if let Some(request) = request.request_union {
                        self.state.take_request(request);
                    }
                }
                Ok(slot) = self.requests.to_member.reserve(), if !self.state.outbox.is_empty() => {
                    let request_union = self.state.outbox.pop_front();
                    let frame = Bytes::from(format.encode(&WatchRequest { request_union })?);
                    slot.send(frame.slice(PREFIX_BYTES..));
                }
                _ = self.progress.tick() => self.state.request_own_progress(),
            }
        }
    }

    fn take_frame(&mut self, frame: Bytes) -> Result<(), Status> {
        let format = self.call.format;
        let response: WatchResponse = format.decode(frame.slice(PREFIX_BYTES..))?;
        if response.fragment {
            self.fragments.push(frame);
            return Ok(());
        }

        match self.state.take_response(&response)? {
            Delivery::Forward => self.ready.extend(self.fragments.drain(..).chain([frame])),
            Delivery::Replace(other) => self.ready.push_back(format.encode(&other)?.into()),
            Delivery::Skip => {}
        }
        Ok(())
    }

    /// Continues the stream at a working member, which may be the old one after its restart.
    async fn resume(&mut self) -> Result<(), Status> {
        self.responses = stream::empty().boxed();
        self.fragments.clear();

        let (to_member, responses) = self.call.reopen(self.state.last_put.as_ref()).await?;
        self.requests.to_member = to_member;
        self.responses = responses;

        for response in self.state.restart() {
            self.ready
                .push_back(self.call.format.encode(&response)?.into());
        }
        Ok(())
    }
}

/// Returns a queue of requests, and the body of the call that carries them to a member.
fn open_queue() -> (mpsc::Sender<Bytes>, Payload) {
    let (sender, mut receiver) = mpsc::channel(QUEUED_REQUESTS_MAX);
    let requests = stream::poll_fn(move |context| receiver.poll_recv(context));
    (sender, Payload::Many(requests.map(Ok).boxed()))
}
