//! Finds the keys that caused a template error. Errors name keys but never values, which may be
//! passwords.
//!
//! MiniJinja's values do not record which key they came from. This module therefore records each
//! read of a key, and matches an error against those reads. A string is identified by its memory
//! address, which stays the same as it passes through variables, lists and arguments.
//!
//! The reads are kept in thread-local state, because MiniJinja passes no context when a template
//! reads a field of a key's node.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::Arc;

use minijinja::Error;
use minijinja::value::Value;

use oxetcd_base::util::user_file::excerpt;

use super::text::{find_control, invalid};
use crate::usage;
use crate::watched::tree::{NotWatched, Tree, TreeNode};

/// The maximum number of keys named in a template error. If the source of a bad value is unknown,
/// the error names the most recently read keys.
const KEYS_MAX: usize = 3;

/// The minimum number of bytes added to `Trace::derived` between two sweeps. A sweep frees the
/// strings that the template no longer references.
const SWEEP_BYTES_MIN: usize = 64 << 10;

/// The estimated memory overhead of one entry in `Trace::derived`, in bytes. Excludes the string's
/// contents.
const RECORD_BYTES: usize = 64;

thread_local! {
    static TRACE: RefCell<Trace> = RefCell::default();
}

#[derive(Default)]
struct Trace {
    template: String,
    /// The values that the template has read from keys. They are indexed by memory address, which
    /// identifies a string as it passes through the template.
    reads: ByAddress<Read>,
    /// The strings computed from key values, by memory address. Holding each string keeps its address from being reused.
    derived: ByAddress<(Arc<str>, Origin)>,
    /// The number of bytes that may still be added to `derived` before its unreferenced strings are
    /// freed.
    bytes_until_sweep: usize,
    /// The memory address of the most recently read value, which identifies its entry in `reads`.
    latest: usize,
    clock: u64,
    /// The input of the template operation that failed, kept so that the error can name the key
    /// that the input came from.
    culprit: Option<Value>,
    /// The message about the last value that the template has read, and that is not UTF-8.
    binary: Option<String>,
}

type ByAddress<T> = HashMap<usize, T, BuildHasherDefault<AddressHasher>>;

/// A fast multiplicative hasher for memory addresses. It needs no HashDoS resistance, because users cannot choose addresses.
#[derive(Default)]
struct AddressHasher(u64);

impl Hasher for AddressHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_usize(usize::from(*byte));
        }
    }

    fn write_usize(&mut self, address: usize) {
        self.0 = (self.0 ^ address as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn finish(&self) -> u64 {
        // Mix the high bits into the low bits. The hash table picks buckets by the low bits, which
        // are zero for aligned addresses.
        self.0 ^ (self.0 >> 32)
    }
}

struct Read {
    key: Arc<str>,
    value: Arc<str>,
    time: u64,
}

/// The provenance of a string in a template, which type checks and error messages use.
#[derive(Clone, Debug, Default)]
pub(crate) struct Origin {
    /// The key from whose value the string was read or computed.
    pub(crate) key: Option<Arc<str>>,
    /// Whether the template has explicitly marked the value as text with `| string`.
    pub(crate) is_declared_text: bool,
}

impl Origin {
    pub(crate) fn from_key(key: &Arc<str>) -> Self {
        Self {
            key: Some(Arc::clone(key)),
            is_declared_text: false,
        }
    }
}

impl Trace {
    fn add_derived(&mut self, text: Arc<str>, origin: Origin) {
        if self.bytes_until_sweep == 0 {
            self.derived
                .retain(|_, (held, _)| Arc::strong_count(held) > 1);
            self.bytes_until_sweep = SWEEP_BYTES_MIN.max(self.derived.len() * RECORD_BYTES);
        }

        self.bytes_until_sweep = self
            .bytes_until_sweep
            .saturating_sub(text.len() + RECORD_BYTES);
        self.derived.insert(text.as_ptr().addr(), (text, origin));
    }
}

/// Resets this thread's record of which keys the template's values came from. Call this before
/// rendering a template.
pub(crate) fn begin(template: &str) {
    TRACE.set(Trace {
        template: template.to_owned(),
        ..Trace::default()
    });
}

/// Clears this thread's record of the keys that a template has read. Call this after rendering, to
/// free the recorded values.
pub(crate) fn end() {
    TRACE.take();
}

/// Returns the value of a node. Records the read, so that a later template error can name the key.
pub(crate) fn read(node: &TreeNode) -> Option<Arc<str>> {
    note_binary(node);
    let value = node.value.as_ref()?;
    TRACE.with_borrow_mut(|trace| {
        trace.clock += 1;
        trace.latest = value.as_ptr().addr();

        let read = trace.reads.entry(trace.latest).or_insert_with(|| {
            usage::note_value(&node.key);
            Read {
                key: shorten_key(node),
                value: Arc::clone(value),
                time: 0,
            }
        });
        read.time = trace.clock;
    });
    Some(Arc::clone(value))
}

/// Records that the template needs the text of `node`, if its value is not UTF-8.
pub(crate) fn note_binary(node: &TreeNode) {
    if node.binary.is_some() {
        TRACE.with_borrow_mut(|trace| trace.binary = Some(node.describe_binary()));
    }
}

/// Returns the message about a value that the template has read, and that is not UTF-8.
pub(crate) fn take_binary() -> Option<String> {
    TRACE.with_borrow_mut(|trace| trace.binary.take())
}

/// Returns whether `text` has U+FFFD, either literally or escaped for JSON, YAML or a URL.
pub(crate) fn has_replaced_bytes(text: &str) -> bool {
    let spellings = ["\u{fffd}", "\\ufffd", "\\uFFFD", "%EF%BF%BD"];
    spellings
        .into_iter()
        .any(|spelling| text.contains(spelling))
}

/// Returns `text`, unless it has the replaced bytes of a value that is not UTF-8. Call this before
/// an encoding or a hash hides the damage.
pub(crate) fn check_intact(text: &str) -> Result<&str, Error> {
    TRACE.with_borrow(|trace| match &trace.binary {
        Some(message) if has_replaced_bytes(text) => Err(invalid(message)),
        Some(_) | None => Ok(text),
    })
}

/// Returns a node's key, shortened for error messages.
fn shorten_key(node: &TreeNode) -> Arc<str> {
    const SHORT_BYTES_MAX: usize = 80;

    let key = node.stored_key();
    if key.len() == node.key.len() && key.len() <= SHORT_BYTES_MAX {
        return Arc::clone(&node.key);
    }
    excerpt(key).into()
}

/// Marks `value` as the most recently read value, and returns it. `value` must come from `read`.
///
/// The order of reads matters for error messages: if a template error cannot be traced to one key,
/// the message lists the most recently read keys.
pub(crate) fn read_again(value: &Arc<str>) -> Arc<str> {
    TRACE.with_borrow_mut(|trace| {
        trace.clock += 1;
        trace.latest = value.as_ptr().addr();
        if let Some(read) = trace.reads.get_mut(&value.as_ptr().addr()) {
            read.time = trace.clock;
        }
    });
    Arc::clone(value)
}

/// Returns whether a value is the whole, unchanged value of a key.
pub(crate) fn is_key_value(value: &Value) -> bool {
    let is_read =
        |text: &str| TRACE.with_borrow(|trace| trace.reads.contains_key(&text.as_ptr().addr()));
    value.as_str().is_some_and(is_read)
}

/// Returns which key a string came from, if known, and whether it was marked with `| string`.
pub(crate) fn find_origin(value: &Value) -> Origin {
    let Some(text) = value.as_str() else {
        return Origin::default();
    };

    let address = text.as_ptr().addr();
    TRACE.with_borrow(|trace| {
        if let Some(read) = trace.reads.get(&address) {
            return Origin::from_key(&read.key);
        }
        if let Some((_, origin)) = trace.derived.get(&address) {
            return origin.clone();
        }

        // The lookups by pointer miss a string that a macro or a `set` block has copied. Assume
        // that `value` is such a copy if it has Jinja's `safe` flag and the same text as the last
        // value read.
        match trace.reads.get(&trace.latest) {
            Some(read) if value.is_safe() && read.value.trim() == text.trim() => {
                Origin::from_key(&read.key)
            }
            Some(_) | None => Origin::default(),
        }
    })
}

/// Records where the string `value` came from, for use in type checks and error messages. Values
/// other than strings are returned unchanged.
///
/// The caller must use the returned value instead of `value`. Origins are looked up by memory
/// address, and the two addresses may differ.
pub(crate) fn with_origin(value: Value, origin: &Origin) -> Value {
    let Some(text) = value.as_str().and_then(|_| value.to_str()) else {
        return value;
    };
    TRACE.with_borrow_mut(|trace| trace.add_derived(Arc::clone(&text), origin.clone()));

    if value.is_safe() {
        // Return `value` itself to keep MiniJinja's `safe` flag. Looking up the origin by address
        // still works, because a safe string shares its allocation with `text`.
        value
    } else {
        // Use `text`, whose address was just recorded. `value` may have another address, because
        // MiniJinja stores short strings inline.
        Value::from(text)
    }
}

/// Returns a copy of `text` that is marked as explicitly converted by the `string` filter. The mark
/// tells type checks that a value such as `"10" | string` was not meant to be a number.
pub(crate) fn declare_text(text: &Value, mut origin: Origin) -> Value {
    // Copy the string, so that other uses of the original are still checked.
    let copy = match text.as_str() {
        Some(content) if text.is_safe() => Value::from_safe_string(content.to_owned()),
        Some(content) => Value::from(content),
        None => text.clone(),
    };
    origin.is_declared_text = true;
    with_origin(copy, &origin)
}

/// Names the key that a string came from, for an error message. If that key is unknown, names the most recently read key.
pub(crate) fn describe_origin(value: &Value) -> Option<String> {
    value.as_str()?;
    if let Some(key) = find_origin(value).key {
        return Some(format!("key {key}"));
    }
    TRACE.with_borrow(|trace| {
        Some(format!(
            "last read: {}",
            trace.reads.get(&trace.latest)?.key
        ))
    })
}

/// Returns the key that a string came from. If that key is unknown, returns the most recently read key.
pub(crate) fn guess_key(value: &Value) -> Option<String> {
    value.as_str()?;
    if let Some(key) = find_origin(value).key {
        return Some(key.to_string());
    }
    TRACE.with_borrow(|trace| Some(trace.reads.get(&trace.latest)?.key.to_string()))
}

/// Records the input of a failed template operation, so that the error can name the key that the
/// input came from. If operations are nested, the innermost one's input is kept.
pub(crate) fn blame(input: Option<&Value>) {
    TRACE.with_borrow_mut(|trace| trace.culprit = trace.culprit.take().or_else(|| input.cloned()));
}

/// Names the key that caused the current error, or the likely candidates if the exact key is unknown.
pub(crate) fn describe() -> Option<String> {
    let trace = TRACE.take();
    let text = trace.culprit.as_ref().and_then(Value::as_str);
    if let Some(read) = text.and_then(|text| trace.reads.get(&text.as_ptr().addr())) {
        return Some(format!("key {}", read.key));
    }
    if let Some((_, origin)) = text.and_then(|text| trace.derived.get(&text.as_ptr().addr()))
        && let Some(key) = &origin.key
    {
        return Some(format!("key {key}"));
    }

    let mut reads: Vec<&Read> = trace.reads.values().collect();
    reads.sort_by_key(|read| Reverse(read.time));
    if let Some(read) = text.and_then(|text| find_source(text, &reads)) {
        return Some(format!("probably from key {}", read.key));
    }

    let keys: Vec<&str> = reads.iter().take(KEYS_MAX).map(|read| &*read.key).collect();
    (!keys.is_empty()).then(|| format!("last read: {}", keys.join(", ")))
}

/// Guesses which key in `reads` is the source of `text`, so that a message can name that key.
fn find_source<'r>(text: &str, reads: &[&'r Read]) -> Option<&'r Read> {
    /// The maximum number of key values that are tested for being a substring of `text`. It bounds
    /// the work if `text` is long.
    const PARTS_MAX: usize = 100;

    if text.is_empty() {
        return None;
    }

    // The likeliest source is a key whose value contains `text`, literally or JSON-encoded.
    let json = serde_json::to_string(text).ok()?;
    let whole = reads
        .iter()
        .find(|read| read.value.contains(text) || read.value.contains(&json));
    // Otherwise, look for a value that is a substring of `text` and contains a control character,
    // since that character could have caused the error.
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

/// Formats a key for an error message, replacing possibly secret path components with `...`. A
/// template may have built the key's name from another key's value, such as a password.
pub(crate) fn show_key(tree: &Tree, key: &str) -> String {
    TRACE.with_borrow_mut(|trace| {
        let key = excerpt(key);
        let mut end = 0;
        let names = key.split('/').map(|name| {
            end += name.len() + 1;
            // A name is not secret if it appears in the template's source or in an existing key.
            let is_known = trace.template.contains(name) || tree.find(&key[..end - 1]).is_some();
            // If the template has not read any values yet, the name cannot reveal a key's value.
            if is_known || trace.reads.is_empty() {
                name
            } else {
                "..."
            }
        });

        let shown = names.collect::<Vec<_>>().join("/");
        if shown == key {
            // Nothing was redacted, so the error will name the exact key. Clear `trace.reads`, so
            // that the error does not also list recently read keys as possible causes.
            trace.reads.clear();
        }
        shown
    })
}

/// Returns the normalized `key`, or a template error if the hook does not watch it. The error
/// redacts the parts of the key that may be secret.
pub(crate) fn check_watched(tree: &Tree, key: &str) -> Result<String, Error> {
    tree.watched(key).map_err(|mut error| {
        let (NotWatched::Outside(key, _) | NotWatched::Hidden(key, _)) = &mut error;
        *key = show_key(tree, key);
        invalid(error)
    })
}

/// Fails if the normalized `key`, which has no value in `tree`, may have one that the user cannot read.
pub(crate) fn check_missing(tree: &Tree, key: &str) -> Result<(), Error> {
    if tree.is_unreadable(key) {
        return Err(invalid(format!(
            "the user may not read {}, so it is not known whether that key has a value; grant the whole prefix that the hook watches",
            show_key(tree, key)
        )));
    }
    Ok(())
}

/// Replaces a MiniJinja error message with a generic text if the message quotes operand values,
/// which may be secret. Returns any other message unchanged.
pub(crate) fn remove_operands(message: &str) -> &str {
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
