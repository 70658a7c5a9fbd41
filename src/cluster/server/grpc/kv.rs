//! The KV service.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Semaphore;
use tonic::Status;

use oxetcd_base::proto::{
    self, CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse,
    OpRequest, OpResponse, PutRequest, PutResponse, RangeRequest, RangeResponse, ResponseHeader,
    ResponseOp, TxnRequest, TxnResponse,
};
use oxetcd_replication::consensus::Refused;
use oxetcd_store::mvcc::{KeyValue, Op, OpResult, to_op};

use super::Call;
use crate::service::v3::Header;

/// Maximum memory of the keys in one response, in bytes. A transaction can read the whole keyspace many times.
const RESPONSE_BYTES_MAX: usize = 1 << 30;

/// The threads that make long responses. The other calls wait, with only a view of the keys.
static LONG_RESPONSES: Semaphore = Semaphore::const_new(2);

impl Call {
    /// Returns the header of a response that describes this state.
    pub(super) fn respond(&self, header: Header) -> Option<ResponseHeader> {
        Some(self.header(header.revision, header.term))
    }
}

/// Defines a handler whose request and response are those of one operation in a transaction.
macro_rules! handler {
    ($name:ident, $request:ident => $response:ident, $operation:ident => $result:ident) => {
        pub(super) async fn $name(call: &Call, request: $request) -> Result<$response, Status> {
            match execute(call, OpRequest::$operation(request)).await? {
                (OpResponse::$result(response), header) => Ok($response {
                    header: call.respond(header),
                    ..response
                }),
                _ => unreachable!("an operation has a result of its kind"),
            }
        }
    };
}

handler!(range, RangeRequest => RangeResponse, RequestRange => ResponseRange);
handler!(put, PutRequest => PutResponse, RequestPut => ResponsePut);
handler!(delete_range, DeleteRangeRequest => DeleteRangeResponse, RequestDeleteRange => ResponseDeleteRange);
handler!(txn, TxnRequest => TxnResponse, RequestTxn => ResponseTxn);

pub(super) async fn compact(
    call: &Call,
    request: CompactionRequest,
) -> Result<CompactionResponse, Status> {
    let CompactionRequest { revision, physical } = request;
    let header = call.service.compact(&call.caller, revision, physical);
    let header = call.respond(header.await?);
    Ok(CompactionResponse { header })
}

/// Converts a request on keys, unless it is too large.
pub(super) fn to_checked_op(call: &Call, request: OpRequest) -> Result<Op, Status> {
    if request.encoded_len() > call.service.limits.request_bytes {
        return Err(Status::invalid_argument("etcdserver: request is too large"));
    }
    to_op(request)
}

async fn execute(call: &Call, request: OpRequest) -> Result<(OpResponse, Header), Status> {
    let op = to_checked_op(call, request)?;
    let (result, header) = call.service.execute(&call.caller, op).await?;
    let mut budget = RESPONSE_BYTES_MAX;
    if !result.is_long() {
        return Ok((to_response(result, &mut budget)?, header));
    }
    // The other connections of this thread are served meanwhile.
    let permit = LONG_RESPONSES.acquire().await;
    let converted = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        to_response(result, &mut budget)
    });
    Ok((converted.await.map_err(|_| Refused::Stopping)??, header))
}

/// Converts a result as it appears in a transaction, where a header has only a revision. Its ranges take from `budget`.
fn to_response(result: OpResult, budget: &mut usize) -> Result<OpResponse, Status> {
    let header = |revision| {
        Some(ResponseHeader {
            revision,
            ..ResponseHeader::default()
        })
    };
    let count = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
    Ok(match result {
        OpResult::Range(view) => {
            let found = view.read();
            let kvs = to_messages(&found.kvs, view.request.keys_only);
            let bytes = kvs
                .iter()
                .map(|kv| size_of_val(kv) + kv.key.len() + kv.value.len());
            *budget = budget.checked_sub(bytes.sum()).ok_or_else(|| {
                Status::resource_exhausted(
                    "the response exceeds 1 GiB: read the keys in pages, with a limit",
                )
            })?;
            OpResponse::ResponseRange(RangeResponse {
                header: header(view.revision),
                kvs,
                more: found.more,
                count: count(found.count),
            })
        }
        OpResult::Put { revision, previous } => OpResponse::ResponsePut(PutResponse {
            header: header(revision),
            prev_kv: previous.as_deref().map(to_message),
        }),
        OpResult::Delete {
            revision,
            deleted,
            previous,
        } => OpResponse::ResponseDeleteRange(DeleteRangeResponse {
            header: header(revision),
            deleted: count(deleted),
            prev_kvs: previous.iter().map(|kv| to_message(kv)).collect(),
        }),
        OpResult::Txn { succeeded, results } => {
            let responses = results.into_iter().map(|result| {
                let response = Some(to_response(result, budget)?);
                Ok(ResponseOp { response })
            });
            OpResponse::ResponseTxn(TxnResponse {
                header: header(0),
                succeeded,
                responses: responses.collect::<Result<_, Status>>()?,
            })
        }
    })
}

/// Converts the keys of a range.
pub(super) fn to_messages(kvs: &[Arc<KeyValue>], keys_only: bool) -> Vec<proto::KeyValue> {
    let mut messages: Vec<_> = kvs.iter().map(|kv| to_message(kv)).collect();
    if keys_only {
        messages.iter_mut().for_each(|kv| kv.value = Bytes::new());
    }
    messages
}

/// Converts a version of a key.
pub(super) fn to_message(kv: &KeyValue) -> proto::KeyValue {
    proto::KeyValue {
        key: kv.key.clone(),
        create_revision: kv.create_revision,
        mod_revision: kv.mod_revision,
        version: kv.version,
        value: kv.value.clone(),
        lease: kv.lease,
    }
}
