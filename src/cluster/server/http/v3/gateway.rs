//! The JSON gateway: a call as a plain `POST`, with etcd's bodies and statuses.
//!
//! An error has the fields of both etcd 3.5 and 3.7, because a client may know only one of these forms.

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use hyper::body::{Body as _, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue, ORIGIN};
use hyper::http::request::Parts;
use hyper::{Request, Version};
use serde_json::Value;
use tonic::{Code, Status};

use super::reader::Reader;
use super::statuses;
use super::{Backend, Payload, Session};
use crate::grpc::{Format, Framing, Handler, Messages, Method, PREFIX_BYTES, Splitter};
use crate::http::auth::browser::{self, Invalid};
use crate::http::auth::caller::is_of_host;
use crate::http::auth::denied::Denied;
use crate::http::conn::activity::RequestGuard;
use crate::http::http1::body::{Body, discard};
use crate::http::reply::{self, Reply};

/// The longest body of a stream that is read before the call starts. Such a call needs no buffers of hyper while it waits.
const PREREAD_BYTES_MAX: u64 = 64 << 10;

/// The length of the pieces of a longer response. hyper copies each.
const PIECE_BYTES: usize = 256 << 10;

/// Handles a request at the path of `method`. Returns the request without its body, and the response.
pub(in crate::http) async fn respond(
    session: &Session,
    method: Method,
    request: Request<Incoming>,
    guard: &RequestGuard,
) -> (Request<()>, Reply) {
    let admitted = check_origin(session, &request);
    let (head, body) = request.into_parts();
    let mut unread = Some(body);
    let mut reply = if head.method == hyper::Method::POST {
        let requests = async {
            let refusal_of_writes = admitted?;
            let reading = read(session, method, head.version, &mut unread, guard);
            let requests = session.read_in_time(reading).await??;
            match refusal_of_writes {
                Some(status) if !method.is_read(Format::Json, &requests.single())? => Err(status),
                Some(_) | None => Ok(requests),
            }
        };
        run(session, method, &head, requests).await
    } else {
        reply::not_allowed("POST")
    };
    if let Some(body) = unread.as_mut().filter(|_| head.version == Version::HTTP_2) {
        discard(body).await;
    }
    // Clients notice by this header that the cluster behind a proxy was replaced.
    if let Backend::Proxy(proxy) = &session.backend
        && let Ok(cluster) = HeaderValue::from_str(&proxy.upstream.route.borrow().cluster)
        && !cluster.is_empty()
    {
        reply::name_cluster(&mut reply, cluster);
    }
    (Request::from_parts(head, ()), reply)
}

/// Applies the checks against web pages. A page of this host, such as a read-only console, may read as it may with `GET`:
/// then the result is the refusal of its writes.
fn check_origin(session: &Session, request: &Request<Incoming>) -> Result<Option<Status>, Status> {
    let has_users =
        matches!(&session.backend, Backend::Member(api) if api.service.has_access_control());
    let denied = match browser::check(&session.source, request, session.policy(), has_users) {
        Ok(()) => return Ok(None),
        Err(Invalid::Request(_)) => {
            return Err(Status::invalid_argument(
                "the request needs one valid header Host",
            ));
        }
        Err(Invalid::Denied(denied)) => denied,
    };
    let (headers, status) = (
        request.headers(),
        Status::permission_denied(denied.to_string()),
    );
    let is_own = headers
        .get(ORIGIN)
        .is_some_and(|origin| is_of_host(origin, headers));
    if is_own && matches!(denied, Denied::Origin(_)) {
        return Ok(Some(status));
    }
    denied.log(&session.source, request);
    Err(status)
}

/// Reads the requests from the body in `unread`, and leaves there what follows an error.
async fn read(
    session: &Session,
    method: Method,
    version: Version,
    unread: &mut Option<Incoming>,
    guard: &RequestGuard,
) -> Result<Payload, Status> {
    let body = unread
        .take()
        .ok_or_else(|| Status::internal("the body was read before"))?;
    let is_short = body
        .size_hint()
        .exact()
        .is_some_and(|length| length <= PREREAD_BYTES_MAX);
    let reader = |framing, client| {
        Reader::of_request(
            body,
            Splitter::new(framing, session.request_bytes_max(Format::Json), client),
        )
    };
    // A connection of HTTP/1 counts the bytes of a request until it becomes a watch.
    let payer = (version == Version::HTTP_2).then(|| session.client.clone());
    let requests = if !matches!(method.handler, Handler::Bidirectional(_)) {
        let mut reader = reader(Framing::Whole, payer);
        let request = reader.single().await;
        *unread = reader.unread;
        Payload::One(request?.unwrap_or_default())
    } else if is_short {
        let requests: Vec<_> = reader(Framing::Objects, None).collect().await;
        Payload::Many(stream::iter(requests).boxed())
    } else {
        guard.set_duplex();
        Payload::Many(reader(Framing::Objects, Some(session.client.clone())).boxed())
    };
    if method.is_long_lived() {
        // From now on the call ends when its client disconnects.
        guard.set_stream();
    }
    Ok(requests)
}

async fn run(
    session: &Session,
    method: Method,
    head: &Parts,
    requests: impl Future<Output = Result<Payload, Status>>,
) -> Reply {
    match session.call(method, Format::Json, head, requests).await {
        Ok(Payload::One(frame)) => to_reply(Code::Ok, in_pieces(frame.slice(PREFIX_BYTES..))),
        Ok(Payload::Many(frames)) => relay(frames).await,
        Err(status) if !matches!(method.handler, Handler::Unary(_)) => {
            to_reply(status.code(), Body::whole(to_error_line(&status)))
        }
        Err(status) => {
            let (code, text) = (status.code(), Value::from(status.message()));
            let error = format!(
                r#"{{"error":{text},"code":{},"message":{text}}}"#,
                code as i32
            );
            to_reply(code, Body::whole(error))
        }
    }
}

/// Waits for the first message of a stream, which decides the status, and returns the response with a line for each.
async fn relay(mut frames: Messages<Bytes>) -> Reply {
    let first = match frames.next().await {
        Some(Ok(first)) => first,
        Some(Err(status)) => return to_reply(status.code(), Body::whole(to_error_line(&status))),
        None => return to_reply(Code::Ok, Body::whole(Bytes::new())),
    };
    let lines = stream::iter([Ok(first)])
        .chain(frames)
        .map(|frame| match frame {
            Ok(frame) => [b"{\"result\":", &frame[PREFIX_BYTES..], b"}\n"]
                .concat()
                .into(),
            Err(status) => to_error_line(&status),
        });
    reply::unbuffered(to_reply(Code::Ok, Body::stream(Box::pin(lines))))
}

fn to_error_line(status: &Status) -> Bytes {
    let (code, text) = (status.code() as i32, Value::from(status.message()));
    let http = statuses::for_code(status.code());
    let (number, reason) = (http.as_u16(), http.canonical_reason().unwrap_or_default());
    let error = format!(
        r#"{{"grpc_code":{code},"http_code":{number},"code":{code},"message":{text},"http_status":"{reason}"}}"#
    );
    format!("{{\"error\":{error}}}\n").into()
}

fn in_pieces(json: Bytes) -> Body {
    if json.len() <= PIECE_BYTES {
        return Body::whole(json);
    }
    let starts = (0..json.len()).step_by(PIECE_BYTES);
    let pieces = starts.map(move |start| json.slice(start..json.len().min(start + PIECE_BYTES)));
    Body::pieces(Box::pin(stream::iter(pieces)))
}

fn to_reply(code: Code, body: Body) -> Reply {
    let mut reply = Reply::new(body);
    *reply.status_mut() = statuses::for_code(code);
    let json = HeaderValue::from_static("application/json");
    reply.headers_mut().insert(CONTENT_TYPE, json);
    reply
}
