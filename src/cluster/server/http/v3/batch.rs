//! Joins the short responses of a stream that are ready together, so that they share a frame of HTTP/2.
//!
//! One write can cause a response for each of many watches. A frame for each would cost both sides more than the
//! responses themselves.

use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::stream::{self, Fuse};
use tonic::Status;

use crate::grpc::Messages;

/// The longest batch. It is the default size limit of a frame.
const BATCH_BYTES_MAX: usize = 16 << 10;

struct Batches {
    responses: Fuse<Messages<Bytes>>,
    /// The long response or the error that has ended the last batch.
    held: Option<Result<Bytes, Status>>,
}

/// Returns the same bytes in fewer chunks. No response waits for a later one.
pub(super) fn batch(responses: Messages<Bytes>) -> Messages<Bytes> {
    let mut batches = Batches {
        responses: responses.fuse(),
        held: None,
    };
    stream::poll_fn(move |context| batches.poll_next(context)).boxed()
}

impl Batches {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        let first = match self.held.take() {
            Some(held) => Some(held),
            None => ready!(self.responses.poll_next_unpin(context)),
        };

        // Do not look beyond a long response, because the next poll releases its share of the memory limit.
        let first = match first {
            Some(Ok(short)) if short.len() < BATCH_BYTES_MAX => short,
            other => return Poll::Ready(other),
        };

        let mut followers = BytesMut::new();
        while let Poll::Ready(Some(next)) = self.responses.poll_next_unpin(context) {
            match next {
                Ok(next) if first.len() + followers.len() + next.len() <= BATCH_BYTES_MAX => {
                    followers.extend_from_slice(&next);
                }
                other => {
                    self.held = Some(other);
                    break;
                }
            }
        }

        if followers.is_empty() {
            return Poll::Ready(Some(Ok(first)));
        }
        Poll::Ready(Some(Ok([&first[..], &followers].concat().into())))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tonic::Code;

    use super::*;

    fn response(byte: u8, length: usize) -> Result<Bytes, Status> {
        Ok(vec![byte; length].into())
    }

    #[tokio::test]
    async fn short_responses_share_a_chunk_and_all_keep_their_order() {
        let responses = [
            response(1, 2),
            response(2, 1),
            response(3, BATCH_BYTES_MAX),
            response(4, 1),
            Err(Status::unavailable("stopping")),
        ];

        let chunks = batch(stream::iter(responses).boxed());
        let chunks: Vec<_> = chunks
            .map(|chunk| chunk.map_err(|status| status.code()))
            .collect()
            .await;

        let expected = [
            Ok(Bytes::from_static(&[1, 1, 2])),
            Ok(vec![3; BATCH_BYTES_MAX].into()),
            Ok(Bytes::from_static(&[4])),
            Err(Code::Unavailable),
        ];
        assert_eq!(chunks, expected);
    }

    #[test]
    fn a_response_does_not_wait_for_the_next_one() {
        let responses = stream::iter([response(1, 2)]).chain(stream::pending());

        let chunk = batch(responses.boxed()).next().now_or_never().flatten();

        assert_eq!(
            chunk.and_then(Result::ok),
            Some(Bytes::from_static(&[1, 1]))
        );
    }
}
