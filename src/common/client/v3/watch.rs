//! A continuous watch: every event from a revision on, in order and once, across lost connections and members.
//!
//! A task watches at one member at a time. It delivers whole revisions only, and resumes at the revision
//! after the last one. A linearizable read before the watch, and a periodic one for all watches, find a member
//! that is silent or cut off, a store that was replaced, and rights that were lost.
//!
//! It sends no progress requests: etcd before 3.5.13 answers them ahead of events that are still due.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::sleep;

use oxetcd_base::cluster::Address;
use oxetcd_base::proto::{
    Event, RangeRequest, RequestUnion, ResponseHeader, WatchCreateRequest, WatchRequest,
    WatchResponse,
};
use oxetcd_base::util::backoff::jitter;

use super::call::Responder;
use super::error::Error;
use super::responses::Responses;
use super::table::{Failed, lost, within};
use crate::Client;
use crate::error::Cause;
use crate::liveness::{HEARTBEAT_TIMEOUT, Heartbeat, Verdict};
use crate::watch::continuity::Continuity;
use crate::watch::status::{ask_worker, refresh_members};
use crate::watch::task::{Failover, Item, RETRY_AFTER, Task};

/// The delay before a watch returns to `grpc-proxy`. The proxy joins a new watch to one of the same keys even if that is dead,
/// so the delay is longer than the interval of the checks by which other hosts leave it.
const REJOIN_AFTER: Duration = Duration::from_secs(3);

/// An item of a watch.
#[derive(Clone, Debug, PartialEq)]
pub enum WatchEvent {
    /// A member accepted the watch. Each event from `since` on follows.
    Established {
        member: Address,
        /// The revision of the cluster.
        revision: i64,
        since: i64,
    },
    /// The events of one or more whole revisions; at least one.
    Events(WatchResponse),
    /// There are no more events up to this revision.
    Progress { revision: i64 },
    /// No member can be watched; all are retried without end.
    Lost { cause: String },
}

impl Item for WatchEvent {
    type Error = Error;
    const QUEUE_MAX: usize = 1;

    fn lost(cause: String) -> Self {
        Self::Lost { cause }
    }
}

/// A running watch. It ends when it is dropped.
pub struct Watch(Task<WatchEvent>);

impl Watch {
    /// Starts a watch; must be called in a runtime. One response waits for [`Watch::next`]; then no more are read.
    pub fn start(client: Arc<Client>, request: WatchCreateRequest) -> Self {
        Self::spawn(client, request, false)
    }

    /// Starts a watch that continues an earlier one, or a listing. It reports compaction rather than miss a deletion.
    pub fn resume(client: Arc<Client>, request: WatchCreateRequest) -> Self {
        Self::spawn(client, request, true)
    }

    fn spawn(client: Arc<Client>, request: WatchCreateRequest, is_resumed: bool) -> Self {
        Self(Task::spawn(Arc::clone(&client), |failover| {
            let follow = Follow {
                client,
                request: WatchCreateRequest {
                    progress_notify: true,
                    ..request
                },
                failover,
                continuity: Continuity::default(),
                seen: None,
                is_established: false,
                is_resumed,
            };
            follow.run()
        }))
    }

    /// Returns whether the last item is an `Established` that certainly continues the same store, with no event left out.
    pub fn is_continuous(&self) -> bool {
        self.0.is_continuous
    }

    /// Returns the next item. Cancel safe.
    ///
    /// # Errors
    ///
    /// An error ends the watch, and each later call returns it again:
    /// - [`crate::Error::NoMember`] if no member could be watched at the start. Later this is a [`WatchEvent::Lost`].
    /// - [`Error::Compacted`] or [`Error::Replaced`]: read the keys, and watch from the revision after that response.
    /// - [`Error::Status`] or [`Error::NotServed`] if the server refused the watch.
    pub async fn next(&mut self) -> Result<WatchEvent, Error> {
        self.0.next().await
    }
}

/// The state of the task.
struct Follow {
    client: Arc<Client>,
    /// `start_revision` is raised with each event.
    request: WatchCreateRequest,
    failover: Failover<WatchEvent>,
    continuity: Continuity,
    /// The cluster's id, and the highest revision that a member has shown.
    seen: Option<(u64, i64)>,
    /// Whether the current member has accepted the watch.
    is_established: bool,
    is_resumed: bool,
}

impl Follow {
    /// Delivers events until an error ends the watch.
    async fn run(mut self) -> Error {
        loop {
            let member = match self.failover.next_member().await {
                Ok(member) => member,
                Err(error) => return error.into(),
            };
            let Err(failed) = self.watch_at(&member).await;
            let cause = match failed {
                Failed::Lost(failure) => failure.cause,
                Failed::Refused(error) if self.may_resume(&error) => {
                    Cause::Connection(error.to_string())
                }
                Failed::Refused(error) => return error,
            };
            if self.is_established {
                self.failover.skip();
            } else {
                self.failover.fail(member, cause);
            }
            // A listing that follows must not wait for the member that has just failed.
            self.failover.prefer_next_member();
            if std::mem::take(&mut self.is_established) {
                // A member may end every watch at once.
                sleep(jitter(RETRY_AFTER * 2)).await;
            }
        }
    }

    /// Returns whether to try the next member after an error. An established watch is always started again, with a new
    /// token if need be; that attempt shows whether a refusal is final.
    fn may_resume(&self, error: &Error) -> bool {
        let is_busy = error.code() == Some(tonic::Code::ResourceExhausted);
        error.is_transient() || is_busy || error.code().is_some() && self.is_established
    }

    /// Delivers the events of one member until it fails.
    async fn watch_at(&mut self, member: &Address) -> Result<!, Failed> {
        let (responder, header) = self.prepare(member).await?;
        self.seen = Some((header.cluster_id, header.revision));
        if self.request.start_revision == 0 {
            self.request.start_revision = header.revision.saturating_add(1);
        }
        let mut token = self.client.transport.login.token();
        let mut stream = within(HEARTBEAT_TIMEOUT, self.open(&responder)).await?;
        self.is_established = true;
        self.is_resumed = true;

        let member = &responder.member;
        let cluster = responder.is_oxetcd.then(|| header.cluster_id.to_string());
        let is_continuous = self.continuity.begin(&self.client, member, cluster).await;
        let event = WatchEvent::Established {
            member: member.clone(),
            revision: header.revision,
            since: self.request.start_revision,
        };
        self.failover.establish(event, is_continuous).await;

        let mut heartbeat = self.join_checks(&responder);
        loop {
            tokio::select! {
                biased;
                response = stream.next() => {
                    self.deliver(response?).await;
                    heartbeat.note_activity();
                }
                verdict = heartbeat.next() => {
                    verdict.map_err(lost)?;
                    self.continuity.confirm();
                }
            }

            // `grpc-proxy` reconnects to etcd with the watch's first token. If that has expired, the watch ends in silence.
            let present = self.client.transport.login.token();
            let has_new_token = std::mem::replace(&mut token, present) != token;
            if has_new_token && !responder.is_oxetcd && self.is_grpc_proxy(member).await {
                drop((stream, heartbeat));
                sleep(REJOIN_AFTER).await;
                return Err(lost(Cause::Interrupted("its token has expired".into())));
            }
        }
    }

    /// Returns whether a server of the v3 API is etcd's `grpc-proxy`, which lacks `/version`.
    async fn is_grpc_proxy(&self, server: &Address) -> bool {
        let version = Box::pin(self.client.transport.probe(server, "/version")).await;
        version.is_ok_and(|response| response.status == 404)
    }

    /// Probes a member before the watch. Other watches share the failure of the member, but not a refusal of this key.
    async fn prepare(&self, member: &Address) -> Result<(Responder, ResponseHeader), Failed> {
        let probing = async {
            match probe(&self.client, member, &self.request.key, self.seen).await {
                Err(Failed::Lost(failure)) => Err(failure.cause),
                probed => Ok(probed),
            }
        };
        let attempt = self.client.liveness.attempt(member, Box::pin(probing));
        attempt.await.map_err(lost)?
    }

    /// Creates the watch at the member that has responded to a probe.
    async fn open(&self, probed: &Responder) -> Result<Stream, Failed> {
        let (member, mut create) = (&probed.member, self.request.clone());
        // Ask only oxetcd for fragments, because etcd takes quadratic time to split a large response.
        create.fragment = probed.is_oxetcd;
        if self.is_resumed && !probed.is_oxetcd && create.start_revision > 1 {
            // etcd 3.4 accepts a watch from the compacted revision, although it has dropped the deletions of that one.
            create.start_revision -= 1;
        }
        let message = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        };
        self.client.observe_call(member, &message);
        let mut stream = Stream {
            responses: self.client.open_call(member, &message).await?,
            partial: Vec::new(),
        };
        if !stream.next().await?.created {
            return Err(lost(Cause::NotAnEvent("the watch was not created".into())));
        }
        Ok(stream)
    }

    /// Joins the checks of a member. After a refusal all its watches start again, which shows the ones that it concerns.
    fn join_checks(&self, responder: &Responder) -> Heartbeat {
        let member = &responder.member;
        let is_local = member.is_socket() || member.is_loopback();
        let check = Arc::new(Check {
            client: Arc::clone(&self.client),
            member: member.clone(),
            key: self.request.key.clone(),
            seen: self.seen,
            may_be_worker: AtomicBool::new(responder.is_oxetcd && is_local),
        });

        self.client
            .liveness
            .join(member, move || Box::pin(Arc::clone(&check).run()))
    }

    /// Delivers what is new in a response.
    async fn deliver(&mut self, mut response: WatchResponse) {
        let since = self.request.start_revision;
        let revision = match response.events.last() {
            Some(last) => revision_of(last),
            None => response.header.as_ref().map(|header| header.revision),
        };
        let Some(revision) = revision.filter(|revision| *revision >= since) else {
            return;
        };
        self.request.start_revision = revision.saturating_add(1);
        if let Some((_, seen)) = &mut self.seen {
            *seen = revision.max(*seen);
        }
        response
            .events
            .retain(|event| revision_of(event) >= Some(since));
        let event = if response.events.is_empty() {
            WatchEvent::Progress { revision }
        } else {
            WatchEvent::Events(response)
        };
        self.failover.send(event, 0).await;
    }
}

/// The periodic check of a member, as one watch makes it.
struct Check {
    client: Arc<Client>,
    member: Address,
    key: Bytes,
    seen: Option<(u64, i64)>,
    /// Whether the server may be a worker that answers without asking its member.
    may_be_worker: AtomicBool,
}

impl Check {
    async fn run(self: Arc<Self>) -> Verdict {
        if self.may_be_worker.load(Ordering::Relaxed) {
            if let Some(verdict) = ask_worker(&self.client, &self.member).await {
                return verdict;
            }
            self.may_be_worker.store(false, Ordering::Relaxed);
        }

        match probe(&self.client, &self.member, &self.key, self.seen).await {
            Ok(_) => Ok(None),
            Err(Failed::Lost(failure)) => Err(failure.cause),
            Err(Failed::Refused(error)) => Err(Cause::Connection(error.to_string())),
        }
    }
}

/// Reads `key` linearizably, and checks that the store is the one that was `seen`.
async fn probe(
    client: &Client,
    member: &Address,
    key: &Bytes,
    seen: Option<(u64, i64)>,
) -> Result<(Responder, ResponseHeader), Failed> {
    let request = RangeRequest {
        // A watch reads an empty key as the lowest one; a range refuses it.
        key: key.clone().max(Bytes::from_static(b"\0")),
        count_only: true,
        ..RangeRequest::default()
    };
    let (responder, response) = client
        .call_at(member, &request, Some(HEARTBEAT_TIMEOUT))
        .await?;
    let header = client.note_header(member, &response)?;
    if seen.is_some_and(|(id, revision)| id != header.cluster_id || revision > header.revision) {
        return Err(Error::Replaced(responder.member).into());
    }
    // The list of members is a part of the v2 API, which etcd may not serve.
    if responder.is_oxetcd {
        refresh_members(client).await;
    }
    Ok((responder, header))
}

/// The responses of one watch.
struct Stream {
    responses: Responses<WatchResponse>,
    /// The events of a revision that the next fragment may continue.
    partial: Vec<Event>,
}

impl Stream {
    /// Returns the next response that has whole revisions or no events. Cancel safe.
    async fn next(&mut self) -> Result<WatchResponse, Failed> {
        loop {
            let mut response = self.next_fragment().await?;
            self.partial.append(&mut response.events);
            let last = self.partial.last().and_then(revision_of);
            let is_fragment = std::mem::take(&mut response.fragment);
            let whole = self
                .partial
                .partition_point(|event| !is_fragment || revision_of(event) < last);
            if whole > 0 || !is_fragment {
                response.events = self.partial.drain(..whole).collect();
                return Ok(response);
            }
        }
    }

    /// Returns the next response as it was sent, or the error of one that cancels the watch.
    async fn next_fragment(&mut self) -> Result<WatchResponse, Failed> {
        let response = self.responses.expect().await?;
        if response.compact_revision > 0 {
            return Err(Error::Compacted(response.compact_revision).into());
        }
        if response.canceled {
            return Err(Error::from_cancel_reason(&response.cancel_reason).into());
        }
        Ok(response)
    }
}

fn revision_of(event: &Event) -> Option<i64> {
    event.kv.as_ref().map(|kv| kv.mod_revision)
}
