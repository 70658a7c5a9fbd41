//! Passes a browser's requests on to the members, with the credentials of a client.
//!
//! The caller decides which requests may pass. No header of the browser reaches a member.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Either, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpStream;
use tokio::time::timeout;

use oxetcd_base::cluster::Address;

use super::error::Cause;
use super::response::Response;
use super::{Body, Client, Error, Request};

/// The timeout for the head of a member's response. The body has none, because it may be a watch.
const HEAD_TIMEOUT: Duration = Duration::from_secs(8);

/// The prefix of the paths at which a browser uses the v3 API, and the path of its watch.
pub(super) const V3_PREFIX: &str = "/v3/";
pub(super) const V3_WATCH: &str = "/v3/watch";

const REQUEST_BYTES_MAX: usize = 1 << 20;

/// The headers that the browser gets from a member. A member's `-cors` must not apply to the relay.
const PASSED_HEADERS: [&str; 3] = ["content-type", "content-security-policy", "x-etcd-index"];

type Reply = hyper::Response<Either<Incoming, Full<Bytes>>>;

/// Serves one connection. For each request, `admit` returns the path and the query to send to a
/// member, or the reason for a refusal.
pub async fn relay_connection<E: ToString>(
    client: Arc<Client>,
    stream: TcpStream,
    admit: impl Fn(&Parts) -> Result<String, E>,
) {
    let service = service_fn(move |request: hyper::Request<Incoming>| {
        let (head, body) = request.into_parts();
        let admission = admit(&head).map_err(|refusal| refusal.to_string());
        let client = Arc::clone(&client);

        async move {
            let mut reply = match admission {
                Ok(target) => forward(client, head, &target, body).await,
                Err(reason) => fail(403, &reason),
            };
            keep_private(reply.headers_mut());
            Ok::<_, !>(reply)
        }
    });

    // Ignore an error, because a browser drops its connection whenever it cancels a request.
    let _ = http1::Builder::new()
        .timer(TokioTimer::new())
        .serve_connection(TokioIo::new(stream), service)
        .await;
}

async fn forward(client: Arc<Client>, head: Parts, target: &str, body: Incoming) -> Reply {
    let body = match Limited::new(body, REQUEST_BYTES_MAX).collect().await {
        Ok(body) => body.to_bytes(),
        Err(error) => return fail(400, &format!("cannot read the request: {error}")),
    };
    let mut request = Request::page(target);
    if !head.method.is_safe() {
        request.body = Some(Body::Json(body));
    }
    request.method = head.method;

    // Use a task, so that the client leaves a frozen member even if the browser gives up first.
    match tokio::spawn(async move { open_at_any(&client, &request).await }).await {
        Ok(Ok(reply)) => reply,
        Ok(Err(error)) => fail(502, &error.to_string()),
        Err(error) => fail(502, &error.to_string()),
    }
}

/// Tries each member in turn, so the request must be safe to repeat.
async fn open_at_any(client: &Client, request: &Request) -> Result<Reply, Error> {
    client.replace_expired_certificate();
    let members = client.members();
    let first = client.preferred();

    let mut tried = Vec::new();
    for offset in 0..members.len() {
        let index = first.wrapping_add(offset) % members.len();
        let member = &members[index];
        client.preferred.store(index, Ordering::Relaxed);

        match timeout(HEAD_TIMEOUT, open_at(client, member, request)).await {
            Ok(Ok(reply)) => return Ok(reply),
            Ok(Err(cause)) => tried.push((member.clone(), cause)),
            Err(_) => tried.push((member.clone(), Cause::Timeout(HEAD_TIMEOUT))),
        }
    }
    Err(Error::NoMember(tried))
}

async fn open_at(client: &Client, member: &Address, request: &Request) -> Result<Reply, Cause> {
    if request.target.starts_with(V3_PREFIX) {
        let login = client.log_in_now().await;
        login.map_err(|error| Cause::Connection(error.to_string()))?;
    }

    client.observe(member, request);
    let opened = client.transport.open(member, request).await;
    let (head, body) = opened.map_err(|failure| failure.cause)?.into_parts();
    let head = Response {
        status: head.status,
        headers: head.headers,
        body: Bytes::new(),
    };
    if client.is_learned(member) {
        client.check_same_cluster(&head)?;
    }

    let mut reply = Reply::new(Either::Left(body));
    *reply.status_mut() = head.status;
    for name in PASSED_HEADERS.map(HeaderName::from_static) {
        if let Some(value) = head.headers.get(&name) {
            reply.headers_mut().insert(name, value.clone());
        }
    }
    Ok(reply)
}

/// Creates an error response, which also closes the connection.
fn fail(status: u16, message: &str) -> Reply {
    let json = serde_json::json!({ "message": message });
    let mut reply = Reply::new(Either::Right(Full::from(format!("{json}\n"))));
    *reply.status_mut() = StatusCode::from_u16(status).expect("the callers name valid statuses");

    let headers = reply.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/json"),
    );
    headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    reply
}

/// Keeps a response and its URL from the browser's cache and from other pages.
fn keep_private(headers: &mut HeaderMap) {
    for (name, value) in [
        ("cache-control", "no-store"),
        ("cross-origin-resource-policy", "same-origin"),
        ("referrer-policy", "no-referrer"),
        ("x-content-type-options", "nosniff"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
}
