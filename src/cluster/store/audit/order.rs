//! Executes a [`HistoryCommand`]: applies a keys file, undoes a change, or starts or stops
//! recording the changes below a prefix.

use std::sync::Arc;

use oxetcd_base::access::ranges::{KeyRange, Permission};
use oxetcd_base::access::{Author, Principal};
use oxetcd_base::api::Api;
use oxetcd_fleet::history::{
    AppliedChange, ApplyRequest, ByteString, ChangeRefusal, FILE_BYTES_MAX, KeyDiff,
    MESSAGE_BYTES_MAX, SecretKey, TrackedPrefix, WantedKeys,
};

use super::administration::AdminAction;
use super::command::{HistoryCommand, HistoryOperation};
use super::keys::to_path;
use super::log::{PREFIXES_MAX, PrefixOwner};
use super::plan::{check_prefix, refuse};
use super::prefixes::{is_at_or_below, to_shown};
use super::record::{AuditRecord, has_values};
use crate::migrate::{Feature, Rule};
use crate::mvcc::{self, Op, Operation};
use crate::{Alarm, Command, CommandId, Content, Event, Path, Store};

const HOST_BYTES_MAX: usize = 255;

impl Store {
    /// Fails unless the cluster version supports the audit log.
    pub fn check_audit_log(&self) -> Result<(), ChangeRefusal> {
        if !self.accepts(Feature::HistoryCommands) {
            return Err(ChangeRefusal::Unsupported);
        }
        Ok(())
    }

    /// Returns the result of the command with this idempotency token, if it succeeded recently.
    pub fn find_order_result(&self, token: [u64; 2]) -> Option<AppliedChange> {
        let mut results = self.audit.head.results.iter().rev();
        (results.find(|(known, _)| *known == token)).map(|(_, result)| result.clone())
    }

    /// Checks whether the store would accept `command` now, without executing it.
    pub fn check_order(&self, command: &HistoryCommand) -> Result<(), ChangeRefusal> {
        self.plan_order(command).map(drop)
    }

    /// Returns the keyspace that a command affects. For an undo, returns `None` if the change to
    /// undo is unknown or touched no keys.
    pub fn find_changed_keyspace(&self, order: &HistoryOperation) -> Option<Api> {
        match order {
            HistoryOperation::Apply(request) => Some(request.wanted.api),
            HistoryOperation::Undo(request) => {
                let undone = self.audit.find(request.id)?;
                (!undone.keys.is_empty()).then_some(undone.api)
            }
            HistoryOperation::Track(tracked) | HistoryOperation::Untrack(tracked) => {
                Some(tracked.api)
            }
            HistoryOperation::MarkSecret(secret) => Some(secret.api),
        }
    }

    /// Executes a command that applies a keys file, undoes a change, or starts or stops recording
    /// the history of a prefix. Does nothing if the command was already executed or is refused.
    /// After a success, [`Store::find_order_result`] returns the result.
    pub(crate) fn apply_order(
        &mut self,
        command: &HistoryCommand,
        author: Option<&Author>,
        id: Option<CommandId>,
        events: &mut Vec<Arc<Event>>,
    ) {
        if self.find_order_result(command.token).is_some() {
            return;
        }
        let Ok(mut record) = self.plan_order(command) else {
            return;
        };

        let api = record.api;
        let describe = |verb, prefix: &str| AdminAction::new(verb, &api.label(to_shown(prefix)));
        self.write_keys(&mut record, &command.caller, events);

        let mut result = count_keys(&record.keys);
        result.index = self.position_in(api);
        match &command.order {
            HistoryOperation::Apply(request) => {
                let file = record.file.clone();
                let index = result.index;
                let known = self.audit.prefixes_mut(api);
                known.set_owner(&record.prefixes, &PrefixOwner { file, index });
                if request.secret {
                    for prefix in &record.prefixes {
                        known.secret.insert(prefix);
                    }
                }

                let added = self.track_applied_keys(&request.wanted);
                // From cluster version 11 on, only a snapshot needs this record: it leaves out an
                // audit log without any.
                let needs_record = !self.accepts(Feature::WatchedKeys)
                    || !self.audit.is_used() && record.keys.is_empty();
                if needs_record && !added.is_empty() {
                    let action = describe("track", &added.join(", ")).into_routine();
                    self.record_action(action, author, id);
                }
            }
            HistoryOperation::Undo(_) => {}
            HistoryOperation::MarkSecret(SecretKey { key, .. }) => {
                self.audit.prefixes_mut(api).secret.insert(key);

                // An audit log without any record is left out of snapshots.
                if !self.audit.is_used() {
                    self.record_action(describe("mark secret", key).into_routine(), author, id);
                }
            }
            HistoryOperation::Track(TrackedPrefix { prefix, .. }) => {
                let was_excluded = self.audit.watched_mut(api).include(prefix);
                if self.audit.prefixes_mut(api).tracked.insert_prefix(prefix) || was_excluded {
                    result.id = self.record_action(describe("track", prefix), author, id);
                }
            }
            HistoryOperation::Untrack(TrackedPrefix { prefix, .. }) => {
                self.drop_stale_proofs(api);
                if self.untrack_removes_marks(api, prefix) {
                    self.audit.prefixes_mut(api).secret.remove_within(prefix);
                }
                self.audit.untrack(api, prefix);
                result.id = self.record_action(describe("untrack", prefix), author, id);
            }
        }

        if !record.keys.is_empty() {
            record.author = self.resolve_author(author, id);
            result.id = Some(self.append_record(record));
        }
        self.audit.keep_result(command.token, result);
        self.refresh_sites();
    }

    /// Returns whether an untrack of `prefix` removes the marks of secrets. It does so only if it
    /// can mean nothing else, because an opt-out must not reveal the values that it is to protect.
    fn untrack_removes_marks(&self, api: Api, prefix: &str) -> bool {
        if !self.follows(Rule::UntrackOnlyErases) {
            return true;
        }

        let secret = &self.audit.head.prefixes[api as usize].secret;
        let names_mark = secret.find_enclosing(prefix) == Some(prefix);
        let stops_recording = self.audit.tracked(api).clone().remove_within(prefix)
            || self.audit.watched[api as usize].can_exclude(prefix);
        names_mark && !stops_recording && !self.has_erasable_values(api, prefix)
    }

    /// Tracks the prefixes or the single key of an apply. Returns those that were not tracked before.
    fn track_applied_keys(&mut self, wanted: &WantedKeys) -> Vec<String> {
        // The writer of one key must not end an administrator's opt-out.
        let recorded = self.audit.recorded(wanted.api);
        let single_key = (wanted.single_key()).filter(|key| !recorded.excludes(key.as_bytes()));

        let tracked = &mut self.audit.prefixes_mut(wanted.api).tracked;
        let mut added = wanted.prefixes.clone();
        added.retain(|prefix| tracked.insert_prefix(prefix));

        if let Some(key) = single_key
            && tracked.single_keys().len() < PREFIXES_MAX
            && tracked.insert_key(key)
        {
            added.push(key.to_owned());
        }
        added
    }

    /// Applies the key changes that `record` lists. Also fills in `record.since` and
    /// `record.proven_before`.
    pub(super) fn write_keys(
        &mut self,
        record: &mut AuditRecord,
        caller: &Principal,
        events: &mut Vec<Arc<Event>>,
    ) {
        // Note the v2 index or v3 revision just before the change.
        record.since = Some(self.position_in(record.api));
        // Record which old values were written by an authenticated user, so that they still count
        // as authenticated if an undo restores them. Hosts accept hook definitions only from
        // authenticated users.
        record.proven_before = self.list_proven(record);

        match record.api {
            Api::V2 => self.change_tree(record, events),
            Api::V3 => self.change_keyspace(&record.keys),
        }
        self.prove_order(record, caller);
        self.note_applied_assignments(record, caller);
    }

    /// Authorizes and checks a command, and returns the audit record with the key changes that it would make.
    fn plan_order(&self, command: &HistoryCommand) -> Result<AuditRecord, ChangeRefusal> {
        self.check_audit_log()?;

        let caller = &command.caller;
        let record = match &command.order {
            HistoryOperation::Apply(request) => self.plan_apply(caller, request)?,
            HistoryOperation::Undo(request) => self.plan_undo(caller, request)?,
            HistoryOperation::MarkSecret(secret) => self.plan_secret(caller, secret)?,
            HistoryOperation::Track(TrackedPrefix { api, prefix })
            | HistoryOperation::Untrack(TrackedPrefix { api, prefix }) => {
                if !self.is_administrator(caller) {
                    return Err(refuse(prefix, "only root can change its tracking"));
                }
                check_prefix(*api, prefix)?;
                if matches!(command.order, HistoryOperation::Track(_)) {
                    self.check_trackable(*api, prefix)?;
                } else {
                    self.check_untrackable(*api, prefix)?;
                }
                AuditRecord {
                    api: *api,
                    ..AuditRecord::default()
                }
            }
        };

        if record.message.len() > MESSAGE_BYTES_MAX || record.file.len() > FILE_BYTES_MAX {
            return Err(ChangeRefusal::Invalid(format!(
                "a message has at most {MESSAGE_BYTES_MAX} bytes, and the name of a file {FILE_BYTES_MAX}"
            )));
        }
        self.check_space_for(&record)?;
        Ok(record)
    }

    fn plan_apply(
        &self,
        caller: &Principal,
        request: &ApplyRequest,
    ) -> Result<AuditRecord, ChangeRefusal> {
        if request.needs_version_6() && !self.accepts(Feature::SecretAndUndoneApplies) {
            return Err(ChangeRefusal::Invalid(String::from(
                "secret keys and an undo by the cluster need cluster version 6",
            )));
        }

        if let Some(host) = &request.first
            && (!self.accepts(Feature::Sites) || !(1..=HOST_BYTES_MAX).contains(&host.len()))
        {
            return Err(ChangeRefusal::Invalid(format!(
                "choosing the first host needs cluster version 7, and a name of 1 to {HOST_BYTES_MAX} bytes"
            )));
        }

        let wanted = &request.wanted;
        if !wanted.hook_prefixes.is_empty() && !self.accepts(Feature::HookProofs) {
            return Err(ChangeRefusal::NoProofs);
        }

        let planned = self.compare_prefixes(caller, Permission::ReadWrite, wanted)?;
        if (request.expect.as_ref()).is_some_and(|state| *state != planned.state) {
            return Err(ChangeRefusal::Outdated);
        }
        if let Some(after) = request.after {
            // Any apply or undo counts, because the store does not know all hooks. Ordinary writes
            // do not count, because a busy key would then keep every job from starting.
            let mut later = self
                .list_key_records(after)
                .filter(|record| record.api == wanted.api);
            if later.any(|record| record.is_apply() || record.undoes.is_some()) {
                return Err(ChangeRefusal::Contended);
            }
        }
        self.check_tracked_count(wanted.api, &wanted.prefixes)?;

        let mut created_directory = None;
        if let Some(key) = wanted.single_key() {
            if request.secret {
                let reason = "an apply marks only prefixes as secret; mark this key first";
                return Err(refuse(key, reason));
            }
            self.check_single_key_count(wanted.api, key)?;
            created_directory = self.find_missing_directory(wanted.api, key);
        }

        Ok(AuditRecord {
            action: "apply".to_owned(),
            message: request.message.clone(),
            file: wanted.file.clone(),
            api: wanted.api,
            prefixes: wanted.prefixes.clone(),
            keys: planned.keys,
            undo_as: request.undo_on_failure.then(|| caller.clone()),
            first: request.first.clone(),
            created_directory,
            ..AuditRecord::default()
        })
    }

    fn plan_secret(
        &self,
        caller: &Principal,
        secret: &SecretKey,
    ) -> Result<AuditRecord, ChangeRefusal> {
        let &SecretKey { api, ref key } = secret;
        if !self.accepts(Feature::SecretKeys) {
            return Err(ChangeRefusal::Invalid(String::from(
                "marking a key as secret needs cluster version 7",
            )));
        }

        check_prefix(api, key)?;
        if !self
            .rights_in(api, caller)
            .permits_key(Permission::Write, key.as_bytes())
        {
            return Err(ChangeRefusal::Denied(key.clone()));
        }

        // A mark also covers the keys below, whose diffs the writer of one key must not hide.
        if key.is_empty() || self.list_owned(api, key, &mut 0).is_none() {
            return Err(refuse(key, "it has keys below it"));
        }

        let is_full = self.audit.head.prefixes[api as usize].secret.iter().len() >= PREFIXES_MAX;
        if is_full && !self.audit.is_marked(api, key.as_bytes()) {
            return Err(refuse(
                key,
                &format!("at most {PREFIXES_MAX} keys and prefixes can be secret"),
            ));
        }
        Ok(AuditRecord {
            api,
            ..AuditRecord::default()
        })
    }

    fn check_trackable(&self, api: Api, prefix: &str) -> Result<(), ChangeRefusal> {
        // Refuse a prefix that is itself a key and has nothing below it. The call to `list_owned`
        // tests for emptiness: with a limit of 0 keys, it returns `None` as soon as it finds one.
        let mut exclusions = self.audit.watched[api as usize].excluded().iter();
        if self.find_stored(api, prefix.as_bytes()).is_some()
            && !exclusions.any(|excluded| excluded == prefix)
            && self.list_owned(api, prefix, &mut 0).is_some()
        {
            let reason =
                "this is a key, and only the keys below a prefix are tracked; track its parent";
            return Err(refuse(prefix, reason));
        }
        self.check_tracked_count(api, &[prefix.to_owned()])
    }

    fn check_untrackable(&self, api: Api, prefix: &str) -> Result<(), ChangeRefusal> {
        let tracked = self.audit.tracked(api);
        let secret = &self.audit.head.prefixes[api as usize].secret;
        let watched = &self.audit.watched[api as usize];
        if watched.excluded().iter().len() >= PREFIXES_MAX && watched.overlaps(prefix) {
            let reason =
                format!("at most {PREFIXES_MAX} watched keys and prefixes can be untracked");
            return Err(refuse(prefix, &reason));
        }

        let reason = match tracked.prefixes().find_enclosing(prefix) {
            _ if tracked.clone().remove_within(prefix) => return Ok(()),
            // A key outside the tracked prefixes can be marked as secret.
            None if self.accepts(Feature::SecretKeys) && secret.clone().remove_within(prefix) => {
                return Ok(());
            }
            None if watched.overlaps(prefix) || self.has_erasable_values(api, prefix) => {
                return Ok(());
            }
            Some(outer) => format!(
                "it is tracked as a part of {}; untrack that",
                to_shown(outer)
            ),
            None => format!(
                "it is not tracked in {}; see etcdctl history --tracked",
                api.name()
            ),
        };
        Err(refuse(prefix, &reason))
    }

    /// Returns whether a record has a value at or below `prefix`, as a reason to untrack it.
    fn has_erasable_values(&self, api: Api, prefix: &str) -> bool {
        if !self.follows(Rule::UntrackOnlyErases) {
            return false;
        }

        let records = self.list_key_records(0).filter(|record| record.api == api);
        let mut diffs = records.flat_map(|record| record.keys);
        diffs.any(|diff| has_values(&diff) && is_at_or_below(&diff.key, prefix))
    }

    fn check_tracked_count(&self, api: Api, added: &[String]) -> Result<(), ChangeRefusal> {
        let mut tracked = self.audit.tracked(api).prefixes().clone();
        for prefix in added {
            tracked.insert(prefix);
        }

        if tracked.iter().len() > PREFIXES_MAX {
            return Err(ChangeRefusal::Invalid(format!(
                "at most {PREFIXES_MAX} prefixes can be tracked: let root track a common parent, or untrack some, with etcdctl history"
            )));
        }
        Ok(())
    }

    /// Fails if an alarm blocks the change. The quota alarm does not block a v2 change that leaves
    /// the data the same size or smaller.
    pub(super) fn check_space_for(&self, record: &AuditRecord) -> Result<(), ChangeRefusal> {
        let mut before = 0;
        let mut after = 0;
        for diff in &record.keys {
            let size = |value: &ByteString| diff.key.len() + value.len();
            before += diff.before.as_ref().map_or(0, size);
            after += diff.after.as_ref().map_or(0, size);
        }

        let fits = record.api == Api::V2 && after <= before;
        match self.write_stop_ignoring(|alarm| fits && alarm == Alarm::Quota) {
            Some(alarm) if after > 0 => Err(ChangeRefusal::NoSpace(self.explain_alarm(alarm))),
            Some(_) | None => Ok(()),
        }
    }

    /// Writes the v2 keys of a change. Also removes any directory that becomes empty as a result, if
    /// it is below the change's prefixes, or the undone change has created it.
    fn change_tree(&mut self, record: &AuditRecord, events: &mut Vec<Arc<Event>>) {
        let mut execute = |store: &mut Self, command: Command| {
            let result = store.execute(&command, events);
            debug_assert!(result.is_ok(), "the plan has checked {command:?}");
        };
        let remove = |path: &Path| Command::Delete {
            path: path.clone(),
            directory: true,
            recursive: true,
        };

        let mut removed = Vec::new();
        let mut written = Vec::new();
        for diff in &record.keys {
            let path = to_path(&diff.key);
            match &diff.after {
                Some(value) => written.extend(path.map(|path| (path, value))),
                None => removed.extend(path),
            }
        }

        // Remove before writing, because a new directory may take the path of a removed key.
        for path in &removed {
            execute(self, remove(path));
        }
        for (path, value) in written {
            if self.is_directory(&path) {
                execute(self, remove(&path));
            }
            let content = Content::Value(value.0.clone());
            let ttl = None;
            execute(self, Command::Set { path, content, ttl });
        }

        let prefixes = self.find_prefixes(record);
        let may_remove = |directory: &[u8]| {
            let created = record.created_directory.as_deref();
            prefixes.find(directory).is_some()
                || created.is_some_and(|created| is_at_or_below(directory, created))
        };
        for mut path in removed {
            while let Some(parent) = path.parent().filter(|parent| {
                !parent.is_root()
                    && may_remove(parent.text().as_bytes())
                    && self.is_directory(parent)
                    && self.tree.children(parent).next().is_none()
            }) {
                execute(self, remove(&parent));
                path = parent;
            }
        }
    }

    /// Writes the v3 keys of a change as one revision.
    fn change_keyspace(&mut self, keys: &[KeyDiff]) {
        let to_op = |diff: &KeyDiff| match &diff.after {
            Some(value) => Op::Put(mvcc::Put {
                key: diff.key.0.clone(),
                value: value.0.clone(),
                ..mvcc::Put::default()
            }),
            None => Op::Delete(mvcc::Delete {
                range: KeyRange::single(diff.key.0.clone()),
                prev_kv: false,
            }),
        };

        let result = self.execute_v3(&Operation::Kv(Op::Txn(mvcc::Txn {
            success: keys.iter().map(to_op).collect(),
            ..mvcc::Txn::default()
        })));
        debug_assert!(result.is_ok(), "the plan has checked the alarms");
    }
}

fn count_keys(keys: &[KeyDiff]) -> AppliedChange {
    let mut counts = AppliedChange::default();
    for diff in keys {
        match (&diff.before, &diff.after) {
            (None, _) => counts.added += 1,
            (_, None) => counts.removed += 1,
            (Some(_), Some(_)) => counts.changed += 1,
        }
    }
    counts
}
