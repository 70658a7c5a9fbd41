//! The KV service.

use bytes::Bytes;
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

/// Maximum length of a request on keys, and of a fragment of a watch's response, in bytes.
pub(super) const REQUEST_BYTES_MAX: usize = 3 << 19;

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
    if request.encoded_len() > REQUEST_BYTES_MAX {
        return Err(Status::invalid_argument("etcdserver: request is too large"));
    }
    let (result, header) = call.service.execute(&call.caller, to_op(request)?).await?;
    let response = if result.is_long() {
        // The other connections of this worker go on meanwhile.
        let response = tokio::task::spawn_blocking(|| to_response(result)).await;
        response.map_err(|_| Refused::Stopping)?
    } else {
        to_response(result)
    };
    Ok((response, header))
}

fn to_op(request: OpRequest) -> Result<Op, Status> {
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

/// Converts a result as it appears in a transaction, where a header has only a revision.
fn to_response(result: OpResult) -> OpResponse {
    let header = |revision| {
        Some(ResponseHeader {
            revision,
            ..ResponseHeader::default()
        })
    };
    let count = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
    match result {
        OpResult::Range(view) => {
            let found = view.read();
            let mut kvs: Vec<_> = found.kvs.iter().map(|kv| to_message(kv)).collect();
            if view.request.keys_only {
                kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
            }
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
            let responses = results.into_iter().map(|result| ResponseOp {
                response: Some(to_response(result)),
            });
            OpResponse::ResponseTxn(TxnResponse {
                header: header(0),
                succeeded,
                responses: responses.collect(),
            })
        }
    }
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
