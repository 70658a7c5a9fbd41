//! The encoding of requests and responses, as protobuf or as JSON.

use bytes::{Buf, Bytes};
use futures_util::StreamExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::Status;

use super::framing::{Holding, set_prefix};
use super::{Call, Messages};
use crate::limits::Resource;

/// The length of gRPC's prefix of a message: a flag for compression, and the length.
pub(crate) const PREFIX_BYTES: usize = 5;

/// The longest response that is not counted among the unsent bytes of its connection.
const UNCOUNTED_BYTES_MAX: usize = 16 << 10;

/// The longest response that a worker encodes itself: its other connections wait meanwhile.
const ENCODED_HERE_MAX: usize = 256 << 10;

/// The length above which the response to a read counts against `-max-long-responses`.
const LONG_BYTES: usize = 4 << 20;

/// The encoding of the messages of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Protobuf,
    Json,
}

impl Format {
    /// Returns the length of the longest request: etcd's limit, and as much in base64.
    pub(crate) fn request_bytes_max(self) -> usize {
        match self {
            Self::Protobuf => 2 << 20,
            Self::Json => 3 << 20,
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
        let mut frame = Vec::with_capacity(match self {
            Self::Protobuf => PREFIX_BYTES + length,
            Self::Json => 256 + 2 * length,
        });
        frame.extend_from_slice(&[0; PREFIX_BYTES]);
        match self {
            Self::Protobuf => message.encode_raw(&mut frame),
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
        is_read: bool,
    ) -> Result<Bytes, Status>
    where
        T: prost::Message + Serialize + 'static,
    {
        let length = response.encoded_len();
        if length <= UNCOUNTED_BYTES_MAX {
            return self.encode(&response).map(Bytes::from);
        }
        let room = call.unsent.reserve(length).await;
        // A write is applied already, and must not be reported as refused.
        let share = (is_read && length > LONG_BYTES).then(|| call.take(Resource::LongResponses, 1));
        let held = (room, share.transpose()?);
        let encode = move || Ok(Bytes::from_owner(Holding(self.encode(&response)?, held)));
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
