//! One v3 call of a proxy at one member.

use std::sync::{Arc, OnceLock};

use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use hyper::header::{CONTENT_TYPE, HeaderValue, TE, USER_AGENT, VIA};
use hyper::{HeaderMap, Request, Uri};
use tokio::sync::oneshot;
use tonic::Status;

use oxetcd_fleet::change_header::CHANGE_HEADER;
use oxetcd_fleet::history::CLAIM_HEADER;
use oxetcd_system::net::http::AS_HOST;

use super::channels::Channel;
use super::messages::SendError;
use super::upstream::Upstream;
use crate::grpc::{Format, Handler, Method, to_frame};
use crate::http::auth::caller::VIA_PROXY;
use crate::http::auth::token::is_from_patroni;
use crate::http::v3::reader::{Reader, read_status};
use crate::http::v3::{Payload, grpc};

/// The metadata that is forwarded.
const METADATA: [&str; 8] = [
    CHANGE_HEADER,
    CLAIM_HEADER,
    "authorization",
    "token",
    "hasleader",
    "grpc-timeout",
    "grpc-metadata-token",
    "grpc-metadata-hasleader",
];

/// Returns the metadata for the member, given the headers of the client.
pub(super) fn select_metadata(headers: &HeaderMap, as_host: bool) -> HeaderMap {
    let mut metadata = HeaderMap::from_iter(as_host.then_some(AS_HOST));
    for name in METADATA {
        if let Some(value) = headers.get(name) {
            metadata.insert(name, value.clone());
        }
    }
    if is_from_patroni(headers) {
        // A member lists the members for Patroni without a login.
        metadata.insert(USER_AGENT, headers[USER_AGENT].clone());
    }
    metadata
}

/// Sends a call. Returns the member's error, its one response without the prefix, or its stream.
pub(super) async fn exchange(
    upstream: &Upstream,
    channel: Arc<Channel>,
    method: Method,
    format: Format,
    metadata: &HeaderMap,
    requests: Payload,
) -> Result<Result<Payload, Status>, SendError> {
    // A malformed request resets the stream to the member, and is the reason that the client must see.
    let malformed = Arc::new(OnceLock::new());
    let noted = malformed.clone();
    // The requests end with the responses: while hyper holds them, the client's stream cannot be reset.
    let (responding, ended) = oneshot::channel::<()>();
    let frames = requests
        .into_stream()
        .take_until(ended)
        .map(move |request| {
            let frame = request.and_then(|request| to_frame(&request));
            frame
                .map(Frame::data)
                .inspect_err(|status| drop(noted.set(status.clone())))
        });
    let mut request = Request::new(StreamBody::new(frames).boxed_unsync());
    *request.method_mut() = hyper::Method::POST;
    *request.uri_mut() = Uri::from_static(method.path);
    let headers = request.headers_mut();
    headers.clone_from(metadata);
    headers.insert(CONTENT_TYPE, grpc::content_type(format));
    headers.insert(TE, HeaderValue::from_static("trailers"));
    headers.insert(VIA, VIA_PROXY);

    let response = channel.send(request).await;
    if let Some(status) = malformed.get() {
        return Ok(Err(status.clone()));
    }
    let response = response?;
    if let Some(Err(status)) = read_status(response.headers()) {
        return Ok(Err(status));
    }
    let mut reader = Reader::of_response(response.into_body());
    if matches!(method.handler, Handler::Unary(_)) {
        let response = reader
            .single()
            .await
            .map_err(|status| SendError::Unknown(status.message().to_owned()))?;
        return Ok(Ok(Payload::One(response.unwrap_or_default())));
    }

    let attachment = upstream.attachments.attach(&channel.member);
    let state = (reader, attachment, channel, malformed, responding);
    let responses = stream::unfold(
        state,
        |(mut reader, mut attachment, channel, malformed, responding)| async move {
            let next = tokio::select! {
                biased;
                next = reader.next() => next?.and_then(|response| to_frame(&response)),
                () = channel.lost() => Err(Status::unavailable("the proxy has lost its connection to the member")),
                () = attachment.failed() => Err(Status::unavailable("the proxy has changed to another member")),
            };
            let next = next.map_err(|status| malformed.get().cloned().unwrap_or(status));
            Some((next, (reader, attachment, channel, malformed, responding)))
        },
    );
    Ok(Ok(Payload::Many(responses.boxed())))
}
