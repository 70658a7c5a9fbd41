//! The v3 state of etcd in a store: its database, and the requests of its log, applied as etcd applies them at a restart.

use tracing::warn;

use super::access;
use super::message::{AccessChange, Sender, V3Change, V3Request};
use crate::access::ranges::{Grants, Permission, Rights};
use crate::grpc::to_op;
use crate::proto::{AlarmAction, AlarmRequest, OpRequest, RequestOp};
use crate::store::mvcc::{self, Compare, KeyValue, Op, Operation, Revision, Txn};
use crate::store::{HistoryLimits, Store};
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
    /// are refused again.
    ///
    /// # Errors
    ///
    /// [`Undecodable`].
    pub(super) fn apply(
        &mut self,
        request: V3Request,
        history_bytes: u64,
    ) -> Result<(), Undecodable> {
        let sender = request.sender.unwrap_or_default();
        if let Some(change) = request.access
            && access::is_administrator(&self.origin.access, &sender)
            && access::apply(&mut self.origin.access, change).is_some()
        {
            self.grants = access::to_grants(&self.origin.access);
        }
        let kv = |request| to_op(request).map_err(|_| Undecodable::Invalid);
        let operation = match request.change {
            None => return Ok(()),
            Some(V3Change::Alarm(alarm)) => {
                self.change_alarm(&alarm);
                return Ok(());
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
        if self.permits(&sender, &operation) {
            self.store.replay_v3(&operation, &mut self.compacted);
            self.store.limit_v3_history(history_bytes);
        }
        Ok(())
    }

    /// Returns whether neither an alarm nor access control stops an operation.
    fn permits(&self, sender: &Sender, operation: &Operation) -> bool {
        let has_alarm = |kind| self.origin.list_alarmed(kind).next().is_some();
        if has_alarm(CORRUPT) || has_alarm(NOSPACE) && operation.needs_space() {
            return false;
        }
        let rights = access::rights(&self.origin.access, &self.grants, sender);
        match operation {
            Operation::Kv(Op::Txn(txn)) => self.permits_txn(&rights, txn, false),
            Operation::Kv(op) => self.store.permits(&rights, op),
            Operation::Revoke(id) => {
                access::is_administrator(&self.origin.access, sender)
                    || self.store.permits_lease(&rights, Permission::Write, *id)
            }
            Operation::Compact(_)
            | Operation::Grant { .. }
            | Operation::Renew(_)
            | Operation::SetPermission { .. }
            | Operation::Announce { .. }
            | Operation::Maintain => true,
        }
    }

    /// Authorizes a transaction. Patch releases of etcd differ, and the data does not name one. Like the earlier ones, this asks only
    /// for the key of a put and ignores nested reads, so that no acknowledged write is dropped. Like the later ones, it checks nested
    /// writes, which could otherwise change any key.
    fn permits_txn(&self, rights: &Rights<'_>, txn: &Txn, is_nested: bool) -> bool {
        let may_read = |one: &Compare| is_nested || rights.permits(Permission::Read, &one.range);
        let may_run = |op: &Op| match op {
            Op::Range(_) => true,
            Op::Put(put) => rights.permits_key(Permission::Write, &put.key),
            Op::Delete(delete) if is_nested => rights.permits(Permission::Write, &delete.range),
            Op::Delete(_) => self.store.permits(rights, op),
            Op::Txn(nested) => {
                let is_permitted = self.permits_txn(rights, nested, true);
                if !is_permitted {
                    warn!(
                        "a nested transaction in etcd's log writes keys that its user may not write, and is left out"
                    );
                }
                is_permitted
            }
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
