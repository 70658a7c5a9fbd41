//! Implements Ansible's and Jinja's mapping filters, such as `combine`, `dict2items` and
//! `dictsort`.

use minijinja::Error;
use minijinja::value::Value;

use super::call::{Call, Table};
use super::lists::{flatten_items, to_sort_key};
use super::mutable::{Pairs, has_written_order};
use super::python::{
    is_list, is_mapping, list_items, list_pairs, require_defined, sort_pairs, to_tuple,
};
use crate::text::{check_depth, invalid};

/// The mapping filters that are available with and without `syntax: ansible`.
pub(super) const COMMON: Table = &[
    ("combine", combine),
    ("dict2items", to_items),
    ("extract", extract),
    ("items2dict", from_items),
];

/// The Ansible-compatible filters that replace the default implementations under `syntax: ansible`.
pub(super) const EXACT: Table = &[
    ("attr", |call| {
        Err(call.error("is not supported; write `value[name]`"))
    }),
    ("dictsort", sort),
    ("items", |call| {
        Ok(list_pairs(call.input)?
            .into_iter()
            .map(|(key, item)| to_tuple([key, item]))
            .collect())
    }),
];

fn combine(call: &mut Call) -> Result<Value, Error> {
    let [is_recursive, list_merge] = call.bind_named(["recursive", "list_merge"])?;
    let merger = Merger {
        is_recursive: is_recursive.is_true(),
        list_merge: list_merge.text_or("replace")?,
    };

    // Merge from the last mapping to the first, as Ansible does. The direction affects the order of
    // keys and list items in the result.
    let operands = [std::slice::from_ref(call.input), call.positional()].concat();
    let mut mappings = flatten_items(operands, 1, true)?;
    let last = mappings
        .pop()
        .unwrap_or_else(|| Value::from_object(Pairs::new()));
    mappings
        .iter()
        .try_rfold(last, |merged, earlier| merger.merge(earlier, &merged, 0))
}

/// The options of Ansible's `combine` filter, which merges mappings.
struct Merger<'a> {
    is_recursive: bool,
    list_merge: &'a str,
}

impl Merger<'_> {
    fn merge(&self, base: &Value, overrides: &Value, depth: usize) -> Result<Value, Error> {
        check_depth(depth)?;
        if base == overrides {
            return Ok(Value::from_pairs(list_pairs(overrides)?));
        }

        let mut merged = Pairs::from_iter(list_pairs(base)?);
        for (key, new) in list_pairs(overrides)? {
            let item = match merged.get(&key) {
                Some(old) if self.is_recursive && is_mapping(old) && is_mapping(&new) => {
                    self.merge(old, &new, depth + 1)?
                }
                Some(old) if is_list(old) && is_list(&new) => self
                    .merge_lists(list_items(old)?, list_items(&new)?)?
                    .into(),
                _ => new,
            };
            merged.insert(key, item);
        }
        Ok(Value::from_object(merged))
    }

    fn merge_lists(&self, mut old: Vec<Value>, new: Vec<Value>) -> Result<Vec<Value>, Error> {
        if self.list_merge.ends_with("_rp") {
            old.retain(|item| !new.contains(item));
        }

        match self.list_merge {
            "replace" => Ok(new),
            "keep" => Ok(old),
            "append" | "append_rp" => Ok([old, new].concat()),
            "prepend" | "prepend_rp" => Ok([new, old].concat()),
            _ => Err(invalid(
                "`list_merge` must be replace, keep, append, prepend, append_rp or prepend_rp",
            )),
        }
    }
}

fn to_items(call: &mut Call) -> Result<Value, Error> {
    let [key_name, value_name] = call.bind(["key_name", "value_name"])?;
    let to_item = |(key, value)| {
        Value::from_pairs([(key_name.or("key"), key), (value_name.or("value"), value)])
    };
    Ok(list_pairs(call.input)?.into_iter().map(to_item).collect())
}

fn from_items(call: &mut Call) -> Result<Value, Error> {
    let [key_name, value_name] = call.bind(["key_name", "value_name"])?;

    let mut pairs = Pairs::new();
    for item in call.items()? {
        let field = |name| require_defined(item.get_item(&name)?);
        pairs.insert(field(key_name.or("key"))?, field(value_name.or("value"))?);
    }
    Ok(Value::from_object(pairs))
}

fn extract(call: &mut Call) -> Result<Value, Error> {
    let [container, more_keys] = call.bind(["container", "morekeys"])?;
    let mut keys = vec![call.input.clone()];
    keys.extend(more_keys.optional().cloned());

    let follow = |parent: Value, key: &Value| parent.get_item(key).unwrap_or_default();
    Ok(flatten_items(keys, 1, false)?
        .iter()
        .fold(container.required()?.clone(), follow))
}

fn sort(call: &mut Call) -> Result<Value, Error> {
    let [is_case_sensitive, by, reverse] = call.bind(["case_sensitive", "by", "reverse"])?;

    let mut pairs = Vec::new();
    for (key, item) in list_pairs(call.input)? {
        let criterion = match by.text_or("key")? {
            "key" => key.clone(),
            "value" => item.clone(),
            _ => return Err(call.error("sorts by key or by value")),
        };
        pairs.push((
            to_sort_key(criterion, &is_case_sensitive)?,
            to_tuple([key, item]),
        ));
    }

    sort_pairs(&mut pairs, reverse.is_true())?;
    Ok(pairs.into_iter().map(|(_, pair)| pair).collect())
}

/// Recursively sorts mappings by key, as Jinja's `tojson` and `pprint` do. Other map-like objects,
/// such as the entries that `ls()` returns, stay as they are.
///
/// The recursion has no limit, so the caller must check the nesting depth of `value`.
pub(crate) fn sort_keys(value: &Value) -> Value {
    if has_written_order(value) {
        let mut pairs = list_pairs(value).unwrap_or_default();
        pairs.sort_by(|(left, _), (right, _)| left.cmp(right));
        return Value::from_pairs(pairs.into_iter().map(|(key, item)| (key, sort_keys(&item))));
    }

    match value.downcast_object_ref::<Vec<Value>>() {
        Some(items) => items.iter().map(sort_keys).collect(),
        None => value.clone(),
    }
}
