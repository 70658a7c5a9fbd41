//! Records ordinary writes (not `apply` or `undo`) in the audit log, if they change a permanent key
//! that is tracked or watched.
//!
//! From cluster version 11 on, such a write is recorded whole, with its other keys, so that an undo
//! takes all of it back. The record names what it cannot hold.

use std::collections::BTreeSet;
use std::sync::Arc;

use oxetcd_base::access::Author;
use oxetcd_base::api::Api;
use oxetcd_fleet::change_details::{OmissionCause, Omissions};
use oxetcd_fleet::history::{APPLY_KEYS_MAX, ByteString, KeyDiff};

use super::keys::{StoredKey, compare};
use super::proofs::{Authorship, WrittenKey};
use super::record::{AuditRecord, RECORD_BYTES_MAX, weigh};
use crate::migrate::Rule;
use crate::mvcc::{self, Op, Operation, Reply};
use crate::tree::reserved;
use crate::{Code, Command, CommandId, Error, Event, Outcome, Path, Stamped, Store};

/// The size up to which a record takes values. The rest of it is for the names of further keys.
const VALUES_BYTES_MAX: usize = RECORD_BYTES_MAX / 4 * 3;

impl Store {
    /// Applies a v2 command, and records its changes in the audit log. Used for commands that may
    /// change an audited key.
    #[inline(never)]
    pub(crate) fn apply_tracked_command(
        &mut self,
        entry: &Stamped,
        author: Option<&Author>,
        events: &mut Vec<Arc<Event>>,
    ) -> Result<Option<Outcome>, Error> {
        let command = &entry.command;
        if author.is_none() && matches!(command, Command::Checked { .. }) {
            return Err(self.rules_changed_error());
        }

        let is_noted = self.find_note(author).is_some();
        let saved = self.save_if_guarded(author);

        // Save the old state, so that the audit record can show what changed.
        let old_node = command.path().and_then(|path| self.tree.get(path)).cloned();
        let is_single =
            command.path().is_some() && !old_node.as_ref().is_some_and(|node| node.is_directory());
        // Clone the tree only if several keys can change. The tree is copy-on-write, so holding a
        // clone forces the write to copy parts of it.
        let earlier = (!is_single).then(|| self.tree.nodes().clone());
        let created_directory = match command.path() {
            Some(path) if old_node.is_none() && self.follows(Rule::WritesAreRecordedWhole) => {
                self.find_missing_directory(Api::V2, path.text())
            }
            Some(_) | None => None,
        };
        let first = events.len();
        let since = self.index;
        let outcome = self.apply_command(command, events)?;

        let was_permanent_directory = old_node
            .as_ref()
            .is_some_and(|node| node.is_directory() && node.deadline.is_none());
        if was_permanent_directory
            && let Some(directory) = command.path()
            && self
                .tree
                .get(directory)
                .is_some_and(|node| node.deadline.is_some())
        {
            let record = self.describe_directory_ttl(directory, is_noted);
            self.append_write(record, since, author, entry.id);
            return Ok(outcome);
        }

        let changed = events[first..].iter();
        let changed = changed.flat_map(|event| event.removed.iter().chain([&event.node.path]));
        let records_departures = !self.follows(Rule::DeparturesAreRoutine);
        // Add the command's path too, because changing only a TTL produces no event.
        let mut paths: Vec<&Path> = (changed.chain(command.path()))
            .filter(|path| {
                !reserved::is_internal(path) || records_departures && reserved::is_departure(path)
            })
            .collect();
        self.select_keys(Api::V2, &mut paths, is_noted, |path| path.text().as_bytes());

        let is_expiry = matches!(command, Command::Expire);
        let names_omissions = !is_expiry && self.follows(Rule::UndoNamesOmissions);
        let nodes = self.tree.nodes().clone();
        let old_nodes = earlier.as_ref().unwrap_or(&nodes);
        let had_expiring_directory = |path: &Path| {
            let mut ancestors = path.ancestors_and_self();
            ancestors.any(|ancestor| {
                old_nodes
                    .get(&ancestor)
                    .is_some_and(|node| node.deadline.is_some())
            })
        };

        let written = paths.iter().map(|&path| {
            let before = (earlier.as_ref()).map_or(old_node.as_ref(), |nodes| nodes.get(path));
            let [mut before, after] =
                [before, nodes.get(path)].map(|node| node.and_then(StoredKey::from_node));

            // An undo would bring a removed key back without the TTL of its directory.
            if let Some(old) = &mut before
                && after.is_none()
                && names_omissions
            {
                old.is_temporary |= had_expiring_directory(path);
            }
            WrittenKey {
                key: path.text().into(),
                before,
                after,
            }
        });

        let action = if is_expiry {
            AuditRecord::EXPIRY
        } else {
            "write"
        };
        let mut record =
            self.settle_write(Api::V2, action, written, find_authorship(command), is_noted);
        record.created_directory = created_directory;

        if let Some(nodes) = &earlier
            && names_omissions
        {
            let is_removed_directory = |path: &Path| {
                nodes.get(path).is_some_and(|node| node.is_directory()) && !self.contains(path)
            };
            let empty = list_leaves(&paths).filter(|path| is_removed_directory(path));
            let names = empty.map(|path| path.text().into());
            (record.omissions).extend(names, OmissionCause::EmptyDirectory);
        }

        if let Some(saved) = saved
            && !record.can_be_undone_whole()
        {
            *self = saved;
            events.truncate(first);
            return Err(Error {
                code: Code::InvalidField,
                cause: mvcc::Error::NotUndoable.to_string(),
                index: self.index,
            });
        }
        self.append_write(record, since, author, entry.id);
        Ok(outcome)
    }

    /// Builds the audit record for setting a TTL on `directory`. The record lists the keys that
    /// will expire with the directory, if the audit log records them.
    ///
    /// The record is made now rather than at expiry, so that it can name the user who set the TTL.
    fn describe_directory_ttl(&self, directory: &Path, is_noted: bool) -> AuditRecord {
        let recorded = self.audit.recorded(Api::V2);
        let below = self.tree.below(directory);
        let mut diffs = below.iter().filter_map(|path| {
            // A note on a directory overrides no opt-out below it.
            let key = path.text().as_bytes();
            if !recorded.contains(key) && (!is_noted || recorded.excludes(key)) {
                return None;
            }

            let before = StoredKey::from_node(self.tree.get(path)?)?;
            let after = StoredKey {
                is_temporary: true,
                ..before.clone()
            };
            let mut diff = compare(path.text().into(), Some(before), Some(after))?;
            diff.is_restricted = !is_noted && !recorded.tracked.contains(&diff.key);
            Some(diff)
        });

        AuditRecord {
            subject: directory.text().to_owned(),
            ..collect_record(Api::V2, "directory ttl", &mut diffs)
        }
    }

    /// Executes a v3 operation that may change audited keys, and records those changes in the audit
    /// log.
    #[inline(never)]
    pub(crate) fn execute_tracked_operation(
        &mut self,
        operation: &Operation,
        author: Option<&Author>,
        id: Option<CommandId>,
    ) -> Result<Reply, mvcc::Error> {
        if author.is_none() {
            return Err(mvcc::Error::PermissionDenied);
        }

        let is_noted = self.find_note(author).is_some();
        let saved = self.save_if_guarded(author);
        let earlier = self.keyspace().revision();
        let reply = self.execute_v3(operation)?;

        let keyspace = self.keyspace().clone();
        let changed = keyspace.list_changes_from(earlier + 1);
        let mut keys = Vec::from_iter(changed.map(|version| version.key()));
        self.select_keys(Api::V3, &mut keys, is_noted, |key| key);

        let written = keys.iter().map(|&key| {
            let [before, after] = [earlier, earlier + 1]
                .map(|revision| keyspace.find_at(key, revision).map(StoredKey::from_version));
            WrittenKey {
                key: ByteString(key.clone()),
                before,
                after,
            }
        });

        let authorship = if matches!(operation, Operation::Kv(Op::Put(put)) if !put.ignore_value) {
            Authorship::AllValues
        } else {
            Authorship::ChangedValues
        };
        let record = self.settle_write(Api::V3, "write", written, authorship, is_noted);
        if let Some(saved) = saved
            && !record.can_be_undone_whole()
        {
            *self = saved;
            return Err(mvcc::Error::NotUndoable);
        }
        self.append_write(record, earlier.unsigned_abs(), author, id);
        Ok(reply)
    }

    /// Reduces the keys that a write has touched to those that belong in its record, and sorts them.
    fn select_keys<K: ?Sized>(
        &self,
        api: Api,
        keys: &mut Vec<&K>,
        is_noted: bool,
        name: impl Fn(&K) -> &[u8],
    ) {
        let recorded = self.audit.recorded(api);
        let is_recorded = |key: &&K| is_noted || recorded.contains(name(key));
        if !(self.follows(Rule::WritesAreRecordedWhole) && keys.iter().any(is_recorded)) {
            keys.retain(is_recorded);
        }

        keys.sort_by(|left, right| name(left).cmp(name(right)));
        keys.dedup_by(|left, right| name(left) == name(right));
    }

    /// Returns an audit record of the keys in `written` that changed. Also notes in the store which
    /// values came from an authenticated user.
    ///
    /// It makes several passes instead of a list, because one write can remove all keys of the store.
    fn settle_write(
        &mut self,
        api: Api,
        action: &str,
        written: impl Iterator<Item = WrittenKey> + Clone,
        authorship: Authorship,
        is_noted: bool,
    ) -> AuditRecord {
        let names_expiring =
            self.follows(Rule::UndoNamesOmissions) && action != AuditRecord::EXPIRY;
        let mut proven_before = BTreeSet::new();
        let mut omissions = Omissions::default();
        let mut has_assignments = false;
        for key in written.clone() {
            // Record authorship, because hosts run a hook that is defined in a key only if its author
            // was authenticated.
            if self.prove_write(api, &key, authorship) {
                proven_before.insert(key.key.clone());
            }
            has_assignments |= self.doubt_assignments(api, &key.key);
            if names_expiring && key.is_expiring_removal() {
                omissions.extend([key.key], OmissionCause::Expiring);
            }
        }
        if has_assignments {
            self.refresh_sites();
        }

        let diffs = written
            .filter(|key| !key.is_expiring_removal())
            .filter_map(|WrittenKey { key, before, after }| compare(key, before, after));
        let record = self.sort_out(api, action, diffs, is_noted, &mut omissions);
        AuditRecord {
            proven_before,
            omissions,
            ..record
        }
    }

    /// Builds the record of a write. Adds the diffs that it must not or cannot hold to `omissions`.
    /// Restricts the values that nobody has asked to record. A note asks that for all keys of its write.
    fn sort_out(
        &self,
        api: Api,
        action: &str,
        diffs: impl Iterator<Item = KeyDiff> + Clone,
        is_noted: bool,
        omissions: &mut Omissions,
    ) -> AuditRecord {
        let recorded = self.audit.recorded(api);
        let (mut count, mut bytes) = (0, 0);
        let mut is_wanted = is_noted;
        // A note overrides an opt-out only if it can mean no other key, unlike that of a recursive removal.
        let mut overrides_opt_out = is_noted;
        for diff in diffs.clone() {
            count += 1;
            bytes += weigh(&diff);
            is_wanted = is_wanted || recorded.contains(&diff.key);
            overrides_opt_out = overrides_opt_out && recorded.excludes(&diff.key);
        }
        if !is_wanted {
            return collect_record(api, action, &mut std::iter::empty());
        }

        // The other keys must not displace the recorded ones, or make the change too large for an undo.
        let is_too_large = count > APPLY_KEYS_MAX || bytes > VALUES_BYTES_MAX;
        let mut kept = diffs.filter_map(|mut diff| {
            let is_left_out = !overrides_opt_out && recorded.excludes(&diff.key)
                || is_too_large && !recorded.contains(&diff.key);
            if is_left_out {
                omissions.extend([diff.key], OmissionCause::ValueNotKept);
                return None;
            }

            diff.is_restricted = !is_noted && !recorded.tracked.contains(&diff.key);
            Some(diff)
        });
        let record = collect_record(api, action, &mut kept);
        // Visit the diffs beyond a full record too, to count the omissions among them.
        kept.for_each(drop);
        record
    }

    fn append_write(
        &mut self,
        mut record: AuditRecord,
        since: u64,
        author: Option<&Author>,
        id: Option<CommandId>,
    ) {
        if !record.keys.is_empty() {
            if let Some(note) = self.find_note(author) {
                record.add_note(note);
            }
            let author = self.resolve_author(author, id);
            self.append_record(AuditRecord {
                author,
                since: Some(since),
                ..record
            });
        }
    }
}

/// Lists those of `paths` that are the parent of no other.
fn list_leaves<'a>(paths: &[&'a Path]) -> impl Iterator<Item = &'a Path> {
    let parents = paths.iter().filter_map(|path| path.text().rsplit_once('/'));
    let parents = BTreeSet::from_iter(parents.map(|(parent, _)| parent));
    let leaves = paths.iter().copied();
    leaves.filter(move |path| !parents.contains(path.text()))
}

fn find_authorship(command: &Command) -> Authorship {
    let Command::Checked { command, .. } = command else {
        return Authorship::None;
    };

    let write = if let Command::Once { command, .. } = &**command {
        command
    } else {
        command
    };
    if matches!(
        **write,
        Command::Set { .. } | Command::CompareAndSwap { .. }
    ) {
        Authorship::AllValues
    } else {
        Authorship::ChangedValues
    }
}

/// Builds an audit record from `diffs`. When the record nears [`RECORD_BYTES_MAX`], keys are listed
/// without their values. At that limit, the remaining keys are dropped.
fn collect_record(api: Api, action: &str, diffs: &mut dyn Iterator<Item = KeyDiff>) -> AuditRecord {
    let mut record = AuditRecord {
        api,
        action: action.to_owned(),
        ..AuditRecord::default()
    };

    let mut bytes = 0;
    for mut diff in diffs {
        if bytes + weigh(&diff) > VALUES_BYTES_MAX {
            diff.before = None;
            diff.after = None;
        }
        bytes += weigh(&diff);
        if bytes > RECORD_BYTES_MAX {
            record.is_truncated = true;
            break;
        }
        record.keys.push(diff);
    }
    record
}
