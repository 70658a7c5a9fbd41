//! The call `RangeStream`: the response of `Range` in chunks, each of which is read when the client has taken the last.

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use prost::Message;
use tonic::Status;

use oxetcd_base::proto::{OpRequest, RangeRequest, RangeResponse, RangeStreamResponse};
use oxetcd_store::mvcc::{Chunk, Op, RangeCursor, SortOrder};

use super::capacity::LONG_BYTES;
use super::kv::{self, to_checked_op, to_messages};
use super::{Call, Capacity, Format, Messages};
use crate::service::v3::Header;

/// The most bytes of keys in a chunk. With its header it is not a long response, and so is sent in one piece.
const CHUNK_BYTES: usize = LONG_BYTES - 128;

/// The part of a stream that does not change.
struct Listing {
    call: Call,
    format: Format,
    /// The state of the store when the stream began.
    header: Header,
    keys_only: bool,
}

pub(super) async fn open(
    call: Call,
    format: Format,
    request: Bytes,
) -> Result<Messages<Bytes>, Status> {
    let request: RangeRequest = format.decode(request)?;
    let op = to_checked_op(&call, OpRequest::RequestRange(request.clone()))?;
    op.validate(call.service.limits.txn_ops)?;
    let Op::Range(range) = op.clone() else {
        unreachable!("a request becomes an operation of its kind");
    };
    if !range.is_in_key_order() && range.sort_order != SortOrder::None {
        return Err(Status::unimplemented(
            "RangeStream does not support custom sort orders",
        ));
    }
    if range.has_filter() {
        return Err(Status::unimplemented(
            "RangeStream does not support revision filters",
        ));
    }

    if !range.is_in_key_order() {
        return read_sorted(&call, format, &request).await;
    }

    // Begin as `Range` does, which waits for the leader and authorizes the caller, but keep no view of the keys.
    let (_, header) = call.service.execute(&call.caller, op).await?;
    let listing = Listing {
        call,
        format,
        header,
        keys_only: range.keys_only,
    };
    let start = (listing, Some(RangeCursor::new(range, header.revision)));
    let frames = stream::try_unfold(start, |(listing, cursor)| async move {
        let Some(cursor) = cursor else {
            return Ok(None);
        };
        let (frame, next) = listing.encode_next(&cursor).await?;
        Ok(Some((frame, (listing, next))))
    });
    Ok(frames.boxed())
}

/// Returns the response of `Range` as the only chunk. etcd accepts a `sort_target` without a `sort_order`, and sorting needs
/// all keys at once.
async fn read_sorted(
    call: &Call,
    format: Format,
    request: &RangeRequest,
) -> Result<Messages<Bytes>, Status> {
    let read = || async {
        let range_response = Some(kv::range(call, request.clone()).await?);
        let response = RangeStreamResponse { range_response };
        let length = response.encoded_len();
        Ok((response, length))
    };
    let admitted = Capacity::run(&call.client, &call.unsent, || true, read).await?;
    let frame = format.encode_admitted(admitted).await?;
    Ok(stream::iter([Ok(frame)]).boxed())
}

impl Listing {
    /// Returns the frame of the chunk at `cursor`, and the position of the next chunk if there is one.
    async fn encode_next(
        &self,
        cursor: &RangeCursor,
    ) -> Result<(Bytes, Option<RangeCursor>), Status> {
        let Call { client, unsent, .. } = &self.call;
        let read = || async {
            let (response, next) = self.read(cursor.clone()).await?;
            let length = response.encoded_len();
            Ok(((response, next), length))
        };
        let ((response, next), length, capacity) =
            Capacity::run_for_chunk(client, unsent, read).await?;
        let frame = self.format.encode_admitted((response, length, capacity));
        Ok((frame.await?, next))
    }

    /// Reads a chunk. As in etcd, only the last one has `header`, `more` and `count`.
    async fn read(
        &self,
        mut cursor: RangeCursor,
    ) -> Result<(RangeStreamResponse, Option<RangeCursor>), Status> {
        let Call {
            service, caller, ..
        } = &self.call;
        let mut chunk = Chunk::new(CHUNK_BYTES);
        let is_last = service.read_chunk(caller, &mut cursor, &mut chunk).await?;

        let mut response = RangeResponse {
            kvs: to_messages(&chunk.kvs, self.keys_only),
            ..RangeResponse::default()
        };
        let mut next = None;
        if is_last {
            response.header = self.call.respond(self.header);
            response.more = cursor.has_more();
            response.count = i64::try_from(cursor.count()).unwrap_or(i64::MAX);
        } else {
            next = Some(cursor);
        }

        let range_response = Some(response);
        Ok((RangeStreamResponse { range_response }, next))
    }
}
