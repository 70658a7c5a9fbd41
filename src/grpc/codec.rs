//! The encoding of requests and responses, as protobuf or as JSON.

use bytes::{Buf, Bytes};
use futures_util::StreamExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::Status;

use super::framing::{PREFIX_BYTES, hold, set_prefix, to_prefix};
use super::{Call, Messages};
use crate::limits::{Client, Resource, Share};

/// The longest response that is not counted among the unsent bytes of its connection.
const UNCOUNTED_BYTES_MAX: usize = 16 << 10;

/// The longest response that a client thread encodes itself: its other connections wait meanwhile.
const ENCODED_HERE_MAX: usize = 256 << 10;

/// The length above which the response to a read counts against `-max-long-responses`.
const LONG_BYTES: usize = 64 << 10;

/// The length for which it counts once. Unlike a listing of v2, it is in memory as a whole.
const SHARE_BYTES: usize = 1 << 20;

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
            Self::Json => serde_json::from_slice::<Option<T>>(message.chunk())
                .map(Option::unwrap_or_default)
                .map_err(|error| Status::invalid_argument(error.to_string())),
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

    /// Encodes the response of a unary call, within the limits on the memory that unsent responses take.
    pub(super) async fn encode_unary<T>(
        self,
        call: &Call,
        response: T,
        is_read: impl FnOnce() -> bool,
    ) -> Result<Bytes, Status>
    where
        T: prost::Message + Serialize + 'static,
    {
        let length = response.encoded_len();
        if length <= UNCOUNTED_BYTES_MAX {
            return self.encode(&response).map(Bytes::from);
        }
        // Counted first: a response takes memory while it waits for capacity, too.
        let share = count_response(&call.client, length, is_read)?;
        let held = (call.unsent.reserve(length).await, share);
        let encode = move || Ok(hold(self.encode(&response)?, held));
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

    /// Encodes the responses of a stream.
    pub(super) fn encode_all<T>(self, responses: Messages<T>) -> Messages<Bytes>
    where
        T: prost::Message + Serialize + 'static,
    {
        Box::pin(responses.map(move |response| self.encode(&response?).map(Bytes::from)))
    }
}

/// Counts a long response against `-max-long-responses`. That to a write is not counted: the write is applied already, and
/// must not be reported as refused.
///
/// # Errors
///
/// `ResourceExhausted`, which names the limit.
pub(crate) fn count_response(
    client: &Client,
    length: usize,
    is_read: impl FnOnce() -> bool,
) -> Result<Option<Share>, Status> {
    if length <= LONG_BYTES || !is_read() {
        return Ok(None);
    }
    // Any response fits while it is the only one.
    let shares = length
        .div_ceil(SHARE_BYTES)
        .min(client.limit(Resource::LongResponses));
    Ok(Some(client.take(Resource::LongResponses, shares.max(1))?))
}
