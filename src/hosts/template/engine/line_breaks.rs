//! Prevents a key's value from injecting lines into the output of a `syntax: ansible` template.
//!
//! Printing a string with a line break is an error, unless the string is marked as safe. This
//! module marks:
//!
//! - strings from the template itself and from `vars`;
//! - computed strings whose line breaks cannot have come from a key's value.
//!
//! If this module does not handle an operation, the result stays unmarked. That can cause a
//! needless error, but never an injected line.

use minijinja::value::{Value, ValueKind};

use super::super::text::{find_control, is_printable};
use super::rules::{list_items, list_pairs};
use crate::ansible::is_list;

/// Maximum nesting depth to which `is_allowed` searches a value for line breaks that could inject
/// lines into the output. A more deeply nested value counts as unsafe.
const DEPTH_MAX: usize = 150;

/// The filters and methods whose result is safe to print if all their operands are safe. They only
/// copy existing line breaks, or add line breaks as formatting. The entry `""` stands for all
/// operators.
///
/// `b64decode`, for example, is not listed, because it can turn one line into arbitrary lines.
#[rustfmt::skip]
const COPYING: &[&str] = &[
    "", "capitalize", "center", "comment", "indent", "join", "lower", "lstrip", "quote", "replace", "rstrip", "split",
    "string", "strip", "title", "to_json", "to_nice_json", "to_nice_yaml", "to_yaml", "trim", "truncate", "upper", "wordwrap",
];

/// Marks a string as safe, so that a template may print it even if it contains line breaks.
/// Recurses into lists and mappings.
pub(super) fn allow(value: &Value) -> Value {
    if value.is_kwargs() {
        let pairs = list_pairs(value).map(|(name, item)| (name.to_string(), allow(&item)));
        return pairs.collect::<minijinja::value::Kwargs>().into();
    }
    if is_allowed(value, 0) {
        return value.clone();
    }

    if value.kind() == ValueKind::Map {
        Value::from_pairs(list_pairs(value).map(|(key, item)| (key, allow(&item))))
    } else if is_list(value) {
        list_items(value).map(|item| allow(&item)).collect()
    } else {
        Value::from_safe_string(value.to_string())
    }
}

/// Marks `result` as safe to print if all `operands` are safe, and the operation only copies line
/// breaks or adds them as formatting.
///
/// `name` is the filter or method that computed `result` from `operands`, or empty for an operator.
pub(super) fn inherit(name: &str, operands: &[Value], result: Value) -> Value {
    let count_controls = |value: &Value| {
        let letters = value.as_str()?.split_inclusive(|_| true);
        Some(letters.filter_map(find_control).count())
    };
    let only_copies = match name {
        // `regex_replace` can create a new line break with an escape such as `\n`. Rule that out by
        // requiring every escape in the replacement to be a group reference, such as `\1`.
        "regex_replace" => operands
            .get(2)
            .and_then(Value::as_str)
            .is_some_and(has_only_groups),
        // `format` can create a new line break with `%c`. Rule that out by requiring the result to
        // have as many control characters as the format string.
        "format" => operands.first().and_then(count_controls) == count_controls(&result),
        _ => COPYING.contains(&name),
    };

    // Check every operand, because an unsafe one could pass on a line break from a key's value.
    let needs_mark = only_copies && !is_allowed(&result, 0);
    if needs_mark && operands.iter().all(|operand| is_allowed(operand, 0)) {
        return allow(&result);
    }
    result
}

fn has_only_groups(replacement: &str) -> bool {
    let mut escapes = replacement.split('\\').skip(1);
    escapes.all(|escape| matches!(escape.as_bytes(), [b'g' | b'1'..=b'9', ..]))
}

/// Converts the safe strings (as from `| safe`) among the operands of `replace` to ordinary
/// strings.
///
/// If any operand is a safe string, MiniJinja escapes the input first. That would fail on
/// multi-line input, because oxetcd's escaping rejects line breaks.
pub(super) fn remove_marks(operands: &[Value]) -> Vec<Value> {
    let remove = |operand: &Value| {
        operand
            .to_str()
            .map_or_else(|| operand.clone(), Value::from)
    };
    operands.iter().map(remove).collect()
}

/// Returns whether `value` passes the line injection check: every string in it that contains a line
/// break must be marked as safe.
fn is_allowed(value: &Value, depth: usize) -> bool {
    if depth > DEPTH_MAX {
        return false;
    }

    let is_inner_allowed = |inner: Value| is_allowed(&inner, depth + 1);
    if value.kind() == ValueKind::Map {
        return list_pairs(value)
            .all(|(key, item)| is_inner_allowed(key) && is_inner_allowed(item));
    }
    is_printable(value) && list_items(value).all(is_inner_allowed)
}
