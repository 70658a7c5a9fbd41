//! The encoding of v3 commands, for the Raft log and for messages between members.

use std::sync::Arc;

use bytes::Bytes;

use oxetcd_base::access::Principal;
use oxetcd_base::access::hosts::{HostIdentity, KeyId};
use oxetcd_base::access::ranges::{KeyRange, Permission};

use super::{
    Compare, Delete, LeaseId, Op, Operand, Operation, Put, Range, Relation, SortOrder, SortTarget,
    Submission, Txn,
};
use crate::ClusterTime;
use crate::encoding::binary::{
    Malformed, Reader, put_bytes, put_length, put_member_id, put_number,
};
use crate::encoding::{self, COMMAND_CAPACITY_BYTES};

/// Maximum nesting depth of transactions that the decoder accepts. It exceeds the depth that
/// validation allows, so every valid request can be decoded.
const DEPTH_MAX: usize = 130;

/// The type tags that form the first byte of an encoded operation.
mod kind {
    pub(super) const RANGE: u8 = 1;
    pub(super) const PUT: u8 = 2;
    pub(super) const DELETE: u8 = 3;
    pub(super) const TXN: u8 = 4;
    pub(super) const COMPACT: u8 = 5;
    pub(super) const GRANT: u8 = 6;
    pub(super) const RENEW: u8 = 7;
    pub(super) const REVOKE: u8 = 8;
    pub(super) const SET_PERMISSION: u8 = 9;
    pub(super) const ANNOUNCE: u8 = 10;
    pub(super) const MAINTAIN: u8 = 11;
    pub(super) const EXPIRE: u8 = 12;
}

/// Encodes an operation and its caller as the body of a log command.
pub fn encode(caller: &Principal, operation: &Operation) -> Bytes {
    let mut body = Vec::with_capacity(COMMAND_CAPACITY_BYTES);
    let out = &mut body;
    out.push(encoding::kind::V3);
    put_caller(out, caller);

    match operation {
        Operation::Kv(op) => put_op(out, op),
        Operation::Compact(revision) => put_integers(out, kind::COMPACT, [*revision]),
        Operation::Grant { id, ttl } => put_integers(out, kind::GRANT, [*id, *ttl]),
        Operation::Renew(id) => put_integers(out, kind::RENEW, [*id]),
        Operation::Revoke(id) => put_integers(out, kind::REVOKE, [*id]),
        Operation::SetPermission {
            role,
            range,
            permission,
        } => {
            out.push(kind::SET_PERMISSION);
            put_bytes(out, role.as_bytes());
            put_range(out, range);
            out.push(permission.is_some().into());
            out.extend(permission.map(|permission| permission as u8));
        }
        Operation::Announce { member, url } => {
            out.push(kind::ANNOUNCE);
            put_member_id(out, *member);
            out.push(url.is_some().into());
            if let Some(url) = url {
                put_bytes(out, url.as_bytes());
            }
        }
        Operation::Maintain => out.push(kind::MAINTAIN),
        Operation::Expire { due_by, leases } => {
            out.push(kind::EXPIRE);
            put_number(out, due_by.as_nanos());
            put_lease_ids(out, leases);
        }
    }
    body.into()
}

/// Decodes a v3 operation and its caller from the body of a Raft log entry. Trailing bytes are an
/// error.
pub(crate) fn decode(mut reader: Reader<'_>) -> Result<Submission, Malformed> {
    reader.byte()?;
    let caller = caller(&mut reader)?;
    let operation = operation(&mut reader)?;
    reader.end()?;
    Ok(Submission { caller, operation })
}

pub(crate) fn put_caller(out: &mut Vec<u8>, caller: &Principal) {
    match caller {
        Principal::Anonymous => out.push(0),
        Principal::Root => out.push(1),
        Principal::User { name, password } => {
            out.push(2);
            put_bytes(out, name.as_bytes());
            put_number(out, *password);
        }
        Principal::Host(host) => {
            out.push(3);
            out.extend_from_slice(&host.key.0);
            put_bytes(out, host.role.as_bytes());
        }
    }
}

pub(crate) fn caller(reader: &mut Reader<'_>) -> Result<Principal, Malformed> {
    Ok(match reader.byte()? {
        0 => Principal::Anonymous,
        1 => Principal::Root,
        2 => Principal::User {
            name: reader.text()?.to_owned(),
            password: reader.number()?,
        },
        3 => Principal::Host(Arc::new(HostIdentity {
            key: KeyId(reader.array()?),
            role: reader.text()?.to_owned(),
        })),
        _ => return Err(Malformed("unknown kind of caller")),
    })
}

fn operation(reader: &mut Reader<'_>) -> Result<Operation, Malformed> {
    Ok(match reader.byte()? {
        kind::COMPACT => Operation::Compact(integer(reader)?),
        kind::GRANT => Operation::Grant {
            id: integer(reader)?,
            ttl: integer(reader)?,
        },
        kind::RENEW => Operation::Renew(integer(reader)?),
        kind::REVOKE => Operation::Revoke(integer(reader)?),
        kind::SET_PERMISSION => Operation::SetPermission {
            role: reader.text()?.to_owned(),
            range: range(reader)?,
            permission: reader.flag()?.then(|| permission(reader)).transpose()?,
        },
        kind::ANNOUNCE => Operation::Announce {
            member: reader.member_id()?,
            url: (reader.flag()?.then(|| reader.text()).transpose()?).map(str::to_owned),
        },
        kind::MAINTAIN => Operation::Maintain,
        kind::EXPIRE => Operation::Expire {
            due_by: ClusterTime::from_nanos(reader.number()?),
            leases: lease_ids(reader)?,
        },
        kind => Operation::Kv(op(kind, reader, 0)?),
    })
}

fn put_op(out: &mut Vec<u8>, op: &Op) {
    match op {
        Op::Range(range) => {
            let integers = [
                range.limit,
                range.revision,
                range.min_mod_revision,
                range.max_mod_revision,
                range.min_create_revision,
                range.max_create_revision,
            ];
            put_integers(out, kind::RANGE, integers);
            put_range(out, &range.range);
            out.extend([range.sort_order as u8, range.sort_target as u8]);
            out.extend([range.serializable, range.keys_only, range.count_only].map(u8::from));
        }
        Op::Put(put) => {
            put_integers(out, kind::PUT, [put.lease]);
            out.extend([put.prev_kv, put.ignore_value, put.ignore_lease].map(u8::from));
            put_bytes(out, &put.key);
            put_bytes(out, &put.value);
        }
        Op::Delete(delete) => {
            out.extend([kind::DELETE, delete.prev_kv.into()]);
            put_range(out, &delete.range);
        }
        Op::Txn(txn) => {
            out.push(kind::TXN);
            put_length(out, txn.compare.len());
            for compare in &txn.compare {
                put_compare(out, compare);
            }

            for branch in [&txn.success, &txn.failure] {
                put_length(out, branch.len());
                branch.iter().for_each(|op| put_op(out, op));
            }
        }
    }
}

fn op(kind: u8, reader: &mut Reader<'_>, depth: usize) -> Result<Op, Malformed> {
    let branch = |reader: &mut Reader<'_>| {
        let ops = (0..reader.length()?).map(|_| op(reader.byte()?, reader, depth + 1));
        ops.collect::<Result<Vec<Op>, Malformed>>()
    };

    Ok(match kind {
        kind::RANGE => Op::Range(Range {
            limit: integer(reader)?,
            revision: integer(reader)?,
            min_mod_revision: integer(reader)?,
            max_mod_revision: integer(reader)?,
            min_create_revision: integer(reader)?,
            max_create_revision: integer(reader)?,
            range: range(reader)?,
            sort_order: one_of(&SortOrder::ALL, reader)?,
            sort_target: one_of(&SortTarget::ALL, reader)?,
            serializable: reader.flag()?,
            keys_only: reader.flag()?,
            count_only: reader.flag()?,
        }),
        kind::PUT => Op::Put(Put {
            lease: integer(reader)?,
            prev_kv: reader.flag()?,
            ignore_value: reader.flag()?,
            ignore_lease: reader.flag()?,
            key: reader.value()?,
            value: reader.value()?,
        }),
        kind::DELETE => Op::Delete(Delete {
            prev_kv: reader.flag()?,
            range: range(reader)?,
        }),
        kind::TXN if depth < DEPTH_MAX => Op::Txn(Txn {
            compare: ((0..reader.length()?).map(|_| compare(reader))).collect::<Result<_, _>>()?,
            success: branch(reader)?,
            failure: branch(reader)?,
        }),
        _ => {
            return Err(Malformed(
                "unknown kind of v3 operation, or nested too deeply",
            ));
        }
    })
}

fn put_compare(out: &mut Vec<u8>, compare: &Compare) {
    put_range(out, &compare.range);
    out.push(compare.relation as u8);
    match &compare.operand {
        Operand::Version(number) => put_integers(out, 0, [*number]),
        Operand::Create(revision) => put_integers(out, 1, [*revision]),
        Operand::Mod(revision) => put_integers(out, 2, [*revision]),
        Operand::Value(value) => {
            out.push(3);
            put_bytes(out, value);
        }
        Operand::Lease(lease) => put_integers(out, 4, [*lease]),
    }
}

fn compare(reader: &mut Reader<'_>) -> Result<Compare, Malformed> {
    Ok(Compare {
        range: range(reader)?,
        relation: one_of(&Relation::ALL, reader)?,
        operand: match reader.byte()? {
            0 => Operand::Version(integer(reader)?),
            1 => Operand::Create(integer(reader)?),
            2 => Operand::Mod(integer(reader)?),
            3 => Operand::Value(reader.value()?),
            4 => Operand::Lease(integer(reader)?),
            _ => return Err(Malformed("unknown target of a comparison")),
        },
    })
}

fn put_integers<const N: usize>(out: &mut Vec<u8>, kind: u8, integers: [i64; N]) {
    out.push(kind);
    for integer in integers {
        put_integer(out, integer);
    }
}

/// Appends a signed integer, encoded as the unsigned number with the same bits.
pub(super) fn put_integer(out: &mut Vec<u8>, integer: i64) {
    put_number(out, integer.cast_unsigned());
}

pub(super) fn integer(reader: &mut Reader<'_>) -> Result<i64, Malformed> {
    reader.number().map(u64::cast_signed)
}

pub(super) fn put_lease_ids(out: &mut Vec<u8>, ids: &[LeaseId]) {
    put_length(out, ids.len());
    for id in ids {
        put_integer(out, *id);
    }
}

pub(super) fn lease_ids(reader: &mut Reader<'_>) -> Result<Vec<LeaseId>, Malformed> {
    (0..reader.length()?).map(|_| integer(reader)).collect()
}

pub(super) fn put_range(out: &mut Vec<u8>, range: &KeyRange) {
    put_bytes(out, &range.key);
    put_bytes(out, &range.end);
}

pub(super) fn range(reader: &mut Reader<'_>) -> Result<KeyRange, Malformed> {
    Ok(KeyRange {
        key: reader.value()?,
        end: reader.value()?,
    })
}

pub(super) fn permission(reader: &mut Reader<'_>) -> Result<Permission, Malformed> {
    Permission::from_number(reader.byte()?.into()).ok_or(Malformed("unknown permission"))
}

pub(super) fn one_of<T: Copy>(variants: &[T], reader: &mut Reader<'_>) -> Result<T, Malformed> {
    let found = variants.get(usize::from(reader.byte()?));
    found
        .copied()
        .ok_or(Malformed("unknown value of an option"))
}
