//! Ansible's way of printing values.
//!
//! Ansible collects the non-null values that a template, a macro or a `set` block prints. If nothing is printed, the result
//! is null. A single value keeps its original type. Several values are concatenated into a string.

use minijinja::value::{Value, ValueKind};
use minijinja::{Environment, Error, State};

use super::mutable::{has_written_order, to_mutable};
use super::python::{self, is_list, is_mapping, is_omitted};
use crate::text::{check_defined, check_depth};

/// The global that marks a template as the value of a variable.
const KEEPS_TYPE: &str = "__keeps_type";

/// The output of a template, macro or block so far, which decides the type of its result. As in
/// Ansible, a macro that prints only a list returns that list instead of a string.
#[derive(Default)]
enum Printed {
    #[default]
    Nothing,
    /// Exactly one value was printed, and it is not a string.
    Typed(Value),
    Text,
}

/// A summary of what the template and each active macro or block have printed so far.
#[derive(Default)]
struct Outputs {
    file: Printed,
    /// A summary of what each active macro or block has printed, with the innermost last.
    captures: Vec<Printed>,
    /// The first value that a variable's template has printed, unless that is a string. It is left
    /// out of the text, because converting it would evaluate all of its items.
    withheld: Option<Value>,
    has_omitted: bool,
}

/// The number of newlines at the end of a template. Ansible appends them to the output if
/// whitespace control has stripped them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Ending {
    count: usize,
}

impl Ending {
    pub(super) fn new(template: &str) -> Self {
        Self {
            count: count_final_newlines(template),
        }
    }

    /// Appends the template's trailing newlines if the rendered file lacks them. As in Ansible,
    /// appends nothing if the template evaluated to something other than a string.
    pub(crate) fn restore(self, state: &State, file: &mut String) {
        if let Some(Outputs {
            file: Printed::Text,
            ..
        }) = state.get_extension()
        {
            let missing = self.count.saturating_sub(count_final_newlines(file));
            *file += &"\n".repeat(missing);
        }
    }
}

fn count_final_newlines(text: &str) -> usize {
    text.len() - text.trim_end_matches('\n').len()
}

/// Converts `value` to text for output. Also records whether the output so far is a single
/// non-string value, because Ansible preserves the type of such a result.
pub(super) fn print(state: &mut State, value: Value) -> Result<Value, Error> {
    check_defined(state, &value)?;
    if value.is_none() || is_omitted(&value) {
        let outputs = state.get_or_insert_extension_with(Outputs::default);
        outputs.has_omitted |= is_omitted(&value);
        return Ok("".into());
    }

    let is_text = value.as_str().is_some() || value.is_undefined();
    let outputs = state.get_or_insert_extension_with(Outputs::default);
    let printed = outputs.captures.last_mut().unwrap_or(&mut outputs.file);
    *printed = if matches!(printed, Printed::Nothing) && !is_text {
        Printed::Typed(value.clone())
    } else {
        Printed::Text
    };

    if is_text {
        return Ok(value);
    }

    let is_first = outputs.captures.is_empty() && matches!(outputs.file, Printed::Typed(_));
    if is_first && keeps_type(state) {
        state
            .get_or_insert_extension_with(Outputs::default)
            .withheld = Some(value);
        return Ok("".into());
    }
    python::to_text(&finalize(value, 0)?).map(Value::from)
}

/// Makes [`to_result`] give the typed value of a variable instead of the text of a file.
pub(crate) fn keep_result_type(engine: &mut Environment<'_>) {
    engine.add_global(KEEPS_TYPE, true);
}

fn keeps_type(state: &State) -> bool {
    state.env().globals().any(|(name, _)| name == KEEPS_TYPE)
}

/// Returns the result of a template that has ended, and has printed `text`.
pub(crate) fn to_result(state: &State, text: String) -> Result<Value, Error> {
    if !keeps_type(state) {
        return Ok(text.into());
    }
    let Some(outputs) = state.get_extension::<Outputs>() else {
        return Ok(Value::from(()));
    };

    Ok(match (&outputs.file, &outputs.withheld) {
        (Printed::Nothing, _) if outputs.has_omitted => Value::from_object(python::Omit),
        (Printed::Nothing, _) => Value::from(()),
        (Printed::Typed(value), _) => to_mutable(value),
        (Printed::Text, Some(first)) => {
            Value::from(python::to_text(&finalize(first.clone(), 0)?)? + &text)
        }
        (Printed::Text, None) => Value::from(text),
    })
}

/// Turns tuples into lists, and drops the items whose value is Ansible's `omit` placeholder.
fn finalize(value: Value, depth: usize) -> Result<Value, Error> {
    check_depth(depth)?;
    if value.kind() == ValueKind::Seq {
        let items = value.try_iter()?.filter(|item| !is_omitted(item));
        return items.map(|item| finalize(item, depth + 1)).collect();
    }
    if !has_written_order(&value) {
        return Ok(value);
    }

    let mut pairs = Vec::new();
    for (key, item) in python::list_pairs(&value)? {
        if !is_omitted(&item) {
            pairs.push((key, finalize(item, depth + 1)?));
        }
    }
    Ok(Value::from_pairs(pairs))
}

pub(super) fn begin_capture(state: &mut State) {
    state
        .get_or_insert_extension_with(Outputs::default)
        .captures
        .push(Printed::Nothing);
}

/// Ends the capture of a block's output, and returns the block's result as Ansible would:
///
/// - Null, if the block printed nothing.
/// - The printed value with its original type, if the block printed only one value, and that value
///   is not a string.
/// - `text`, the block's output as a string, in all other cases.
pub(super) fn end_capture(state: &mut State, text: Value) -> Value {
    match state
        .get_or_insert_extension_with(Outputs::default)
        .captures
        .pop()
    {
        Some(Printed::Nothing) => Value::from(()),
        Some(Printed::Typed(value)) => value,
        Some(Printed::Text) | None => text,
    }
}

/// Finishes a template's call to `callee`, and returns the call's value. That is `result` for an
/// ordinary function, and the captured output for a macro.
pub(super) fn end_call(state: &mut State, result: Value, callee: Value) -> Value {
    let captured = end_capture(state, result.clone());
    if is_macro(&callee) { captured } else { result }
}

pub(crate) fn is_macro(callee: &Value) -> bool {
    // Detect a macro by its `arguments` list, because MiniJinja exposes macros only as mappings.
    is_mapping(callee)
        && callee
            .get_attr("arguments")
            .is_ok_and(|names| is_list(&names))
}
