//! Prevents key values from injecting lines into a template that uses Ansible's syntax.
//!
//! Line breaks in the template and in `vars` are marked safe, as if by `| safe`. A computed string is marked only if none of
//! its line breaks can come from a key. An operation unknown to this module thus causes an error, never an injected line.

use minijinja::value::{Value, ValueKind};

use super::super::text::{find_control, is_printable};
use super::order::list_pairs;
use super::rules::{is_list, list_items};

/// Maximum depth to which values are searched for line breaks.
const DEPTH_MAX: usize = 150;

/// The filters and methods that cannot turn their input into new line breaks, as `b64decode` can.
/// They only copy text or insert line breaks of their own. `""` stands for the operators.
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

/// Marks the line breaks in `result` as safe to print, if the operation only copies text and all
/// `operands` were already safe to print.
///
/// `name` is the filter or method that produced `result`, or empty for an operator.
pub(super) fn inherit(name: &str, operands: &[Value], result: Value) -> Value {
    let count_controls = |value: &Value| {
        let letters = value.as_str()?.split_inclusive(|_| true);
        Some(letters.filter_map(find_control).count())
    };
    let only_copies = match name {
        // Accept only group references in the replacement, because other escapes can create a line break.
        "regex_replace" => operands
            .get(2)
            .and_then(Value::as_str)
            .is_some_and(has_only_groups),
        // Check that the result has as many control characters as the format string, because `%c`
        // can create a line break.
        "format" => operands.first().and_then(count_controls) == count_controls(&result),
        _ => COPYING.contains(&name),
    };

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

/// Removes the mark that `| safe` sets from each operand of the `replace` filter. If its pattern is
/// marked safe, `replace` rejects an input with line breaks, even when the template is removing
/// those line breaks.
pub(super) fn remove_marks(operands: &[Value]) -> Vec<Value> {
    let remove = |operand: &Value| {
        operand
            .to_str()
            .map_or_else(|| operand.clone(), Value::from)
    };
    operands.iter().map(remove).collect()
}

/// Returns whether all line breaks in a value are marked as safe to print.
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
