//! Computes the diff of an undo. All checks happen here, so that writing the keys cannot fail halfway.

use std::collections::BTreeSet;

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::Permission;
use oxetcd_base::api::Api;
use oxetcd_fleet::change_details::{OmissionCause, Omissions};
use oxetcd_fleet::history::{APPLY_KEYS_MAX, ByteString, ChangeRefusal, KeyDiff, UndoRequest};

use super::keys::{StoredKey, compare};
use super::plan::{COMPARED_MAX, list_removed};
use super::prefixes::to_shown;
use super::record::{AuditRecord, RecordClass, has_values};
use crate::Store;
use crate::migrate::Rule;

/// Maximum number of keys listed in the error of a refused undo.
const NAMED_MAX: usize = 20;

/// Maximum number of keys in a change that can be undone.
const UNDONE_KEYS_MAX: usize = COMPARED_MAX + APPLY_KEYS_MAX;

/// The keys of a change, sorted by what its undo can do with them.
#[derive(Default)]
struct Inversion {
    /// The writes that restore the earlier values.
    writes: Vec<KeyDiff>,
    /// The keys that have another value than the change has given them.
    changed: Vec<KeyDiff>,
    /// The keys whose values the history lacks.
    lost: Vec<ByteString>,
}

impl Store {
    /// Plans the undo of a change. Returns the undo's audit record, which lists the writes that
    /// restore the previous values.
    pub(super) fn plan_undo(
        &self,
        caller: &Principal,
        request: &UndoRequest,
    ) -> Result<AuditRecord, ChangeRefusal> {
        let id = request.id;
        let undone = self.find_undoable(caller, request)?;
        let api = undone.api;

        // A key that was written again after its removal would have its present value even without
        // that removal. So it stays, and does not keep the other keys from coming back.
        let is_removal = undone.keys.iter().all(|diff| diff.after.is_none());
        let mut inversion = self.invert(api, undone.keys);
        let skips_changed =
            is_removal && !inversion.writes.is_empty() && self.follows(Rule::UndoNamesOmissions);

        if !inversion.changed.is_empty() && !skips_changed {
            let named = inversion.changed.iter().take(NAMED_MAX);
            return Err(ChangeRefusal::ChangedSince {
                id,
                keys: named.map(|diff| diff.key.to_text().into_owned()).collect(),
                count: inversion.changed.len(),
            });
        }
        if api == Api::V2 {
            let written = inversion.writes.iter().filter(|diff| diff.after.is_some());
            let written = written.filter_map(|diff| std::str::from_utf8(&diff.key).ok());
            self.check_tree(&written.collect(), &inversion.writes)?;
        }

        // The omissions of an undo are those of the change before it, and no concern of its own undo.
        let mut omissions = match undone.undoes {
            Some(_) => Omissions::default(),
            None => undone.omissions,
        };
        inversion.changed.retain(|diff| {
            let current = self.find_stored(api, &diff.key);
            current.is_none_or(|stored| stored.is_temporary || Some(stored.value) != diff.before)
        });
        let written_again = inversion.changed.into_iter().map(|diff| diff.key);
        omissions.extend(written_again, OmissionCause::WrittenAgain);
        omissions.extend(inversion.lost, OmissionCause::ValueNotKept);

        let record = AuditRecord {
            action: "undo".to_owned(),
            message: request.message.clone(),
            api,
            undoes: Some(id),
            prefixes: undone.prefixes,
            created_directory: undone.created_directory,
            keys: inversion.writes,
            omissions,
            ..AuditRecord::default()
        };
        match self.find_emptied(&record) {
            Some(prefix) if !request.force => Err(ChangeRefusal::WouldEmpty(prefix)),
            Some(_) | None => Ok(record),
        }
    }

    fn invert(&self, api: Api, diffs: Vec<KeyDiff>) -> Inversion {
        let mut inversion = Inversion::default();

        for diff in diffs {
            if !has_values(&diff) {
                inversion.lost.push(diff.key);
                continue;
            }

            let current = self.find_stored(api, &diff.key);
            // Neither the expiry of a key nor a further expiring value is a change to undo first.
            let is_still_fact = diff.is_temporary
                && current.as_ref().is_none_or(|stored| stored.is_temporary)
                && self.follows(Rule::UndoNamesOmissions);
            if current.as_ref().map(|stored| &stored.value) != diff.after.as_ref() && !is_still_fact
            {
                inversion.changed.push(diff);
                continue;
            }

            let restored = diff.before.as_ref().map(StoredKey::from_value);
            match compare(diff.key.clone(), current, restored) {
                Some(inverse) => inversion.writes.push(KeyDiff {
                    is_restricted: diff.is_restricted,
                    ..inverse
                }),
                // The undo would remove this key, but the key has since gained a TTL or a
                // lease, so `compare` ignores it. Report that as a conflict.
                None if diff.before.is_none() => inversion.changed.push(diff),
                // The original change kept this hook definition's value, and only marked it as
                // written by an authenticated user. Include the key, so that the undo removes
                // that mark.
                None if diff.is_rewrite() => inversion.writes.push(diff),
                None => {}
            }
        }
        inversion
    }

    fn find_undoable(
        &self,
        caller: &Principal,
        request: &UndoRequest,
    ) -> Result<AuditRecord, ChangeRefusal> {
        let id = request.id;
        let record = self.audit.find(id).ok_or(ChangeRefusal::Unknown(id))?;
        let cannot = |why: &str| ChangeRefusal::Invalid(format!("cannot undo change {id}: {why}"));
        let rights = self.rights_in(record.api, caller);
        let keys = || record.keys.iter().map(|diff| &diff.key);

        let can_restore_part = self.follows(Rule::UndoNamesOmissions)
            && !record.is_truncated
            && record.keys.iter().any(has_values);

        if record.class != RecordClass::Keys && self.is_administrator(caller) {
            Err(cannot(
                "it is administration, and only changes of keys can be undone",
            ))
        } else if !keys().any(|key| rights.permits_key(Permission::Read, key)) {
            Err(ChangeRefusal::Unknown(id))
        } else if !keys().all(|key| rights.permits_key(Permission::ReadWrite, key)) {
            Err(ChangeRefusal::UndoDenied(id))
        } else if !record.subject.is_empty() {
            Err(cannot(
                "it gave a directory a TTL, which cannot be taken back; undo the expiry instead, which etcdctl updatedir --ttl 1 brings forward",
            ))
        } else if record.is_partial() && !(can_restore_part && request.force) {
            Err(cannot(&describe_lost_values(&record, can_restore_part)))
        } else if record.keys.len() > UNDONE_KEYS_MAX {
            Err(cannot(
                "it has too many keys for one step; etcdctl history --show prints their values",
            ))
        } else {
            Ok(record)
        }
    }

    /// Returns a prefix whose keys would all be removed by the change in `record`, if there is one.
    fn find_emptied(&self, record: &AuditRecord) -> Option<String> {
        let prefixes = self.find_prefixes(record);
        let removed = list_removed(&record.keys);

        let mut shrunk: BTreeSet<_> = removed
            .iter()
            .filter_map(|key| prefixes.find(key))
            .collect();
        let written = record.keys.iter().filter(|diff| diff.after.is_some());
        for prefix in written.filter_map(|diff| prefixes.find(&diff.key)) {
            shrunk.remove(prefix);
        }
        // A site without secrets is ordinary.
        shrunk.retain(|prefix| !self.is_secrets_prefix(record.api, prefix));

        let mut budget = COMPARED_MAX;
        let emptied = shrunk.into_iter().find(|prefix| {
            let owned = self.list_owned(record.api, prefix, &mut budget);
            owned.is_some_and(|owned| owned.iter().all(|(key, _)| removed.contains(&key[..])))
        });
        emptied.map(|prefix| to_shown(prefix).to_owned())
    }
}

impl AuditRecord {
    /// Returns whether an undo can restore every permanent key of this write.
    pub(super) fn can_be_undone_whole(&self) -> bool {
        let mut omissions = self.omissions.keys.iter();
        let lacks_values = omissions.any(|omission| omission.cause == OmissionCause::ValueNotKept);
        !lacks_values && !self.is_partial() && self.keys.len() <= UNDONE_KEYS_MAX
    }
}

/// Names the keys of a partial record whose values are missing.
fn describe_lost_values(record: &AuditRecord, can_restore_part: bool) -> String {
    let mut lost = record.keys.iter().filter(|diff| !has_values(diff));
    let named = lost.by_ref().take(NAMED_MAX);
    let mut names = Vec::from_iter(named.map(|diff| diff.key.to_text()));
    if lost.next().is_some() || record.is_truncated {
        names.push("further keys".into());
    }

    let mut text = format!(
        "the history lacks the values of {}, because they were too large or have been erased",
        names.join(", ")
    );
    if can_restore_part {
        text += "; --force restores the other keys";
    }
    text
}
