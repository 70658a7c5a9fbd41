//! The input of a client, given to hyper one request at a time.
//!
//! hyper gets the head of a request, with an escaped target ([`head`]), then its body (a short one with the head), and asks for more when the request
//! has its response. So the place of each request line is known. The end of the connection ends a watch, whatever was sent
//! before it, while another request still gets its response if the client only closed its side for writing.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, ReadBuf};

use super::chunks::Chunks;
use super::head::{self, HEAD_BYTES_MAX};
use crate::http::conn::activity::{Activity, BodyLength, SKIPPED_BYTES_MAX};

/// Maximum number of bytes received during a watch. If a client sends more, the connection is closed.
const EARLY_BYTES_MAX: usize = 16 << 10;

/// The first line of a connection of HTTP/2.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n";

/// Bytes that a client sent and hyper has not read.
pub(crate) struct Input {
    next: Next,
    /// Received, and not yet given to hyper.
    waiting: BytesMut,
    /// Whether the client will send nothing more.
    has_ended: bool,
    /// Bytes of the body that were received.
    body: usize,
}

/// The next input for hyper.
enum Next {
    /// The head of a request, once it is complete. It does not end before this position.
    Head(usize),
    /// The rest of a head, of this length.
    RestOfHead(usize),
    /// The input after a head: decided when hyper has parsed it.
    AfterHead,
    /// The rest of a body, of this length.
    Body(u64),
    /// The rest of a chunked body.
    Chunks(Chunks),
    /// Nothing until the response is sent.
    Response,
    /// Everything as it is: hyper rejects the head.
    Raw,
}

impl Input {
    /// Creates the input of a new connection.
    pub(crate) fn new() -> Self {
        Self {
            next: Next::Head(0),
            waiting: BytesMut::new(),
            has_ended: false,
            body: 0,
        }
    }

    /// Returns whether the client may still be sending something that nobody will read.
    pub(crate) fn has_unread(&mut self, activity: &Activity) -> bool {
        self.advance(activity);
        let is_idle =
            matches!(self.next, Next::Head(_) | Next::Response) && self.waiting.is_empty();
        !self.has_ended && !is_idle
    }

    /// Reads for hyper, into its empty `buffer`.
    pub(crate) fn poll_read<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
        activity: &Activity,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            self.advance(activity);
            let given = self.available().min(buffer.remaining());
            if given > 0 {
                self.note_given(given);
                buffer.put_slice(&self.waiting[..given]);
                self.waiting.advance(given);
                self.end_body(activity);
                return Poll::Ready(Ok(()));
            }
            if let Next::Response = self.next {
                // hyper does not read before it has sent the response, and then this is not reached.
                return Poll::Pending;
            }
            if self.has_ended {
                return Poll::Ready(Ok(()));
            }
            ready!(poll_stream(stream, context, buffer))?;
            self.charge(activity, buffer.filled().len())?;
            if self.accept(activity, buffer) {
                return Poll::Ready(Ok(()));
            }
        }
    }

    /// Is ready when the next request begins, or the client closed the connection.
    pub(crate) fn poll_begin<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        // A part of the preface may also be the start of a `PUT`.
        while self.waiting.len() < PREFACE.len()
            && PREFACE.starts_with(&self.waiting)
            && !self.has_ended
        {
            let mut bytes = [0; 1024];
            let mut buffer = ReadBuf::new(&mut bytes);
            ready!(poll_stream(stream, context, &mut buffer))?;
            self.keep(&mut buffer);
        }
        Poll::Ready(Ok(()))
    }

    /// Returns whether the client began with the preface of HTTP/2.
    pub(crate) fn has_http2_preface(&self) -> bool {
        self.waiting.starts_with(PREFACE)
    }

    /// Returns whether the request line, as far as it has arrived, looks like that of a v2 watch. Only a hint for pacing.
    pub(crate) fn expects_watch(&self) -> bool {
        if !self.waiting.starts_with(b"GET /v2/keys") {
            return false;
        }
        let target = &self.waiting[head::find_target(&self.waiting)];
        let mut fields = target.split(|byte| matches!(byte, b'?' | b'&'));
        fields.any(|field| field.eq_ignore_ascii_case(b"wait=true"))
    }

    /// Returns the bytes that hyper has not read.
    pub(crate) fn into_waiting(self) -> Bytes {
        self.waiting.freeze()
    }

    /// Counts `read` more bytes of a request. What a client merely announces takes no memory.
    fn charge(&mut self, activity: &Activity, read: usize) -> io::Result<()> {
        let length = match self.next {
            Next::Head(_) => self.waiting.len() + read,
            Next::Body(_) | Next::Chunks(_) => {
                self.body += read;
                self.body
            }
            Next::RestOfHead(_) | Next::AfterHead | Next::Response | Next::Raw => 0,
        };
        activity.charge(length).map_err(io::Error::other)
    }

    /// Receives what the client of a watch sends, which hyper does not read. The task of `context` is woken when there is
    /// more.
    ///
    /// # Errors
    ///
    /// The client closed the connection, or sent more than [`EARLY_BYTES_MAX`].
    pub(crate) fn receive_early<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
        context: &mut Context<'_>,
    ) -> io::Result<()> {
        while !self.has_ended && self.waiting.len() < EARLY_BYTES_MAX {
            let mut bytes = [0; 1024];
            let mut buffer = ReadBuf::new(&mut bytes);
            match poll_stream(stream, context, &mut buffer) {
                Poll::Ready(read) => read?,
                Poll::Pending => return Ok(()),
            }
            self.keep(&mut buffer);
        }
        self.has_ended = true;
        Err(io::ErrorKind::ConnectionAborted.into())
    }

    /// Takes what was read into `buffer`. True if hyper may have what is left there: nearly all requests arrive whole,
    /// and are not copied.
    fn accept(&mut self, activity: &Activity, buffer: &mut ReadBuf<'_>) -> bool {
        let read = buffer.filled();
        let length = read.len();
        if self.waiting.is_empty() && length > 0 {
            match &mut self.next {
                Next::Head(_) if head::blank(read) == 0 => {
                    if let Some(end) = head::find_end(read, 0)
                        && head::is_plain(&read[..end])
                    {
                        let (head, rest) = read.split_at(end);
                        activity.note_head(rest.len());
                        // For a second read, hyper would allocate another buffer.
                        let is_whole = (1..=SKIPPED_BYTES_MAX).contains(&(rest.len() as u64))
                            && head::announces(head, rest.len());
                        if is_whole {
                            activity.note_body_received();
                        } else {
                            self.waiting.extend_from_slice(rest);
                            buffer.set_filled(end);
                        }
                        self.next = Next::AfterHead;
                        return true;
                    }
                }
                Next::Body(left) if length as u64 <= *left => {
                    *left -= length as u64;
                    self.end_body(activity);
                    return true;
                }
                Next::Raw => return true,
                Next::Head(_)
                | Next::RestOfHead(_)
                | Next::AfterHead
                | Next::Body(_)
                | Next::Chunks(_)
                | Next::Response => {}
            }
        }
        self.keep(buffer);
        false
    }

    /// Moves what was read from `buffer` to the waiting bytes; nothing was read at the end of the connection.
    fn keep(&mut self, buffer: &mut ReadBuf<'_>) {
        self.has_ended = buffer.filled().is_empty();
        self.waiting.extend_from_slice(buffer.filled());
        buffer.clear();
    }

    /// Decides what hyper gets next, by what is waiting and by what hyper has done.
    fn advance(&mut self, activity: &Activity) {
        if let Next::AfterHead = self.next {
            self.body = 0;
            self.next = match activity.body_length() {
                Some(_) if activity.has_body() => Next::Response,
                Some(BodyLength::Known(length)) => Next::Body(length),
                Some(BodyLength::Chunked) => Next::Chunks(Chunks::new()),
                // hyper rejects the head, and reads no more.
                None => Next::Raw,
            };
        }
        self.end_body(activity);
        if let Next::Response = self.next
            && activity.has_no_request()
        {
            self.next = Next::Head(0);
        }
        if let Next::Head(searched) = self.next {
            self.find_head(searched, activity);
        }
    }

    /// Notes it if hyper has the whole body.
    fn end_body(&mut self, activity: &Activity) {
        let has_whole_body = match &self.next {
            Next::Body(left) => *left == 0,
            Next::Chunks(chunks) => chunks.has_ended(),
            Next::Head(_) | Next::RestOfHead(_) | Next::AfterHead | Next::Response | Next::Raw => {
                false
            }
        };
        if has_whole_body {
            activity.note_body_received();
            self.next = Next::Response;
        }
    }

    fn find_head(&mut self, searched: usize, activity: &Activity) {
        if searched == 0 {
            self.waiting.advance(head::blank(&self.waiting));
        }
        if self.waiting.is_empty() {
            if self.waiting.capacity() > EARLY_BYTES_MAX {
                self.waiting = BytesMut::new();
            }
            return;
        }
        activity.note_read();
        if !head::can_begin(self.waiting[0]) {
            self.next = Next::Raw;
        } else if let Some(end) = head::find_end(&self.waiting, searched) {
            let mut length = end;
            if !head::is_plain(&self.waiting[..end]) {
                let rest = self.waiting.split_off(end);
                let escaped = head::escape(&self.waiting);
                length = escaped.head.len();
                self.waiting = escaped.head;
                self.waiting.extend_from_slice(&rest);
                activity.set_long_query(escaped.query);
            }
            activity.note_head(self.waiting.len() - length);
            self.next = Next::RestOfHead(length);
        } else if self.has_ended || self.waiting.len() > HEAD_BYTES_MAX {
            self.next = Next::Raw;
        } else {
            // An empty line has up to three bytes.
            self.next = Next::Head(self.waiting.len().saturating_sub(3).max(1));
        }
    }

    /// Returns the number of waiting bytes that hyper may have.
    fn available(&self) -> usize {
        let waiting = self.waiting.len();
        match &self.next {
            Next::Head(_) | Next::AfterHead | Next::Response => 0,
            Next::RestOfHead(length) => *length,
            Next::Body(left) => usize::try_from(*left).map_or(waiting, |left| left.min(waiting)),
            Next::Chunks(chunks) => chunks.clone().skip(&self.waiting),
            Next::Raw => waiting,
        }
    }

    /// Notes that hyper gets this many of the waiting bytes.
    fn note_given(&mut self, given: usize) {
        match &mut self.next {
            Next::RestOfHead(length) if *length == given => self.next = Next::AfterHead,
            Next::RestOfHead(length) => *length -= given,
            Next::Body(left) => *left -= given as u64,
            Next::Chunks(chunks) => {
                chunks.skip(&self.waiting[..given]);
            }
            Next::Head(_) | Next::AfterHead | Next::Response | Next::Raw => {}
        }
    }
}

fn poll_stream<S: AsyncRead + Unpin>(
    stream: &mut S,
    context: &mut Context<'_>,
    buffer: &mut ReadBuf<'_>,
) -> Poll<io::Result<()>> {
    match ready!(Pin::new(stream).poll_read(context, buffer)) {
        // A TLS client that closes without saying so.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
        read => Poll::Ready(read),
    }
}

#[cfg(test)]
#[path = "input_tests.rs"]
mod tests;
