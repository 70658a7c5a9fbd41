//! Determines which permissions each key operation needs, and removes from its result what the
//! caller may not see.

use std::sync::Arc;

use oxetcd_base::access::{Need, Principal, Rules, Subject};
use oxetcd_store::transaction::Operation as Step;
use oxetcd_store::{
    Absent, Check, Code, Command, Content, Error, Event, Outcome, Path, Store, Transaction,
    TransactionResult,
};

/// Whether a request addresses its path as a single key or as a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// A single key, which requires a permission that matches the path itself.
    Key,
    /// A directory. As in etcd 2, a permission for the keys below it is enough: `/web/*` grants access to `/web/`.
    Directory,
}

/// The part of a write's result that is withheld from the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Redaction {
    None,
    /// Hide the node as it was before the write.
    Previous,
    /// Hide both the previous node and the current value. Used for a TTL refresh, whose result
    /// would reveal an existing value that the caller may not read.
    Value,
    /// In a transaction, hide the previous state of each node that the caller may not read.
    Unreadable,
}

/// Returns whether the caller may read or watch `path`. Listed keys and watch events must still be filtered individually.
pub(in crate::service) fn may_read(
    store: &Store,
    caller: &Principal,
    path: &Path,
    scope: Scope,
) -> bool {
    let subject = store.subject(caller);
    store.hosts().admits(caller)
        && (store.access().allows(subject, Need::Read, path.text())
            || scope == Scope::Directory && may_use_directory(store, subject, Need::Read, path))
}

/// Authorizes a write, and returns `None` if it is denied. For an allowed write, returns:
///
/// - The conditions that must still hold when the write is applied.
/// - The parts of the result to hide from the caller.
pub(super) fn authorize_write(
    store: &Store,
    caller: &Principal,
    command: &Command,
    scope: Scope,
) -> Option<(Check, Redaction)> {
    let rules = store.access();
    let check = |absent| Check {
        rules: store.access_hash(),
        absent,
    };

    if !store.hosts().admits(caller) {
        return None;
    }
    if !rules.enabled {
        return Some((check(Absent::Nothing), Redaction::None));
    }

    let caller = store.subject(caller);
    if let Command::Transaction(transaction) = command {
        return may_transact(rules, caller, transaction)
            .then(|| (check(Absent::Nothing), Redaction::Unreadable));
    }

    let path = command.path()?;
    let (need, absent) = needed(command, store.is_directory(path))?;
    let is_for_directory = matches!(command, Command::CreateInOrder { .. })
        || matches!(command, Command::Delete { directory, recursive, .. } if *directory || *recursive);
    let absent = if rules.allows(caller, need, path.text()) {
        absent
    } else if scope == Scope::Directory
        && is_for_directory
        && may_use_directory(store, caller, need, path)
    {
        Absent::Value
    } else if is_upkeep_of_own_instance(store, caller, command, path) {
        Absent::Directory
    } else {
        return None;
    };

    // Redact the result unless the caller may read `path` itself.
    //
    // Read access to a directory's contents is not enough. A concurrent write could replace the
    // directory with a value, which the result would then reveal.
    let redaction = if rules.allows(caller, Need::Read, path.text()) {
        Redaction::None
    } else if matches!(command, Command::Refresh { .. }) {
        Redaction::Value
    } else {
        Redaction::Previous
    };
    Some((check(absent), redaction))
}

/// Returns whether `command` only renews or removes the caller's own announcement in a site.
///
/// A worker keeps this right when a service leaves it, because the old instance serves until the
/// new one is healthy.
#[cold]
fn is_upkeep_of_own_instance(
    store: &Store,
    caller: Subject<'_>,
    command: &Command,
    path: &Path,
) -> bool {
    let is_upkeep = matches!(
        command,
        Command::Refresh { ttl: Some(_), .. }
            | Command::Delete { .. }
            | Command::CompareAndDelete { .. }
    );
    is_upkeep && caller.is_own_instance(path.text()) && !store.is_directory(path)
}

fn may_use_directory(store: &Store, caller: Subject<'_>, need: Need, path: &Path) -> bool {
    let has_value = store.get(path).is_ok_and(|found| !found.is_directory());
    !has_value && store.access().allows_below(caller, need, path.text())
}

/// Returns whether `caller` may run all comparisons and both branches of a transaction.
fn may_transact(rules: &Rules, caller: Subject<'_>, transaction: &Transaction) -> bool {
    let may = |need, path: &Path| rules.allows(caller, need, path.text());
    let need = |step: &Step| match step {
        Step::Get(_) => Need::Read,
        Step::Delete {
            recursive: true, ..
        }
        | Step::Set {
            content: Content::Directory,
            ttl: Some(_),
            ..
        }
        | Step::Create {
            content: Content::Directory,
            ttl: Some(_),
            ..
        } => Need::WriteBelow,
        Step::Set { .. } | Step::Create { .. } | Step::Delete { .. } => Need::Write,
    };

    let mut compared = transaction.compare.iter();
    let mut steps = transaction.operations();
    compared.all(|comparison| may(Need::Read, &comparison.path))
        && steps.all(|step| may(need(step), step.path()))
}

/// Returns the permission that a single-key command needs, or `None` for other commands.
///
/// Also returns the kind of node that must not exist at the key when the command is applied,
/// because that kind would need a different permission.
fn needed(command: &Command, is_directory: bool) -> Option<(Need, Absent)> {
    Some(match command {
        // To set a TTL on a directory, require write access to its whole subtree, because the
        // expiry deletes everything below it.
        Command::Update { ttl: Some(_), .. } | Command::Refresh { ttl: Some(_), .. } => {
            if is_directory {
                (Need::WriteBelow, Absent::Nothing)
            } else {
                // Use `Absent::Directory` to make the command fail if a concurrent write turns the
                // key into a directory. `Need::Write` would then no longer be enough.
                (Need::Write, Absent::Directory)
            }
        }
        Command::Set {
            content: Content::Directory,
            ttl: Some(_),
            ..
        }
        | Command::Create {
            content: Content::Directory,
            ttl: Some(_),
            ..
        }
        | Command::CreateInOrder {
            content: Content::Directory,
            ttl: Some(_),
            ..
        }
        | Command::Delete {
            recursive: true, ..
        } => (Need::WriteBelow, Absent::Nothing),
        Command::Set { .. }
        | Command::Create { .. }
        | Command::CreateInOrder { .. }
        | Command::Update { .. }
        | Command::Refresh { .. }
        | Command::CompareAndSwap { .. }
        | Command::Delete { .. }
        | Command::CompareAndDelete { .. } => (Need::Write, Absent::Nothing),
        Command::Transaction(_)
        | Command::Once { .. }
        | Command::Checked { .. }
        | Command::Expire
        | Command::Tick
        | Command::SetWallClock { .. }
        | Command::PutMember(_)
        | Command::RemoveMember { .. }
        | Command::ReplaceMember { .. }
        | Command::PutSettings(_)
        | Command::ChangeAccess(_)
        | Command::SetAlarm(_) => return None,
    })
}

impl Redaction {
    pub(in crate::service) fn redact(
        self,
        result: Result<Outcome, Error>,
        may_read: impl Fn(&Path) -> bool,
    ) -> Result<Outcome, Error> {
        match result {
            _ if self == Self::None => result,
            Ok(Outcome::Event(event)) => Ok(Outcome::Event(self.redact_event(&event))),
            Ok(Outcome::Transaction(transaction)) => {
                let results = transaction.results.iter().map(|event| {
                    if may_read(&event.node.path) {
                        event.clone()
                    } else {
                        self.redact_event(event)
                    }
                });
                Ok(Outcome::Transaction(Arc::new(TransactionResult {
                    results: results.collect(),
                    ..*transaction
                })))
            }
            // Clear the `cause` text of a failed comparison, because that text would reveal the
            // key's current value.
            Err(error) if error.code == Code::TestFailed => Err(Error {
                cause: String::new(),
                ..error
            }),
            Err(error) => Err(error),
        }
    }

    fn redact_event(self, event: &Event) -> Arc<Event> {
        let mut event = event.clone();
        event.prev_node = None;
        if self == Self::Value {
            event.node.value = None;
        }
        Arc::new(event)
    }
}

/// Returns whether `caller`'s login stays valid, and its read permissions stay the same, when the
/// access rules change from `before` to `after`.
pub(super) fn reads_the_same(caller: &Principal, before: &Rules, after: &Rules) -> bool {
    before.enabled == after.enabled
        && !after.is_outdated(caller)
        && before.permissions(caller).read == after.permissions(caller).read
}

/// Returns whether sites give a caller the same rights before and after a change.
#[cold]
pub(super) fn has_same_assignments<'a>(before: Subject<'a>, after: Subject<'a>) -> bool {
    let [old, new] = [before, after].map(|subject| match subject.to_worker() {
        Some((worker, grants)) => grants.list_assigned(worker),
        None => Vec::new(),
    });
    old == new
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use oxetcd_base::access::hosts::{Enrolment, HostChange, HostIdentity, KeyId};
    use oxetcd_base::access::site_layout as layout;
    use oxetcd_base::cluster::join_token::ShortId;
    use oxetcd_store::{Condition, HistoryLimits};

    use super::*;

    #[test]
    fn a_worker_without_a_service_only_renews_or_removes_its_own_announcement() {
        let identity = HostIdentity {
            key: KeyId([1; 32]),
            role: "live.host".to_owned(),
        };
        let enrol = HostChange::Enrol {
            name: "h1".to_owned(),
            enrolment: Enrolment {
                identity: identity.clone(),
                token: Some(ShortId([7; 8])),
                cas: [ShortId([9; 8])].into(),
            },
            replaces: None,
            terms: None,
        };
        let mut store = Store::new(HistoryLimits::default()).at_latest_version();
        for change in [HostChange::Secure(layout::list_roles("live")), enrol] {
            store.change_hosts(&change).expect("accepted");
        }
        let caller = Principal::Host(Arc::new(identity));

        for (key, is_own) in [
            ("/services/live.shop/h1", true),
            ("/services/live.shop/h2", false),
            ("/services/example.com/h1", false),
        ] {
            let path = || Path::parse(key).expect("a key");
            let ttl = Some(Duration::from_secs(10));
            let refresh = |ttl| Command::Refresh {
                path: path(),
                condition: Condition::default(),
                ttl,
            };
            let delete = Command::Delete {
                path: path(),
                directory: false,
                recursive: false,
            };
            let set = Command::Set {
                path: path(),
                content: Content::Value("10.0.0.1".into()),
                ttl,
            };

            let allowed = [refresh(ttl), delete, refresh(None), set]
                .map(|command| authorize_write(&store, &caller, &command, Scope::Key).is_some());
            assert_eq!(allowed, [is_own, is_own, false, false], "{key}");
        }
    }
}
