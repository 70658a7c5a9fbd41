//! The encoding of requests and responses, as protobuf or as JSON.

use std::task::Poll;

use bytes::{Buf, Bytes};
use futures_util::{StreamExt, stream};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::framing::{PREFIX_BYTES, hold, set_prefix, to_prefix};
use super::{Capacity, Messages, UNCOUNTED_BYTES_MAX};

/// The longest response that a client thread encodes itself: its other connections wait meanwhile.
const ENCODED_HERE_MAX: usize = 256 << 10;

/// The bytes of a stream's responses after which its thread serves others, and the least that one of them counts for.
const TURN_BYTES: usize = 64 << 10;
const RESPONSE_BYTES_MIN: usize = 1 << 10;

/// The encoding of the messages of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Protobuf,
    Json,
}

impl Format {
    /// Returns the length of the longest message, given that of a request on keys: etcd's limit, and as much in base64.
    pub(crate) fn request_bytes_max(self, of_keys: usize) -> usize {
        let encoded = of_keys + (512 << 10);
        match self {
            Self::Protobuf => encoded,
            Self::Json => encoded / 2 * 3,
        }
    }

    /// Decodes a message. From [`Bytes`], its fields share that buffer; from a slice they are copies.
    ///
    /// # Errors
    ///
    /// The message is malformed or nested too deeply. The codes are etcd's: `Internal` for protobuf, `InvalidArgument` for
    /// JSON.
    pub(crate) fn decode<T>(self, message: impl Buf) -> Result<T, Status>
    where
        T: prost::Message + DeserializeOwned + Default,
    {
        match self {
            Self::Protobuf => T::decode(message).map_err(|error| {
                Status::internal(format!("grpc: error unmarshalling request: {error}"))
            }),
            Self::Json if message.chunk().trim_ascii().is_empty() => Ok(T::default()),
            Self::Json => {
                let mut json = serde_json::Deserializer::from_slice(message.chunk());
                // Transactions limit their own depth, and unknown fields are skipped without recursion.
                json.disable_recursion_limit();
                Option::<T>::deserialize(&mut json)
                    .and_then(|decoded| json.end().map(|()| decoded.unwrap_or_default()))
                    .map_err(|error| Status::invalid_argument(error.to_string()))
            }
        }
    }

    /// Encodes a message behind gRPC's prefix.
    ///
    /// # Errors
    ///
    /// `ResourceExhausted`: it is too long for the prefix.
    pub(crate) fn encode(
        self,
        message: &(impl prost::Message + Serialize),
    ) -> Result<Vec<u8>, Status> {
        let length = message.encoded_len();
        to_prefix(length)?;
        let mut frame = Vec::with_capacity(match self {
            Self::Protobuf => PREFIX_BYTES + length,
            Self::Json => 256 + 2 * length,
        });
        frame.extend_from_slice(&[0; PREFIX_BYTES]);
        match self {
            Self::Protobuf => message
                .encode(&mut frame)
                .map_err(|error| Status::internal(error.to_string()))?,
            Self::Json => serde_json::to_writer(&mut frame, message)
                .map_err(|error| Status::internal(error.to_string()))?,
        }
        set_prefix(&mut frame)?;
        Ok(frame)
    }

    /// Encodes a response that [`Capacity::run`] has returned. The frame holds the capacity.
    pub(super) async fn encode_admitted<T>(
        self,
        (response, length, capacity): (T, usize, Capacity),
    ) -> Result<Bytes, Status>
    where
        T: prost::Message + Serialize + 'static,
    {
        if length <= UNCOUNTED_BYTES_MAX {
            return Ok(self.encode(&response)?.into());
        }
        let encode = move || Ok(hold(self.encode(&response)?, capacity));
        if length <= ENCODED_HERE_MAX {
            return encode();
        }
        let encoded = tokio::task::spawn_blocking(encode).await;
        encoded.unwrap_or_else(|error| Err(Status::unavailable(error.to_string())))
    }

    /// Decodes the requests of a stream. They are copies: a watch keeps its key, and must not keep the connection's buffer.
    pub(super) fn decode_all<T>(self, requests: Messages<Bytes>) -> Messages<T>
    where
        T: prost::Message + DeserializeOwned + Default + 'static,
    {
        Box::pin(requests.map(move |request| self.decode(&request?[..])))
    }

    /// Encodes the responses of a stream. One that always has the next response ready yields after [`TURN_BYTES`].
    pub(super) fn encode_all<T>(self, responses: Messages<T>) -> Messages<Bytes>
    where
        T: prost::Message + Serialize + 'static,
    {
        let mut frames = responses.map(move |response| self.encode(&response?).map(Bytes::from));
        let mut bytes = 0;
        Box::pin(stream::poll_fn(move |context| {
            let next = if bytes < TURN_BYTES {
                frames.poll_next_unpin(context)
            } else {
                context.waker().wake_by_ref();
                Poll::Pending
            };
            bytes = match &next {
                Poll::Ready(Some(Ok(frame))) => bytes + frame.len().max(RESPONSE_BYTES_MIN),
                Poll::Ready(_) | Poll::Pending => 0,
            };
            next
        }))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use oxetcd_base::proto::KeyValue;

    use super::*;

    #[test]
    fn a_stream_that_is_always_ready_yields_and_goes_on() {
        for (length, per_turn) in [(1, 64), (1 << 20, 1)] {
            let response = KeyValue {
                value: vec![0; length].into(),
                ..KeyValue::default()
            };
            let responses = stream::repeat(response).map(Ok).take(1000);
            let mut frames = Format::Protobuf.encode_all(responses.boxed());
            for _ in 0..2 {
                let turn = std::iter::from_fn(|| frames.next().now_or_never().flatten());
                assert_eq!(turn.count(), per_turn);
            }
        }
    }
}
