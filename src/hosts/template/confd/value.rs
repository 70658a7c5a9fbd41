//! Typed access to the values in a template that was translated from confd. As in Go, a value of
//! the wrong type is an error, and is never coerced.

use std::sync::Arc;

use minijinja::value::{Enumerator, Object, Value, ValueKind};
use minijinja::{Error, ErrorKind};

use crate::text::invalid;
use crate::trace;

/// A key-value pair, as returned by confd's `get` and `gets`.
#[derive(Debug)]
pub(super) struct Pair {
    pub(super) key: Arc<str>,
    pub(super) value: Arc<str>,
}

impl Object for Pair {
    fn get_value(self: &Arc<Self>, field: &Value) -> Option<Value> {
        match field.as_str()? {
            "Key" => Some(Arc::clone(&self.key).into()),
            "Value" => Some(trace::read_again(&self.value).into()),
            _ => None,
        }
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Str(&["Key", "Value"])
    }
}

pub(super) fn mismatch(expected: &str, found: &Value) -> Error {
    if found.is_undefined() {
        return ErrorKind::UndefinedError.into();
    }
    if as_float(found).is_some() {
        return invalid(format!(
            "expected {expected}, found a float, as all numbers of JSON are"
        ));
    }
    invalid(format!("expected {expected}, found {}", found.kind()))
}

pub(super) fn text(value: &Value) -> Result<&str, Error> {
    value.as_str().ok_or_else(|| mismatch("a string", value))
}

pub(super) fn integer(value: &Value) -> Result<i64, Error> {
    match value.as_i64() {
        Some(number) if value.is_integer() => Ok(number),
        Some(_) | None => Err(mismatch("an integer", value)),
    }
}

pub(super) fn as_float(value: &Value) -> Option<f64> {
    if !value.is_number() || value.is_integer() {
        return None;
    }
    f64::try_from(value.clone()).ok()
}

pub(super) fn list(value: &Value) -> Result<Vec<Value>, Error> {
    if value.kind() != ValueKind::Seq {
        return Err(mismatch("a list", value));
    }
    Ok(value.try_iter()?.collect())
}

pub(super) fn is_nil(value: &Value) -> bool {
    value.is_undefined() || value.is_none()
}

/// Returns the keys and values of a mapping, or the indices and items of a list.
pub(super) fn entries(value: &Value) -> Result<Vec<(Value, Value)>, Error> {
    if is_nil(value) {
        return Ok(Vec::new());
    }
    if value.kind() == ValueKind::Map {
        return value
            .try_iter()?
            .map(|key| value.get_item(&key).map(|item| (key, item)))
            .collect();
    }
    Ok((0_i64..).map(Value::from).zip(list(value)?).collect())
}

/// Converts JSON to a template value. As in Go, every number becomes a float.
pub(super) fn from_json(json: serde_json::Value) -> Value {
    use serde_json::Value as Json;
    match json {
        Json::Null => ().into(),
        Json::Bool(value) => value.into(),
        Json::Number(number) => number.as_f64().into(),
        Json::String(text) => text.into(),
        Json::Array(items) => items.into_iter().map(from_json).collect(),
        Json::Object(pairs) => Value::from_pairs(
            pairs
                .into_iter()
                .map(|(key, value)| (key, from_json(value))),
        ),
    }
}
