//! The keys that are reserved for the cluster's own use.

use crate::transaction::Operation;
use crate::{Command, Path};

/// The directory of the members' addresses: one key per member, by name.
pub(crate) const MACHINES: &str = "/_etcd/machines";

/// The key that holds the cluster's settings as JSON. Clients change them through
/// `/v2/admin/config`, and cannot write the key directly.
pub const CONFIG: &str = "/_etcd/config";

/// The directory in which members record waiting and abandoned v3 lock requests.
///
/// A client's write here must be refused before it reaches the Raft log. The store cannot tell it
/// from a member's write, because both are ordinary `Set` commands.
pub const WITHDRAWN: &str = "/_etcd/withdrawn";

/// The key that holds the reading of the cluster's clock at the last restore or recovery, in nanoseconds.
pub(crate) const RECOVERED: &str = "/_etcd/recovered";

/// The directory with a key for each member that a restore or recovery has dropped, until the leader has forgotten that host.
pub const DROPPED_MEMBERS: &str = "/_etcd/departed/members";

/// The directory with the reason for the drain of each forgotten ephemeral worker, by the id of that worker's key.
pub const PARKED_DRAINS: &str = "/_etcd/departed/drains";

/// The parent directory of [`DROPPED_MEMBERS`] and [`PARKED_DRAINS`].
const DEPARTED: &str = "/_etcd/departed";

/// The parent directory of all reserved keys.
pub(crate) const ETCD: &str = "/_etcd";

/// Returns the reserved key that a client's command would change, if any.
///
/// The directory `/_etcd` itself is reserved, as are the subtrees [`MACHINES`] and [`CONFIG`]. Only
/// membership commands are allowed to write them.
pub(crate) fn reserved_path(command: &Command) -> Option<&Path> {
    find_changed(command, is_reserved)
}

/// Returns the first of the members' own records that `command` would change, so that the
/// caller can refuse the write.
pub fn member_record_path(command: &Command) -> Option<&Path> {
    find_changed(command, |path, _| is_member_record(path.text()))
}

/// Returns whether a key is one of the notes about hosts that have left.
pub(crate) fn is_departure(path: &Path) -> bool {
    is_at_or_below(path.text(), DEPARTED)
}

fn is_member_record(text: &str) -> bool {
    [WITHDRAWN, RECOVERED, DEPARTED]
        .iter()
        .any(|key| is_at_or_below(text, key))
}

/// Returns the first key that `command` changes and that `matches` accepts. The second argument of
/// `matches` is true if the command creates a child of the key, instead of writing the key itself.
fn find_changed(command: &Command, matches: fn(&Path, bool) -> bool) -> Option<&Path> {
    if let Command::Once { command, .. } | Command::Checked { command, .. } = command {
        return find_changed(command, matches);
    }

    if let Command::Transaction(transaction) = command {
        let changes = transaction.operations().filter(|change| !change.is_read());
        return changes
            .map(Operation::path)
            .find(|path| matches(path, false));
    }

    let made_below = matches!(command, Command::CreateInOrder { .. });
    command.path().filter(|path| matches(path, made_below))
}

fn is_reserved(path: &Path, made_below: bool) -> bool {
    let text = path.text();
    if !text.starts_with(ETCD) {
        return false;
    }
    let above = text == ETCD && !made_below;
    above || is_at_or_below(text, MACHINES) || is_at_or_below(text, CONFIG)
}

fn is_at_or_below(text: &str, key: &str) -> bool {
    let rest = text.strip_prefix(key);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns whether a key belongs to the cluster rather than to a client. These keys are the root, `/_etcd`, [`CONFIG`], and
/// everything at or below [`MACHINES`], [`WITHDRAWN`], [`RECOVERED`] or [`DEPARTED`].
pub(crate) fn is_internal(path: &Path) -> bool {
    let text = path.text();
    path.is_root()
        || text == ETCD
        || text == CONFIG
        || is_at_or_below(text, MACHINES)
        || is_member_record(text)
}
