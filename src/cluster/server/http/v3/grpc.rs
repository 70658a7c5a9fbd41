//! gRPC: a call as a request and a response of HTTP/2.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use hyper::body::{Body, Frame, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Request, Response};
use tonic::Status;

use super::batch::batch;
use super::reader::Reader;
use super::stall::{PIECE_BYTES, Stalls, UNTIMED_BYTES_MAX};
use super::{Payload, Session};
use crate::grpc::{
    Format, Framing, Handler, Messages, Method, Splitter, UNCOUNTED_BYTES_MAX, decompress,
};

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// The longest metadata of a call. Unlike a plain request, a call does not count as a connection.
const METADATA_BYTES_MAX: usize = 16 << 10;

/// The body of a response.
pub(crate) enum GrpcBody {
    /// One message, and then the status OK.
    One(Option<Bytes>),
    /// Messages, and then their status.
    Many(Messages<Bytes>),
    End,
}

/// Returns the content type of gRPC with messages in this format. A proxy sends the calls of the gateway in JSON.
pub(crate) fn content_type(format: Format) -> HeaderValue {
    match format {
        Format::Protobuf => const { HeaderValue::from_static("application/grpc") },
        Format::Json => const { HeaderValue::from_static("application/grpc+json") },
    }
}

/// Handles a call whose messages have this format.
pub(in crate::http) async fn respond(
    session: &Session,
    stalls: &Stalls,
    format: Format,
    request: Request<Incoming>,
) -> Response<GrpcBody> {
    let (head, body) = request.into_parts();
    let mut response = Response::new(GrpcBody::End);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, content_type(format));
    match call(session, stalls, format, &head, body).await {
        Ok(Payload::One(message)) => *response.body_mut() = GrpcBody::One(Some(message)),
        Ok(Payload::Many(messages)) => *response.body_mut() = GrpcBody::Many(messages),
        Err(status) => add_status(&status, headers),
    }
    response
}

/// Returns the response `PermissionDenied`.
pub(in crate::http) fn deny(format: Format, reason: String) -> Response<GrpcBody> {
    let mut response = Response::new(GrpcBody::End);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, content_type(format));
    add_status(&Status::permission_denied(reason), headers);
    response
}

/// Returns the format of the messages of a request; none if it is not gRPC.
pub(in crate::http) fn read_format(request: &Request<Incoming>) -> Option<Format> {
    let kind = request.headers().get(CONTENT_TYPE)?.as_bytes();
    let format = match kind.strip_prefix(b"application/grpc")? {
        b"" | b"+proto" | [b';', ..] => Format::Protobuf,
        b"+json" => Format::Json,
        _ => return None,
    };
    (request.method() == hyper::Method::POST).then_some(format)
}

async fn call(
    session: &Session,
    stalls: &Stalls,
    format: Format,
    head: &Parts,
    body: Incoming,
) -> Result<Payload, Status> {
    let path = head.uri.path();
    let unknown = || Status::unimplemented(format!("unknown method {path}"));
    let method = Method::from_grpc_path(path).ok_or_else(unknown)?;
    let requests = async {
        check_metadata(head)?;
        let (framing, bytes_max) = (
            read_framing(&head.headers)?,
            session.request_bytes_max(format),
        );
        let splitter = Splitter::new(framing, bytes_max, Some(session.client.clone()));
        let mut reader = Reader::of_request(body, splitter);
        let is_gzip = framing == Framing::Compressible;
        if matches!(method.handler, Handler::Bidirectional(_)) {
            let client = session.client.clone();
            let inflate = move |frame| decompress(frame, bytes_max, client.clone());
            return Ok(Payload::Many(if is_gzip {
                reader.and_then(inflate).boxed()
            } else {
                reader.boxed()
            }));
        }
        let missing = || Status::internal("cardinality violation: no message in a unary call");
        let request = session.read_in_time(reader.single()).await??;
        let mut request = request.ok_or_else(missing)?;
        if is_gzip {
            request = Box::pin(decompress(request, bytes_max, session.client.clone())).await?;
        }
        Ok(Payload::One(request))
    };
    let responses = session.call(method, format, head, requests).await?;
    let (responses, untimed_bytes) = match responses {
        Payload::One(response) if is_untimed(session, &response) => {
            return Ok(Payload::One(response));
        }
        Payload::Many(responses) if !method.is_download() => (batch(responses), PIECE_BYTES),
        other @ (Payload::One(_) | Payload::Many(_)) => (other.into_stream(), 0),
    };
    let limit = session.policy().limits.write;
    let pieces = stalls.pace(responses, untimed_bytes, limit);
    Ok(Payload::Many(pieces))
}

/// Returns whether a response is sent without the write timeout: it is short, and few others wait for the client.
fn is_untimed(session: &Session, response: &Bytes) -> bool {
    response.len() <= UNCOUNTED_BYTES_MAX
        || response.len() <= UNTIMED_BYTES_MAX && !session.unsent.is_congested()
}

fn check_metadata(head: &Parts) -> Result<(), Status> {
    // HTTP/2 counts 32 bytes more for each field.
    let fields = head.headers.iter();
    let fields = fields.map(|(name, value)| name.as_str().len() + value.len() + 32);
    let authority = head.uri.authority().map(|host| host.as_str().len());
    let target = authority.unwrap_or(0) + head.uri.query().map_or(0, str::len);
    if target + fields.sum::<usize>() > METADATA_BYTES_MAX {
        return Err(Status::resource_exhausted(
            "the metadata of a call may have 16 KiB",
        ));
    }
    Ok(())
}

/// Returns the framing for the encoding that a call names. As in etcd, gzip is the only compression.
fn read_framing(headers: &HeaderMap) -> Result<Framing, Status> {
    match headers.get("grpc-encoding") {
        Some(encoding) if encoding == "gzip" => Ok(Framing::Compressible),
        Some(encoding) if encoding != "identity" => Err(Status::unimplemented(format!(
            "grpc: Decompressor is not installed for grpc-encoding {encoding:?}"
        ))),
        Some(_) | None => Ok(Framing::Prefixed),
    }
}

fn add_status(status: &Status, headers: &mut HeaderMap) {
    if status.add_header(headers).is_err() {
        headers.insert(GRPC_STATUS, HeaderValue::from(status.code() as i32));
    }
}

impl Body for GrpcBody {
    type Data = Bytes;
    type Error = !;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, !>>> {
        let next = match &mut *self {
            Self::One(message) => message.take().map(Ok),
            Self::Many(messages) => ready!(messages.poll_next_unpin(context)),
            Self::End => return Poll::Ready(None),
        };
        let mut trailers = HeaderMap::new();
        match next {
            Some(Ok(message)) => return Poll::Ready(Some(Ok(Frame::data(message)))),
            Some(Err(status)) => add_status(&status, &mut trailers),
            None => drop(trailers.insert(GRPC_STATUS, const { HeaderValue::from_static("0") })),
        }
        *self = Self::End;
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::End)
    }
}
