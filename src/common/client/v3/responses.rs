//! The responses of a call as they arrive.

use std::marker::PhantomData;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use h2::{RecvStream, SendStream};
use hyper::HeaderMap;
use prost::Message;

use super::channel::{Channel, Started, describe};
use super::error::{Error, invalid};
use super::table::{Failed, lost};
use crate::error::Cause;

/// The size of a flag and a length, which precede a message of gRPC.
const PREFIX_BYTES: usize = 5;

/// The responses to a call, of type `R`. Dropping them cancels the call.
pub(super) struct Responses<R> {
    pub(super) channel: Arc<Channel>,
    requests: SendStream<Bytes>,
    body: RecvStream,
    pending: BytesMut,
    is_bidirectional: bool,
    message: PhantomData<R>,
}

impl<R: Message + Default> Responses<R> {
    pub(super) fn new(started: Started, is_bidirectional: bool) -> Self {
        Self {
            channel: started.channel,
            requests: started.requests,
            body: started.response.into_body(),
            pending: BytesMut::new(),
            is_bidirectional,
            message: PhantomData,
        }
    }

    /// Returns the first response, and ends the call.
    pub(super) async fn single(mut self) -> Result<R, Failed> {
        let response = self.expect().await?;

        // Wait for the end, because a server counts a cancelled call as failed. An error no longer matters here.
        if self.is_bidirectional {
            let _ = self.requests.send_data(Bytes::new(), true);
        }
        let _ = self.next().await;
        Ok(response)
    }

    /// Returns the next response; the end of the call is an error. Cancel safe.
    pub(super) async fn expect(&mut self) -> Result<R, Failed> {
        let ended = || lost(Cause::Interrupted("the member has ended the call".into()));
        self.next().await?.ok_or_else(ended)
    }

    /// Returns the next response; none after the last. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<R>, Failed> {
        let interrupted = |error: h2::Error| lost(Cause::Interrupted(describe(&error)));
        loop {
            if let Some(response) = self.take_pending()? {
                return Ok(Some(response));
            }

            let Some(bytes) = self.body.data().await else {
                let trailers = self.body.trailers().await.map_err(interrupted)?;
                let status = trailers.as_ref().and_then(read_status);
                let cut = || lost(Cause::Interrupted("the call ended without a status".into()));
                status.ok_or_else(cut)??;
                return Ok(None);
            };
            let bytes = bytes.map_err(interrupted)?;
            self.pending.extend_from_slice(&bytes);
            let released = self.body.flow_control().release_capacity(bytes.len());
            released.map_err(interrupted)?;
        }
    }

    fn take_pending(&mut self) -> Result<Option<R>, Error> {
        let length = self.pending.get(1..PREFIX_BYTES);
        let end = length.map(|mut length| PREFIX_BYTES + length.get_u32() as usize);
        let Some(end) = end.filter(|end| *end <= self.pending.len()) else {
            return Ok(None);
        };

        // Decode a slice, which copies the fields. Otherwise one key would keep a whole response in memory.
        let decoded = R::decode(&self.pending[PREFIX_BYTES..end]);
        self.pending.advance(end);
        if self.pending.is_empty() {
            // An idle watch must not keep the buffer of its longest event.
            self.pending = BytesMut::new();
        }

        match decoded {
            Ok(response) => Ok(Some(response)),
            Err(error) => Err(invalid(&self.channel.member, 200, error.to_string())),
        }
    }
}

/// Prefixes a message as gRPC does.
pub(super) fn to_frame(message: &[u8]) -> Bytes {
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
    [&[0][..], &length.to_be_bytes(), message].concat().into()
}

/// Returns the outcome of a call, if these headers or trailers have it.
pub(super) fn read_status(headers: &HeaderMap) -> Option<Result<(), Error>> {
    let status = tonic::Status::from_header_map(headers)?;
    if status.code() == tonic::Code::Ok {
        return Some(Ok(()));
    }
    Some(Err(Error::from_status(status.code(), status.message())))
}
