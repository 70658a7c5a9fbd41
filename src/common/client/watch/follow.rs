//! A v2 watch at one member after the other, as a stream or by long polls.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::time::{Instant, sleep, timeout};

use oxetcd_base::cluster::Address;
use oxetcd_base::util::backoff::jitter;
use oxetcd_system::net::watch::{
    EXACT_PARAMETER, PROGRESS_AFTER, PROGRESS_HINT, UNFILTERED_HEADER,
};

use super::continuity::Continuity;
use super::split::{Split, trim};
use super::status::{self, MemberStatus};
use super::task::{Failover, RETRY_AFTER};
use super::{Change, WatchEvent, WatchSubject};
use crate::error::{Cause, Failure};
use crate::liveness::{HEARTBEAT_TIMEOUT, Heartbeat};
use crate::response::{BODY_BYTES_MAX, Response};
use crate::{Answer, Client, Error, Request, error_code};

/// After a long poll without an event that ended earlier than this, the next one is delayed by [`RETRY_AFTER`].
const POLL_SHORT: Duration = Duration::from_secs(1);

/// The number of streams in a row that may break within an event, before a member's acceptance of the
/// watch no longer shows that the watch works.
const BREAKS_MAX: u32 = 2;

/// The failure of a watch at one member.
enum End {
    /// The member does not respond.
    Lost(Cause),
    /// The API refused the watch for good.
    Refused(Error),
}

/// The state of one watch.
struct Follow {
    client: Arc<Client>,
    /// `since` is raised with each event.
    subject: WatchSubject,
    failover: Failover<WatchEvent>,
    continuity: Continuity,
    /// Whether to ask for values with all their bytes.
    is_exact: bool,
    /// The number of streams that have broken within an event since the last whole one.
    breaks: u32,
}

/// Delivers events until an error ends the watch.
pub(super) async fn follow(
    client: Arc<Client>,
    subject: WatchSubject,
    is_exact: bool,
    failover: Failover<WatchEvent>,
) -> Error {
    let mut follow = Follow {
        client,
        subject,
        failover,
        continuity: Continuity::default(),
        is_exact,
        breaks: 0,
    };
    loop {
        let member = match follow.failover.next_member().await {
            Ok(member) => member,
            Err(error) => return error,
        };
        match follow.watch_at(&member).await {
            // A member may end every watch at once.
            Ok(()) => sleep(jitter(RETRY_AFTER * 2)).await,
            Err(End::Lost(cause)) => follow.failover.fail(member, cause),
            Err(End::Refused(error)) => return error,
        }
    }
}

impl Follow {
    /// Delivers the events of one member until it ends the watch, or fails.
    async fn watch_at(&mut self, member: &Address) -> Result<(), End> {
        let status = self.prepare(member).await.map_err(End::Lost)?;
        if status.is_oxetcd {
            self.stream(status).await
        } else {
            self.poll(status).await
        }
    }

    /// Fetches the status of a member, and sets the first index if it is not set.
    async fn prepare(&mut self, member: &Address) -> Result<MemberStatus, Cause> {
        let fetching = async {
            let status = status::fetch_status(&self.client, member).await?;
            if !status.is_oxetcd {
                return Ok(status);
            }
            status::fetch_status_with_quorum(&self.client, &status.member).await
        };
        let status = self
            .client
            .liveness
            .attempt(member, Box::pin(fetching))
            .await?;

        self.subject
            .since
            .get_or_insert(status.index.saturating_add(1));
        Ok(status)
    }

    /// Reports that a member has accepted the watch. See [`Continuity::begin`] for `source`.
    async fn establish(&mut self, status: &MemberStatus, source: Option<String>) {
        let is_continuous = self
            .continuity
            .begin(&self.client, &status.member, source)
            .await;
        let event = WatchEvent::Established {
            member: status.member.clone(),
            index: status.index,
            since: self.since(),
            raft_index: status.raft.0,
            raft_term: status.raft.1,
        };
        self.failover.establish(event, is_continuous).await;
    }

    fn join_checks(&self, status: &MemberStatus) -> Heartbeat {
        let client = Arc::clone(&self.client);
        let known = status.clone();
        self.client.liveness.join(&status.member, move || {
            let client = Arc::clone(&client);
            let known = known.clone();
            Box::pin(async move { status::check(&client, &known).await })
        })
    }

    fn add_parameters(&self, mut request: Request) -> Request {
        if self.is_exact {
            request.target.extend(["&", EXACT_PARAMETER]);
        }
        request
    }

    /// Delivers the events of one stream until it ends.
    async fn stream(&mut self, status: MemberStatus) -> Result<(), End> {
        let WatchSubject {
            key,
            recursive,
            since,
        } = &self.subject;
        let request = self.add_parameters(Request::stream(key, *recursive, *since));
        let mut response = open(&self.client, &status.member, &request).await?;
        if response.status() == 401
            && let Some(request) = request.for_directory()
        {
            response = open(&self.client, &status.member, &request).await?;
        }
        if !response.status().is_success() {
            return Err(read_refusal(&status, response).await);
        }

        let mut split = Split::default();
        let ended = self.read_stream(&status, response, &mut split).await;
        if ended.is_err() && split.is_within_event() {
            self.breaks = self.breaks.saturating_add(1);
        }
        ended.map_err(End::Lost)
    }

    async fn read_stream(
        &mut self,
        status: &MemberStatus,
        response: hyper::Response<Incoming>,
        split: &mut Split,
    ) -> Result<(), Cause> {
        let read_header = |name: &str| response.headers().get(name)?.to_str().ok();
        let source = read_header("x-etcd-cluster-id")
            .zip(read_header(UNFILTERED_HEADER))
            .map(|(cluster, rights)| format!("{cluster} {rights}"));
        let is_unfiltered = source.is_some();

        // After repeated breaks, wait for a sign that this stream works. If it breaks too, the watch
        // is then reported as lost, and backs off.
        let mut is_established = self.breaks < BREAKS_MAX;
        if is_established {
            self.establish(status, source.clone()).await;
        }
        let mut heartbeat = self.join_checks(status);

        let mut body = response.into_body();
        let mut progress = None;
        // Hints count only the events from now on, so the index decides until the watch has passed the present one.
        let hints_from = if is_unfiltered {
            status.index
        } else {
            u64::MAX
        };

        loop {
            let is_behind = tokio::select! {
                biased;
                frame = body.frame() => {
                    let Some(frame) = frame else {
                        return Ok(());
                    };
                    let frame = frame.map_err(|error| Cause::Interrupted(error.to_string()))?;
                    let bytes = frame.into_data().unwrap_or_default();

                    split.add(&bytes);
                    while let Some(change) = split.next()? {
                        if !std::mem::replace(&mut is_established, true) {
                            self.establish(status, source.clone()).await;
                        }
                        self.breaks = 0;
                        self.deliver(change).await;
                    }
                    heartbeat.note_activity();
                    bytes.ends_with(PROGRESS_HINT)
                }
                Some(index) = OptionFuture::from(progress.as_mut()) => {
                    progress = None;
                    if let Some(index) = index {
                        self.advance(index).await;
                    }
                    false
                }
                verdict = heartbeat.next() => {
                    let index = verdict?;
                    if !is_established && !split.is_within_event() {
                        is_established = true;
                        self.establish(status, source.clone()).await;
                    }
                    if is_established {
                        self.continuity.confirm();
                    }

                    // Prefer hints, because renewals raise the index too, and they add no events.
                    let since = self.since();
                    since <= hints_from && index.unwrap_or(status.index) > since.saturating_add(PROGRESS_AFTER)
                }
            };

            if is_behind && is_established && progress.is_none() {
                progress = Some(self.ask_for_progress(&status.member, is_unfiltered));
            }
        }
    }

    /// Asks for a later index at which the watch may resume, before its present one leaves the history.
    fn ask_for_progress(
        &self,
        member: &Address,
        is_unfiltered: bool,
    ) -> BoxFuture<'static, Option<u64>> {
        let client = Arc::clone(&self.client);
        let member = member.clone();
        let subject = self.subject.clone();

        Box::pin(async move {
            if is_unfiltered {
                status::fetch_unfiltered_progress(&client, &member, &subject).await
            } else {
                status::fetch_progress(&client, &member, &subject).await
            }
        })
    }

    /// Delivers events of long polls until one fails.
    async fn poll(&mut self, status: MemberStatus) -> Result<(), End> {
        self.establish(&status, None).await;
        let mut heartbeat = self.join_checks(&status);
        let member = status.member;

        loop {
            let client = Arc::clone(&self.client);
            let WatchSubject {
                key,
                recursive,
                since,
            } = &self.subject;
            let request = self.add_parameters(Request::watch(key, *recursive, *since));
            self.client.observe(&member, &request);
            let sent_at = Instant::now();
            let mut sending = Box::pin(client.send_to(&member, &request));
            let answer = loop {
                tokio::select! {
                    biased;
                    answer = &mut sending => break answer.map_err(lost)?,
                    verdict = heartbeat.next() => verdict.map_err(End::Lost)?,
                };
            };
            heartbeat.note_activity();

            if answer.is_success() && answer.body.is_empty() {
                // A server may end a watch without an event.
                if sent_at.elapsed() < POLL_SHORT {
                    sleep(RETRY_AFTER).await;
                }
                continue;
            }
            let event = answer.event().map_err(to_end)?;
            let json = trim(&answer.body);
            if event.node.modified_index < self.since() {
                return Err(End::Lost(Cause::RepeatedEvent));
            }
            self.deliver(Change { event, json }).await;
        }
    }

    /// Delivers a change, unless it was delivered before.
    async fn deliver(&mut self, change: Change) {
        let (index, bytes) = (change.event.node.modified_index, change.json.len());
        if index >= self.since() {
            self.subject.since = Some(index.saturating_add(1));
            let event = WatchEvent::Change(Arc::new(change));
            self.failover.send(event, bytes).await;
        }
    }

    /// Reports that there are no changes up to `index`.
    async fn advance(&mut self, index: u64) {
        if index >= self.since() {
            self.subject.since = Some(index.saturating_add(1));
            self.failover.send(WatchEvent::Progress { index }, 0).await;
        }
    }

    fn since(&self) -> u64 {
        self.subject.since.unwrap_or(0)
    }
}

/// Requests a stream, and returns the head of the response.
async fn open(
    client: &Client,
    member: &Address,
    request: &Request,
) -> Result<hyper::Response<Incoming>, End> {
    client.observe(member, request);
    match timeout(HEARTBEAT_TIMEOUT, client.transport.open(member, request)).await {
        Ok(response) => response.map_err(lost),
        Err(_) => Err(End::Lost(Cause::Timeout(HEARTBEAT_TIMEOUT))),
    }
}

/// Reads the response to a watch that was not accepted.
async fn read_refusal(status: &MemberStatus, response: hyper::Response<Incoming>) -> End {
    let code = response.status().as_u16();
    match timeout(HEARTBEAT_TIMEOUT, Response::read(response, BODY_BYTES_MAX)).await {
        Ok(Ok(response)) => match Answer::new(status.member.clone(), response).event() {
            Ok(_) => End::Lost(Cause::Status(code)),
            Err(error) => to_end(error),
        },
        Ok(Err(failure)) => lost(failure),
        Err(_) => End::Lost(Cause::Timeout(HEARTBEAT_TIMEOUT)),
    }
}

fn lost(failure: Failure) -> End {
    End::Lost(failure.cause)
}

/// An error of the API holds for every member, except one about the current state of the cluster (300 to 399).
fn to_end(error: Error) -> End {
    match error {
        Error::Api(api) if error_code::is_temporary(api.error_code) => End::Lost(Cause::Api(api)),
        Error::Api(api) => End::Refused(Error::Api(api)),
        Error::InvalidResponse { cause, .. } => End::Lost(Cause::NotAnEvent(cause)),
        Error::NoResponse { cause, .. } => End::Lost(*cause),
        Error::NoMember(_) => End::Lost(Cause::NotTheApi),
    }
}
