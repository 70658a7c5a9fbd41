//! Implements the confd and Go template functions that do not read keys, such as `split` and
//! `printf`. Jinja's built-in equivalents cannot be used, because they differ in edge cases.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use minijinja::value::{Value, ValueKind};
use minijinja::{Error, ErrorKind};

use oxetcd_base::yaml::scalar::decode_base64;

use super::format::{print, printf, show};
use super::value::{entries, from_json, integer, is_nil, list, mismatch, text};
use crate::text::{check_size, find_control, invalid, is_printable};
use crate::trace::check_intact;

const SEQUENCE_MAX: i64 = 100_000;

/// Calls the confd or Go template function `name`.
pub(super) fn call(name: &str, arguments: &[Value]) -> Result<Value, Error> {
    // Allow the template to print line breaks and other control characters in the result only if
    // all arguments are themselves safe to print. Otherwise, a key's value could inject lines into
    // the rendered file.
    let to_value = |text: String| {
        if find_control(&text).is_some() && arguments.iter().all(is_clean) {
            Value::from_safe_string(text)
        } else {
            Value::from(text)
        }
    };

    Ok(match (name, arguments) {
        ("json" | "jsonArray" | "atoi" | "parseBool" | "base64Decode", [x]) => {
            parse(name, text(x)?)?
        }
        ("add" | "sub" | "mul" | "div" | "mod" | "seq", [x, y]) => {
            calculate(name, integer(x)?, integer(y)?)?
        }
        ("eq" | "ne" | "lt" | "le" | "gt" | "ge", [x, others @ ..]) => others
            .iter()
            .try_fold(false, |holds, y| {
                Ok::<_, Error>(holds || compare(name, x, y)?)
            })?
            .into(),
        ("contains", [x, part]) => text(x)?.contains(text(part)?).into(),
        ("split", [x, by]) if text(by)?.is_empty() => {
            text(x)?.chars().map(String::from).map(to_value).collect()
        }
        ("split", [x, by]) => text(x)?
            .split(text(by)?)
            .map(String::from)
            .map(to_value)
            .collect(),
        ("len", [x]) => length(x)?.into(),
        ("index", [x, path @ ..]) => path.iter().try_fold(x.clone(), |x, at| index(&x, at))?,
        ("field", [x, path @ ..]) => {
            let start = if x.is_none() {
                Value::UNDEFINED
            } else {
                x.clone()
            };
            path.iter().try_fold(start, |x, at| {
                if x.is_undefined() {
                    Ok(x)
                } else {
                    index(&x, at)
                }
            })?
        }
        ("slice", [x, bounds @ ..]) if x.as_str().is_none() => {
            list(x)?[to_range(x, bounds)?].to_vec().into()
        }
        ("items", [x]) => entries(x)?
            .into_iter()
            .map(|(key, item)| vec![key, item])
            .collect(),
        ("values", [x]) => entries(x)?.into_iter().map(|(_, item)| item).collect(),
        ("reverse", [x]) => list(x)?.into_iter().rev().collect(),
        ("sortByLength" | "sortKVByLength", [x]) => {
            let mut items = list(x)?;
            items.sort_by_key(|item| {
                item.as_str()
                    .map(str::len)
                    .or_else(|| length(&item.get_attr("Key").ok()?).ok())
            });
            items.into()
        }
        _ => to_value(make_text(name, arguments)?),
    })
}

fn is_clean(value: &Value) -> bool {
    is_printable(value)
        && entries(value)
            .iter()
            .flatten()
            .all(|(key, item)| is_printable(key) && is_clean(item))
}

fn make_text(name: &str, arguments: &[Value]) -> Result<String, Error> {
    Ok(match (name, arguments) {
        ("print", values) => print(values)?,
        ("println", values) => {
            values
                .iter()
                .map(show)
                .collect::<Result<Vec<_>, _>>()?
                .join(" ")
                + "\n"
        }
        ("printf", [format, values @ ..]) => printf(text(format)?, values)?,
        ("urlquery", values) => {
            let form: String = form_urlencoded::byte_serialize(print(values)?.as_bytes()).collect();
            form.replace('*', "%2A").replace("%7E", "~")
        }
        ("base", [x]) => base(text(x)?).to_owned(),
        ("dir", [x]) => dir(text(x)?),
        // Leave characters such as `ß` (upper case `SS`) unchanged, because Go maps each character
        // to exactly one character.
        ("toUpper", [x]) => {
            let upper = |letter: char| letter.to_uppercase().to_string().parse().unwrap_or(letter);
            text(x)?.chars().map(upper).collect()
        }
        ("toLower", [x]) => text(x)?
            .chars()
            .filter_map(|letter| letter.to_lowercase().next())
            .collect(),
        ("trimSuffix", [x, end]) => text(x)?
            .strip_suffix(text(end)?)
            .unwrap_or(text(x)?)
            .to_owned(),
        ("base64Encode", [x]) => STANDARD.encode(check_intact(text(x)?)?),
        ("join", [x, by]) => {
            check_size(length(x)? * length(by)?)?;
            list(x)?
                .iter()
                .map(text)
                .collect::<Result<Vec<_>, _>>()?
                .join(text(by)?)
        }
        ("replace", [x, from, to, count]) => {
            let count = usize::try_from(integer(count)?).unwrap_or(usize::MAX);
            check_size(text(x)?.matches(text(from)?).take(count).count() * length(to)?)?;
            text(x)?.replacen(text(from)?, text(to)?, count)
        }
        ("slice", [x, bounds @ ..]) => {
            let part = text(x)?.get(to_range(x, bounds)?);
            part.ok_or_else(|| invalid("the slice ends inside a character"))?
                .to_owned()
        }
        _ => return Err(ErrorKind::UnknownMethod.into()),
    })
}

fn parse(name: &str, text: &str) -> Result<Value, Error> {
    let value = match (name, text) {
        ("atoi", _) => text.parse::<i64>().ok().map(Value::from),
        ("parseBool", "1" | "t" | "T" | "true" | "TRUE" | "True") => Some(true.into()),
        ("parseBool", "0" | "f" | "F" | "false" | "FALSE" | "False") => Some(false.into()),
        ("parseBool", _) => None,
        ("base64Decode", _) => {
            let bytes = decode_base64(text).map_err(|_| invalid("a value is not valid Base64"))?;
            Some(String::from_utf8(bytes).map_err(invalid)?.into())
        }
        _ => {
            let json = if name == "json" {
                serde_json::from_str::<Option<_>>(text)
                    .map(|pairs| serde_json::Value::Object(pairs.unwrap_or_default()))
            } else {
                serde_json::from_str::<Option<_>>(text)
                    .map(|items| serde_json::Value::Array(items.unwrap_or_default()))
            };
            Some(from_json(json.map_err(|error| {
                // Replace serde's message for a type mismatch, because it would reveal the value.
                if error.is_data() {
                    return invalid(format!("a value is JSON of another type than {name} reads"));
                }
                invalid(format!("not valid JSON: {error}"))
            })?))
        }
    };

    value.ok_or_else(|| invalid(format!("{name} cannot parse a value")))
}

fn calculate(name: &str, x: i64, y: i64) -> Result<Value, Error> {
    Ok(match name {
        "seq" if y.saturating_sub(x) < SEQUENCE_MAX => (x..=y).collect(),
        "seq" => return Err(invalid(format!("seq is longer than {SEQUENCE_MAX}"))),
        "add" => x.wrapping_add(y).into(),
        "sub" => x.wrapping_sub(y).into(),
        "mul" => x.wrapping_mul(y).into(),
        _ if y == 0 => return Err(invalid("division by zero")),
        "div" => x.wrapping_div(y).into(),
        _ => x.wrapping_rem(y).into(),
    })
}

fn compare(name: &str, x: &Value, y: &Value) -> Result<bool, Error> {
    let is_equality = matches!(name, "eq" | "ne");
    if is_equality && (is_nil(x) || is_nil(y)) {
        return Ok((is_nil(x) == is_nil(y)) == (name == "eq"));
    }

    let is_ordered = x.is_number() || x.as_str().is_some();
    let has_same_type = x.kind() == y.kind() && x.is_integer() == y.is_integer();
    let supports_operator = is_ordered || is_equality;
    if !has_same_type || !supports_operator {
        return Err(mismatch("two values of the same type to compare", x));
    }

    Ok(match name {
        "eq" => x == y,
        "ne" => x != y,
        "lt" => x < y,
        "le" => x <= y,
        "gt" => x > y,
        _ => x >= y,
    })
}

/// Returns the length of a value as Go's `len` does: bytes for a string, and items for a collection.
fn length(x: &Value) -> Result<usize, Error> {
    x.as_str()
        .map(str::len)
        .or_else(|| x.len())
        .ok_or_else(|| mismatch("a value with a length", x))
}

fn index(x: &Value, at: &Value) -> Result<Value, Error> {
    if x.kind() == ValueKind::Map {
        return x.get_attr(text(at)?);
    }
    if at.as_str().is_some() {
        return Err(mismatch("a mapping", x));
    }

    let at = integer(at)?;
    let length = length(x)?;
    let found = usize::try_from(at).ok().filter(|at| *at < length);
    let at = found.ok_or_else(|| invalid("the index is out of range"))?;
    x.as_str().map_or_else(
        || x.get_item_by_index(at),
        |text| Ok(text.as_bytes()[at].into()),
    )
}

fn to_range(x: &Value, bounds: &[Value]) -> Result<std::ops::Range<usize>, Error> {
    let bound = |at: usize, default| {
        bounds.get(at).map_or(Ok(default), |bound| {
            usize::try_from(integer(bound)?).map_err(invalid)
        })
    };

    let start = bound(0, 0)?;
    let end = bound(1, length(x)?)?;
    if start > end || end > length(x)? {
        return Err(invalid("the slice is out of range"));
    }
    Ok(start..end)
}

/// Implements confd's `base` function, which returns the last component of a path.
pub(super) fn base(path: &str) -> &str {
    let last = path.rsplit('/').find(|part| !part.is_empty());
    last.unwrap_or(if path.is_empty() { "." } else { "/" })
}

/// Returns the normalized directory part of a path, like Go's `path.Dir`.
fn dir(path: &str) -> String {
    let is_absolute = path.starts_with('/');
    let mut parts = Vec::new();
    for part in path.rsplit_once('/').unwrap_or_default().0.split('/') {
        match part {
            "" | "." => {}
            ".." if is_absolute || parts.last().is_some_and(|last| *last != "..") => {
                _ = parts.pop()
            }
            _ => parts.push(part),
        }
    }

    match parts.join("/") {
        path if is_absolute => format!("/{path}"),
        path if path.is_empty() => String::from("."),
        path => path,
    }
}
