//! Orders the entries of a mapping that `sort` or `dictsort` finds equal, such as `a` and `A`, by
//! their names. Both filters are stable, so it is enough to sort their input by name first.

use std::sync::Arc;

use indexmap::IndexMap;
use minijinja::value::{Value, ValueKind};

use super::findings;
use super::rules::{find_keyword, list_items, list_pairs};
use crate::ansible::sort_keys;

type Pairs = IndexMap<Value, Value>;

pub(super) fn note_composed(mapping: &Value) {
    if let Some(pairs) = mapping.downcast_object::<Pairs>() {
        let address = Arc::as_ptr(&pairs).addr();
        findings::update(|findings| findings.composed.insert(address, Arc::downgrade(&pairs)));
    }
}

/// Returns the `operands` of the sorting filter `name`, with the entries of its input in the order of their names.
pub(super) fn presort(name: &str, operands: &[Value]) -> Vec<Value> {
    let mut operands = operands.to_vec();
    let compares_mappings = compares_mappings(name, &operands);
    let Some(input) = operands.first_mut() else {
        return operands;
    };

    if compares_mappings {
        // Two mappings are compared entry by entry, so their own order matters too.
        *input = sort_keys(input);
    } else if let Some(pairs) = input.downcast_object::<Pairs>()
        && !is_composed(&pairs)
    {
        let mut sorted = Pairs::clone(&pairs);
        sorted.sort_keys();
        *input = Value::from_object(sorted);
    }
    operands
}

fn is_composed(pairs: &Arc<Pairs>) -> bool {
    findings::update(|findings| findings.composed.contains_key(&Arc::as_ptr(pairs).addr()))
}

fn compares_mappings(name: &str, operands: &[Value]) -> bool {
    let [input, arguments @ ..] = operands else {
        return false;
    };
    let is_mapping = |value: Value| value.kind() == ValueKind::Map;

    if name == "sort" {
        find_keyword(arguments, "attribute").is_undefined() && list_items(input).any(is_mapping)
    } else {
        find_keyword(arguments, "by").as_str() == Some("value")
            && list_pairs(input).any(|(_, value)| is_mapping(value))
    }
}
