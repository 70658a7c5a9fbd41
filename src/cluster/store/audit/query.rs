//! Reads audit records, either filtered by a caller's permissions or summarized for the leader's
//! log output.

use jiff::Timestamp;

use oxetcd_base::access::ranges::Permission;
use oxetcd_base::access::{Author, Principal};
use oxetcd_base::api::Api;
use oxetcd_fleet::change_details::{Omissions, WatchedKey};
use oxetcd_fleet::history::{
    HistoryEntry, HistoryPage, HistoryQuery, TrackedKey, TrackedPrefix, WantedKeys,
};
use oxetcd_fleet::rollout::Restart;
use oxetcd_fleet::rollout::history::KeyChange;

use super::changes::to_change;
use super::codec::decode_record;
use super::keys::KeyRights;
use super::prefixes::{is_at_or_below, to_shown};
use super::record::{AuditRecord, RecordClass, has_values};
use crate::{Path, Store};

const DEFAULT_LIMIT: usize = 100;

/// The maximum number of keys listed when an audit record is shown without values.
const NAMED_MAX: usize = 10;

/// A summary of an audit record, without values, for the leader's log output.
pub struct LoggedChange {
    pub id: u64,
    pub author: Author,
    pub action: String,
    /// The target of an administrative action, or the first few keys of a key change.
    pub subject: String,
    pub message: String,
}

impl Store {
    /// Returns the audit records that match `query`, omitting the keys that the caller is not
    /// allowed to read now. Takes time linear in the size of the whole history.
    ///
    /// `hides_v2` means that the v2 API is disabled for this request.
    pub fn read_history(
        &self,
        caller: &Principal,
        query: &HistoryQuery,
        hides_v2: bool,
    ) -> HistoryPage {
        let is_root = self.is_administrator(caller);
        let apis = [Api::V2, Api::V3];
        let rights = apis.map(|api| {
            if query.api.is_some_and(|only| only != api) {
                return KeyRights::Nothing;
            }
            self.find_history_rights(api, caller, hides_v2)
        });

        let key = query.key.as_deref().map(|key| key.trim_end_matches('/'));
        // Normalize the key for v2, so that the leading slash is optional, as in other commands.
        let path = key.map(Path::clean);
        let keys = [path.as_deref().map(|path| path.trim_end_matches('/')), key];
        let shows_administration = is_root && key.is_none() && query.api.is_none();

        let mut visible = (self.audit.list_after(0).into_iter().rev())
            .filter(|(id, _)| query.id.is_none_or(|only| *id == only))
            .filter(|(id, _)| query.before.is_none_or(|before| *id < before))
            .filter_map(|(_, encoded)| decode_record(encoded).ok())
            .filter(|record| query.max_index.is_none_or(|max| record.index <= max))
            .filter_map(|record| {
                if record.class != RecordClass::Keys {
                    return shows_administration.then_some(record);
                }
                let api = record.api as usize;
                redact(record, &rights[api], keys[api])
            });
        let selected = visible.by_ref().take(query.limit.unwrap_or(DEFAULT_LIMIT));
        let changes: Vec<HistoryEntry> = selected
            .map(|record| self.describe_record(record, query))
            .collect();

        // A record's keys are sorted, so a truncated record lacks only keys after its last one.
        let newest = changes.first().map_or(0, |change| change.id);
        let may_be_truncated = key.is_some()
            && query.limit != Some(0)
            && self.list_key_records(newest).any(|record| {
                let api = record.api as usize;
                let is_selected = !matches!(rights[api], KeyRights::Nothing)
                    && query.max_index.is_none_or(|max| record.index <= max);
                let ends_early = record
                    .keys
                    .last()
                    .zip(keys[api])
                    .is_some_and(|(last, key)| *last.key < *format!("{key}/").as_bytes());
                record.is_truncated && is_selected && ends_early
            });

        // Changes that followed a retained one may have been evicted.
        let precedes_gap = changes.first().is_some_and(|change| {
            change.id <= self.audit.last_retained && query.max_index != Some(change.index)
        });
        let may_omit_newer = may_be_truncated || key.is_some() && precedes_gap;

        let mut tracked = Vec::new();
        let mut tracked_keys = Vec::new();
        for (api, rights) in apis.into_iter().zip(&rights) {
            let may_list = |prefix: &str| rights.permits_prefix(Permission::Read, prefix);
            let key = keys[api as usize].filter(|key| {
                may_list(key) || rights.permits_key(Permission::Read, key.as_bytes())
            });
            let prefixes = self.audit.tracked(api).prefixes();
            let enclosing = key.and_then(|key| prefixes.find_enclosing(key));
            let shown = prefixes
                .iter()
                .filter(|prefix| may_list(prefix) || enclosing == Some(*prefix));
            tracked.extend(shown.map(|prefix| TrackedPrefix {
                api,
                prefix: to_shown(prefix).to_owned(),
            }));

            let single_keys = self.audit.tracked(api).single_keys();
            let readable = single_keys.filter(|key| rights.permits_key(Permission::Read, key));
            tracked_keys.extend(readable.map(|key| TrackedKey {
                api,
                key: String::from_utf8_lossy(key).into_owned(),
            }));
        }

        let (watched, excluded) = self.list_watched(&rights, keys);

        let mut is_secret = None;
        if let Some(api) = query.api
            && let Some(key) = keys[api as usize].map(str::as_bytes)
            && rights[api as usize].permits_key(Permission::Read, key)
        {
            is_secret = Some(self.audit.is_marked(api, key));
        }

        let mut secret_below = Vec::new();
        if let Some(api) = query.api
            && let Some(key) = keys[api as usize]
        {
            secret_below = self.list_secrets_below(api, key, &rights[api as usize]);
        }

        HistoryPage {
            is_secret,
            secret_below,
            changes,
            more: visible.next().is_some(),
            may_omit_newer,
            tracked,
            tracked_keys,
            watched,
            excluded,
            caller: String::new(),
        }
    }

    /// Lists the watched keys and the exclusions that include the queried key. Without one, lists
    /// all that the caller may read. Both arguments are indexed by [`Api`].
    fn list_watched(
        &self,
        rights: &[KeyRights<'_>; 2],
        keys: [Option<&str>; 2],
    ) -> (Vec<WatchedKey>, Vec<TrackedPrefix>) {
        let mut watched = Vec::new();
        let mut excluded = Vec::new();
        for (api, rights) in [Api::V2, Api::V3].into_iter().zip(rights) {
            let is_shown = |root: &str, is_recursive: bool| {
                let root = root.trim_end_matches('/');
                let Some(key) = keys[api as usize] else {
                    return rights.permits_key(Permission::Read, root.as_bytes())
                        || rights.permits_prefix(Permission::Read, root);
                };
                (key == root || is_recursive && is_at_or_below(key.as_bytes(), root))
                    && rights.permits_key(Permission::Read, key.as_bytes())
            };

            let stored = &self.audit.watched[api as usize];
            let shown = stored.iter().filter(|(key, below)| is_shown(key, *below));
            watched.extend(shown.map(|(key, recursive)| WatchedKey {
                api,
                key: key.to_owned(),
                recursive,
            }));

            let shown = stored.excluded().iter().filter(|root| is_shown(root, true));
            excluded.extend(shown.map(|prefix| TrackedPrefix {
                api,
                prefix: to_shown(prefix).to_owned(),
            }));
        }
        (watched, excluded)
    }

    /// Lists all changes of keys, newest first. Each comes with the result of `describe` for its
    /// entry, if the caller may read that. The entries have no values or outcomes.
    pub fn describe_changes<T>(
        &self,
        caller: &Principal,
        hides_v2: bool,
        describe: impl Fn(&KeyChange, &HistoryEntry) -> T,
    ) -> Vec<(KeyChange, Option<T>)> {
        let rights = [Api::V2, Api::V3].map(|api| self.find_history_rights(api, caller, hides_v2));

        let mut changes = Vec::new();
        for record in self.list_key_records(0) {
            let change = to_change(&record);
            let readable = redact(record, &rights[change.api as usize], None);
            let description = readable.map(|record| describe(&change, &to_entry(record, false)));
            changes.push((change, description));
        }
        changes
    }

    fn find_history_rights<'a>(
        &'a self,
        api: Api,
        caller: &'a Principal,
        hides_v2: bool,
    ) -> KeyRights<'a> {
        // Never hide v2 keys from root, who can read them in a backup anyway.
        if hides_v2 && api == Api::V2 && !self.is_administrator(caller) {
            return KeyRights::Nothing;
        }
        self.rights_in(api, caller)
    }

    /// Lists all secret keys and prefixes, without a trailing slash.
    pub fn list_secret_marks(&self, api: Api) -> Vec<String> {
        let marks = self.audit.head.prefixes[api as usize].secret.iter();
        marks.map(str::to_owned).collect()
    }

    fn list_secrets_below(&self, api: Api, key: &str, rights: &KeyRights<'_>) -> Vec<String> {
        let marks = self.audit.head.prefixes[api as usize].secret.iter();
        let listed = marks.filter(|mark| {
            is_at_or_below(mark.as_bytes(), key)
                && (rights.permits_key(Permission::Read, mark.as_bytes())
                    || rights.permits_prefix(Permission::Read, mark))
        });
        listed.map(str::to_owned).collect()
    }

    /// Converts a record to a history entry with its rollout outcome. Omits secret values unless the query asks for them.
    fn describe_record(&self, mut record: AuditRecord, query: &HistoryQuery) -> HistoryEntry {
        let is_secret = self.has_secret(record.api, &record.keys);
        let decided = self.records.state().changes.get(&record.id);
        let outcome = if record.action == Restart::ACTION {
            self.find_restart(&record.message)
                .map(|restart| restart.outcome.clone())
        } else {
            decided.map(|change| change.outcome.clone())
        };

        // Leave the event hooks out of a plain list, because a change has a result for each host.
        let mut events = Vec::new();
        if query.values || query.id.is_some() {
            events = std::mem::take(&mut record.events);
        }

        let mut entry = HistoryEntry {
            is_secret,
            outcome,
            events,
            undone_by: decided.and_then(|change| change.undone_by),
            ..to_entry(record, query.values)
        };

        if is_secret && !query.secrets {
            entry.has_values = false;
            for diff in &mut entry.keys {
                diff.before = None;
                diff.after = None;
            }
        }
        entry
    }

    /// Returns the audit records whose IDs are greater than `after`, oldest first. Leaves out the
    /// ordinary writes that nobody has asked to record, because a busy key would flood the journal.
    pub fn list_changes_after(&self, after: u64) -> Vec<LoggedChange> {
        let records = self.audit.list_after(after).into_iter();
        let records = records.filter_map(|(_, encoded)| decode_record(encoded).ok());
        let is_requested = |record: &AuditRecord| {
            let mut diffs = record.keys.iter();
            record.keys.is_empty() || record.is_whole() || diffs.any(|diff| !diff.is_restricted)
        };
        records.filter(is_requested).map(to_logged).collect()
    }
}

/// Filters a record's keys down to those that the caller may read and that are at or below `key`.
/// Returns `None` if no key remains. A diff stays restricted unless the caller may write its key.
fn redact(
    mut record: AuditRecord,
    rights: &KeyRights<'_>,
    key: Option<&str>,
) -> Option<AuditRecord> {
    let count = record.keys.len();
    (record.keys).retain(|diff| rights.permits_key(Permission::Read, &diff.key));
    if record.keys.len() < count {
        record.message.clear();
        record.file.clear();
    }

    (record.keys).retain(|diff| key.is_none_or(|key| is_at_or_below(&diff.key, key)));
    for diff in record.keys.iter_mut().filter(|diff| diff.is_restricted) {
        diff.is_restricted = !rights.permits_key(Permission::Write, &diff.key);
    }

    let Omissions { keys, more } = &mut record.omissions;
    let unreadable = keys.extract_if(.., |omitted| {
        !rights.permits_key(Permission::Read, &omitted.key)
    });
    *more = more.saturating_add(unreadable.count());
    (!record.keys.is_empty()).then_some(record)
}

fn to_entry(mut record: AuditRecord, with_values: bool) -> HistoryEntry {
    let key_count = record.keys.len();
    let is_partial = record.is_partial();

    if !with_values {
        record.keys.truncate(NAMED_MAX);
    }
    for diff in &mut record.keys {
        if diff.is_restricted || !with_values {
            diff.before = None;
            diff.after = None;
        }
    }
    record.keys.shrink_to_fit();

    let non_empty = |text: String| (!text.is_empty()).then_some(text);
    let time = Timestamp::from_second(record.author.time.cast_signed()).unwrap_or_default();
    HistoryEntry {
        id: record.id,
        time: time.to_string(),
        by: record.author.by,
        claim: non_empty(record.author.claim),
        action: record.action,
        subject: non_empty(record.subject),
        message: non_empty(record.message),
        file: non_empty(record.file).filter(|file| file != WantedKeys::AWAITED),
        undoes: record.undoes,
        api: (record.class == RecordClass::Keys).then_some(record.api),
        index: record.index,
        first_index: record
            .since
            .map(|since| since + 1)
            .filter(|first| *first < record.index),
        key_count,
        has_values: record.keys.iter().any(has_values),
        keys: record.keys,
        is_partial,
        not_restored: record.omissions,
        ..HistoryEntry::default()
    }
}

fn to_logged(record: AuditRecord) -> LoggedChange {
    let mut subject = record.subject;
    for diff in record.keys.iter().take(NAMED_MAX) {
        if !subject.is_empty() {
            subject.push_str(", ");
        }
        // Truncate the key, because a v3 key can be as long as a whole request.
        let start = diff.key.get(..256).unwrap_or(&diff.key);
        subject.push_str(&record.api.label(&String::from_utf8_lossy(start)));
    }
    if record.keys.len() > NAMED_MAX {
        subject.push_str(&format!(" and {} more", record.keys.len() - NAMED_MAX));
    }

    LoggedChange {
        id: record.id,
        author: record.author,
        action: record.action,
        subject,
        message: record.message,
    }
}
