//! The rules for converting template values to text. This module does no I/O.

use std::fmt;

use minijinja::value::{Kwargs, Value, ValueKind};
use minijinja::{AutoEscape, Error, ErrorKind, Output, State};

use crate::watched::tree::TreeNode;

/// The maximum nesting depth of a value that is converted to text. It exceeds the JSON parser's
/// limit, so that any parsed JSON document can be printed.
const DEPTH_MAX: usize = 150;

/// Maximum size in bytes of a rendered file, and of any string that a template builds.
pub const TEXT_BYTES_MAX: usize = 32 << 20;

/// The name prefix of the wrappers that validate a filter's input before calling the filter.
pub(crate) const CHECKED: &str = "__checked_";

/// The name of the internal filter that is inserted after each operand of `~`, to check that the
/// operand can be converted to text.
pub(crate) const OPERAND: &str = "__operand";

pub(crate) fn invalid(reason: impl fmt::Display) -> Error {
    Error::new(ErrorKind::InvalidOperation, reason.to_string())
}

/// Converts positional and keyword arguments to keyword arguments. `names` lists the positional parameters in order.
pub(crate) fn keywords(arguments: &[Value], names: &[&str]) -> Result<Kwargs, Error> {
    let mut named = Vec::new();
    for (index, argument) in arguments.iter().enumerate() {
        if argument.is_kwargs() {
            for name in argument.try_iter()? {
                named.push((name.to_string(), argument.get_item(&name)?));
            }
        } else {
            let name = names
                .get(index)
                .ok_or_else(|| invalid("too many arguments"))?;
            named.push((String::from(*name), argument.clone()));
        }
    }
    Ok(named.into_iter().collect())
}

pub(crate) fn check_size(bytes: usize) -> Result<(), Error> {
    if bytes > TEXT_BYTES_MAX {
        return Err(invalid(format!(
            "a text is longer than {} MiB",
            TEXT_BYTES_MAX >> 20
        )));
    }
    Ok(())
}

pub(crate) fn check_depth(depth: usize) -> Result<(), Error> {
    if depth > DEPTH_MAX {
        return Err(invalid("a value is nested too deeply"));
    }
    Ok(())
}

/// Returns the first line break or control character, other than a tab.
pub(crate) fn find_control(text: &str) -> Option<char> {
    text.chars().find(|letter| {
        letter.is_control() && *letter != '\t' || matches!(letter, '\u{2028}' | '\u{2029}')
    })
}

/// Returns whether a template may print `value`. A string with line breaks or control characters
/// must be marked as safe, so that a key's value cannot inject lines into the rendered file.
pub(crate) fn is_printable(value: &Value) -> bool {
    value.is_safe() || value.as_str().and_then(find_control).is_none()
}

/// Fails if a value is undefined.
///
/// The exception is a Jinja conditional without `else`, such as `x if false`. Its undefined result
/// counts as an empty string.
pub(crate) fn check_defined(state: &mut State, value: &Value) -> Result<(), Error> {
    if value.is_undefined() {
        state.format(value.clone())?;
    }
    Ok(())
}

/// Fails if a value is undefined, or contains an undefined value at any depth.
pub(crate) fn check_complete(state: &mut State, value: &Value, depth: usize) -> Result<(), Error> {
    let kind = value.kind();
    if !matches!(kind, ValueKind::Seq | ValueKind::Iterable | ValueKind::Map)
        || value.downcast_object_ref::<TreeNode>().is_some()
    {
        return check_defined(state, value);
    }
    check_depth(depth)?;

    for item in value.try_iter()? {
        state.consume_fuel(1)?;
        let item = if kind == ValueKind::Map {
            value.get_item(&item)?
        } else {
            item
        };
        check_complete(state, &item, depth + 1)?;
    }
    Ok(())
}

/// Prepares a value for use as a string. Booleans become lower case, as in JSON. Null and undefined values are errors.
pub(crate) fn as_text(state: &mut State, value: &Value) -> Result<Value, Error> {
    check_complete(state, value, 0)?;
    check_size(value.as_str().map_or(0, str::len))?;

    if value.is_none() {
        return Err(invalid(
            "a value is null; check it first, or use `| default('', true)`",
        ));
    }
    if value.kind() == ValueKind::Bool {
        return Ok(Value::from(value.is_true().to_string()));
    }
    Ok(value.clone())
}

/// Prints a value. Rejects line breaks and control characters, unless the value is marked as safe.
pub(crate) fn print(out: &mut Output, state: &mut State, value: &Value) -> Result<(), Error> {
    // Print nothing for an inline `if` without `else` whose condition is false. That is the only
    // undefined value that gets here, because the engine has already rejected missing variables.
    if value.is_undefined() {
        return Ok(());
    }

    // Write a single-line string directly, to avoid a copy in the common case.
    if value.kind() == ValueKind::String
        && let Some(text) = value.as_str()
        && matches!(state.auto_escape(), AutoEscape::Custom(_))
        && find_control(text).is_none()
    {
        check_size(text.len())?;
        return Ok(out.write_str(text)?);
    }

    let text = as_text(state, value)?.to_string();
    let is_checked = !value.is_safe() && *state.auto_escape() != AutoEscape::None;
    let control = if is_checked {
        find_control(&text)
    } else {
        None
    };
    match control {
        Some('\n' | '\r') if find_control(text.trim_end()).is_none() => Err(invalid(
            "a value ends in a line break, as the output of echo does; write `| trim` after it, or `| safe` to keep it",
        )),
        Some('\n' | '\r' | '\u{85}' | '\u{2028}' | '\u{2029}') => Err(invalid(
            "a value has a line break; write `| safe` after it if it may have several lines, or `| trim` before other filters \
             if it only ends in one",
        )),
        Some(letter) => Err(invalid(format!(
            "a value has the control character U+{:04X}; write `| safe` after it if it may",
            u32::from(letter)
        ))),
        None if matches!(state.auto_escape(), AutoEscape::Html | AutoEscape::Json) => {
            minijinja::escape_formatter(out, state, value)
        }
        None => Ok(out.write_str(&text)?),
    }
}
