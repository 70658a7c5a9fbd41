//! Implements Python's `%` formatting and `str.format`. Each value is converted by Python's rules,
//! and then formatted by MiniJinja.

use minijinja::Error;
use minijinja::formatting::FormatStyle;
use minijinja::value::{Value, ValueKind};

use super::python::{self, is_float, is_mapping, require_defined};
use crate::defects::format::format_exactly;
use crate::text::{check_size, invalid};

/// Formats `template` with `arguments`, as Python's `%` operator does.
pub(super) fn with_percent(template: &str, arguments: &[Value]) -> Result<Value, Error> {
    let mut unused = arguments.iter();
    let mut out = String::new();
    let mut rest = template;

    while let Some((before, field)) = rest.split_once('%') {
        out += before;
        if let Some(after) = field.strip_prefix('%') {
            out.push('%');
            rest = after;
            continue;
        }

        let (value, field) = match field
            .strip_prefix('(')
            .and_then(|field| field.split_once(')'))
        {
            Some((name, after)) => (
                arguments.first().ok_or_else(mismatch)?.get_attr(name)?,
                after,
            ),
            None => (unused.next().ok_or_else(mismatch)?.clone(), field),
        };
        let end = field
            .find(|letter: char| letter.is_ascii_alphabetic())
            .ok_or_else(mismatch)?;
        out += &format_percent_field(&field[..end], &field[end..=end], require_defined(value)?)?;
        check_size(out.len())?;
        rest = &field[end + 1..];
    }

    if unused.any(|argument| !is_mapping(argument)) {
        return Err(mismatch());
    }
    Ok((out + rest).into())
}

fn format_percent_field(flags: &str, conversion: &str, value: Value) -> Result<String, Error> {
    let (conversion, value) = match conversion {
        // Reject `%c`, because it would let a key's value inject a line break into the file: `10`
        // would be printed as `\n`.
        "c" => return Err(invalid("the format `%c` is not supported")),
        "s" => ("s", python::to_text(&value)?.into()),
        "r" => ("s", python::to_literal(&value)?.into()),
        "d" | "i" | "u" if is_float(&value) => {
            ("d", super::numbers::truncate(python::to_float(&value)?)?)
        }
        _ => (conversion, bool_to_number(value)),
    };
    format_exactly(
        FormatStyle::Printf,
        &format!("%{flags}{conversion}"),
        &[value],
    )
}

/// Implements Python's `str.format`: replaces the `{}` fields in `template` with `arguments`.
pub(super) fn with_braces(template: &str, arguments: &[Value]) -> Result<Value, Error> {
    let mut unused = arguments.iter().filter(|argument| !argument.is_kwargs());
    let mut out = String::new();
    let mut rest = template;

    while let Some(start) = rest.find(['{', '}']) {
        out += &rest[..start];
        rest = &rest[start..];
        if rest.starts_with("{{") || rest.starts_with("}}") {
            out += &rest[..1];
            rest = &rest[2..];
            continue;
        }

        let (field, after) = rest
            .strip_prefix('{')
            .and_then(|field| field.split_once('}'))
            .ok_or_else(mismatch)?;
        let (name, options) = field.split_once(':').unwrap_or((field, ""));
        if name.contains(['.', '[', '!']) || options.contains('{') {
            return Err(invalid(
                "`format` does not support attributes, conversions or nested fields",
            ));
        }

        let value = match name.parse::<usize>() {
            Ok(index) => arguments.get(index).cloned(),
            Err(_) if name.is_empty() => unused.next().cloned(),
            Err(_) => arguments
                .last()
                .filter(|last| last.is_kwargs())
                .and_then(|named| named.get_attr(name).ok()),
        };
        out += &format_brace_field(options, value.ok_or_else(mismatch)?)?;
        check_size(out.len())?;
        rest = after;
    }
    Ok((out + rest).into())
}

fn format_brace_field(options: &str, value: Value) -> Result<String, Error> {
    if options.is_empty() {
        return python::to_text(&value);
    }
    if value.as_str().is_none() && !python::is_number(&value) {
        return Err(python::wrong_type("a text or a number to format", &value));
    }
    format_exactly(
        FormatStyle::StrFormat,
        &format!("{{:{options}}}"),
        &[bool_to_number(value)],
    )
}

fn bool_to_number(value: Value) -> Value {
    if value.kind() == ValueKind::Bool {
        return u8::from(value.is_true()).into();
    }
    value
}

fn mismatch() -> Error {
    invalid("the fields of a format are incomplete, or do not match its arguments")
}
