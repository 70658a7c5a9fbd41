//! Watches: a response that waits for changes.
//!
//! An event becomes JSON when the connection has room for it, and waits in the watch's bounded queue until then.
//! A watch whose queue overflows is ended, and its client resumes at the next index.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures_util::stream;

use super::nodes::{self, Clock, Document};
use crate::access::{Caller, Rules};
use crate::consensus::input::WatchNotice;
use crate::consensus::{StartedWatch, WatchRest};
use crate::http::Pages;
use crate::http::http1::body::{Body, Chunks};
use crate::http::reply::{self, Reply};
use crate::http::rights::reads_the_same;
use crate::store::{Event, Interest};

/// One watch.
struct Watch {
    pages: Arc<Pages>,
    caller: Caller,
    /// The rules that authorize the watch.
    rules: Arc<Rules>,
    interest: Interest,
    stream: bool,
    /// Whether the driver sends more than one event.
    every: bool,
    past: VecDeque<Arc<Event>>,
    next: WatchRest,
    /// The event that is being sent.
    sending: Option<Document>,
    _counted: Counted,
}

/// Counts a watch in the statistics while it lives.
struct Counted(Arc<AtomicU64>);

/// Start a watch. The response's head is sent at once, its body with the first event. A `silent` watch (HEAD) has
/// no body: its head shows whether the watch can start.
pub(crate) async fn answer(
    pages: &Arc<Pages>,
    (caller, rules, interest): (Caller, Arc<Rules>, Interest),
    stream: bool,
    mut since: Option<u64>,
    silent: bool,
) -> Reply {
    // For a caller who may not see every event, a watch for one event looks at more than the first.
    let every = stream || caller != Caller::Root && rules.enabled;
    let (position, past, next) = loop {
        let StartedWatch {
            position,
            past,
            rest,
        } = match pages.handle.watch(interest.clone(), every, since).await {
            Ok(watching) => watching,
            Err(refused) => return reply::refused(refused, pages.index()),
        };
        let mut past = match past {
            Ok(past) => past,
            Err(error) => return reply::error(&error),
        };
        if silent || !reads_the_same(&caller, &rules, &pages.rules()) {
            return reply::watching(position, Body::whole(Bytes::new()));
        }
        past.retain(|event| interest.is_readable_by(&caller, &rules, event));
        if let WatchRest::MoreHistory(next) = rest
            && !stream
            && past.is_empty()
        {
            since = Some(next);
            continue;
        }
        break (position, past, rest);
    };
    if !stream && let Some(event) = past.first() {
        // An event is there: send it with a length. This project's client takes a response without a length
        // as the statement that there are no changes up to the index in its head.
        let clock = Clock::new(&pages.handle.applied());
        return reply::watching(position, nodes::event(event, &clock).into_body(true));
    }
    let watch = Watch {
        pages: pages.clone(),
        caller,
        rules,
        interest,
        stream,
        every,
        past: past.into(),
        next,
        sending: None,
        _counted: Counted::new(&pages.watchers),
    };
    reply::watching(position, Body::stream(watch.into_chunks()))
}

impl Watch {
    /// The events as JSON: one, or with `stream` all of them.
    fn into_chunks(self) -> Chunks {
        Box::pin(stream::unfold(self, |mut watch| async move {
            Some((watch.next_piece().await?, watch))
        }))
    }

    /// The next piece of an event; none when the watch ends.
    async fn next_piece(&mut self) -> Option<Bytes> {
        loop {
            if let Some(sending) = &mut self.sending {
                if let Some(piece) = sending.next_piece() {
                    return Some(piece);
                }
                if !self.stream {
                    return None;
                }
            }
            self.sending = Some(self.next_document().await?);
        }
    }

    /// The JSON of the next event; none when the watch ends.
    async fn next_document(&mut self) -> Option<Document> {
        let mut stop = self.pages.policy.stop.clone();
        let event = tokio::select! {
            biased;
            event = self.next_event() => event?,
            // A regular end of the body: the client resumes at another member.
            _ = stop.wait_for(|&stop| stop) => return None,
        };
        let clock = Clock::new(&self.pages.handle.applied());
        Some(self.pages.last_event.document(&event, &clock))
    }

    /// The next event that the caller may see; none when there are no more, or the caller's rights have changed.
    async fn next_event(&mut self) -> Option<Arc<Event>> {
        loop {
            let event = self.next_match().await?;
            self.confirm_rights()?;
            if self
                .interest
                .is_readable_by(&self.caller, &self.rules, &event)
            {
                return Some(event);
            }
        }
    }

    /// Returns `None` if the caller's rights have changed since the watch began.
    fn confirm_rights(&mut self) -> Option<()> {
        let rules = self.pages.rules();
        let is_same =
            Arc::ptr_eq(&rules, &self.rules) || reads_the_same(&self.caller, &self.rules, &rules);
        is_same.then(|| self.rules = rules)
    }

    /// The next event; none when there are no more, or they would have a gap.
    async fn next_match(&mut self) -> Option<Arc<Event>> {
        loop {
            if let Some(event) = self.past.pop_front() {
                return Some(event);
            }
            self.confirm_rights()?;
            let since = match &mut self.next {
                WatchRest::Done => return None,
                WatchRest::MoreHistory(since) => *since,
                WatchRest::Live(live) => match live.next_notice().await {
                    Some(WatchNotice::Event(event)) => return Some(event),
                    Some(WatchNotice::RulesChanged) => continue,
                    None if self.stream => return None,
                    // Nothing was sent yet, so the watch can be started again.
                    None => live.resume_at(),
                },
            };
            let interest = self.interest.clone();
            let watching = self
                .pages
                .handle
                .watch(interest, self.every, Some(since))
                .await
                .ok()?;
            self.past = watching.past.ok()?.into();
            self.next = watching.rest;
        }
    }
}

impl Counted {
    fn new(watchers: &Arc<AtomicU64>) -> Self {
        watchers.fetch_add(1, Ordering::Relaxed);
        Self(watchers.clone())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
