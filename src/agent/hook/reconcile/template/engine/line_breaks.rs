//! The line-break rule for a template that has Ansible's syntax and also reads keys.
//!
//! Line breaks of the template and of `vars` are marked as if by `| safe`. A computed text gets the mark only if none of its
//! line breaks can be from a key. So a step that this module does not know leads to an error, and never to an added line.

use minijinja::value::{Value, ValueKind};

use super::super::text::{find_control, is_printable};
use super::order::list_pairs;
use super::rules::{is_list, list_items};

/// Maximum depth to which values are searched for line breaks.
const DEPTH_MAX: usize = 150;

/// Steps that only copy text, or add line breaks of their own. Others, such as `b64decode`, can make one from a key's text.
#[rustfmt::skip]
const COPYING: &[&str] = &[
    "", "capitalize", "center", "comment", "indent", "join", "lower", "lstrip", "quote", "replace", "rstrip", "split",
    "string", "strip", "title", "to_json", "to_nice_json", "to_nice_yaml", "to_yaml", "trim", "truncate", "upper", "wordwrap",
];

/// Marks the line breaks of a text, or of the texts in a list or a mapping.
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

/// Marks the result of a filter or a method, or of an operator, whose name is empty.
pub(super) fn inherit(name: &str, operands: &[Value], result: Value) -> Value {
    let count_controls = |value: &Value| {
        let letters = value.as_str()?.split_inclusive(|_| true);
        Some(letters.filter_map(find_control).count())
    };
    let only_copies = match name {
        // In a replacement, only the escapes for groups copy text.
        "regex_replace" => operands
            .get(2)
            .and_then(Value::as_str)
            .is_some_and(has_only_groups),
        // `%c` makes any character from a number.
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

/// Returns operands without marks. With a marked pattern, `replace` would refuse the line breaks that it is to remove.
pub(super) fn remove_marks(operands: &[Value]) -> Vec<Value> {
    let remove = |operand: &Value| {
        operand
            .to_str()
            .map_or_else(|| operand.clone(), Value::from)
    };
    operands.iter().map(remove).collect()
}

/// Returns whether all line breaks in a value are marked.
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
