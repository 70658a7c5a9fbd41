//! The requests of an HTTP/2 connection: gRPC calls, and plain requests, which take the same path as with HTTP/1.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::{StreamExt, future};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body as _, Frame, Incoming};
use hyper::header::{CONTENT_LENGTH, DATE, HOST, HeaderValue, ORIGIN};
use hyper::{Method, Request, Response};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use oxetcd_system::limits::{Client, Resource, Share};
use oxetcd_system::net::liveness::MINIMAL_RESPONSE;

use super::activity::Activity;
use super::connection::Connection;
use super::repair::{has_placeholder, restore_target};
use crate::grpc::hold;
use crate::http::auth::denied::Denied;
use crate::http::http1::body::{self, Body};
use crate::http::reply::{self, Reply};
use crate::http::v3::Session;
use crate::http::v3::grpc::{self, GrpcBody};
use crate::http::v3::stall::{PIECE_BYTES, Stalls, UNTIMED_BYTES_MAX};

type PlainBody = UnsyncBoxBody<Bytes, !>;

/// The connection that a plain request counts as: its own, or a further one.
type Slot = (Option<OwnedSemaphorePermit>, Option<Share>);

/// The body of a response.
pub(super) enum ResponseBody {
    Grpc(GrpcBody),
    Plain(PlainBody),
}

/// The handler of the requests of one connection.
pub(super) struct Requests {
    /// The state for calls, or the refusal of all of them.
    session: Result<Session, Arc<Denied>>,
    pub(super) stalls: Stalls,
    connection: Arc<Connection>,
    client: Client,
    /// The one plain request that the connection itself pays for. Each further one counts as a connection, since it may take
    /// as much memory as one of HTTP/1.
    first: Arc<Semaphore>,
}

impl Requests {
    pub(super) fn new(
        session: Result<Session, Arc<Denied>>,
        connection: Arc<Connection>,
        client: Client,
    ) -> Self {
        Self {
            session,
            stalls: Stalls::default(),
            connection,
            client,
            first: Arc::new(Semaphore::new(1)),
        }
    }

    /// Handles one request.
    pub(super) async fn respond(&self, mut request: Request<Incoming>) -> Response<ResponseBody> {
        self.connection.attach_host(&mut request);
        let format = grpc::read_format(&request)
            .filter(|_| !has_placeholder(&request) && self.may_call(&mut request));
        match (format, &self.session) {
            (Some(format), Ok(session)) => grpc::respond(session, &self.stalls, format, request)
                .await
                .map(ResponseBody::Grpc),
            (Some(format), Err(denied)) => {
                denied.log(&self.connection.source, &request);
                grpc::deny(format, denied.to_string()).map(ResponseBody::Grpc)
            }
            // Boxed, since the future of each call would include this one.
            (None, _) => Box::pin(self.respond_to_plain(request))
                .await
                .map(ResponseBody::Plain),
        }
    }

    /// Returns whether a gRPC call passes the checks against web pages. Browsers send an origin with each `POST`.
    fn may_call(&self, request: &mut Request<Incoming>) -> bool {
        if !request.headers().contains_key(ORIGIN) {
            return true;
        }
        set_host(request);
        self.connection.refuse(request).is_none()
    }

    async fn respond_to_plain(&self, mut request: Request<Incoming>) -> Response<PlainBody> {
        let is_head = request.method() == Method::HEAD;
        let is_minimal = request.headers().contains_key(MINIMAL_RESPONSE.0);
        let (mut reply, held) = match self.admit(&mut request) {
            Ok((activity, slot)) => (self.handle(request, activity).await, Some(slot)),
            Err(mut reply) => {
                self.connection.add_headers(request.headers(), &mut reply);
                // The head is in no budget, and must not wait with the body.
                let mut body = request.into_body();
                body::discard(&mut body).await;
                (*reply, None)
            }
        };

        complete(&mut reply, is_head);
        if is_minimal {
            // Omit the date, because it changes too often for header compression.
            reply.headers_mut().remove(DATE);
        }

        // Held by the bytes, which wait for the client after the body has ended.
        let held = Arc::new(held);
        reply.map(|body| {
            let length = body.size_hint().exact();
            let is_short = length.is_some_and(|length| length <= UNTIMED_BYTES_MAX as u64);
            let untimed_bytes = if body.is_watch() { PIECE_BYTES } else { 0 };
            let body = body.map_frame(move |frame| frame.map_data(|data| hold(data, held.clone())));
            if is_short {
                body.boxed_unsync()
            } else {
                self.limit_stalls(body.boxed_unsync(), untimed_bytes)
            }
        })
    }

    /// Completes the head of a plain request, and counts it as HTTP/1 does. The error is its refusal.
    fn admit(&self, request: &mut Request<Incoming>) -> Result<(Arc<Activity>, Slot), Box<Reply>> {
        let index = || self.connection.endpoint.index();
        let exceeded = |exceeded| reply::exceeded(&exceeded, index());
        let length = restore_target(request).map_err(|reason| reply::bad_head(reason, index()))?;
        set_host(request);
        let activity = Activity::new(self.client.clone());
        activity.charge(length).map_err(exceeded)?;
        let permit = self.first.clone().try_acquire_owned().ok();
        let share = (permit.is_none()).then(|| self.client.take(Resource::Connections, 1));
        Ok((activity, (permit, share.transpose().map_err(exceeded)?)))
    }

    /// Applies the write timeout to the chunks of a body that are longer than `untimed_bytes`.
    fn limit_stalls(&self, body: PlainBody, untimed_bytes: usize) -> PlainBody {
        let limit = self.connection.endpoint.policy().limits.write;
        let chunks = body.into_data_stream().map(|Ok(chunk)| Ok(chunk));
        let pieces = self.stalls.pace(Box::pin(chunks), untimed_bytes, limit);
        let frames = pieces.filter_map(|piece| future::ready(piece.ok().map(Frame::data)));
        StreamBody::new(frames.map(Ok::<_, !>)).boxed_unsync()
    }

    async fn handle(&self, mut request: Request<Incoming>, activity: Arc<Activity>) -> Reply {
        let connection = &self.connection;
        let mut guard = activity.start_request(body::length(&request));
        if let Some((method, session)) = connection.route_to_gateway(&request, &activity) {
            return connection
                .respond_to_call(method, &session, guard, request)
                .await;
        }
        // No socket counts the bytes of this body: its reader does.
        request.extensions_mut().insert(activity);
        let mut reply = connection.respond(&mut guard, &mut request).await;
        body::discard(request.body_mut()).await;
        reply.body_mut().keep(guard);
        reply
    }
}

impl hyper::body::Body for ResponseBody {
    type Data = Bytes;
    type Error = !;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, !>>> {
        match self.get_mut() {
            Self::Grpc(body) => Pin::new(body).poll_frame(context),
            Self::Plain(body) => Pin::new(body).poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Grpc(body) => body.is_end_stream(),
            Self::Plain(body) => body.is_end_stream(),
        }
    }
}

/// Copies `:authority` to the header `Host`, where the handlers read it.
fn set_host(request: &mut Request<Incoming>) {
    let authority = request.uri().authority();
    if let Some(host) = authority.and_then(|host| HeaderValue::from_str(host.as_str()).ok()) {
        request.headers_mut().insert(HOST, host);
    }
}

/// Adds the headers and drops the body of a `HEAD`, as hyper does for HTTP/1.
fn complete(reply: &mut Reply, is_head: bool) {
    let length = reply.body().size_hint().exact();
    if let Some(length) = length.filter(|length| *length > 0) {
        reply.headers_mut().insert(CONTENT_LENGTH, length.into());
    }
    let date = DateTimePrinter::new().timestamp_to_rfc9110_string(&Timestamp::now());
    if let Some(date) = date.ok().and_then(|date| HeaderValue::try_from(date).ok()) {
        reply.headers_mut().insert(DATE, date);
    }
    if is_head {
        *reply.body_mut() = Body::whole(Bytes::new());
    }
}
