//! Refuses the formats whose result would differ from Python's.

use minijinja::Error;
use minijinja::formatting::{FormatStyle, format};
use minijinja::value::{Kwargs, Value, ValueKind};

use crate::text::{check_depth, invalid};

/// Formats `arguments` with MiniJinja, or fails if that would give another result than Python.
pub(crate) fn format_exactly(
    style: FormatStyle,
    template: &str,
    arguments: &[Value],
) -> Result<String, Error> {
    let result = format(style, template, arguments)?;
    check_result(style, template, arguments, &result)?;
    Ok(result)
}

/// Fails if Python would not make MiniJinja's `result` of `template` and `arguments`.
pub(crate) fn check_result(
    style: FormatStyle,
    template: &str,
    arguments: &[Value],
    result: &str,
) -> Result<(), Error> {
    if style == FormatStyle::Printf && has_integer_precision(template) {
        return Err(invalid(
            "a precision is not supported in the format of an integer; write `%03d` instead of `%.3d`",
        ));
    }
    if result.is_ascii() {
        return Ok(());
    }

    // MiniJinja pads by bytes, so such a result is shorter than that of the same texts in ASCII.
    let arguments = arguments.iter().map(|argument| to_ascii(argument, 0));
    let arguments = arguments.collect::<Result<Vec<_>, _>>()?;
    if let Ok(ascii) = format(style, template, &arguments)
        && ascii.chars().count() > result.chars().count()
    {
        return Err(invalid(
            "a format cannot pad a text that is not ASCII; use `text.ljust(8)` or `text.rjust(8)`",
        ));
    }
    Ok(())
}

/// Returns whether a field of a `%` format asks for a minimum of several digits, as `%.3d` does.
fn has_integer_precision(template: &str) -> bool {
    template.replace("%%", "").split('%').skip(1).any(|field| {
        let field = match field.strip_prefix('(') {
            Some(named) => named.split_once(')').unwrap_or_default().1,
            None => field,
        };
        let is_option = |letter: char| letter.is_ascii_digit() || "#+- .".contains(letter);
        let conversion = field.trim_start_matches(is_option);
        let options = &field[..field.len() - conversion.len()];

        let precision = options
            .split_once('.')
            .and_then(|(_, digits)| digits.parse::<usize>().ok());
        conversion.starts_with(['d', 'i', 'o', 'u', 'x', 'X']) && precision > Some(1)
    })
}

/// Returns `value` with an ASCII letter in place of each other character of its texts.
fn to_ascii(value: &Value, depth: usize) -> Result<Value, Error> {
    check_depth(depth)?;
    if let Some(text) = value.as_str() {
        return Ok(text.replace(|letter: char| !letter.is_ascii(), "x").into());
    }
    if value.kind() == ValueKind::Seq {
        return value
            .try_iter()?
            .map(|item| to_ascii(&item, depth + 1))
            .collect();
    }
    if value.kind() != ValueKind::Map {
        return Ok(value.clone());
    }

    let mut pairs = Vec::new();
    for name in value.try_iter()? {
        let item = to_ascii(&value.get_item(&name)?, depth + 1)?;
        pairs.push((name.to_string(), item));
    }
    Ok(if value.is_kwargs() {
        Kwargs::from_iter(pairs).into()
    } else {
        Value::from_pairs(pairs)
    })
}
