//! The v3 state of etcd in a store: its database, and the requests of its log, applied as etcd applies them at a restart.

use std::collections::BTreeSet;

use oxetcd_base::access::ranges::{Grants, KeyRange, Permission, Rights};
use oxetcd_base::proto::{AlarmAction, AlarmRequest, OpRequest, RequestOp};
use oxetcd_store::mvcc::{self, Compare, KeyValue, Op, Operation, Revision, Txn, to_op};
use oxetcd_store::{HistoryLimits, Store};

use super::access;
use super::message::{AccessChange, Sender, V3Change, V3Request};
use crate::upstream::etcd3::{CORRUPT, Database, NOSPACE, Origin};

/// A store while the log is applied to it.
pub(crate) struct Replay {
    store: Store,
    origin: Origin,
    /// The grants of `origin`.
    grants: Grants,
    /// The revision at which etcd is compacted. The store may be compacted at a later one.
    compacted: Revision,
}

/// A transaction that earlier patch releases of etcd apply, and later ones deny. The data names no patch release.
pub(super) struct DisputedTxn {
    user: String,
    /// The keys that it can write; of a range, the first.
    keys: BTreeSet<String>,
    pub(super) is_applied: bool,
}

impl std::fmt::Display for DisputedTxn {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            formatter,
            "etcd stopped before it saved the result of a transaction of the user {:?} on the keys {:?}, which its earlier patch \
             releases permit and its later ones deny",
            self.user, self.keys
        )
    }
}

/// A request whose effect is not known.
#[derive(Debug, thiserror::Error)]
pub(super) enum Undecodable {
    #[error(transparent)]
    Malformed(#[from] prost::DecodeError),
    #[error("a transaction has an unknown comparison or sort order")]
    Invalid,
}

/// Returns whether a request asks to set a password.
pub(super) fn sets_password(request: &V3Request) -> bool {
    matches!(
        request.access,
        Some(AccessChange::AddUser(_) | AccessChange::ChangePassword(_))
    )
}

/// Returns the ranges that any branch of a transaction writes, at any depth.
fn list_written_ranges(txn: &Txn) -> Vec<KeyRange> {
    let list = |op: &Op| match op {
        Op::Range(_) => Vec::new(),
        Op::Put(put) => vec![KeyRange::single(put.key.clone())],
        Op::Delete(delete) => vec![delete.range.clone()],
        Op::Txn(nested) => list_written_ranges(nested),
    };
    txn.success
        .iter()
        .chain(&txn.failure)
        .flat_map(list)
        .collect()
}

impl Replay {
    /// Loads a database.
    ///
    /// # Errors
    ///
    /// As for [`Store::load_keyspace`].
    pub(crate) fn new(database: Database, limits: HistoryLimits) -> Result<Self, mvcc::Error> {
        let mut store = Store::new(limits).at_latest_version();
        let versions = database.versions.into_iter().map(|version| KeyValue {
            key: version.key,
            value: version.value,
            create_revision: version.create_revision,
            mod_revision: version.mod_revision,
            version: version.version,
            lease: version.lease,
        });
        store.load_keyspace(
            database.oldest,
            database.revision,
            database.leases,
            versions,
        )?;
        Ok(Self {
            store,
            grants: access::to_grants(&database.origin.access),
            origin: database.origin,
            compacted: database.compacted,
        })
    }

    /// Returns the store with the users and roles, and the rest of the state.
    pub(crate) fn finish(mut self) -> (Store, Origin) {
        let rules = access::to_rules(&self.origin.access);
        self.store.load_access(rules, self.grants);
        (self.store, self.origin)
    }

    /// Applies a request, and keeps up to `history_bytes` of old versions. The log also has the requests that etcd refused, which
    /// are refused again. Returns a transaction whose effect depends on the patch release.
    ///
    /// # Errors
    ///
    /// [`Undecodable`].
    pub(super) fn apply(
        &mut self,
        request: V3Request,
        history_bytes: u64,
    ) -> Result<Option<DisputedTxn>, Undecodable> {
        let sender = request.sender.unwrap_or_default();
        if let Some(change) = request.access
            && access::is_administrator(&self.origin.access, &sender)
            && access::apply(&mut self.origin.access, change).is_some()
        {
            self.grants = access::to_grants(&self.origin.access);
        }
        let kv = |request| to_op(request).map_err(|_| Undecodable::Invalid);
        let operation = match request.change {
            None => return Ok(None),
            Some(V3Change::Alarm(alarm)) => {
                self.change_alarm(&alarm);
                return Ok(None);
            }
            Some(V3Change::Put(put)) => Operation::Kv(kv(OpRequest::RequestPut(put))?),
            Some(V3Change::Delete(delete)) => {
                Operation::Kv(kv(OpRequest::RequestDeleteRange(delete))?)
            }
            Some(V3Change::Txn(mut txn)) => {
                // Where no client waits for them, etcd drops these reads before any check.
                let is_kept =
                    |op: &RequestOp| !matches!(op.request, None | Some(OpRequest::RequestRange(_)));
                txn.success.retain(is_kept);
                txn.failure.retain(is_kept);
                Operation::Kv(kv(OpRequest::RequestTxn(txn))?)
            }
            Some(V3Change::Compact(compaction)) => Operation::Compact(compaction.revision),
            Some(V3Change::Grant(grant)) => Operation::Grant {
                id: grant.id,
                ttl: grant.ttl,
            },
            Some(V3Change::Revoke(revoke)) => Operation::Revoke(revoke.id),
        };
        let has_alarm = |kind| self.origin.list_alarmed(kind).next().is_some();
        if has_alarm(CORRUPT) || has_alarm(NOSPACE) && operation.needs_space() {
            return Ok(None);
        }
        let rights = access::rights(&self.origin.access, &self.grants, &sender);
        let mut is_applied = self.permits(&sender, &rights, &operation);
        let mut disputed = None;
        if !is_applied
            && let Operation::Kv(Op::Txn(txn)) = &operation
            && self.permits_in_early_releases(&rights, txn)
        {
            // No acknowledged write is dropped, except a nested one of keys that its user may not write.
            let written = list_written_ranges(txn);
            is_applied = (written.iter()).all(|range| rights.permits(Permission::Write, range));
            let to_text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            disputed = Some(DisputedTxn {
                user: to_text(&sender.user),
                keys: written.iter().map(|range| to_text(&range.key)).collect(),
                is_applied,
            });
        }
        if !is_applied {
            return Ok(disputed);
        }
        let before = self.store.keyspace().revision();
        self.store.replay_v3(&operation, &mut self.compacted);
        self.store.limit_v3_history(history_bytes);
        Ok(disputed.filter(|_| self.store.keyspace().revision() != before))
    }

    /// Returns whether all patch releases of etcd permit an operation.
    fn permits(&self, sender: &Sender, rights: &Rights<'_>, operation: &Operation) -> bool {
        match operation {
            Operation::Kv(op) => self.store.permits(rights, op),
            Operation::Revoke(id) => {
                access::is_administrator(&self.origin.access, sender)
                    || self.store.permits_lease(rights, Permission::Write, *id)
            }
            Operation::Compact(_)
            | Operation::Grant { .. }
            | Operation::Renew(_)
            | Operation::SetPermission { .. }
            | Operation::Announce { .. }
            | Operation::Maintain
            | Operation::Expire { .. } => true,
        }
    }

    /// Authorizes a transaction like etcd 3.6.0, which checks only the key of a put, and nothing that is nested.
    fn permits_in_early_releases(&self, rights: &Rights<'_>, txn: &Txn) -> bool {
        let may_read = |one: &Compare| rights.permits(Permission::Read, &one.range);
        let may_run = |op: &Op| match op {
            Op::Put(put) => rights.permits_key(Permission::Write, &put.key),
            Op::Range(_) | Op::Delete(_) => self.store.permits(rights, op),
            Op::Txn(_) => true,
        };
        txn.compare.iter().all(may_read) && txn.success.iter().chain(&txn.failure).all(may_run)
    }

    fn change_alarm(&mut self, request: &AlarmRequest) {
        let alarm = (request.alarm, request.member_id);
        match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Activate) => drop(self.origin.alarms.insert(alarm)),
            Ok(AlarmAction::Deactivate) => drop(self.origin.alarms.remove(&alarm)),
            Ok(AlarmAction::Get) | Err(_) => {}
        }
    }
}
