//! The messages of an HTTP body.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use hyper::HeaderMap;
use hyper::body::{Body, Incoming};
use tonic::{Code, Status};

use crate::grpc::{Framing, Splitter};
use crate::http::http1::body::find_exceeded;

/// A body as a stream of messages. It ends after an error.
pub(crate) struct Reader {
    /// None after its end.
    body: Option<Incoming>,
    /// The body after an error.
    pub(super) unread: Option<Incoming>,
    splitter: Splitter,
    /// Whether it is a response of gRPC, which ends with a status.
    is_response: bool,
}

/// Returns the error in the trailers or headers of a gRPC response; none without a status.
pub(crate) fn read_status(headers: &HeaderMap) -> Option<Result<(), Status>> {
    let status = Status::from_header_map(headers)?;
    if status.code() == Code::Ok {
        return Some(Ok(()));
    }
    // Without the other headers, which it has taken as metadata.
    Some(Err(Status::new(status.code(), status.message())))
}

impl Reader {
    pub(crate) fn of_request(body: Incoming, splitter: Splitter) -> Self {
        Self {
            body: Some(body),
            unread: None,
            splitter,
            is_response: false,
        }
    }

    pub(crate) fn of_response(body: Incoming) -> Self {
        let splitter = Splitter::new(Framing::Prefixed, usize::MAX, None);
        Self {
            body: Some(body),
            unread: None,
            splitter,
            is_response: true,
        }
    }

    /// Reads a body that may have one message.
    ///
    /// # Errors
    ///
    /// The body is broken or has a second message.
    pub(crate) async fn single(&mut self) -> Result<Option<Bytes>, Status> {
        let first = self.next().await.transpose()?;
        match self.next().await.transpose()? {
            None => Ok(first),
            Some(_) => Err(Status::internal(
                "cardinality violation: more than one message in a unary call",
            )),
        }
    }

    fn poll_message(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        while let Some(body) = &mut self.body {
            if let Some(message) = self.splitter.next()? {
                return Poll::Ready(Ok(Some(message)));
            }
            let trailers = match ready!(Pin::new(body).poll_frame(context)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(chunk) => {
                        self.splitter.push(chunk);
                        continue;
                    }
                    Err(frame) => frame.into_trailers().ok(),
                },
                Some(Err(error)) if !self.is_response => {
                    let broken = || Status::cancelled(format!("the body is broken: {error}"));
                    return Poll::Ready(Err(
                        find_exceeded(&error).map_or_else(broken, Status::from)
                    ));
                }
                Some(Err(_)) | None => None,
            };
            self.body = None;
            if self.is_response {
                let lost = || {
                    Err(Status::unavailable(
                        "the proxy lost its connection to the member",
                    ))
                };
                trailers
                    .as_ref()
                    .and_then(read_status)
                    .unwrap_or_else(lost)?;
            }
            return Poll::Ready(self.splitter.finish());
        }
        Poll::Ready(Ok(None))
    }
}

impl Stream for Reader {
    type Item = Result<Bytes, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = ready!(self.poll_message(context));
        if next.is_err() {
            self.unread = self.body.take();
        }
        Poll::Ready(next.transpose())
    }
}
