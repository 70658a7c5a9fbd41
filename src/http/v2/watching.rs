//! Watches: a response that waits for changes.
//!
//! An event becomes JSON when the connection can take it, and waits in the watch's bounded queue until then.
//! A watch whose queue overflows is ended, and its client resumes at the next index.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream;

use super::nodes::{self, Document};
use crate::access::Principal;
use crate::http::ApiState;
use crate::http::conn::burst;
use crate::http::http1::body::{Body, Chunks};
use crate::http::reply::{self, Reply};
use crate::service::{Watch, WatchRequest, WatchStart};

/// The body of the response to a watch.
struct EventBody {
    api: Arc<ApiState>,
    watch: Watch,
    /// The event that is being sent.
    sending: Option<Document>,
}

/// Starts a watch. The head of the response is sent at once, its body with the first event.
pub(crate) async fn handle(
    api: &Arc<ApiState>,
    caller: Principal,
    mut request: WatchRequest,
    head_only: bool,
) -> Reply {
    // HEAD only shows whether the watch can start, and a stream starts without searching the whole history.
    request.stream |= head_only;
    let _starting = burst::note_watch_start();
    let (position, start) = match api.service.watch(caller, request).await {
        Ok(started) => started,
        Err(error) => return reply::service_error(&error, api.index()),
    };
    // Our client takes a response without a length to mean that nothing changed up to the index in its head.
    let body = match start {
        WatchStart::Found(event) => nodes::event(&event, &api.service.clock()).into_body(true),
        WatchStart::Open(watch) if !head_only => {
            let body = EventBody {
                api: api.clone(),
                watch,
                sending: None,
            };
            Body::stream(body.into_chunks())
        }
        WatchStart::Open(_) | WatchStart::Ended => Body::whole(Bytes::new()),
    };
    reply::watching(position, body)
}

impl EventBody {
    /// Returns the events as JSON: one, or with `stream` all of them.
    fn into_chunks(self) -> Chunks {
        Box::pin(stream::unfold(self, |mut watch| async move {
            Some((watch.next_piece().await?, watch))
        }))
    }

    /// Returns the next piece of an event; none when the watch ends.
    async fn next_piece(&mut self) -> Option<Bytes> {
        loop {
            if let Some(sending) = &mut self.sending {
                if let Some(piece) = sending.next_piece() {
                    return Some(piece);
                }
                if !self.watch.is_stream() {
                    return None;
                }
            }
            self.sending = Some(self.next_document().await?);
        }
    }

    /// Returns the JSON of the next event; none when the watch ends.
    async fn next_document(&mut self) -> Option<Document> {
        let mut stop = self.api.policy.stop.clone();
        let event = tokio::select! {
            biased;
            event = self.watch.next() => event?,
            // A regular end of the body: the client resumes at another member.
            _ = stop.wait_for(|&stop| stop) => return None,
        };
        let clock = self.api.service.clock();
        Some(self.api.last_event.document(&event, &clock))
    }
}
