//! The KV service.

use bytes::Bytes;
use tokio::sync::Semaphore;
use tonic::Status;

use super::Call;
use crate::proto::{
    self, CompactionRequest, CompactionResponse, CompareTarget, DeleteRangeRequest,
    DeleteRangeResponse, OpRequest, OpResponse, PutRequest, PutResponse, RangeRequest,
    RangeResponse, RequestOp, ResponseHeader, ResponseOp, TargetUnion, TxnRequest, TxnResponse,
};
use crate::service::Refused;
use crate::service::v3::Header;
use crate::store::mvcc::{
    Compare, Delete, Error, KeyRange, KeyValue, Op, OpResult, Operand, Put, Range, Relation,
    SortOrder, SortTarget, Txn,
};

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

async fn execute(call: &Call, request: OpRequest) -> Result<(OpResponse, Header), Status> {
    if request.encoded_len() > call.service.limits.request_bytes {
        return Err(Status::invalid_argument("etcdserver: request is too large"));
    }
    let (result, header) = call.service.execute(&call.caller, to_op(request)?).await?;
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

/// Converts a request on keys.
pub(crate) fn to_op(request: OpRequest) -> Result<Op, Status> {
    let branch = |ops: Vec<RequestOp>| {
        let ops = ops.into_iter();
        ops.map(|op| to_op(op.request.ok_or(Error::KeyNotFound)?))
            .collect::<Result<Vec<Op>, Status>>()
    };
    Ok(match request {
        OpRequest::RequestRange(range) => Op::Range(to_range(range)?),
        OpRequest::RequestPut(put) => Op::Put(Put {
            key: put.key,
            value: put.value,
            lease: put.lease,
            prev_kv: put.prev_kv,
            ignore_value: put.ignore_value,
            ignore_lease: put.ignore_lease,
        }),
        OpRequest::RequestDeleteRange(delete) => Op::Delete(Delete {
            range: KeyRange {
                key: delete.key,
                end: delete.range_end,
            },
            prev_kv: delete.prev_kv,
        }),
        OpRequest::RequestTxn(txn) => Op::Txn(Txn {
            compare: (txn.compare.into_iter().map(to_compare)).collect::<Result<_, _>>()?,
            success: branch(txn.success)?,
            failure: branch(txn.failure)?,
        }),
    })
}

fn to_range(request: RangeRequest) -> Result<Range, Status> {
    let invalid = || Status::invalid_argument("etcdserver: invalid sort option");
    Ok(Range {
        range: KeyRange {
            key: request.key,
            end: request.range_end,
        },
        limit: request.limit,
        revision: request.revision,
        sort_order: numbered(&SortOrder::ALL, request.sort_order).ok_or_else(invalid)?,
        sort_target: numbered(&SortTarget::ALL, request.sort_target).ok_or_else(invalid)?,
        serializable: request.serializable,
        keys_only: request.keys_only,
        count_only: request.count_only,
        min_mod_revision: request.min_mod_revision,
        max_mod_revision: request.max_mod_revision,
        min_create_revision: request.min_create_revision,
        max_create_revision: request.max_create_revision,
    })
}

fn to_compare(compare: proto::Compare) -> Result<Compare, Status> {
    use {CompareTarget as Target, TargetUnion as Given};
    let invalid = || Status::invalid_argument("a comparison has an unknown target or result");
    let target = Target::try_from(compare.target).map_err(|_| invalid())?;
    // An operand that is missing, or is for another target, is zero or empty.
    let operand = match (target, compare.target_union) {
        (Target::Version, Some(Given::Version(number))) => Operand::Version(number),
        (Target::Version, _) => Operand::Version(0),
        (Target::Create, Some(Given::CreateRevision(revision))) => Operand::Create(revision),
        (Target::Create, _) => Operand::Create(0),
        (Target::Mod, Some(Given::ModRevision(revision))) => Operand::Mod(revision),
        (Target::Mod, _) => Operand::Mod(0),
        (Target::Value, Some(Given::Value(value))) => Operand::Value(value),
        (Target::Value, _) => Operand::Value(Bytes::new()),
        (Target::Lease, Some(Given::Lease(lease))) => Operand::Lease(lease),
        (Target::Lease, _) => Operand::Lease(0),
    };
    Ok(Compare {
        range: KeyRange {
            key: compare.key,
            end: compare.range_end,
        },
        relation: numbered(&Relation::ALL, compare.result).ok_or_else(invalid)?,
        operand,
    })
}

fn numbered<T: Copy>(all: &[T], number: i32) -> Option<T> {
    all.get(usize::try_from(number).ok()?).copied()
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
            let mut kvs: Vec<_> = found.kvs.iter().map(|kv| to_message(kv)).collect();
            if view.request.keys_only {
                kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
            }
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
