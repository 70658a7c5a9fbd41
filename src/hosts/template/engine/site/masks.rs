//! Masks, which stand for secrets in the rendering that a plan shows.
//!
//! A mask is a text with the expression that computes an unknown value, such as `passwords['shop'] | quote`. An object
//! would not do, because MiniJinja turns the output of a variable, a macro or a captured block into text.

use minijinja::Error;
use minijinja::value::{Value, ValueKind};

use super::language::Failure;
use crate::ansible::{self, is_list};
use crate::engine::findings::explained;
use crate::engine::rules::list_items;
use crate::engine::rules::list_pairs;
use crate::text::check_depth;

/// The delimiters of a mask. Unicode reserves these noncharacters for a program's internal use.
const OPEN: char = '\u{fdd0}';
const CLOSE: char = '\u{fdd1}';

/// The form of `OPEN` in a printed list or mapping, whose quoting depends on the secret.
const ESCAPED_OPEN: &str = r"\ufdd0";

/// The length from which an expression is harder to read than the template's diff.
const EXPRESSION_BYTES_MAX: usize = 200;

const TRANSFORMED: &str = "a secret is processed together with other content";

pub(super) fn mask_secret(name: &str) -> Value {
    Value::from(format!("{OPEN}{name}{CLOSE}"))
}

pub(super) fn mask_expression(expression: &str) -> Result<Value, Error> {
    if expression.len() > EXPRESSION_BYTES_MAX {
        return Err(refuse_transformation());
    }
    Ok(mask_secret(expression))
}

pub(super) fn refuse_transformation() -> Error {
    explained(TRANSFORMED.to_owned())
}

/// Returns whether `value` is a mask, or a text that contains one.
pub(super) fn is_masked(value: &Value) -> bool {
    value
        .as_str()
        .is_some_and(|text| text.contains(OPEN) || text.contains(ESCAPED_OPEN))
}

/// Returns whether `value` stands for a secret itself, and not for a part or a result.
pub(super) fn is_whole_secret(value: &Value) -> bool {
    let text = value.as_str().unwrap_or_default();
    let expression = text.strip_circumfix(OPEN, CLOSE);
    expression.is_some_and(|name| {
        name.chars()
            .all(|letter| letter.is_alphanumeric() || letter == '_')
    })
}

/// Returns whether `value` may have a mask at any depth. The keys of a mapping never have one.
pub(super) fn has_mask(value: &Value) -> bool {
    has_mask_below(value, 0)
}

fn has_mask_below(value: &Value, depth: usize) -> bool {
    if is_masked(value) || check_depth(depth).is_err() {
        return true;
    }

    // Skip `hostvars`, which cannot depend on a secret, because the search would evaluate all its variables.
    if value.kind() == ValueKind::Map && !is_host_vars(value) {
        return list_pairs(value).any(|(_, item)| has_mask_below(&item, depth + 1));
    }
    is_list(value) && list_items(value).any(|item| has_mask_below(&item, depth + 1))
}

/// Returns whether `mapping` is an item of `hostvars`, which is not plain data and has the built-in variables.
fn is_host_vars(mapping: &Value) -> bool {
    let is_data = ansible::has_written_order(mapping) || mapping.is_kwargs();
    !is_data
        && mapping
            .get_attr("group_names")
            .is_ok_and(|names| is_list(&names))
}

/// Writes `value` as an operand in a mask's expression.
pub(super) fn to_expression(value: &Value) -> Result<String, Error> {
    if value.is_kwargs() {
        let named = list_pairs(value).map(|(name, item)| Ok(format!("{name}={}", to_term(&item)?)));
        return Ok(named.collect::<Result<Vec<_>, Error>>()?.join(", "));
    }
    if value.is_tuple() {
        let items = list_items(value).map(|item| to_term(&item));
        return Ok(format!(
            "({})",
            items.collect::<Result<Vec<_>, _>>()?.join(", ")
        ));
    }
    to_term(value)
}

/// Writes a public value as a literal, and a line with masks as a concatenation.
fn to_term(value: &Value) -> Result<String, Error> {
    if !has_mask(value) {
        return ansible::to_literal(value).map_err(|_| refuse_transformation());
    }
    let text = value.as_str().ok_or_else(refuse_transformation)?;
    if text.contains('\n') || text.contains(ESCAPED_OPEN) {
        return Err(refuse_transformation());
    }

    let mut terms = Vec::new();
    for (index, part) in text.split([OPEN, CLOSE]).enumerate() {
        let is_inside_mask = index % 2 == 1;
        if is_inside_mask {
            terms.push(part.to_owned());
        } else if !part.is_empty() {
            terms.push(ansible::to_literal(&Value::from(part))?);
        }
    }

    Ok(match terms.as_slice() {
        [only] => only.clone(),
        _ => format!("({})", terms.join(" ~ ")),
    })
}

/// Writes the masks of a rendered file as `<secret EXPRESSION>`.
pub(super) fn to_readable(text: &str) -> Result<String, Failure> {
    if text.contains(ESCAPED_OPEN) {
        return Err(Failure::new("a printed list or mapping has a secret"));
    }
    Ok(text.replace(OPEN, "<secret ").replace(CLOSE, ">"))
}
