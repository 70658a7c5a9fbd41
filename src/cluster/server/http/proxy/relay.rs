//! The events of a v2 watch, or the response to a long poll, on their way to the client.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{HeaderMap, Method, Request};
use tokio::time::timeout;

use oxetcd_base::cluster::Address;

use super::attachments::Attachment;
use super::connection::Connection;
use super::upstream::Upstream;
use crate::http::http1::body::Body;

/// An open watch. If the member fails, it ends as when a member stops, and the client resumes at its next index.
pub(super) struct Relay {
    pub(super) upstream: Arc<Upstream>,
    pub(super) member: Address,
    pub(super) connection: Connection,
    pub(super) events: Incoming,
    /// The request that continues a long poll at another member, until the first byte of its response arrives.
    pub(super) continuation: Option<Box<Request<Full<Bytes>>>>,
    pub(super) attachment: Attachment,
    /// Whether it is a stream of our own client, which resumes it at the new member. Other streams stay at their member.
    pub(super) ends_at_move: bool,
}

impl Relay {
    pub(super) fn into_body(self) -> Body {
        Body::stream(Box::pin(stream::unfold(self, Self::next)))
    }

    async fn next(mut self) -> Option<(Bytes, Self)> {
        loop {
            let frame = tokio::select! {
                biased;
                frame = self.events.frame() => frame,
                () = self.connection.lost() => return None,
                () = self.attachment.failed() => return None,
                () = self.upstream.abandoned(&self.member), if self.ends_at_move || self.continuation.is_some() => {
                    if self.ends_at_move {
                        return None;
                    }
                    if Box::pin(self.follow_move()).await.is_none() {
                        // Stay at the old member, which still works.
                        self.continuation = None;
                    }
                    continue;
                }
            };
            let Some(frame) = frame else {
                self.upstream.dialer.release(self.connection);
                return None;
            };

            // HTTP/2 may end with an empty frame, and an empty chunk would be a second end in HTTP/1.
            let data = frame.ok()?.into_data().ok()?;
            if !data.is_empty() {
                self.continuation = None;
                return Some((data, self));
            }
        }
    }

    /// Continues a long poll at the member that is now in use.
    async fn follow_move(&mut self) -> Option<()> {
        let request = self.continuation.as_deref()?.clone();
        let route = self.upstream.route.borrow().clone();
        let member = route.members.into_iter().next()?;

        let connecting = self.upstream.connect_for(&request, &member, &route.cluster);
        let mut connection = connecting.await.ok()?;
        let response = timeout(self.upstream.time_limit, connection.send(request)).await;
        let response = response.ok()?.ok()?;
        if !response.status().is_success() {
            return None;
        }

        self.attachment = self.upstream.attachments.attach(&member);
        self.member = member;
        self.connection = connection;
        self.events = response.into_body();
        Some(())
    }
}

pub(super) fn is_watch<B>(request: &Request<B>) -> bool {
    request.method() == Method::GET
        && find_parameter(request, "wait").is_some_and(|wait| wait != "false")
}

pub(super) fn is_stream<B>(request: &Request<B>) -> bool {
    find_parameter(request, "stream").is_some_and(|stream| stream != "false")
}

/// Returns the request that waits for the same event as a long poll whose response has these headers; none for a stream.
pub(super) fn make_continuation(
    request: &Request<Full<Bytes>>,
    response: &HeaderMap,
) -> Option<Box<Request<Full<Bytes>>>> {
    if is_stream(request) {
        return None;
    }

    let mut continuation = Box::new(request.clone());
    let Some(index) = response.get("x-etcd-index") else {
        // A poll of `/v2/self` names the state that it knows.
        return Some(continuation);
    };

    // The member has found no event up to its index.
    let index: u64 = index.to_str().ok()?.parse().ok()?;
    let wanted = find_parameter(request, "waitIndex").and_then(|index| index.parse().ok());
    let next = index.saturating_add(1).max(wanted.unwrap_or(0));

    let pairs = form_urlencoded::parse(request.uri().query()?.as_bytes());
    let query = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(pairs.filter(|(name, _)| name != "waitIndex"))
        .append_pair("waitIndex", &next.to_string())
        .finish();
    *continuation.uri_mut() = format!("{}?{query}", request.uri().path()).parse().ok()?;
    Some(continuation)
}

fn find_parameter<B>(request: &Request<B>, wanted: &str) -> Option<String> {
    let mut pairs = form_urlencoded::parse(request.uri().query()?.as_bytes());
    let (_, value) = pairs.find(|(name, _)| name == wanted)?;
    Some(value.into_owned())
}
