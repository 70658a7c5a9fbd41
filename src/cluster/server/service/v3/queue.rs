//! Operations on the queue of a v3 lock or election: reading it, watching it, and writing to it
//! conditionally.

use std::sync::Arc;

use bytes::Bytes;

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::KeyRange;
use oxetcd_replication::consensus::Refused;
use oxetcd_store::mvcc::{
    Compare, Delete, KeyValue, Op, OpResult, Operand, Range, Relation, SortOrder, SortTarget, Txn,
    WatchSpec,
};

use super::{Header, Service, V3Error, Watches};

/// The key at the head of a lock or election queue, with a response header. The key was at the head
/// as of the header's revision.
pub(crate) type First = (Arc<KeyValue>, Header);

/// The keys of the clients that hold or wait for one lock, or that campaign in one election.
#[derive(Clone)]
pub(super) struct Queue {
    pub(super) service: Arc<Service>,
    pub(super) range: KeyRange,
}

/// A key in a lock or election queue, and the key just ahead of it. Both are read at the same
/// revision.
pub(super) struct Position {
    pub(super) own: Arc<KeyValue>,
    pub(super) before: Option<Arc<KeyValue>>,
    pub(super) header: Header,
}

impl Service {
    /// Executes the given operations as one unconditional transaction. They must include `N` range
    /// reads, each limited to one key. Returns the key that each read found, if any.
    pub(super) async fn find<const N: usize>(
        &self,
        caller: &Principal,
        success: Vec<Op>,
    ) -> Result<([Option<Arc<KeyValue>>; N], Header), V3Error> {
        let txn = Txn {
            success,
            ..Txn::default()
        };
        let (result, header) = self.execute(caller, Op::Txn(txn)).await?;
        Ok((read_firsts(result).await?, header))
    }

    /// Watches `ranges` for events after `header.revision`. With `no_put`, only deletions are reported.
    pub(super) async fn watch_after(
        self: &Arc<Self>,
        caller: &Principal,
        ranges: impl IntoIterator<Item = KeyRange>,
        header: Header,
        no_put: bool,
    ) -> Result<Watches, V3Error> {
        let mut watches = self.open_stream(caller.clone());
        for range in ranges {
            let spec = WatchSpec {
                range,
                start: header.revision + 1,
                no_put,
                ..WatchSpec::default()
            };
            if let (Err(error), _) = watches.create(spec).await? {
                unreachable!("a key or a prefix is watched from a positive revision: {error}");
            }
        }
        Ok(watches)
    }
}

impl Queue {
    /// Returns the current position of `key` in the queue, or `None` if the key has been deleted or
    /// recreated.
    pub(super) async fn locate(
        &self,
        caller: &Principal,
        key: &KeyValue,
    ) -> Result<Option<Position>, V3Error> {
        let before = Range {
            max_create_revision: key.create_revision - 1,
            ..by_age(self.range.clone(), SortOrder::Descend)
        };
        let reads = [first_of(KeyRange::single(key.key.clone())), before];
        let ([own, before], header) = self
            .service
            .find(caller, reads.map(Op::Range).into())
            .await?;

        let own = own.filter(|own| own.create_revision == key.create_revision);
        Ok(own.map(|own| Position {
            own,
            before,
            header,
        }))
    }

    /// Waits for a change to the caller's key in the lock or election queue, or to the key just
    /// ahead of it. If `no_put` is set, only a deletion counts. Spurious wakeups are possible.
    pub(super) async fn wait_for_change(
        &self,
        caller: &Principal,
        position: Position,
        no_put: bool,
    ) -> Result<(), V3Error> {
        let keys = [Some(position.own), position.before].into_iter().flatten();
        let ranges: Vec<_> = keys.map(|kv| KeyRange::single(kv.key.clone())).collect();
        let watches = (self.service).watch_after(caller, ranges, position.header, no_put);

        // Discard the response or error, because the caller reads the queue again anyway.
        let _ = watches.await?.next().await;
        Ok(())
    }
}

/// Returns the first key from each range read in a transaction result, padded with `None` to `N` elements.
pub(super) async fn read_firsts<const N: usize>(
    result: OpResult,
) -> Result<[Option<Arc<KeyValue>>; N], Refused> {
    let OpResult::Txn { results, .. } = result else {
        unreachable!("an operation has a result of its kind");
    };

    let mut found = Vec::new();
    for result in results {
        let is_long = result.is_long();
        let OpResult::Range(view) = result else {
            continue;
        };

        let mut read = if is_long {
            let reading = tokio::task::spawn_blocking(move || view.read());
            reading.await.map_err(|_| Refused::Stopping)?
        } else {
            view.read()
        };
        found.push(read.kvs.pop());
    }

    let mut found = found.into_iter();
    Ok(std::array::from_fn(|_| found.next().flatten()))
}

/// Builds a request for the key with the lowest create revision in `range`.
pub(super) fn first_of(range: KeyRange) -> Range {
    by_age(range, SortOrder::Ascend)
}

fn by_age(range: KeyRange, sort_order: SortOrder) -> Range {
    Range {
        range,
        limit: 1,
        sort_order,
        sort_target: SortTarget::Create,
        ..Range::default()
    }
}

pub(super) fn delete(key: Bytes) -> Op {
    Op::Delete(Delete {
        range: KeyRange::single(key),
        prev_kv: false,
    })
}

/// Returns a transaction that runs `op` only if `key` matches `operand`, such as an expected value
/// or revision.
pub(super) fn only_if(key: Bytes, operand: Operand, op: Op) -> Op {
    branch(key, operand, vec![op], Vec::new())
}

/// Builds a transaction that runs `success` if `key` matches `operand`, and `failure` if not.
/// `operand` gives both the field to compare, such as the create revision, and its expected value.
pub(super) fn branch(key: Bytes, operand: Operand, success: Vec<Op>, failure: Vec<Op>) -> Op {
    let compare = Compare {
        range: KeyRange::single(key),
        relation: Relation::Equal,
        operand,
    };
    Op::Txn(Txn {
        compare: vec![compare],
        success,
        failure,
    })
}
