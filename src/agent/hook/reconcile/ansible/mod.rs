//! The filters of Ansible. Pure.

mod json;
mod regex;
mod yaml;

use minijinja::value::{Rest, Value, ValueKind, ValueOrKwargs};
use minijinja::{Environment, Error, State};

use super::text::{as_text, check_complete, invalid};

/// A filter, which gets its input and its other arguments.
type Filter = fn(&mut State, &Value, &[Value]) -> Result<Value, Error>;

/// Adds the filters.
pub(super) fn add(engine: &mut Environment<'static>) {
    engine.add_filter("bool", to_bool);
    engine.add_filter("quote", quote);
    let filters: [(&str, Filter); 5] = [
        ("regex_replace", regex::replace),
        ("to_json", |_, input, rest| json::write(input, rest, None)),
        ("to_nice_json", |_, input, rest| {
            json::write(input, rest, Some(4))
        }),
        ("to_yaml", |_, input, rest| {
            yaml::write(input, rest, 2, None)
        }),
        ("to_nice_yaml", |_, input, rest| {
            yaml::write(input, rest, 4, Some(false))
        }),
    ];
    for (name, filter) in filters {
        engine.add_filter(
            name,
            move |state: &mut State, input: Value, rest: Rest<ValueOrKwargs>| {
                // This also bounds the depth to which the writers recurse.
                check_complete(state, &input, 0)?;
                filter(state, &input, &rest.into_values())
            },
        );
    }
}

fn to_bool(value: &Value) -> Result<bool, Error> {
    match value.as_str().map(str::to_ascii_lowercase).as_deref() {
        None => Ok(value.is_true()),
        Some("true" | "yes" | "on" | "1") => Ok(true),
        Some("false" | "no" | "off" | "0" | "") => Ok(false),
        Some(word) if word.trim() != word => Err(invalid(
            "a value for `bool` has white space around it; write `| trim | bool`",
        )),
        Some(_) => Err(invalid(
            "a value for `bool` is none of true, yes, on, 1, false, no, off and 0",
        )),
    }
}

/// Quotes one word for a shell. A line break still needs `| safe`: in a crontab or a unit, it ends the line even in quotes.
fn quote(state: &mut State, value: &Value) -> Result<Value, Error> {
    let text = as_text(state, value)?.to_string();
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_@%+=:,./-".contains(&byte);
    if !text.is_empty() && text.bytes().all(is_plain) {
        return Ok(text.into());
    }
    Ok(to_value(
        format!("'{}'", text.replace('\'', r#"'"'"'"#)),
        value.is_safe(),
    ))
}

fn to_value(text: String, is_safe: bool) -> Value {
    if is_safe {
        Value::from_safe_string(text)
    } else {
        text.into()
    }
}

/// An item of a list, or of a mapping with its key.
type Item = (Option<Value>, Value);

fn is_collection(value: &Value) -> bool {
    matches!(
        value.kind(),
        ValueKind::Seq | ValueKind::Iterable | ValueKind::Map
    )
}

/// Returns the brackets and the items of a collection. A mapping is sorted by key, since the engine keeps no other order.
fn list_items(value: &Value) -> Result<([char; 2], Vec<Item>), Error> {
    let items = value.try_iter()?;
    if value.kind() != ValueKind::Map {
        return Ok((['[', ']'], items.map(|item| (None, item)).collect()));
    }
    let pairs = items.map(|key| value.get_item(&key).map(|item| (Some(key), item)));
    let mut pairs = pairs.collect::<Result<Vec<Item>, _>>()?;
    pairs.sort_by(|one, other| one.0.cmp(&other.0));
    Ok((['{', '}'], pairs))
}

/// Formats null, a boolean or a number as Python's JSON does.
fn format_literal(value: &Value) -> Result<String, Error> {
    if value.is_none() || value.is_undefined() {
        return Ok(String::from("null"));
    }
    if value.kind() == ValueKind::Bool || value.is_integer() {
        return Ok(value.to_string().to_lowercase());
    }
    let number = f64::try_from(value.clone())?;
    if !number.is_finite() {
        return Err(invalid("a number is not finite"));
    }
    let text = format!("{number:?}");
    Ok(match text.split_once('e') {
        Some((digits, exponent)) => {
            format!("{digits}e{:+03}", exponent.parse::<i32>().map_err(invalid)?)
        }
        None => text,
    })
}
