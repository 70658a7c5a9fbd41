//! Watches: a response that waits for changes.
//!
//! An event becomes JSON when the connection can take it, and waits in the watch's bounded queue until then.
//! A watch whose queue overflows is ended, and its client resumes at the next index.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::OptionFuture;
use futures_util::stream;
use hyper::header::HeaderValue;
use hyper::{Method, Request};

use oxetcd_base::access::Principal;
use oxetcd_base::util::tick::wait_for_tick;
use oxetcd_system::net::watch::{
    PEEK_PARAMETER, PROGRESS_AFTER, PROGRESS_HINT, UNFILTERED_HEADER, is_own_client,
};

use super::nodes::{self, Document, ValueForm};
use crate::http::ApiState;
use crate::http::conn::burst;
use crate::http::http1::body::{Body, Chunks};
use crate::http::reply::{self, Reply};
use crate::service::{Watch, WatchRequest, WatchStart};

/// The interval at which an idle stream checks whether a hint is due.
const HINT_INTERVAL: Duration = Duration::from_secs(2);

/// The parts of a request that concern only the form of the response.
#[derive(Clone, Copy)]
pub(crate) struct Options {
    is_head: bool,
    is_own_client: bool,
    is_peek: bool,
    form: ValueForm,
}

impl Options {
    pub(crate) fn from_request<B>(request: &Request<B>) -> Self {
        let is_own_client = is_own_client(request.headers());
        Self {
            is_head: request.method() == Method::HEAD,
            is_own_client,
            is_peek: is_own_client
                && super::params::has_pair(request.uri().query(), PEEK_PARAMETER),
            form: ValueForm::from_request(request),
        }
    }
}

/// The body of the response to a watch.
struct EventBody {
    api: Arc<ApiState>,
    watch: Watch,
    /// The event that is being sent.
    sending: Option<Document>,
    has_hints: bool,
    form: ValueForm,
}

/// Starts a watch. The head of the response is sent at once, its body with the first event.
pub(crate) async fn handle(
    api: &Arc<ApiState>,
    caller: Principal,
    mut request: WatchRequest,
    options: Options,
) -> Reply {
    // HEAD only shows whether the watch can start, and a stream starts without searching the whole history.
    request.stream |= options.is_head;
    let _starting = burst::note_watch_start();
    let (position, start) = match api.service.watch(caller, request).await {
        Ok(started) => started,
        Err(error) => return reply::service_error(&error, api.index()),
    };

    let watch = match start {
        WatchStart::Open(watch) if !options.is_head => watch,
        WatchStart::Found(event) => {
            let document = nodes::event(&event, options.form, &api.service.clock());
            return reply::watching(position, document.into_body(true));
        }
        WatchStart::Open(_) | WatchStart::Ended => {
            return reply::watching(position, Body::whole(Bytes::new()));
        }
    };
    let is_unfiltered = options.is_own_client && watch.is_unfiltered();
    let rights = if watch.may_read_key() { "all" } else { "below" };

    // Our clients take both responses to a long poll to mean that nothing changed up to the index in the head.
    let mut reply = if options.is_peek && !watch.is_stream() {
        reply::no_event(position)
    } else {
        let body = EventBody {
            api: api.clone(),
            has_hints: is_unfiltered && watch.is_stream(),
            watch,
            sending: None,
            form: options.form,
        };
        reply::watching(position, Body::stream(body.into_chunks()))
    };

    if is_unfiltered {
        reply
            .headers_mut()
            .insert(UNFILTERED_HEADER, HeaderValue::from_static(rights));
    }
    reply
}

impl EventBody {
    /// Returns the events as JSON: one, or with `stream` all of them.
    fn into_chunks(self) -> Chunks {
        Box::pin(stream::unfold(self, |mut watch| async move {
            Some((watch.next_piece().await?, watch))
        }))
    }

    /// Returns the next piece of an event, or a hint; none when the watch ends.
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

            let mut stop = self.api.policy.stop.clone();
            // Boxed: otherwise the watches of all other clients would reserve memory for its timer.
            let hint = self
                .has_hints
                .then(|| Box::pin(wait_for_other_events(&self.api)));
            let event = tokio::select! {
                biased;
                event = self.watch.next() => event?,
                // A regular end of the body: the client resumes at another member.
                _ = stop.wait_for(|&stop| stop) => return None,
                Some(()) = OptionFuture::from(hint) => {
                    self.sending = None;
                    return Some(Bytes::from_static(PROGRESS_HINT));
                }
            };

            let clock = self.api.service.clock();
            self.sending = Some(self.api.last_event.document(&event, self.form, &clock));
        }
    }
}

/// Waits until the history has gained so many events that the client of an idle watch should ask for a later index.
async fn wait_for_other_events(api: &ApiState) {
    let due = api.service.event_counter() + PROGRESS_AFTER;
    while api.service.event_counter() <= due {
        wait_for_tick(HINT_INTERVAL).await;
    }
}
