//! Converts the requests of the v3 API to operations.

use bytes::Bytes;
use tonic::Status;

use oxetcd_base::access::ranges::KeyRange;
use oxetcd_base::proto::{self, CompareTarget, OpRequest, RangeRequest, RequestOp, TargetUnion};

use super::{
    Compare, Delete, Error, Op, Operand, Put, Range, Relation, SortOrder, SortTarget, Txn,
};

/// Converts a request on keys.
pub fn to_op(request: OpRequest) -> Result<Op, Status> {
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
