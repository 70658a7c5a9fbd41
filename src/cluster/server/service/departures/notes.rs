//! The reserved keys that remember the members that a recovery has dropped, and the drains of forgotten workers.

use oxetcd_base::access::hosts::KeyId;
use oxetcd_store::reserved::{DROPPED_MEMBERS, PARKED_DRAINS};
use oxetcd_store::{Command, Content, NodeView, Path, Store};

/// The number of forgotten workers whose drains are kept. A further one displaces the oldest.
pub(super) const PARKED_DRAINS_MAX: usize = 1000;

/// Lists the dropped members, each with the command that removes its note.
pub(super) fn list_dropped_members(store: &Store) -> Vec<(String, Command)> {
    let notes = list(store, DROPPED_MEMBERS).into_iter();
    Vec::from_iter(notes.map(|note| (note.path.name().to_owned(), remove(note))))
}

/// Returns the commands that keep the drain of the worker with this key.
pub(super) fn park_drain(store: &Store, key: KeyId, reason: &str) -> Vec<Command> {
    let mut notes = list(store, PARKED_DRAINS);
    notes.sort_by_key(|note| std::cmp::Reverse(note.modified));
    let removals = notes.into_iter().skip(PARKED_DRAINS_MAX - 1).map(remove);

    let note = Path::parse(&to_drain_key(key)).map(|path| Command::Set {
        path,
        content: Content::Value(reason.to_owned().into()),
        ttl: None,
    });
    removals.chain(note).collect()
}

/// Returns the reason for the kept drain of the worker with this key, and the command that removes its note.
pub(super) fn find_parked_drain(store: &Store, key: KeyId) -> Option<(String, Command)> {
    let note = store.peek(&to_drain_key(key))?.view(store.clock());
    let reason = String::from_utf8_lossy(note.value.as_deref()?).into_owned();
    Some((reason, remove(note)))
}

fn to_drain_key(key: KeyId) -> String {
    format!("{PARKED_DRAINS}/{}", key.to_hex())
}

fn list(store: &Store, directory: &str) -> Vec<NodeView> {
    let found = store.peek(directory);
    let listing = found.map(|found| found.with_hidden(true).listing(false, store.clock()).nodes);
    Vec::from_iter(listing.into_iter().flatten().map(|child| child.node))
}

fn remove(note: NodeView) -> Command {
    Command::Delete {
        path: note.path,
        directory: false,
        recursive: false,
    }
}
