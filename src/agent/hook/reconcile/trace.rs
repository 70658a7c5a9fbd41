//! The keys behind an error of a template. An error names them and never has a value, which may be a password.
//!
//! The engine's values carry no origin, and it reads a node's fields without a context. So the thread of a rendering
//! records what is read, and an error is matched against that.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use minijinja::Error;
use minijinja::value::Value;

use super::text::{find_control, invalid};
use super::tree::{NotWatched, Tree, TreeNode};
use crate::user_file::excerpt;

/// The number of keys that an error names if the origin of its value is unknown.
const KEYS_MAX: usize = 3;

thread_local! {
    static TRACE: RefCell<Trace> = RefCell::default();
}

#[derive(Default)]
struct Trace {
    template: String,
    /// The values that were read, by their address.
    reads: HashMap<usize, Read>,
    clock: u64,
    /// The input of the step that failed.
    culprit: Option<Value>,
}

struct Read {
    key: String,
    value: Arc<str>,
    time: u64,
}

/// Begins the rendering of a template on this thread.
pub(super) fn begin(template: &str) {
    TRACE.set(Trace {
        template: template.to_owned(),
        ..Trace::default()
    });
}

/// Returns the value of a node, and records the read.
pub(in crate::agent::hook) fn read(node: &TreeNode) -> Option<Arc<str>> {
    let value = node.value.as_ref()?;
    TRACE.with_borrow_mut(|trace| {
        trace
            .reads
            .entry(value.as_ptr().addr())
            .or_insert_with(|| Read {
                key: excerpt(node.stored_key()),
                value: Arc::clone(value),
                time: 0,
            });
    });
    Some(read_again(value))
}

/// Returns a result of [`read`], and makes it the latest.
pub(in crate::agent::hook) fn read_again(value: &Arc<str>) -> Arc<str> {
    TRACE.with_borrow_mut(|trace| {
        trace.clock += 1;
        if let Some(read) = trace.reads.get_mut(&value.as_ptr().addr()) {
            read.time = trace.clock;
        }
    });
    Arc::clone(value)
}

/// Records the input of a step that failed. The innermost step counts.
pub(in crate::agent::hook) fn blame(input: Option<&Value>) {
    TRACE.with_borrow_mut(|trace| trace.culprit = trace.culprit.take().or_else(|| input.cloned()));
}

/// Returns the keys that an error is about, and says how certain that is.
pub(super) fn describe() -> Option<String> {
    let trace = TRACE.take();
    let text = trace.culprit.as_ref().and_then(Value::as_str);
    if let Some(read) = text.and_then(|text| trace.reads.get(&text.as_ptr().addr())) {
        return Some(format!("key {}", read.key));
    }
    let mut reads: Vec<&Read> = trace.reads.values().collect();
    reads.sort_by_key(|read| Reverse(read.time));
    if let Some(read) = text.and_then(|text| find_source(text, &reads)) {
        return Some(format!("probably from key {}", read.key));
    }
    let keys: Vec<&str> = reads.iter().take(KEYS_MAX).map(|read| &*read.key).collect();
    (!keys.is_empty()).then(|| format!("last read: {}", keys.join(", ")))
}

/// Returns the first value of which a text is a part or a JSON field, or which has put a control character into it.
fn find_source<'r>(text: &str, reads: &[&'r Read]) -> Option<&'r Read> {
    /// Bounds the searches in a long text.
    const PARTS_MAX: usize = 100;
    let json = serde_json::to_string(text)
        .ok()
        .filter(|_| !text.is_empty())?;
    let whole = reads
        .iter()
        .find(|read| read.value.contains(text) || read.value.contains(&json));
    let parts = reads
        .iter()
        .filter(|read| find_control(&read.value).is_some());
    whole
        .or_else(|| {
            parts
                .take(PARTS_MAX)
                .find(|read| text.contains(&*read.value))
        })
        .copied()
}

/// Returns a key for an error. A template may build a key from a value, so a name is left out unless it exists or is
/// written in the template.
pub(in crate::agent::hook) fn show_key(tree: &Tree, key: &str) -> String {
    TRACE.with_borrow_mut(|trace| {
        let (key, mut end) = (excerpt(key), 0);
        let names = key.split('/').map(|name| {
            end += name.len() + 1;
            let is_known = trace.template.contains(name) || tree.find(&key[..end - 1]).is_some();
            if is_known || trace.reads.is_empty() {
                name
            } else {
                "..."
            }
        });
        let shown = names.collect::<Vec<_>>().join("/");
        if shown == key {
            // The error is about this key, and no other.
            trace.reads.clear();
        }
        shown
    })
}

/// Returns the clean form of a key that the hook watches.
pub(in crate::agent::hook) fn check_watched(tree: &Tree, key: &str) -> Result<String, Error> {
    tree.watched(key).map_err(|mut error| {
        let (NotWatched::Outside(key, _) | NotWatched::Hidden(key, _)) = &mut error;
        *key = show_key(tree, key);
        invalid(error)
    })
}

/// Removes the operands from those messages of the engine that have any.
pub(super) fn remove_operands(message: &str) -> &str {
    let replacements = [
        (
            "unable to calculate",
            "division by zero, or a number out of range",
        ),
        (
            "invalid conversion type",
            "invalid conversion type in a format",
        ),
        (
            "expected length >=",
            "the length is less than that of the ending",
        ),
    ];
    let found = replacements
        .iter()
        .find(|(start, _)| message.starts_with(start));
    found.map_or(message, |(_, replacement)| replacement)
}
