//! Bodies: those of requests, read whole within limits, and those of responses, sent whole or event by event.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::Stream;
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::header::{CONTENT_TYPE, TRANSFER_ENCODING};
use hyper::{HeaderMap, Method};
use memchr::{memchr, memchr_iter, memrchr};

use oxetcd_fleet::history::HISTORY_PATH;
use oxetcd_system::limits::{Exceeded, Resource};

use super::head::LongQuery;
use crate::http::Limits;
use crate::http::conn::activity::{Activity, BodyLength, RequestGuard};
use crate::http::v2::params::{Params, Rejection};
use crate::http::v2::{long_responses, multipart};

/// Maximum length of what a request carries beside its value, in bytes.
const OTHER_BYTES_MAX: usize = 64 << 10;

/// A longer body is parsed on another thread, in bytes: 1 MiB takes a few milliseconds.
pub(crate) const PARSED_HERE_MAX: usize = 256 << 10;

/// Maximum length of the name of a field with its equals sign, in bytes.
const FIELD_NAME_BYTES_MAX: usize = 16;

/// Maximum time for which a response waits for the end of a body that is not used.
const DISCARD_TIME_MAX: Duration = Duration::from_secs(5);

/// The content type of a form in the encoding of a query string.
const FORM: &str = "application/x-www-form-urlencoded";

/// The body of a response.
pub struct Body {
    content: Content,
    busy: Option<RequestGuard>,
}

/// The chunks of a body that is sent while it is produced.
pub(crate) type Chunks = Pin<Box<dyn Stream<Item = Bytes> + Send>>;

enum Content {
    Whole(Bytes),
    /// A long body with its length, if that is known.
    Long(Chunks, Option<u64>),
    /// Events.
    Stream(Chunks),
    /// Events that are sent [elsewhere](super::events).
    Taken,
    End,
}

impl Body {
    /// Returns a complete body.
    pub fn whole(bytes: impl Into<Bytes>) -> Self {
        let bytes = bytes.into();
        let content = if bytes.is_empty() {
            Content::End
        } else {
            Content::Whole(bytes)
        };
        Self {
            content,
            busy: None,
        }
    }

    /// Returns a long body, made piece by piece: `next` is called when the client has taken the piece before, on a thread for
    /// [long responses](long_responses).
    pub(crate) fn long(
        length: Option<u64>,
        next: impl FnMut() -> Option<Bytes> + Send + 'static,
    ) -> Self {
        let pieces = Box::pin(long_responses::pieces(next));
        Self {
            content: Content::Long(pieces, length),
            busy: None,
        }
    }

    /// Returns a long body of pieces that are made elsewhere.
    pub(crate) fn pieces(pieces: Chunks) -> Self {
        Self {
            content: Content::Long(pieces, None),
            busy: None,
        }
    }

    /// Returns a body of chunks, each sent when it is ready. Only one chunk is in memory: if the client does not read,
    /// the stream waits, until the connection's timeout.
    pub(crate) fn stream(chunks: Chunks) -> Self {
        Self {
            content: Content::Stream(chunks),
            busy: None,
        }
    }

    /// Returns the limit that applies to it.
    pub(crate) fn resource(&self) -> Option<Resource> {
        match self.content {
            Content::Long(..) => Some(Resource::LongResponses),
            Content::Stream(_) => Some(Resource::Watches),
            Content::Whole(_) | Content::Taken | Content::End => None,
        }
    }

    /// Returns whether it is sent event by event.
    pub(crate) fn is_watch(&self) -> bool {
        matches!(self.content, Content::Stream(_))
    }

    /// Takes the events out of it, if it is sent event by event. Then it has a head, and never ends.
    pub(crate) fn take_events(&mut self) -> Option<Chunks> {
        match std::mem::replace(&mut self.content, Content::Taken) {
            Content::Stream(chunks) => Some(chunks),
            content @ (Content::Whole(_) | Content::Long(..) | Content::Taken | Content::End) => {
                self.content = content;
                None
            }
        }
    }

    /// Drops `busy` when the body was sent.
    pub(crate) fn keep(&mut self, busy: RequestGuard) {
        self.busy = Some(busy);
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = !;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, !>>> {
        match &mut self.content {
            Content::End => Poll::Ready(None),
            Content::Taken => Poll::Pending,
            Content::Whole(bytes) => {
                let bytes = std::mem::take(bytes);
                self.content = Content::End;
                Poll::Ready(Some(Ok(Frame::data(bytes))))
            }
            Content::Stream(chunks) | Content::Long(chunks, _) => {
                let chunk = std::task::ready!(chunks.as_mut().poll_next(context));
                if chunk.is_none() {
                    self.content = Content::End;
                }
                Poll::Ready(chunk.map(|bytes| Ok(Frame::data(bytes))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self.content, Content::End)
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            Content::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Content::Long(_, Some(length)) => SizeHint::with_exact(*length),
            Content::Long(_, None) | Content::Stream(_) | Content::Taken => SizeHint::default(),
            Content::End => SizeHint::with_exact(0),
        }
    }
}

/// Returns the length of the body of a request.
pub(crate) fn length(request: &hyper::Request<Incoming>) -> BodyLength {
    let length = hyper::body::Body::size_hint(request.body()).exact();
    length.map_or(BodyLength::Chunked, BodyLength::Known)
}

/// Returns whether the body has a transfer coding besides `chunked`, the only one that is supported.
pub(crate) fn has_unknown_coding(request: &hyper::Request<Incoming>) -> bool {
    let mut codings = request.headers().get_all(TRANSFER_ENCODING).iter();
    length(request) == BodyLength::Chunked
        && codings.any(|coding| !coding.as_bytes().eq_ignore_ascii_case(b"chunked"))
}

/// Returns whether the query string of a request is not in its URI, because it is too long for that.
pub fn has_long_query<B>(request: &hyper::Request<B>) -> bool {
    request.extensions().get::<LongQuery>().is_some()
}

/// Returns the query string of a request.
pub(crate) fn query<B>(request: &hyper::Request<B>) -> Option<Bytes> {
    match request.extensions().get::<LongQuery>() {
        Some(LongQuery(query)) => Some(query.clone()),
        None => {
            let query = request.uri().query()?;
            Some(Bytes::copy_from_slice(query.as_bytes()))
        }
    }
}

/// Returns the parameters of a request: those of its form, if its method has one, then those of its query string.
/// The body is read to its end in any case, within `limits`.
///
/// # Errors
///
/// The errors of [`whole`]; a value is too long; the form has an unsupported content type; form or query string are not
/// valid.
pub(crate) async fn params(
    request: &mut hyper::Request<Incoming>,
    limits: &Limits,
) -> Result<Params, Rejection> {
    let body = whole(request, limits).await?;
    let has_form = !body.is_empty() && matches!(*request.method(), Method::PUT | Method::POST);
    let mut params = if !has_form {
        Params::default()
    } else if body.len() > PARSED_HERE_MAX {
        let headers = request.headers().clone();
        Box::pin(parse_elsewhere(move || form(&headers, &body))).await?
    } else {
        form(request.headers(), &body)?
    };
    if let Some(query) = query(request) {
        params.read(&query)?;
    }
    if params.longest() > limits.value_bytes {
        return Err(Rejection::TooLarge(limits.value_bytes));
    }
    Ok(params)
}

/// Returns the whole body of a request. A body that is too long is rejected as soon as that is certain.
///
/// # Errors
///
/// [`Rejection::TooLarge`], [`Rejection::Slow`] and [`Rejection::Exceeded`] beyond the limits; [`Rejection::Form`] if the
/// connection failed.
pub(crate) async fn whole(
    request: &mut hyper::Request<Incoming>,
    limits: &Limits,
) -> Result<Bytes, Rejection> {
    if hyper::body::Body::is_end_stream(request.body()) {
        return Ok(Bytes::new());
    }
    let time_max = if limits.read.is_zero() {
        Duration::MAX
    } else {
        limits.read
    };
    let content_type = request.headers().get(CONTENT_TYPE);
    let is_encoded = content_type
        .and_then(|kind| kind.as_bytes().get(..FORM.len()))
        .is_some_and(|kind| kind.eq_ignore_ascii_case(FORM.as_bytes()));
    let payer = request.extensions().get::<Arc<Activity>>().cloned();

    // An apply has many values, which JSON escapes, so it may be as long as an escaped form.
    let received_max = if is_encoded || request.uri().path().starts_with(HISTORY_PATH) {
        bytes_max(limits.value_bytes)
    } else {
        decoded_max(limits.value_bytes)
    };
    let body = read(
        request.body_mut(),
        limits.value_bytes,
        received_max,
        is_encoded,
        payer,
    );
    let body = tokio::time::timeout(time_max, body).await;
    body.unwrap_or(Err(Rejection::Slow))
}

/// Reads the body of a host's message, whose limits do not depend on the options for clients.
pub(crate) async fn read_message(
    request: &mut hyper::Request<Incoming>,
    value_bytes: usize,
) -> Result<Bytes, Rejection> {
    let limits = Limits {
        read: Duration::from_secs(10),
        write: Duration::ZERO,
        value_bytes,
    };
    whole(request, &limits).await
}

/// Skips the rest of a request of HTTP/2 that was refused. Otherwise its stream is reset, and curl then drops the response.
pub(crate) async fn discard(body: &mut Incoming) {
    let skip = async { while let Ok(Some(_)) = next(body).await {} };
    // After that time the reset follows the response.
    let _ = tokio::time::timeout(DISCARD_TIME_MAX, skip).await;
}

/// Returns whether a body is declared as JSON. A browser sends a form to any host without asking, but not JSON.
pub(crate) fn is_json(headers: &HeaderMap) -> bool {
    (headers.get(CONTENT_TYPE))
        .and_then(|kind| kind.to_str().ok())
        .and_then(|kind| kind.split(';').next())
        .is_some_and(|kind| kind.trim().eq_ignore_ascii_case("application/json"))
}

/// Parses a long body on another thread: this one serves other clients too.
pub(crate) async fn parse_elsewhere<T: Send + 'static>(
    parse: impl FnOnce() -> Result<T, Rejection> + Send + 'static,
) -> Result<T, Rejection> {
    let parsed = tokio::task::spawn_blocking(parse).await;
    parsed.unwrap_or_else(|_| Err(Rejection::Form("the body cannot be parsed".to_owned())))
}

fn form(headers: &HeaderMap, body: &Bytes) -> Result<Params, Rejection> {
    let mut params = Params::default();
    let content_type = headers
        .get(CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    let content_type = content_type.ok_or(Rejection::BodyType)?;
    let kind = content_type.split(';').next().unwrap_or_default().trim();
    if kind.eq_ignore_ascii_case(FORM) {
        params.read(body)?;
    } else if kind.eq_ignore_ascii_case("multipart/form-data") {
        multipart::read(&mut params, content_type, body)?;
    } else {
        return Err(Rejection::BodyType);
    }
    Ok(params)
}

/// Returns the largest number of bytes that a form with a value of `value_max` may have: with a `prevValue` of the same length,
/// and three bytes for each that is escaped.
pub(crate) fn bytes_max(value_max: usize) -> usize {
    3 * decoded_max(value_max)
}

fn decoded_max(value_max: usize) -> usize {
    2 * value_max + OTHER_BYTES_MAX
}

/// Returns the whole body, if it fits `received_max` and none of its fields can be longer than `value_max` when it is decoded.
/// Its bytes are charged to `payer`; with HTTP/1 there is none, since the socket counts them.
async fn read(
    body: &mut Incoming,
    value_max: usize,
    received_max: usize,
    is_encoded: bool,
    payer: Option<Arc<Activity>>,
) -> Result<Bytes, Rejection> {
    let announced = hyper::body::Body::size_hint(body);
    if announced.lower() > received_max as u64 {
        return Err(Rejection::TooLarge(value_max));
    }
    let is_short = announced
        .upper()
        .is_some_and(|length| length <= value_max as u64);
    let mut first = Bytes::new();
    let mut all = BytesMut::new();
    let mut field = FieldLength::default();
    while let Some(data) = next(body).await? {
        if is_encoded && !is_short && field.longest_with(&data) > value_max + FIELD_NAME_BYTES_MAX
            || all.len() + data.len() > received_max
        {
            return Err(Rejection::TooLarge(value_max));
        }
        if let Some(payer) = &payer {
            let received = first.len() + all.len() + data.len();
            payer.charge(received).map_err(Rejection::Exceeded)?;
        }
        if first.is_empty() && all.is_empty() {
            first = data;
        } else {
            // Most bodies arrive in one piece and are not copied.
            all.extend_from_slice(&std::mem::take(&mut first));
            all.extend_from_slice(&data);
        }
    }
    Ok(if all.is_empty() { first } else { all.freeze() })
}

/// The decoded length of the last field of a form that is being received.
#[derive(Default)]
struct FieldLength(usize);

impl FieldLength {
    /// Continues with `data`. Returns the decoded length of the field that began before it; a field within one piece of
    /// data is short.
    fn longest_with(&mut self, data: &[u8]) -> usize {
        // A broken escape is shorter than it looks; it is rejected later.
        let decoded = |text: &[u8]| {
            text.len()
                .saturating_sub(2 * memchr_iter(b'%', text).count())
        };
        match (memchr(b'&', data), memrchr(b'&', data)) {
            (Some(first), Some(last)) => {
                let length = self.0 + decoded(&data[..first]);
                self.0 = decoded(&data[last + 1..]);
                length
            }
            _ => {
                self.0 += decoded(data);
                self.0
            }
        }
    }
}

/// Returns the limit that made the reading of a body fail, if it was one.
pub(crate) fn find_exceeded(error: &hyper::Error) -> Option<Exceeded> {
    let cause = error.source()?.downcast_ref::<io::Error>()?.get_ref()?;
    cause.downcast_ref().copied()
}

/// Returns the next piece of data; trailers are skipped.
async fn next(body: &mut Incoming) -> Result<Option<Bytes>, Rejection> {
    loop {
        let frame = std::future::poll_fn(|context| {
            hyper::body::Body::poll_frame(Pin::new(&mut *body), context)
        });
        match frame.await {
            None => return Ok(None),
            Some(Err(error)) => {
                return Err(match find_exceeded(&error) {
                    Some(exceeded) => Rejection::Exceeded(exceeded),
                    None => Rejection::Form(format!("the body is broken: {error}")),
                });
            }
            Some(Ok(frame)) => {
                if let Ok(data) = frame.into_data() {
                    return Ok(Some(data));
                }
            }
        }
    }
}
