//! Ansible's `version` test, which compares version strings.

use std::cmp::Ordering;

use minijinja::Error;
use minijinja::value::Value;

use super::call::Call;
use super::python;
use crate::text::invalid;

/// Implements the `version` test, as in `value is version('1.2', '>=')`.
pub(super) fn compare(call: &mut Call) -> Result<Value, Error> {
    let [other, operator, is_strict, scheme] =
        call.bind(["version", "operator", "strict", "version_type"])?;
    let scheme = if is_strict.is_true() {
        "strict"
    } else {
        scheme.text_or("loose")?
    };

    let parse = |version: &Value| {
        if !version.is_true() {
            return Err(call.error("cannot compare an empty version"));
        }

        let text = python::to_text(version)?;
        let parts = match scheme {
            "loose" => return Ok(parse_loose(&text)),
            "semver" | "semantic" => parse_semantic(&text),
            "strict" | "pep440" => parse_release(&text),
            _ => None,
        };
        parts.ok_or_else(|| {
            call.error("does not support this form of version with this `version_type`")
        })
    };

    let order = python::compare(&parse(call.input)?, &parse(other.required()?)?)
        .map_err(|_| call.error("cannot compare a number with letters, as in `1.2` and `v1.2`"))?;
    satisfies(order, operator.text_or("eq")?).map(Value::from)
}

/// Returns whether the comparison result `order` satisfies `operator`, such as `<=` or `ge`.
pub(super) fn satisfies(order: Ordering, operator: &str) -> Result<bool, Error> {
    match operator {
        "==" | "=" | "eq" => Ok(order.is_eq()),
        "!=" | "<>" | "ne" => Ok(order.is_ne()),
        "<" | "lt" | "lessthan" => Ok(order.is_lt()),
        "<=" | "le" => Ok(order.is_le()),
        ">" | "gt" | "greaterthan" => Ok(order.is_gt()),
        ">=" | "ge" => Ok(order.is_ge()),
        _ => Err(invalid("the operator must be ==, !=, <, <=, > or >=")),
    }
}

/// Splits a version into runs of digits, of lower-case letters and of other characters, and drops the dots.
fn parse_loose(text: &str) -> Value {
    let class = |byte: &u8| (byte.is_ascii_digit(), byte.is_ascii_lowercase());
    let runs = text.split('.').flat_map(|part| {
        part.as_bytes()
            .chunk_by(|left, right| class(left) == class(right))
    });
    runs.map(|run| to_part(&String::from_utf8_lossy(run)))
        .collect()
}

fn to_part(text: &str) -> Value {
    text.parse::<u128>().map_or(text.into(), Value::from)
}

/// Parses a dotted numeric version. Drops trailing zero components, so that `1.2.0` equals `1.2`.
fn parse_release(text: &str) -> Option<Value> {
    let mut numbers = text
        .split('.')
        .map(|part| part.parse::<u64>().ok())
        .collect::<Option<Vec<_>>>()?;
    while numbers.last() == Some(&0) {
        numbers.pop();
    }
    Some(numbers.into_iter().collect())
}

fn parse_semantic(text: &str) -> Option<Value> {
    let without_build = text.split('+').next()?;
    let (release, pre_release) = without_build.split_once('-').unwrap_or((without_build, ""));
    if release.split('.').count() != 3 {
        return None;
    }

    // Include `pre_release.is_empty()`, so that a pre-release sorts before its release: `1.0.0-rc`
    // < `1.0.0`.
    let mut parts = vec![parse_release(release)?, pre_release.is_empty().into()];
    for part in pre_release.split_terminator('.').map(to_part) {
        // The boolean sorts numbers before words: `1.0.0-9` < `1.0.0-rc`.
        parts.extend([Value::from(!part.is_number()), part]);
    }
    Some(parts.into())
}
