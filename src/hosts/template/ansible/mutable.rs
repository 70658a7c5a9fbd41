//! Lists and mappings that a template can change, as in `{% set _ = names.append(name) %}`.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use indexmap::IndexMap;
use minijinja::tests::is_sameas;
use minijinja::value::{Enumerator, Kwargs, Object, ObjectRepr, Value};
use minijinja::{Error, ErrorKind};

use super::call::Call;
use super::python::{self, is_collection, is_mapping, list_items, list_pairs, to_tuple};
use crate::text::{check_depth, invalid};

/// The entries of a mapping, in insertion order.
pub(super) type Pairs = IndexMap<Value, Value>;

#[derive(Debug)]
struct Mutable<T> {
    content: Mutex<T>,
    /// Whether the collection was written as a literal in the template. Ansible copies a literal
    /// when a call receives or returns it, but passes other values by reference.
    is_literal: bool,
}

type List = Mutable<Vec<Value>>;
type Mapping = Mutable<Pairs>;

/// An item that is computed when it is read. It never leaves its list or mapping.
struct Deferred(Box<dyn Fn() -> Value + Send + Sync>);

impl fmt::Debug for Deferred {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("deferred")
    }
}

impl Object for Deferred {}

/// Returns an item for a collection that is then passed to [`to_mutable`]. Each read calls
/// `compute`, which must cache its result.
pub(crate) fn defer(compute: impl Fn() -> Value + Send + Sync + 'static) -> Value {
    Value::from_object(Deferred(Box::new(compute)))
}

/// Computes a deferred item. Its collection must be unlocked, because the item may refer to it.
fn resolve(item: Value) -> Value {
    match item.downcast_object_ref() {
        Some(Deferred(compute)) => compute(),
        None => item,
    }
}

impl<T> Mutable<T> {
    fn lock(&self) -> MutexGuard<'_, T> {
        self.content.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Object for List {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Seq
    }

    fn get_value(self: &Arc<Self>, index: &Value) -> Option<Value> {
        let item = self.lock().get(index.as_usize()?).cloned();
        item.map(resolve)
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Iter(Box::new(Cursor {
            list: Arc::clone(self),
            index: 0,
        }))
    }
}

/// A list iterator that sees changes made to the list during the iteration, as in Python.
struct Cursor {
    list: Arc<List>,
    index: usize,
}

impl Iterator for Cursor {
    type Item = Value;

    fn next(&mut self) -> Option<Value> {
        let item = self.list.lock().get(self.index)?.clone();
        self.index += 1;
        Some(resolve(item))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let remaining = self.list.lock().len().saturating_sub(self.index);
        (remaining, Some(remaining))
    }
}

impl Object for Mapping {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        // Reject an unhashable key, such as a mapping, before taking the lock. In `m[m]`, the
        // lookup would lock this mapping a second time, and deadlock.
        if !is_hashable(key) {
            return None;
        }
        let item = self.lock().get(key).cloned();
        item.map(resolve)
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Values(self.lock().keys().cloned().collect())
    }

    fn enumerator_len(self: &Arc<Self>) -> Option<usize> {
        Some(self.lock().len())
    }
}

fn is_hashable(key: &Value) -> bool {
    if key.is_tuple() {
        return key
            .try_iter()
            .is_ok_and(|mut items| items.all(|item| is_hashable(&item)));
    }
    !is_collection(key)
}

/// Converts the lists and mappings in a value to mutable collections that are shared by reference, as in Python.
pub(crate) fn to_mutable(value: &Value) -> Value {
    convert(value, false)
}

/// Converts a list or mapping literal to a mutable collection. The result is flagged as a literal,
/// so that it is copied when passed to a call, as in Ansible.
pub(super) fn from_literal(value: &Value) -> Value {
    convert(value, true)
}

fn convert(value: &Value, is_literal: bool) -> Value {
    let is_plain = value.downcast_object_ref::<Vec<Value>>().is_some()
        || value.downcast_object_ref::<Pairs>().is_some();
    let was_literal = value
        .downcast_object_ref::<List>()
        .is_some_and(|list| list.is_literal)
        || value
            .downcast_object_ref::<Mapping>()
            .is_some_and(|mapping| mapping.is_literal);
    let needs_copy =
        is_plain || value.is_tuple() || value.is_kwargs() || was_literal && !is_literal;
    if !needs_copy {
        return value.clone();
    }

    if is_mapping(value) {
        let pairs = list_pairs(value)
            .into_iter()
            .flatten()
            .map(|(key, item)| (key, convert(&item, is_literal)));
        if value.is_kwargs() {
            return pairs
                .map(|(name, item)| (name.to_string(), item))
                .collect::<Kwargs>()
                .into();
        }
        return Value::from_object(Mapping {
            content: Mutex::new(pairs.collect()),
            is_literal,
        });
    }

    let items: Vec<Value> = value
        .try_iter()
        .into_iter()
        .flatten()
        .map(|item| convert(&item, is_literal))
        .collect();
    if value.is_tuple() {
        return to_tuple(items);
    }
    Value::from_object(List {
        content: Mutex::new(items),
        is_literal,
    })
}

/// Copies the lists and mappings in a value, like Python's `deepcopy`. Deferred items stay deferred.
pub(crate) fn copy_deeply(value: &Value) -> Value {
    copy_once(value, &mut BTreeMap::new())
}

/// Copies a value, unless `copies` has its identity. A collection that occurs twice thus stays one collection.
fn copy_once(value: &Value, copies: &mut BTreeMap<usize, Value>) -> Value {
    if value.downcast_object_ref::<Deferred>().is_some() {
        let original = value.clone();
        let copy = OnceLock::new();
        return defer(move || {
            // Read the original each time, because each read of a failed item reports the failure.
            let item = resolve(original.clone());
            Value::clone(copy.get_or_init(|| copy_deeply(&item)))
        });
    }

    let Some(identity) = find_identity(value) else {
        return value.clone();
    };
    if let Some(copy) = copies.get(&identity) {
        return copy.clone();
    }

    let copy = if let Some(list) = value.downcast_object_ref::<List>() {
        let items = list
            .lock()
            .iter()
            .map(|item| copy_once(item, copies))
            .collect::<Vec<Value>>();
        to_mutable(&Value::from(items))
    } else if let Some(mapping) = value.downcast_object_ref::<Mapping>() {
        let mut pairs = mapping.lock().clone();
        for item in pairs.values_mut() {
            *item = copy_once(item, copies);
        }
        to_mutable(&Value::from_object(pairs))
    } else {
        value.clone()
    };
    copies.insert(identity, copy.clone());
    copy
}

/// Returns the memory address of a mutable list or mapping, like Python's `id()`. Returns `None`
/// for any other value.
pub(super) fn find_identity(value: &Value) -> Option<usize> {
    let list = value
        .downcast_object_ref::<List>()
        .map(|list| std::ptr::from_ref(list).addr());
    list.or(value
        .downcast_object_ref::<Mapping>()
        .map(|mapping| std::ptr::from_ref(mapping).addr()))
}

/// Returns whether a value is a mapping that keeps its insertion order. Other map-like objects,
/// such as the entries that `ls()` returns, do not count.
pub(crate) fn has_written_order(value: &Value) -> bool {
    value.downcast_object_ref::<Pairs>().is_some()
        || value.downcast_object_ref::<Mapping>().is_some()
}

/// Returns whether `method` changes the list or the mapping on which it is called.
pub(crate) fn is_mutating(method: &str) -> bool {
    matches!(
        method,
        "append"
            | "clear"
            | "extend"
            | "insert"
            | "pop"
            | "remove"
            | "reverse"
            | "setdefault"
            | "sort"
            | "update"
    )
}

/// Calls a mutating method, such as `append` or `update`, on a list or mapping.
pub(super) fn change(call: &mut Call) -> Result<Value, Error> {
    for argument in call.arguments {
        check_no_cycle(call.input, argument, 0)?;
    }

    let result = if let Some(list) = call.input.downcast_object_ref::<List>() {
        // These methods compare items, so compute the deferred ones first.
        if matches!(call.name, "remove" | "sort") {
            let items = call.input.try_iter()?.collect();
            *list.lock() = items;
        }
        change_list(call, &mut list.lock())
    } else if let Some(mapping) = call.input.downcast_object_ref::<Mapping>() {
        change_mapping(call, &mut mapping.lock())
    } else {
        Err(call.error("cannot change this value; copy it first with `.copy()`"))
    };
    result.map(resolve)
}

/// Fails if adding `value` to `container` would create a reference cycle, which could be neither printed nor freed.
fn check_no_cycle(container: &Value, value: &Value, depth: usize) -> Result<(), Error> {
    if !is_collection(value) {
        return Ok(());
    }
    if is_sameas(container, value) {
        return Err(invalid(
            "a list or a mapping cannot be added to itself; add its `.copy()`",
        ));
    }
    check_depth(depth)?;

    for item in value.try_iter()? {
        check_no_cycle(container, &item, depth + 1)?;
        if is_mapping(value) {
            check_no_cycle(container, &value.get_item(&item)?, depth + 1)?;
        }
    }
    Ok(())
}

fn change_list(call: &Call, items: &mut Vec<Value>) -> Result<Value, Error> {
    let no_such_item = || call.error("found no such item");

    match (call.name, call.arguments) {
        ("append", [item]) => items.push(item.clone()),
        ("extend", [more]) => items.extend(list_items(more)?),
        ("insert", [index, item]) => {
            let position = to_position(index, items.len())?.unwrap_or(0);
            items.insert(position.min(items.len()), item.clone());
        }
        ("remove", [unwanted]) => {
            let position = items.iter().position(|item| item == unwanted);
            items.remove(position.ok_or_else(no_such_item)?);
        }
        ("pop", []) => return items.pop().ok_or_else(no_such_item),
        ("pop", [index]) => {
            let position =
                to_position(index, items.len())?.filter(|position| *position < items.len());
            return Ok(items.remove(position.ok_or_else(no_such_item)?));
        }
        ("sort", _) => {
            let [reverse] = call.bind(["reverse"])?;
            let mut pairs: Vec<_> = items
                .iter()
                .map(|item| (item.clone(), item.clone()))
                .collect();
            python::sort_pairs(&mut pairs, reverse.is_true())?;
            *items = pairs.into_iter().map(|(_, item)| item).collect();
        }
        ("reverse", []) => items.reverse(),
        ("clear", []) => items.clear(),
        _ => return Err(ErrorKind::UnknownMethod.into()),
    }

    Ok(Value::from(()))
}

/// Converts a Python list index to an offset. A negative index counts from the end. Returns `None`
/// if the index points before the start of the list.
fn to_position(index: &Value, length: usize) -> Result<Option<usize>, Error> {
    let index = isize::try_from(index.clone())?;
    Ok(usize::try_from(index)
        .ok()
        .or(length.checked_add_signed(index)))
}

fn change_mapping(call: &Call, pairs: &mut Pairs) -> Result<Value, Error> {
    match call.name {
        "update" => {
            pairs.extend(collect_pairs(call.arguments)?);
            Ok(Value::from(()))
        }
        "setdefault" => {
            let [key, default] = call.bind(["key", "default"])?;
            Ok(pairs
                .entry(key.required()?.clone())
                .or_insert(default.or(()))
                .clone())
        }
        "pop" => {
            let [key, default] = call.bind(["key", "default"])?;
            let removed = pairs.shift_remove(key.required()?);
            removed
                .or(default.value)
                .ok_or_else(|| call.error("found no such key"))
        }
        "clear" => {
            pairs.clear();
            Ok(Value::from(()))
        }
        _ => Err(ErrorKind::UnknownMethod.into()),
    }
}

/// Merges the arguments of `dict` or `update`, which are mappings or lists of pairs.
pub(super) fn collect_pairs(sources: &[Value]) -> Result<Pairs, Error> {
    let mut pairs = Pairs::new();
    for source in sources {
        if is_mapping(source) {
            pairs.extend(list_pairs(source)?);
            continue;
        }

        for pair in list_items(source)? {
            let [key, item] = list_items(&pair)?
                .try_into()
                .map_err(|_| invalid("expected a pair of a key and a value"))?;
            pairs.insert(key, item);
        }
    }
    Ok(pairs)
}
