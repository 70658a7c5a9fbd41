//! Python's string, list and dict methods that `minijinja_contrib` lacks or implements differently.

use minijinja::Error;
use minijinja::value::Value;
use minijinja_contrib::pycompat::unknown_method_callback;

use super::call::Call;
use super::python::{self, is_collection, is_list, is_mapping, list_pairs, to_tuple};
use super::{format, mutable};
use crate::text::check_size;

/// Dispatches a Python method call, such as `text.split()`, by the receiver's type and the method's
/// name.
pub(super) fn call(call: &mut Call) -> Result<Value, Error> {
    if let Some(text) = call.input.as_str() {
        return call_on_text(call, text);
    }

    match (call.name, call.arguments) {
        (name, _) if mutable::is_mutating(name) && is_collection(call.input) => {
            mutable::change(call)
        }
        ("copy", []) if is_mapping(call.input) => Ok(Value::from_pairs(list_pairs(call.input)?)),
        ("copy", []) => Ok(call.items()?.into()),
        ("index", [wanted]) if is_list(call.input) => {
            let position = call.items()?.iter().position(|item| item == wanted);
            position
                .map(Value::from)
                .ok_or_else(|| call.error("found no such item"))
        }
        ("items" | "keys" | "values", _) => Ok(delegate(call)?.try_iter()?.collect()),
        _ => delegate(call),
    }
}

fn delegate(call: &mut Call) -> Result<Value, Error> {
    unknown_method_callback(call.state, call.input, call.name, call.arguments)
}

fn call_on_text(call: &mut Call, text: &str) -> Result<Value, Error> {
    match call.name {
        "split" | "rsplit" => split(call),
        "partition" | "rpartition" => partition(call),
        "center" | "ljust" | "rjust" | "zfill" => pad(call),
        "title" => call.convert(to_title),
        "format" => format::with_braces(text, call.arguments),
        "splitlines" if call.arguments.is_empty() => Ok(split_lines(text).into()),
        "join" => {
            let [items] = call.bind(["iterable"])?;
            let items = python::list_items(items.required()?)?;
            let texts = items.iter().map(|item| {
                item.as_str()
                    .ok_or_else(|| python::wrong_type("a text to join", item))
            });
            Ok(texts.collect::<Result<Vec<_>, _>>()?.join(text).into())
        }
        "removeprefix" => {
            let [prefix] = call.bind(["prefix"])?;
            Ok(text.trim_prefix(prefix.text()?).into())
        }
        "removesuffix" => {
            let [suffix] = call.bind(["suffix"])?;
            Ok(text.trim_suffix(suffix.text()?).into())
        }
        "index" => {
            let [part] = call.bind(["sub"])?;
            let offset = text
                .find(part.text()?)
                .ok_or_else(|| call.error("did not find the text"))?;

            Ok(text[..offset].chars().count().into())
        }
        _ => delegate(call),
    }
}

/// Implements Python's `str.split` and `str.rsplit`.
pub(super) fn split(call: &mut Call) -> Result<Value, Error> {
    let [separator, splits] = call.bind(["sep", "maxsplit"])?;
    let text = call.text()?;
    let parts_max = splits.limit()?.saturating_add(1);
    let is_from_right = call.name == "rsplit";

    let mut parts: Vec<&str> = if separator.optional().is_none() {
        split_words(text, parts_max, is_from_right)
    } else if separator.text()?.is_empty() {
        return Err(call.error("has an empty separator"));
    } else if is_from_right {
        text.rsplitn(parts_max, separator.text()?).collect()
    } else {
        text.splitn(parts_max, separator.text()?).collect()
    };

    if is_from_right {
        parts.reverse();
    }
    Ok(parts.into_iter().collect())
}

/// Splits at whitespace into at most `parts_max` parts. With `is_from_right`, splits from the end
/// and returns the parts in reverse order.
fn split_words(mut rest: &str, parts_max: usize, is_from_right: bool) -> Vec<&str> {
    let mut words = Vec::new();
    loop {
        let next = if is_from_right {
            rest = rest.trim_end();
            rest.rsplit_once(char::is_whitespace)
                .map(|(before, word)| (word, before))
        } else {
            rest = rest.trim_start();
            rest.split_once(char::is_whitespace)
        };

        match next {
            Some((word, remainder)) if words.len() + 1 < parts_max => {
                words.push(word);
                rest = remainder;
            }
            _ => break,
        }
    }

    if !rest.is_empty() {
        words.push(rest);
    }
    words
}

pub(super) fn split_lines(text: &str) -> Vec<Value> {
    let is_break = |letter| matches!(letter, '\n'..='\r' | '\x1c'..='\x1e' | '\u{85}' | '\u{2028}' | '\u{2029}');
    text.replace("\r\n", "\n")
        .split_terminator(is_break)
        .map(Value::from)
        .collect()
}

fn partition(call: &Call) -> Result<Value, Error> {
    let [separator] = call.bind(["sep"])?;
    let separator = separator.text()?;
    let text = call.text()?;

    let around = |(before, after)| [before, separator, after];
    let parts = if call.name == "partition" {
        text.split_once(separator).map_or([text, "", ""], around)
    } else {
        text.rsplit_once(separator).map_or(["", "", text], around)
    };
    Ok(to_tuple(parts.map(Value::from)))
}

/// Pads a string to a given width, as Python's methods `center`, `ljust`, `rjust` and `zfill` do.
pub(super) fn pad(call: &mut Call) -> Result<Value, Error> {
    let [width, fill] = call.bind(["width", "fillchar"])?;
    let text = call.to_text()?;
    let width = width.size_or(80)?;
    check_size(width)?;

    let margin = width.saturating_sub(text.chars().count());
    let left = match call.name {
        "ljust" => 0,
        "rjust" => margin,
        // If the padding cannot be split evenly, match Python: the extra character goes on the left
        // if `width` is odd, and on the right if it is even.
        "center" => margin / 2 + (margin & width & 1),
        _ => {
            let (sign, digits) = text.split_at(usize::from(text.starts_with(['+', '-'])));
            return Ok(format!("{sign}{}{digits}", "0".repeat(margin)).into());
        }
    };

    let fill = fill.text_or(" ")?;
    Ok(format!("{}{text}{}", fill.repeat(left), fill.repeat(margin - left)).into())
}

fn to_title(text: &str) -> String {
    capitalize_after(text, |letter| {
        !letter.is_lowercase() && !letter.is_uppercase()
    })
}

/// Converts the first letter and each one after a separator to upper case, and all others to lower case.
pub(super) fn capitalize_after(text: &str, is_separator: fn(char) -> bool) -> String {
    let mut out = String::new();
    let mut is_start = true;
    for letter in text.chars() {
        if is_start {
            out.extend(letter.to_uppercase());
        } else {
            out.extend(letter.to_lowercase());
        }
        is_start = is_separator(letter);
    }
    out
}
