//! Random v3 requests on few keys, so that they meet.

use bytes::Bytes;
use oxetcd_base::access::ranges::KeyRange;
use oxetcd_store::mvcc::{
    Compare, Delete, LeaseId, Op, Operand, Operation, Put, Range, Relation, Txn,
};

use oxetcd_testing::random::Random;

use super::model::{Model, Seen};

/// The TTL of all leases, in seconds: the shortest one.
pub const TTL: i64 = 2;

const KEYS: [&str; 7] = ["a", "a/", "a/1", "a/2", "b", "b/1", "c"];

pub fn range(random: &mut Random) -> KeyRange {
    let (key, end) = match random.below(8) {
        0 => ("a/", "a0"),
        1 => ("a/1", "b/"),
        _ => (*random.pick(&KEYS), ""),
    };
    let (key, end) = (key.into(), end.into());
    KeyRange { key, end }
}

/// Draws request `number`. Only the newest leases are renewed; the holders of the others are dead.
pub fn draw(number: i64, leases: &[LeaseId], model: &Model, random: &mut Random) -> Operation {
    let recent = &leases[leases.len().saturating_sub(3)..];
    let lease = if recent.is_empty() {
        0
    } else {
        *random.pick(recent)
    };
    let op = |random: &mut Random| match random.below(10) {
        0 | 1 => Op::Delete(Delete {
            range: range(random),
            prev_kv: true,
        }),
        2..=4 => Op::Range(Range {
            range: range(random),
            revision: [
                0,
                (model.revision() - random.below(12).cast_signed()).max(1),
            ][random.index(2)],
            ..Range::default()
        }),
        _ => {
            let lease = if random.permille(400) { lease } else { 0 };
            // Other writes would take most keys from their lease before it expires.
            let key = if lease != 0 && random.permille(500) {
                format!("c/{lease}/{}", random.below(2)).into()
            } else {
                Bytes::from(*random.pick(&KEYS))
            };
            Op::Put(Put {
                key,
                value: number.to_string().into(),
                lease,
                prev_kv: true,
                ..Put::default()
            })
        }
    };
    match random.below(100) {
        0..=4 => Operation::Grant {
            id: number,
            ttl: TTL,
        },
        5..=24 => Operation::Renew(lease),
        25 => Operation::Revoke(lease),
        26..=29 => Operation::Compact(model.last_deletion().unwrap_or(1)),
        30..=49 => {
            let branch = |random: &mut Random| {
                let ops = (0..random.below(4)).map(|_| op(random));
                // With a past revision, two errors could compete.
                let ops = ops.filter(|op| !matches!(op, Op::Range(range) if range.revision > 0));
                ops.collect()
            };
            Operation::Kv(Op::Txn(Txn {
                compare: vec![unchanged(model, random)],
                success: branch(random),
                failure: branch(random),
            }))
        }
        _ => Operation::Kv(op(random)),
    }
}

/// The condition that a key is as it is now.
fn unchanged(model: &Model, random: &mut Random) -> Compare {
    let range = KeyRange {
        key: Bytes::from(*random.pick(&KEYS)),
        end: Bytes::new(),
    };
    let Seen::Keys(found) = model.keys_at(model.revision(), &range) else {
        unreachable!("a range gives keys");
    };
    Compare {
        range,
        relation: *random.pick(&[Relation::Equal, Relation::Equal, Relation::NotEqual]),
        operand: Operand::Mod(found.first().map_or(0, |kv| kv.mod_revision)),
    }
}

/// The name under which an operation is counted.
pub fn name(operation: &Operation) -> &'static str {
    match operation {
        Operation::Kv(Op::Txn(_)) => "v3 transaction",
        Operation::Kv(_) => "v3 put or deletion",
        Operation::Compact(_) => "v3 compaction",
        Operation::Grant { .. } | Operation::Renew(_) | Operation::Revoke(_) => "v3 lease call",
        Operation::SetPermission { .. }
        | Operation::Announce { .. }
        | Operation::Maintain
        | Operation::Expire { .. } => {
            unreachable!("no client sends it")
        }
    }
}
