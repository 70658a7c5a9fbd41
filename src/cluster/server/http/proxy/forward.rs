//! Forwarding of one request. A read is retried at every member; a write only while it is certain that none has started it.

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Body as _;
use hyper::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue, VIA};
use hyper::{HeaderMap, Method, Request, Response, Uri};
use tokio::time::timeout;

use oxetcd_base::cluster::Address;
use oxetcd_lifecycle::membership::client::list_reasons;
use oxetcd_system::net::http::{AS_HOST, root_cause};
use oxetcd_system::net::watch::is_own_client;

use super::connection::Connection;
use super::messages::SendError;
use super::relay::{Relay, is_stream, is_watch, make_continuation};
use super::upstream::Upstream;
use crate::http::auth::caller::{FROM_SOCKET, VIA_PROXY};
use crate::http::http1::body::{self, Body};
use crate::http::reply::{self, Reply};
use crate::http::v2::about::with_target;
use crate::http::v2::params::Rejection;

const FORM: HeaderValue = HeaderValue::from_static("application/x-www-form-urlencoded");

/// The timeout for the head of a response, in connect timeouts: longer than a member waits for its cluster.
pub(super) const HEAD_TIMEOUTS: u32 = 8;

/// Headers that concern one hop. `Origin` is among them because the proxy applies its own `-cors`.
const HOP_HEADERS: [&str; 9] = [
    "connection",
    "expect",
    "keep-alive",
    "origin",
    "proxy-authorization",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

pub(super) fn is_read(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD)
}

/// Builds the request for a member from that of a client and its body.
pub(super) fn rewrite<B>(
    request: &Request<B>,
    content: Bytes,
) -> Result<Request<Full<Bytes>>, Rejection> {
    let mut headers = request.headers().clone();
    remove_hop_headers(&mut headers);
    headers.remove(CONTENT_LENGTH);
    headers.remove(AS_HOST.0);
    headers.remove(FROM_SOCKET.0);
    // After the removal, which the client controls through `Connection`.
    headers.append(VIA, VIA_PROXY);
    let too_long = || Rejection::Form("the query string is too long for a proxy".to_owned());
    let takes_form = matches!(*request.method(), Method::PUT | Method::POST)
        && (content.is_empty() || headers.get(CONTENT_TYPE) == Some(&FORM));
    let (uri, content) = match Uri::try_from(with_target("", request)) {
        Ok(uri) => (uri, content),
        // hyper sends at most 64 KiB of a target. Members read the form first and the query string after it.
        Err(_) if takes_form => {
            headers.insert(CONTENT_TYPE, FORM);
            let query = body::query(request).unwrap_or_default();
            let uri = Uri::try_from(request.uri().path()).map_err(|_| too_long())?;
            (uri, [content, query].join(&b'&').into())
        }
        Err(_) => return Err(too_long()),
    };
    let mut rewritten = Request::new(Full::new(content));
    *rewritten.method_mut() = request.method().clone();
    *rewritten.uri_mut() = uri;
    *rewritten.headers_mut() = headers;
    Ok(rewritten)
}

fn remove_hop_headers(headers: &mut HeaderMap) {
    let named: Vec<HeaderValue> = headers.get_all(CONNECTION).iter().cloned().collect();
    let named = named.iter().filter_map(|value| value.to_str().ok());
    for name in named.flat_map(|list| list.split(',')).chain(HOP_HEADERS) {
        headers.remove(name.trim());
    }
}

/// Sends the request to the first member that takes it.
pub(super) async fn forward(upstream: &Arc<Upstream>, request: &Request<Full<Bytes>>) -> Reply {
    let _running = upstream.requests.read().await;
    let route = upstream.route.borrow().clone();
    let mut reasons = Vec::new();

    for member in route.members {
        let connection = match upstream.connect_for(request, &member, &route.cluster).await {
            Ok(connection) => connection,
            Err(error) => {
                reasons.push((member, error));
                continue;
            }
        };
        if !reasons.is_empty() {
            upstream.fail_over_to(&member);
        }

        match attempt(upstream, connection, &member, request).await {
            Ok(reply) => return reply,
            Err(reason) if reason.may_be_applied() && !is_read(request.method()) => {
                return reply::not_forwarded(format!(
                    "the proxy has no response from {member} ({reason}); a write may still be applied"
                ));
            }
            Err(error) => reasons.push((member, error)),
        }
    }
    reply::not_forwarded(describe_failure(upstream, route.fault, &reasons))
}

/// Returns the error text for a request that no member took.
pub(super) fn describe_failure(
    upstream: &Upstream,
    fault: Option<String>,
    reasons: &[(Address, SendError)],
) -> String {
    let reasons = fault
        .filter(|_| reasons.is_empty())
        .unwrap_or_else(|| upstream.name_expiry(list_reasons(reasons)));
    format!("the proxy reaches no member ({reasons}); the request was not carried out")
}

async fn attempt(
    upstream: &Arc<Upstream>,
    connection: Connection,
    member: &Address,
    request: &Request<Full<Bytes>>,
) -> Result<Reply, SendError> {
    let lost = connection.lost();
    tokio::select! {
        () = lost => Err(SendError::Unknown("the connection was lost".to_owned())),
        reply = exchange(upstream, connection, member, request) => reply,
        () = upstream.given_up(member) => Err(SendError::Unknown("it failed a health check".to_owned())),
    }
}

async fn exchange(
    upstream: &Arc<Upstream>,
    mut connection: Connection,
    member: &Address,
    request: &Request<Full<Bytes>>,
) -> Result<Reply, SendError> {
    let response = timeout(
        upstream.time_limit * HEAD_TIMEOUTS,
        connection.send(request.clone()),
    )
    .await;
    let (mut head, content) = response
        .map_err(|_| SendError::Unknown("timeout".to_owned()))??
        .into_parts();
    remove_hop_headers(&mut head.headers);

    if content.size_hint().exact().is_none() && is_watch(request) {
        let relay = Relay {
            upstream: Arc::clone(upstream),
            member: member.clone(),
            connection,
            events: content,
            continuation: make_continuation(request, &head.headers),
            attachment: upstream.attachments.attach(member),
            ends_at_move: is_stream(request) && is_own_client(request.headers()),
        };
        return Ok(Response::from_parts(head, relay.into_body()));
    }

    // Read to its end first, so that a truncated listing or backup never looks complete.
    let content = content
        .collect()
        .await
        .map_err(|error| SendError::Unknown(root_cause(&error).to_string()))?;
    upstream.dialer.release(connection);
    Ok(Response::from_parts(head, Body::whole(content.to_bytes())))
}
