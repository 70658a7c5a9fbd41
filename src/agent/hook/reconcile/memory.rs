//! Bounds on the memory of a rendering. Pure.
//!
//! The engine charges fuel for the bytes and items of a value once it exists. That stops a template that grows step by step.
//! These checks precede the steps whose result may be far larger than their input.

use minijinja::value::Value;
use minijinja::{Error, State};

use super::text::{BYTES_PER_FUEL, Layout, invalid};

/// The memory of an item in a growing list, and of a small mapping.
const ITEM_BYTES: usize = 48;
const MAPPING_BYTES: usize = 600;

/// The memory of all values that one rendering parses from JSON, of which the engine counts only the top level.
const JSON_BYTES_MAX: usize = 512 << 20;

/// The name under which a rendering keeps that sum.
const JSON_BYTES: &str = "__json_bytes";

/// Fails unless the remaining fuel pays for this many bytes.
pub(super) fn reserve(state: &State, bytes: usize) -> Result<(), Error> {
    let is_short = |(_, left): (u64, u64)| (bytes / BYTES_PER_FUEL) as u64 > left;
    if state.fuel_levels().is_some_and(is_short) {
        return Err(too_much());
    }
    Ok(())
}

/// Fails unless the remaining fuel pays for a list of this many items.
pub(in crate::agent::hook) fn reserve_items(state: &State, count: usize) -> Result<(), Error> {
    reserve(state, count.saturating_mul(ITEM_BYTES))
}

/// Reserves the list of the parts of a text; without a separator, white space separates them.
pub(in crate::agent::hook) fn reserve_parts(
    state: &State,
    text: &str,
    separator: Option<&str>,
) -> Result<(), Error> {
    let count = match separator {
        Some(separator) => text.matches(separator).count(),
        None => text.split_whitespace().count(),
    };
    reserve_items(state, count)
}

/// Reserves the result of a format, in which each field may repeat the longest argument, and in braces may have any width.
pub(super) fn reserve_format(
    state: &State,
    format: &str,
    field: char,
    arguments: &[Value],
) -> Result<(), Error> {
    let mut longest = 0;
    for argument in arguments {
        longest = longest.max(Layout::default().measure(state, argument)?);
    }
    let fields = format.split('{').skip(1).filter(|_| field == '{');
    let options = fields.filter_map(|rest| Some(rest.split_once('}')?.0.split_once(':')?.1));
    let numbers =
        options.flat_map(|options| options.split(|letter: char| !letter.is_ascii_digit()));
    let widths = numbers.filter_map(|digits| digits.parse::<usize>().ok());
    let repeated = format.matches(field).count().saturating_mul(longest);
    reserve(state, widths.fold(repeated, usize::saturating_add))
}

/// Counts the values of a text in JSON before it is parsed.
pub(in crate::agent::hook) fn charge_json(state: &mut State, text: &str) -> Result<(), Error> {
    let (mut bytes, mut is_quoted, mut is_escaped) = (text.len(), false, false);
    for byte in text.bytes() {
        match byte {
            _ if std::mem::take(&mut is_escaped) => {}
            b'\\' => is_escaped = true,
            b'"' => is_quoted = !is_quoted,
            _ if is_quoted => {}
            b',' => bytes += ITEM_BYTES,
            b'[' => bytes += 3 * ITEM_BYTES,
            b'{' => bytes += MAPPING_BYTES,
            _ => {}
        }
    }
    // The parser has a copy of its own.
    reserve(state, 2 * bytes)?;
    let before = state.get_temp(JSON_BYTES).and_then(|sum| sum.as_usize());
    let sum = before.unwrap_or(0) + bytes;
    state.set_temp(JSON_BYTES, sum.into());
    if sum > JSON_BYTES_MAX {
        return Err(too_much());
    }
    Ok(())
}

fn too_much() -> Error {
    invalid("the template needs too much memory")
}
