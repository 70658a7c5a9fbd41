//! The keys of the cluster itself.

use crate::store::transaction::Operation;
use crate::store::{Command, Path};

/// The directory of the members' addresses: one key per member, by name.
pub const MACHINES: &str = "/_etcd/machines";

/// The key of the cluster's settings.
pub const CONFIG: &str = "/_etcd/config";

/// The directory of both.
const ETCD: &str = "/_etcd";

/// The key of a client's command if the command would change what only membership commands may write: a key at
/// or below [`MACHINES`] or [`CONFIG`], or above both.
pub(crate) fn reserved_path(command: &Command) -> Option<&Path> {
    if let Command::Once { command, .. } | Command::Checked { command, .. } = command {
        return reserved_path(command);
    }
    if let Command::Transaction(transaction) = command {
        let changes = transaction.operations().filter(|change| !change.is_read());
        return changes
            .map(Operation::path)
            .find(|path| is_reserved(path, false));
    }
    let made_below = matches!(command, Command::CreateInOrder { .. });
    command.path().filter(|path| is_reserved(path, made_below))
}

fn is_reserved(path: &Path, made_below: bool) -> bool {
    let text = path.text();
    if !text.starts_with(ETCD) {
        return false;
    }
    let at_or_below = |key: &str| {
        let rest = text.strip_prefix(key);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let above = text == ETCD && !made_below;
    above || at_or_below(MACHINES) || at_or_below(CONFIG)
}

/// Whether a key exists in every store: the root, [`MACHINES`], [`CONFIG`], and the keys between and below
/// them.
pub(crate) fn is_internal(path: &Path) -> bool {
    let text = path.text();
    path.is_root()
        || text == ETCD
        || text == CONFIG
        || text == MACHINES
        || text.starts_with("/_etcd/machines/")
}
