//! Python's semantics for values: type names, string conversion and ordering.

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use minijinja::value::{DynObject, Object, ObjectRepr, Tuple, Value, ValueKind};
use minijinja::{Error, ErrorKind};

use oxetcd_base::util::escape::is_printable;

use crate::text::{check_depth, check_size, invalid};
use crate::watched::tree::TreeNode;

/// Ansible's `omit` placeholder, which is dropped from the output.
#[derive(Debug)]
pub(super) struct Omit;

impl Object for Omit {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Plain
    }
}

/// A YAML date, such as `2020-10-24`. It needs its own type because `to_yaml` writes a date without
/// quotes, but quotes a string that looks like a date.
#[derive(Debug)]
pub(crate) struct Date(pub(crate) String);

impl Object for Date {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Plain
    }

    fn custom_cmp(self: &Arc<Self>, other: &DynObject) -> Option<Ordering> {
        Some(self.0.cmp(&other.downcast_ref::<Self>()?.0))
    }

    fn render(self: &Arc<Self>, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0)
    }
}

pub(super) fn is_date(value: &Value) -> bool {
    value.downcast_object_ref::<Date>().is_some()
}

/// Returns whether a value is a date or Ansible's `omit` placeholder. MiniJinja gives both the same
/// `ValueKind` as functions, so this test is needed to tell them from functions.
pub(crate) fn is_plain_data(value: &Value) -> bool {
    is_date(value) || is_omitted(value)
}

pub(crate) fn is_omitted(value: &Value) -> bool {
    value.downcast_object_ref::<Omit>().is_some()
}

pub(crate) fn is_list(value: &Value) -> bool {
    matches!(value.kind(), ValueKind::Seq | ValueKind::Iterable)
}

pub(crate) fn is_mapping(value: &Value) -> bool {
    value.kind() == ValueKind::Map
}

pub(super) fn is_collection(value: &Value) -> bool {
    is_list(value) || is_mapping(value)
}

/// Returns whether a value is a number. As in Python, booleans count as numbers.
pub(super) fn is_number(value: &Value) -> bool {
    matches!(value.kind(), ValueKind::Number | ValueKind::Bool)
}

pub(super) fn is_float(value: &Value) -> bool {
    value.is_number() && !value.is_integer()
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other kinds are not data"
)]
pub(super) fn type_name(value: &Value) -> &'static str {
    match value.kind() {
        ValueKind::None => "NoneType",
        ValueKind::Bool => "bool",
        ValueKind::Number if value.is_integer() => "int",
        ValueKind::Number => "float",
        ValueKind::String => "str",
        ValueKind::Seq if value.is_tuple() => "tuple",
        ValueKind::Seq | ValueKind::Iterable => "list",
        ValueKind::Map => "dict",
        ValueKind::Undefined => "UndefinedMarker",
        _ if is_date(value) => "date",
        _ => "object",
    }
}

pub(super) fn wrong_type(expected: &str, found: &Value) -> Error {
    if found.is_undefined() {
        return ErrorKind::UndefinedError.into();
    }
    invalid(format!(
        "expected {expected}, but the value has the type {}",
        type_name(found)
    ))
}

pub(super) fn require_defined(value: Value) -> Result<Value, Error> {
    if value.is_undefined() {
        return Err(ErrorKind::UndefinedError.into());
    }
    Ok(value)
}

pub(super) fn to_float(value: &Value) -> Result<f64, Error> {
    if value.kind() == ValueKind::Bool {
        return Ok(value.is_true().into());
    }
    f64::try_from(value.clone()).map_err(|_| wrong_type("a number", value))
}

pub(super) fn to_tuple(items: impl Into<Vec<Value>>) -> Value {
    Tuple::new(items.into()).into()
}

/// Iterates over a list's items, a mapping's keys or a string's characters. Items may be undefined.
pub(super) fn iterate(value: &Value) -> Result<impl Iterator<Item = Value> + use<>, Error> {
    if !is_collection(value) && value.as_str().is_none() {
        return Err(wrong_type("a list", value));
    }
    value.try_iter()
}

pub(super) fn list_items(value: &Value) -> Result<Vec<Value>, Error> {
    iterate(value)?.map(require_defined).collect()
}

pub(super) fn list_pairs(value: &Value) -> Result<Vec<(Value, Value)>, Error> {
    if !is_mapping(value) {
        return Err(wrong_type("a mapping", value));
    }
    value
        .try_iter()?
        .map(|key| Ok((key.clone(), value.get_item(&key)?)))
        .collect()
}

/// Evaluates Python's `item in container`. For a string, this is a substring search.
pub(super) fn contains(container: &Value, item: &Value) -> Result<bool, Error> {
    match (container.as_str(), item.as_str()) {
        (Some(text), Some(part)) => Ok(text.contains(part)),
        (Some(_), None) => Err(wrong_type("a text to search for", item)),
        (None, _) => Ok(iterate(container)?.any(|candidate| candidate == *item)),
    }
}

/// Compares two values as Python does. Unlike in MiniJinja, comparing unrelated types is an error.
pub(super) fn compare(left: &Value, right: &Value) -> Result<Ordering, Error> {
    let are_texts = left.as_str().is_some() && right.as_str().is_some();
    if are_texts || left.is_number() && right.is_number() {
        return Ok(left.cmp(right));
    }
    if is_number(left) && is_number(right) {
        return Ok(to_float(left)?.total_cmp(&to_float(right)?));
    }

    if is_list(left) && is_list(right) {
        let mut pairs = iterate(left)?.zip(iterate(right)?);
        return match pairs.find(|(left, right)| left != right) {
            Some((left, right)) => compare(&left, &right),
            None => Ok(left.len().cmp(&right.len())),
        };
    }

    require_defined(left.clone())?;
    Err(wrong_type(
        &format!("a value that has an order with {}", type_name(left)),
        right,
    ))
}

/// Sorts pairs stably by their first element. Fails if Python cannot compare those elements, or
/// would order them differently.
pub(super) fn sort_pairs(pairs: &mut [(Value, Value)], is_reversed: bool) -> Result<(), Error> {
    // Sort by MiniJinja's ordering, because sorting needs a total order and Python's comparison can
    // fail. Then check that Python's comparison agrees with the result.
    let direct = |order: Ordering| if is_reversed { order.reverse() } else { order };
    pairs.sort_by(|(left, _), (right, _)| direct(left.cmp(right)));

    for [(left, _), (right, _)] in pairs.array_windows() {
        if direct(compare(left, right)?).is_gt() {
            return Err(invalid(
                "sorting values of different types is not supported",
            ));
        }
    }
    Ok(())
}

/// Converts a value to text as Python's `str()` does.
pub(super) fn to_text(value: &Value) -> Result<String, Error> {
    if value.as_str().is_some()
        || is_date(value)
        || value.downcast_object_ref::<TreeNode>().is_some()
    {
        return Ok(value.to_string());
    }
    to_literal(value)
}

/// Formats `value` as Python's `repr()` does.
pub(crate) fn to_literal(value: &Value) -> Result<String, Error> {
    let mut out = String::new();
    write_literal(&mut out, value, 0)?;
    Ok(out)
}

fn write_literal(out: &mut String, value: &Value, depth: usize) -> Result<(), Error> {
    check_depth(depth)?;
    check_size(out.len())?;

    let (open, close) = match type_name(value) {
        "list" if value.kind() == ValueKind::Iterable => {
            return Err(invalid("printing a range is not supported; add `| list`"));
        }
        "list" => ("[", "]"),
        "tuple" if value.len() == Some(1) => ("(", ",)"),
        "tuple" => ("(", ")"),
        "dict" => ("{", "}"),
        _ => {
            *out += &format_scalar(value)?;
            return Ok(());
        }
    };

    *out += open;
    for (index, item) in iterate(value)?.enumerate() {
        if index > 0 {
            *out += ", ";
        }
        write_literal(out, &item, depth + 1)?;
        if is_mapping(value) {
            *out += ": ";
            write_literal(out, &value.get_item(&item)?, depth + 1)?;
        }
    }
    *out += close;
    Ok(())
}

fn format_scalar(value: &Value) -> Result<String, Error> {
    match type_name(value) {
        "str" => Ok(quote(&value.to_string())),
        "float" => Ok(format_float(to_float(value)?)),
        "NoneType" | "bool" | "int" => Ok(value.to_string()),
        _ => Err(wrong_type("data to print", value)),
    }
}

pub(super) fn format_float(number: f64) -> String {
    // Rust's debug format switches to exponent notation at the same magnitudes as Python. Only the
    // exponent needs changing: Python writes a sign and at least two digits.
    let text = format!("{number:?}").to_lowercase();
    match text.split_once('e') {
        Some((digits, exponent)) => {
            format!("{digits}e{:+03}", exponent.parse::<i32>().unwrap_or(0))
        }
        None => text,
    }
}

fn quote(text: &str) -> String {
    let mark = if text.contains('\'') && !text.contains('"') {
        '"'
    } else {
        '\''
    };

    let mut out = String::from(mark);
    for letter in text.chars() {
        let code = u32::from(letter);
        match letter {
            '\n' | '\r' | '\t' | '\\' => out.extend(letter.escape_default()),
            _ if letter == mark => out.extend(['\\', mark]),
            _ if is_printable(letter) => out.push(letter),
            '\0'..='\u{ff}' => out += &format!("\\x{code:02x}"),
            '\u{100}'..='\u{ffff}' => out += &format!("\\u{code:04x}"),
            _ => out += &format!("\\U{code:08x}"),
        }
    }
    out.push(mark);
    out
}
