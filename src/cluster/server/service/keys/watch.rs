//! Serves v2 watches, and checks the caller's permissions for them. A watch first returns past
//! events from the history, and then continues with live events without a gap.
//!
//! A watch ends when its queue overflows, the store is replaced by a snapshot, or the caller's
//! permissions change. The client then resumes at the next index, and is authorized again.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use oxetcd_base::access::site_grants::SiteGrants;
use oxetcd_base::access::{Need, Principal, Rules, Subject, host_variable};
use oxetcd_replication::consensus::input::WatchNotice;
use oxetcd_replication::consensus::{Position, WatchRest};
use oxetcd_store::{Event, Interest};

use super::rights::{self, Scope};
use crate::service::{Service, ServiceError};

pub(crate) struct WatchRequest {
    pub(crate) interest: Interest,
    pub(crate) scope: Scope,
    /// Whether the watch continues after its first event.
    pub(crate) stream: bool,
    /// The store index at which the watch starts, or `None` to start at the next event.
    pub(crate) since: Option<u64>,
}

#[allow(
    clippy::large_enum_variant,
    reason = "it is only returned, and a box would cost each watch an allocation"
)]
pub(crate) enum WatchStart {
    /// A single-event watch found its event in the history.
    Found(Arc<Event>),
    /// The watch is open and can deliver events. For a single-event watch, this means that the
    /// history had no matching event.
    Open(Watch),
    /// The caller's permissions changed while the watch was starting.
    Ended,
}

/// An open v2 watch, which is cancelled when dropped.
pub(crate) struct Watch {
    service: Arc<Service>,
    caller: Principal,
    /// The caller's host name, which replaces `${host}` in permission paths.
    host: Option<Box<str>>,
    /// The access rules under which the watch is authorized.
    rules: Arc<Rules>,
    grants: Option<Arc<SiteGrants>>,
    interest: Interest,
    stream: bool,
    past: VecDeque<Arc<Event>>,
    rest: WatchRest,
}

impl Service {
    /// Returns the number of v2 events that this member has recorded. Unlike the store index, it
    /// ignores TTL refreshes and can differ between members.
    pub(crate) fn event_counter(&self) -> u64 {
        self.applied().store.event_counter()
    }

    /// Starts a watch, and also returns the store index and Raft position at which it started.
    pub(crate) async fn watch(
        self: &Arc<Self>,
        caller: Principal,
        request: WatchRequest,
    ) -> Result<(Position, WatchStart), ServiceError> {
        let WatchRequest {
            interest,
            scope,
            stream,
            since,
        } = request;

        let allowed = {
            let store = &self.applied().store;
            rights::may_read(store, &caller, &interest.path, scope).then(|| {
                let subject = store.subject(&caller);
                (
                    store.access().clone(),
                    subject.host.map(Box::from),
                    subject.grants.cloned(),
                )
            })
        };
        let (rules, host, grants) = allowed.ok_or(ServiceError::Denied)?;

        self.watches.fetch_add(1, Ordering::Relaxed);
        let mut watch = Watch {
            service: self.clone(),
            caller,
            host,
            rules,
            grants,
            interest,
            stream,
            past: VecDeque::new(),
            rest: WatchRest::Done,
        };

        let mut position = watch.subscribe(since).await?;
        while !stream
            && watch.past.is_empty()
            && let WatchRest::MoreHistory(next) = watch.rest
        {
            position = watch.subscribe(Some(next)).await?;
        }

        let start = if !watch.confirm_rights() {
            WatchStart::Ended
        } else if !stream && let Some(event) = watch.past.pop_front() {
            WatchStart::Found(event)
        } else {
            WatchStart::Open(watch)
        };
        Ok((position, start))
    }
}

impl Watch {
    /// Returns whether the watch continues after its first event.
    pub(crate) fn is_stream(&self) -> bool {
        self.stream
    }

    /// Returns whether the caller may read every key that this watch covers. If so, the caller
    /// receives all events.
    pub(crate) fn is_unfiltered(&self) -> bool {
        if !self.interest.recursive {
            return self.may_read_key();
        }

        // Test read access to a made-up child key that no permission would name. Only a permission
        // for the whole directory can match it.
        let directory = self.interest.path.text().trim_end_matches('/');
        self.may_read(&format!("{directory}/\u{10ffff}"))
    }

    /// Returns whether the caller may read the watched key itself, as opposed to the keys below it.
    pub(crate) fn may_read_key(&self) -> bool {
        self.may_read(self.interest.path.text())
    }

    fn may_read(&self, key: &str) -> bool {
        self.rules.allows(self.subject(), Need::Read, key)
    }

    fn subject(&self) -> Subject<'_> {
        Subject {
            caller: &self.caller,
            host: self.host.as_deref(),
            grants: self.grants.as_ref(),
        }
    }

    /// Waits for the next event that the caller may read. Returns `None` when the watch has ended. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<Arc<Event>> {
        while self.confirm_rights() {
            if let Some(event) = self.past.pop_front() {
                return Some(event);
            }

            let since = match &mut self.rest {
                WatchRest::Done => break,
                WatchRest::MoreHistory(since) => *since,
                WatchRest::Live(live) => match live.next_notice().await {
                    Some(WatchNotice::Event(event)) => {
                        if self.is_visible(&event) {
                            return self.confirm_rights().then_some(event);
                        }
                        continue;
                    }
                    Some(_) => continue,
                    None if self.stream => break,
                    // A long poll's subscription ends after one event, but that event may have been
                    // skipped above because the caller may not read it. Subscribe again, which is
                    // safe because nothing has been sent to the caller yet.
                    None => live.resume_at(),
                },
            };

            // Box the future, so that idle watches do not reserve memory for it.
            Box::pin(self.subscribe(Some(since))).await.ok()?;
        }
        None
    }

    /// Fetches the past events from index `since` on, and subscribes to later events. Drops the
    /// past events that the caller may not read.
    async fn subscribe(&mut self, since: Option<u64>) -> Result<Position, ServiceError> {
        // With access control, fetch all matching events even for a single-event watch, because the
        // caller may lack permission to read the first event.
        let needs_all_events = self.stream || self.caller != Principal::Root && self.rules.enabled;
        let started = self
            .service
            .handle
            .watch(self.interest.clone(), needs_all_events, since)
            .await?;

        let mut past = started.past?;
        past.retain(|event| self.is_visible(event));
        self.past = past.into();
        self.rest = started.rest;
        Ok(started.position)
    }

    fn is_visible(&self, event: &Event) -> bool {
        self.interest
            .is_visible_to(self.subject(), &self.rules, event)
    }

    /// Returns whether the caller's permissions are unchanged since the watch began.
    fn confirm_rights(&mut self) -> bool {
        {
            let store = &self.service.applied().store;
            if !store.hosts().admits(&self.caller) {
                return false;
            }

            let subject = store.subject(&self.caller);
            if subject.grants.map(Arc::as_ptr) != self.grants.as_ref().map(Arc::as_ptr) {
                if !rights::has_same_assignments(self.subject(), subject) {
                    return false;
                }
                self.grants = subject.grants.cloned();
            }

            // End the watch if `${host}` now expands differently and a read permission uses it,
            // because that permission now covers different keys.
            let host = subject.host;
            if host != self.host.as_deref() {
                let paths = self.rules.permissions(&self.caller).read;
                if paths.iter().any(|path| path.contains(host_variable::HOST)) {
                    return false;
                }
                self.host = host.map(Box::from);
            }

            if Arc::ptr_eq(store.access(), &self.rules) {
                return true;
            }
        }

        let rules = self.service.rules();
        let is_same = rights::reads_the_same(&self.caller, &self.rules, &rules);
        if is_same {
            self.rules = rules;
        }
        is_same
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.service.watches.fetch_sub(1, Ordering::Relaxed);
    }
}
