//! Jinja tests (`value is ...`), and the filters that choose between values.

use minijinja::value::Value;
use minijinja::{Error, tests};

use super::call::{Call, Table};
use super::python::{compare, contains, list_items, require_defined, type_name};
use super::{numbers, regex, version};

/// The filters that are available both in the default template syntax and with `syntax: ansible`.
pub(super) const COMMON: Table = &[
    ("mandatory", |call| require_defined(call.input.clone())),
    ("ternary", ternary),
    ("type_debug", |call| Ok(type_name(call.input).into())),
];

/// The Ansible-compatible filters that replace the default implementations under `syntax: ansible`.
pub(super) const EXACT: Table = &[("d", default), ("default", default)];

/// The Jinja tests that are available both in the default syntax and under `syntax: ansible`.
pub(super) const COMMON_TESTS: Table = &[
    ("abs", |call| Ok(call.text()?.starts_with('/').into())),
    ("all", |call| {
        Ok(call.items()?.iter().all(Value::is_true).into())
    }),
    ("any", |call| {
        Ok(call.items()?.iter().any(Value::is_true).into())
    }),
    ("contains", |call| relate(call, contains)),
    ("falsy", |call| Ok((!is_truthy(call)?).into())),
    ("match", regex::is_match),
    ("regex", regex::is_match),
    ("search", regex::is_match),
    ("subset", |call| relate(call, is_subset)),
    ("superset", |call| {
        relate(call, |input, other| is_subset(other, input))
    }),
    ("truthy", |call| Ok(is_truthy(call)?.into())),
    ("version", version::compare),
    ("version_compare", version::compare),
];

/// The tests that replace MiniJinja's built-in tests under `syntax: ansible`. Some replacements
/// differ only in raising an error for an undefined value.
#[rustfmt::skip]
pub(super) const EXACT_TESTS: Table = &[
    ("boolean", |call| has_type(call, &["bool"])),
    ("float", |call| has_type(call, &["float"])),
    ("integer", |call| has_type(call, &["int"])),
    ("iterable", |call| has_type(call, &["str", "list", "tuple", "dict"])),
    ("mapping", |call| has_type(call, &["dict"])),
    ("none", |call| has_type(call, &["NoneType"])),
    ("number", |call| has_type(call, &["bool", "int", "float"])),
    ("sequence", |call| has_type(call, &["str", "list", "tuple", "dict"])),
    ("string", |call| has_type(call, &["str"])),

    ("divisibleby", |call| relate(call, |left, right| Ok(!numbers::remainder(left, right)?.is_true()))),
    ("even", |call| has_parity(call, 0)),
    ("odd", |call| has_parity(call, 1)),
    ("false", |call| Ok(tests::is_false(call.input).into())),
    ("true", |call| Ok(tests::is_true(call.input).into())),
    ("lower", |call| call.convert(|text| text.contains(char::is_lowercase) && !text.contains(char::is_uppercase))),
    ("upper", |call| call.convert(|text| text.contains(char::is_uppercase) && !text.contains(char::is_lowercase))),
    ("in", |call| relate(call, |item, container| contains(container, item))),
    ("sameas", |call| relate(call, |left, right| Ok(tests::is_sameas(left, right)))),

    ("==", is_equal), ("eq", is_equal), ("equalto", is_equal),
    ("!=", is_unequal), ("ne", is_unequal),
    ("<", has_order), ("lt", has_order), ("lessthan", has_order), ("<=", has_order), ("le", has_order),
    (">", has_order), ("gt", has_order), ("greaterthan", has_order), (">=", has_order), ("ge", has_order),
];

fn default(call: &mut Call) -> Result<Value, Error> {
    let [default, replaces_false] = call.bind(["default_value", "boolean"])?;
    let is_replaced =
        call.input.is_undefined() || replaces_false.is_true() && !call.input.is_true();
    Ok(if is_replaced {
        default.or("")
    } else {
        call.input.clone()
    })
}

fn ternary(call: &mut Call) -> Result<Value, Error> {
    let [if_true, if_false, if_null] = call.bind(["true_val", "false_val", "none_val"])?;
    let if_true = if_true.required()?;
    let if_false = if_false.required()?;

    let chosen = match if_null.optional() {
        Some(if_null) if call.input.is_none() => if_null,
        _ if call.input.is_true() => if_true,
        _ => if_false,
    };
    Ok(chosen.clone())
}

fn is_truthy(call: &Call) -> Result<bool, Error> {
    let [converts_words] = call.bind(["convert_bool"])?;
    let word = call
        .input
        .as_str()
        .unwrap_or_default()
        .trim()
        .to_lowercase();
    let means_false = converts_words.is_true()
        && matches!(word.as_str(), "n" | "no" | "off" | "0" | "false" | "f");
    Ok(call.input.is_true() && !means_false)
}

/// Evaluates a binary predicate on the call's input and its single argument.
fn relate(
    call: &Call,
    relation: fn(&Value, &Value) -> Result<bool, Error>,
) -> Result<Value, Error> {
    let [other] = call.bind(["other"])?;
    relation(call.input, other.required()?).map(Value::from)
}

fn is_subset(part: &Value, whole: &Value) -> Result<bool, Error> {
    let whole = list_items(whole)?;
    Ok(list_items(part)?.iter().all(|item| whole.contains(item)))
}

fn has_type(call: &Call, names: &[&str]) -> Result<Value, Error> {
    call.bind([])?;
    Ok(names.contains(&type_name(call.input)).into())
}

fn has_parity(call: &Call, parity: u8) -> Result<Value, Error> {
    Ok((numbers::remainder(call.input, &2.into())? == Value::from(parity)).into())
}

fn is_equal(call: &mut Call) -> Result<Value, Error> {
    relate(call, |left, right| Ok(left == right))
}

fn is_unequal(call: &mut Call) -> Result<Value, Error> {
    relate(call, |left, right| Ok(left != right))
}

fn has_order(call: &mut Call) -> Result<Value, Error> {
    let [other] = call.bind(["other"])?;
    let order = compare(call.input, other.required()?)?;
    version::satisfies(order, call.name).map(Value::from)
}
