//! Implements Ansible's and Jinja's list filters, such as `flatten`, `union`, `map` and `sort`.

use std::sync::Arc;

use indexmap::IndexSet;
use minijinja::Error;
use minijinja::value::{Enumerator, Object, ObjectRepr, Value};

use super::call::{Argument, Call, Table};
use super::numbers;
use super::python::{self, is_list, iterate, list_items, require_defined, sort_pairs, to_tuple};
use crate::text::{check_defined, check_depth, check_size};

/// The list filters that are available both with and without `syntax: ansible`.
pub(super) const COMMON: Table = &[
    ("difference", |call| {
        combine_sets(call, |left, right| left - right)
    }),
    ("flatten", flatten),
    ("intersect", |call| {
        combine_sets(call, |left, right| left & right)
    }),
    ("product", product),
    ("symmetric_difference", |call| {
        combine_sets(call, |left, right| left ^ right)
    }),
    ("union", |call| {
        combine_sets(call, |left, right| left | right)
    }),
    ("zip_longest", zip),
];

/// The Ansible-compatible filters that replace the default implementations under `syntax: ansible`.
pub(super) const EXACT: Table = &[
    ("count", length),
    ("first", |call| {
        Ok(iterate(call.input)?.next().unwrap_or_default())
    }),
    ("groupby", group),
    ("join", join),
    ("last", |call| {
        Ok(iterate(call.input)?.last().unwrap_or_default())
    }),
    ("length", length),
    ("list", |call| Ok(iterate(call.input)?.collect())),
    ("map", map),
    ("max", find_extreme),
    ("min", find_extreme),
    ("reject", select),
    ("rejectattr", select),
    ("reverse", reverse),
    ("select", select),
    ("selectattr", select),
    ("sort", sort),
    ("sum", sum),
    ("unique", unique),
    ("zip", zip),
];

type Set = IndexSet<Value>;

/// Applies a set operation, keeping the input order. Ansible's order varies between runs. Imitating
/// that would change the rendered files, and restart services needlessly.
fn combine_sets(call: &Call, operation: fn(&Set, &Set) -> Set) -> Result<Value, Error> {
    let [other] = call.bind(["b"])?;
    let mut seen = Vec::new();
    let mut to_set = |items: Vec<Value>| {
        items
            .into_iter()
            .map(|item| intern(item, &mut seen))
            .collect::<Set>()
    };

    let left = to_set(call.items()?);
    let right = to_set(list_items(other.required()?)?);
    Ok(operation(&left, &right).into_iter().collect())
}

/// Deduplicates lists and mappings: returns the equal one in `seen`, or else adds `item` to `seen`
/// and returns it.
///
/// Call this before putting a value in a hash set. MiniJinja's hash depends on key order, so
/// `{a: 1, b: 2}` and `{b: 2, a: 1}` would count as two items.
fn intern(item: Value, seen: &mut Vec<Value>) -> Value {
    if !python::is_collection(&item) {
        return item;
    }
    if let Some(equal) = seen.iter().find(|earlier| **earlier == item) {
        return equal.clone();
    }

    seen.push(item.clone());
    item
}

fn flatten(call: &mut Call) -> Result<Value, Error> {
    let [levels, skips_nulls] = call.bind(["levels", "skip_nulls"])?;
    let skips_nulls = skips_nulls.or(true).is_true();
    Ok(flatten_items(call.items()?, levels.size_or(i64::MAX)?, skips_nulls)?.into())
}

pub(super) fn flatten_items(
    mut items: Vec<Value>,
    levels: usize,
    skips_nulls: bool,
) -> Result<Vec<Value>, Error> {
    for depth in 0..levels {
        if !items.iter().any(is_list) {
            break;
        }
        check_depth(depth)?;

        for item in std::mem::take(&mut items) {
            if is_list(&item) {
                items.extend(list_items(&item)?);
            } else {
                items.push(item);
            }
        }
    }

    if skips_nulls {
        items.retain(|item| !item.is_none() && !matches!(item.as_str(), Some("None" | "null")));
    }
    Ok(items)
}

/// Converts the filter's input and each positional argument to a list of items.
fn list_operands(call: &Call) -> Result<Vec<Vec<Value>>, Error> {
    std::iter::once(call.input)
        .chain(call.positional())
        .map(list_items)
        .collect()
}

fn product(call: &mut Call) -> Result<Value, Error> {
    call.bind_named([])?;

    let mut rows = vec![Vec::new()];
    for list in list_operands(call)? {
        for row in std::mem::take(&mut rows) {
            rows.extend(
                list.iter()
                    .map(|item| [&row, std::slice::from_ref(item)].concat()),
            );
        }
    }
    Ok(rows.into_iter().map(to_tuple).collect())
}

/// Implements the filters `zip`, which stops at the end of the shortest list, and `zip_longest`,
/// which pads the shorter lists.
fn zip(call: &mut Call) -> Result<Value, Error> {
    let [fill] = call.bind_named(["fillvalue"])?;
    let lists = list_operands(call)?;
    let lengths = lists.iter().map(Vec::len);
    let length = if call.name == "zip" {
        lengths.min()
    } else {
        lengths.max()
    };

    let row = |index: usize| {
        let items = lists
            .iter()
            .map(|list| list.get(index).cloned().unwrap_or(fill.or(())));
        to_tuple(items.collect::<Vec<_>>())
    };
    Ok((0..length.unwrap_or(0)).map(row).collect())
}

fn length(call: &mut Call) -> Result<Value, Error> {
    call.bind([])?;
    match call.input.len() {
        Some(length) => Ok(length.into()),
        None => Ok(iterate(call.input)?.count().into()),
    }
}

fn reverse(call: &mut Call) -> Result<Value, Error> {
    match call.input.as_str() {
        Some(text) => Ok(text.chars().rev().collect::<String>().into()),
        None => Ok(call.items()?.into_iter().rev().collect()),
    }
}

/// Returns the field of `item` at a dotted path such as `ports.0`, or an undefined value if the
/// field is missing. Returns `item` itself if `path` is `None`.
fn find_field(item: &Value, path: Option<&Value>) -> Value {
    let follow = |parent: Value, step: Value| parent.get_item(&step).unwrap_or_default();
    let Some(text) = path.and_then(Value::as_str) else {
        return path.cloned().into_iter().fold(item.clone(), follow);
    };

    let steps = text
        .split('.')
        .map(|step| step.parse::<usize>().map_or(step.into(), Value::from));
    steps.fold(item.clone(), follow)
}

/// Returns the value by which an item is sorted or compared. By default, Jinja ignores case.
pub(super) fn to_sort_key(value: Value, is_case_sensitive: &Argument) -> Result<Value, Error> {
    match value.as_str() {
        Some(text) if !is_case_sensitive.is_true() => Ok(text.to_lowercase().into()),
        _ => require_defined(value),
    }
}

/// Returns `(sort key, item)` pairs, for the filters that take `case_sensitive` and `attribute`.
fn list_keyed_items(call: &Call) -> Result<Vec<(Value, Value)>, Error> {
    let [is_case_sensitive, path] = call.bind(["case_sensitive", "attribute"])?;
    let with_key = |item| {
        Ok((
            to_sort_key(find_field(&item, path.optional()), &is_case_sensitive)?,
            item,
        ))
    };
    call.items()?.into_iter().map(with_key).collect()
}

/// Implements the filters `min` and `max`. An empty input gives an undefined value.
fn find_extreme(call: &mut Call) -> Result<Value, Error> {
    let mut pairs = list_keyed_items(call)?;
    sort_pairs(&mut pairs, call.name == "max")?;
    Ok(pairs
        .into_iter()
        .next()
        .map(|(_, item)| item)
        .unwrap_or_default())
}

fn unique(call: &mut Call) -> Result<Value, Error> {
    let mut pairs = list_keyed_items(call)?;

    // If any comparison key is a list or a mapping, compare whole items instead. Ansible does the
    // same, because Python cannot hash such keys.
    let is_hashable = pairs
        .iter()
        .all(|(key, _)| key.is_tuple() || !python::is_collection(key));
    let mut keys = Set::new();
    let mut seen = Vec::new();
    pairs.retain(|(key, item)| {
        keys.insert(if is_hashable {
            key.clone()
        } else {
            intern(item.clone(), &mut seen)
        })
    });
    Ok(pairs.into_iter().map(|(_, item)| item).collect())
}

fn sort(call: &mut Call) -> Result<Value, Error> {
    let [reverse, is_case_sensitive, attribute] =
        call.bind(["reverse", "case_sensitive", "attribute"])?;
    let paths: Vec<Option<Value>> = match attribute.text() {
        Ok(paths) => paths.split(',').map(|path| Some(path.into())).collect(),
        Err(_) => vec![attribute.optional().cloned()],
    };

    let mut pairs = Vec::new();
    for item in call.items()? {
        let keys = paths
            .iter()
            .map(|path| to_sort_key(find_field(&item, path.as_ref()), &is_case_sensitive));
        pairs.push((keys.collect::<Result<Value, _>>()?, item));
    }

    sort_pairs(&mut pairs, reverse.is_true())?;
    Ok(pairs.into_iter().map(|(_, item)| item).collect())
}

/// A group from `groupby`: a pair whose elements are also accessible as `grouper` and `list`.
#[derive(Debug)]
struct Group([Value; 2]);

impl Object for Group {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Seq
    }

    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let index = match key.as_str() {
            Some("grouper") => 0,
            Some("list") => 1,
            _ => key.as_usize()?,
        };
        self.0.get(index).cloned()
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Seq(2)
    }
}

fn group(call: &mut Call) -> Result<Value, Error> {
    let [path, default, is_case_sensitive] =
        call.bind(["attribute", "default", "case_sensitive"])?;
    let path = path.required()?;
    let field = |item: &Value| find_field_or(item, path, &default);

    let mut pairs = Vec::new();
    for item in call.items()? {
        pairs.push((to_sort_key(field(&item), &is_case_sensitive)?, item));
    }
    sort_pairs(&mut pairs, false)?;

    let groups = pairs
        .chunk_by(|(left, _), (right, _)| left == right)
        .map(|members| {
            let items = members.iter().map(|(_, item)| item.clone());
            Value::from_object(Group([field(&members[0].1), items.collect()]))
        });
    Ok(groups.collect())
}

fn find_field_or(item: &Value, path: &Value, default: &Argument) -> Value {
    let field = find_field(item, Some(path));
    match default.optional() {
        Some(default) if field.is_undefined() => default.clone(),
        _ => field,
    }
}

fn join(call: &mut Call) -> Result<Value, Error> {
    let [separator, path] = call.bind(["d", "attribute"])?;
    let separator = python::to_text(&separator.or(""))?;

    let mut out = String::new();
    for (index, item) in iterate(call.input)?.enumerate() {
        if index > 0 {
            out += &separator;
        }

        let field = find_field(&item, path.optional());
        check_defined(call.state, &field)?;
        if !field.is_undefined() {
            out += &python::to_text(&field)?;
        }
        check_size(out.len())?;
    }
    Ok(out.into())
}

fn sum(call: &mut Call) -> Result<Value, Error> {
    let [path, start] = call.bind(["attribute", "start"])?;
    let add = |total, item: &Value| numbers::add(&total, &find_field(item, path.optional()));
    call.items()?.iter().try_fold(start.or(0), add)
}

/// Returns the input items of `map` or `select`. A falsy input counts as an empty list.
fn list_candidates(call: &Call) -> Result<Vec<Value>, Error> {
    if !call.input.is_true() {
        return Ok(Vec::new());
    }
    Ok(iterate(call.input)?.collect())
}

fn map(call: &mut Call) -> Result<Value, Error> {
    let items = list_candidates(call)?.into_iter();
    let Some(filter) = call.positional().first().and_then(Value::as_str) else {
        let [path, default] = call.bind(["attribute", "default"])?;
        let path = path.required()?;
        return Ok(items
            .map(|item| find_field_or(&item, path, &default))
            .collect());
    };

    items
        .map(|item| {
            call.state
                .apply_filter(filter, &[&[item], &call.arguments[1..]].concat())
        })
        .collect()
}

/// Implements the filters `select` and `reject`, which keep or drop the items that pass a test.
/// `selectattr` and `rejectattr` test an attribute of each item instead.
fn select(call: &mut Call) -> Result<Value, Error> {
    let (path, test) = match call.arguments {
        test if !call.name.ends_with("attr") => (None, test),
        [path, test @ ..] => (Some(path), test),
        [] => return Err(call.error("needs the name of an attribute")),
    };

    let mut selected = Vec::new();
    for item in list_candidates(call)? {
        let field = find_field(&item, path);
        let passes = match test {
            [name, arguments @ ..] => call
                .state
                .perform_test(&name.to_string(), &[&[field], arguments].concat())?,
            [] => {
                check_defined(call.state, &field)?;
                field.is_true()
            }
        };
        if passes == call.name.starts_with("select") {
            selected.push(item);
        }
    }
    Ok(selected.into())
}
