//! A v2 watch at one member after the other, as a stream or by long polls.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::time::{Instant, sleep, timeout};

use super::heartbeat::{self, First, HEARTBEAT_TIMEOUT, Heartbeat, MemberStatus};
use super::split::{Split, trim};
use super::task::{Failover, RETRY_AFTER};
use super::{Change, WatchEvent, WatchSubject};
use crate::client::error::{Cause, Failure};
use crate::client::response::{BODY_BYTES_MAX, Response};
use crate::client::{Answer, Client, Error, Request, error_code};
use crate::cluster::Address;

/// After a long poll without an event that ended earlier than this, the next one is delayed by [`RETRY_AFTER`].
const POLL_SHORT: Duration = Duration::from_secs(1);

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
}

/// Delivers events until an error ends the watch.
pub(super) async fn follow(
    client: Arc<Client>,
    subject: WatchSubject,
    failover: Failover<WatchEvent>,
) -> Error {
    let mut follow = Follow {
        client,
        subject,
        failover,
    };
    loop {
        let member = match follow.failover.next_member().await {
            Ok(member) => member,
            Err(error) => return error,
        };
        match follow.watch_at(&member).await {
            // A member may end every watch at once.
            Ok(()) => sleep(RETRY_AFTER).await,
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
        let mut status = heartbeat::fetch_status(&self.client, member).await?;
        if status.is_oxetcd {
            status = heartbeat::fetch_status_with_quorum(&self.client, &status.member).await?;
        }
        self.subject
            .since
            .get_or_insert(status.index.saturating_add(1));
        Ok(status)
    }

    async fn establish(&mut self, status: &MemberStatus) {
        let event = WatchEvent::Established {
            member: status.member.clone(),
            index: status.index,
            since: self.since(),
            raft_index: status.raft.0,
            raft_term: status.raft.1,
        };
        self.failover.establish(event).await;
    }

    /// Delivers the events of one stream until it ends.
    async fn stream(&mut self, status: MemberStatus) -> Result<(), End> {
        let WatchSubject {
            key,
            recursive,
            since,
        } = &self.subject;
        let request = Request::stream(key, *recursive, *since);
        let mut response = open(&self.client, &status.member, &request).await?;
        if response.status() == 401
            && let Some(request) = request.for_directory()
        {
            response = open(&self.client, &status.member, &request).await?;
        }
        if !response.status().is_success() {
            return Err(read_refusal(&status, response).await);
        }
        self.establish(&status).await;
        let mut heartbeat = Heartbeat::new(Arc::clone(&self.client), status);
        let mut body = response.into_body();
        let mut split = Split::default();
        loop {
            let frame = match heartbeat.beside(&self.subject, body.frame()).await {
                Ok(First::Work(Some(frame))) => frame,
                Ok(First::Work(None)) => return Ok(()),
                Ok(First::Progress(index)) => {
                    self.advance(index).await;
                    continue;
                }
                Err(cause) => return Err(End::Lost(cause)),
            };
            let frame = frame.map_err(|error| End::Lost(Cause::Interrupted(error.to_string())))?;
            if let Some(bytes) = frame.data_ref() {
                split.add(bytes);
            }
            while let Some(change) = split.next().map_err(End::Lost)? {
                self.deliver(change).await;
            }
        }
    }

    /// Delivers events of long polls until one fails.
    async fn poll(&mut self, status: MemberStatus) -> Result<(), End> {
        self.establish(&status).await;
        let member = status.member.clone();
        let mut heartbeat = Heartbeat::new(Arc::clone(&self.client), status);
        loop {
            let client = Arc::clone(&self.client);
            let WatchSubject {
                key,
                recursive,
                since,
            } = &self.subject;
            let request = Request::watch(key, *recursive, *since);
            self.client.observe(&member, &request);
            let sent_at = Instant::now();
            let mut sending = Box::pin(client.send_to(&member, &request));
            let answer = loop {
                match heartbeat.beside(&self.subject, &mut sending).await {
                    Ok(First::Work(answer)) => break answer.map_err(lost)?,
                    Ok(First::Progress(index)) => self.advance(index).await,
                    Err(cause) => return Err(End::Lost(cause)),
                }
            };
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
