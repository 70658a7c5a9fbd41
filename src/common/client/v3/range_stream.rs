//! Reading a range piece by piece, by the call `RangeStream` of etcd 3.7.

use std::time::Duration;

use oxetcd_base::cluster::Address;
use oxetcd_base::proto::{RangeRequest, RangeResponse, RangeStreamResponse, ResponseHeader};

use super::call::check_size;
use super::error::Error;
use super::responses::Responses;
use super::table::within;
use crate::Client;
use crate::request::RESPONSE_TIMEOUT;

const METHOD: &str = "KV/RangeStream";

/// A range that one member is sending. The member waits while its pieces are not read.
pub struct RangeStream {
    /// The header of the whole range.
    pub header: ResponseHeader,
    member: Address,
    responses: Responses<RangeStreamResponse>,
    /// The timeout for each piece.
    timeout: Duration,
    piece_bytes_max: Option<usize>,
}

impl RangeStream {
    /// Returns the next piece; none after the last, which alone has `more` and `count`.
    ///
    /// # Errors
    ///
    /// As for [`Client::call`]. No other member is tried.
    pub async fn next(&mut self) -> Result<Option<RangeResponse>, Error> {
        let received = within(self.timeout, self.responses.next()).await;
        let Some(piece) = received.map_err(|failed| failed.at(&self.member))? else {
            return Ok(None);
        };

        check_size("grpc: received", &piece, self.piece_bytes_max)?;
        Ok(Some(piece.range_response.unwrap_or_default()))
    }
}

#[doc(hidden)]
impl Client {
    /// Starts to read a range as a stream.
    ///
    /// # Errors
    ///
    /// As for [`Client::call`].
    pub async fn stream_range(&self, request: &RangeRequest) -> Result<RangeStream, Error> {
        // A stream has its header in the last piece, but output begins with it. So read the header first, and then stream
        // at its revision. This call also logs in, and finds a member.
        let probe = RangeRequest {
            key: request.key.clone(),
            serializable: request.serializable,
            count_only: true,
            ..RangeRequest::default()
        };
        let (member, response) = self.call_any(&probe, None).await?;
        let header = self.note_header(&member, &response)?;

        let mut request = request.clone();
        if request.revision <= 0 {
            request.revision = header.revision;
        }
        let timeout = self.timeout.unwrap_or(RESPONSE_TIMEOUT);
        let opened = within(timeout, self.open_method(&member, METHOD, &request, false)).await;
        Ok(RangeStream {
            header,
            responses: opened.map_err(|failed| failed.at(&member))?,
            member,
            timeout,
            piece_bytes_max: self.transport.message_limits.response,
        })
    }
}
