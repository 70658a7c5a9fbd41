//! Python's semantics for operators and literals, implemented as internal filters inserted into MiniJinja's bytecode.

use minijinja::machinery::Instruction;
use minijinja::value::{Kwargs, Object, Rest, Value, ValueKind, ValueOrKwargs};
use minijinja::{Environment, Error, State};

use super::call::is_markup_mode;
use super::mutable::{from_literal, has_written_order, to_mutable};
use super::python::{self, is_collection, is_mapping, to_tuple};
use super::{format, numbers, output, unsupported};
use crate::quote::escape_html;
use crate::text::{OPERAND, check_defined, invalid};

/// The cache slot number that tells MiniJinja not to cache a filter lookup.
const UNCACHED: u8 = u8::MAX;

/// The methods of a Python dict that hide a key of the same name. For example, in Ansible
/// `mapping.items` is the method, even if the mapping has a key `items`.
const MAPPING_METHODS: [&str; 9] = [
    "clear",
    "copy",
    "get",
    "items",
    "keys",
    "pop",
    "setdefault",
    "update",
    "values",
];

/// The Python string methods for which `value.method` without a call raises an error.
///
/// Ansible templates detect a string with tests such as `value.split is defined`. Without the
/// error, that test would silently be false in MiniJinja.
const TEXT_METHODS: [&str; 9] = [
    "count",
    "format",
    "index",
    "lower",
    "replace",
    "split",
    "startswith",
    "title",
    "upper",
];
/// The Python list methods that cause an error if a template accesses them as fields, such as
/// `hosts.sort` without parentheses.
const LIST_METHODS: [&str; 5] = ["append", "count", "extend", "index", "sort"];

/// Registers the internal filters that [`translate`] inserts into templates.
pub(super) fn add(engine: &mut Environment<'static>) {
    // Disable the `OPERAND` filter, because it converts the operands of `~` to strings too early.
    // In `a * b ~ c`, it would convert a boolean `b` before the multiplication.
    //
    // Ansible templates use `__text` instead, which runs just before the concatenation.
    engine.add_filter(OPERAND, |value: Value| value);
    engine.add_filter("__text", to_operand);
    engine.add_filter("__received", receive_argument);
    engine.add_filter("__literal", from_literal);
    engine.add_filter("__arguments", pass_arguments);
    engine.add_filter("__field", get_field);
    engine.add_filter("__item", get_item);
    engine.add_filter("__fact", unsupported::require_fact);
    engine.add_filter("__iterable", require_iterable);

    engine.add_filter("__summands", prepare_summands);
    engine.add_filter("__copy", copy_list);
    engine.add_filter("__remainder", remainder);
    engine.add_filter("__ordered", prepare_comparison);
    engine.add_filter("__searchable", require_searchable);

    engine.add_filter("__print", output::print);
    engine.add_filter("__begin", output::begin_capture);
    engine.add_filter("__end", output::end_capture);
    engine.add_filter("__return", output::end_call);
}

/// Translates one MiniJinja instruction into a sequence that behaves as in Ansible.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "most instructions already behave as in Ansible"
)]
pub(crate) fn translate(instruction: Instruction<'_>) -> Vec<Instruction<'_>> {
    use Instruction as I;

    let step = |name, operands| I::ApplyFilter(name, Some(operands), UNCACHED);
    match instruction {
        I::LoadConst(ref value) if is_collection(value) && !value.is_kwargs() => {
            vec![instruction, step("__literal", 1)]
        }
        I::BuildList(_) | I::BuildMap(_) => vec![instruction, step("__literal", 1)],
        I::GetAttr(name) => vec![I::LoadConst(name.into()), step("__field", 2)],
        I::GetItem => vec![step("__item", 2)],
        I::Lookup(name) if unsupported::is_fact(name) => {
            vec![instruction, I::LoadConst(name.into()), step("__fact", 2)]
        }
        I::PushLoop(_) => vec![step("__iterable", 1), instruction],

        // `__summands` rejects operands that Ansible and MiniJinja would add differently. Otherwise
        // it returns the operands as a tuple, which `UnpackList` unpacks for the addition.
        I::Add => vec![
            step("__summands", 2),
            I::UnpackList(2),
            instruction,
            step("__copy", 1),
        ],
        I::Lt | I::Lte | I::Gt | I::Gte => {
            vec![step("__ordered", 2), I::UnpackList(2), instruction]
        }
        I::In => vec![step("__searchable", 2), I::UnpackList(2), instruction],

        I::Slice | I::Mul => vec![instruction, step("__copy", 1)],
        I::StringConcat => vec![
            step("__text", 1),
            I::Swap,
            step("__text", 1),
            I::Swap,
            instruction,
        ],
        I::Rem => vec![step("__remainder", 2)],

        I::Emit => vec![step("__print", 1), instruction],
        I::EmitRaw(_) => vec![
            I::LoadConst("".into()),
            step("__print", 1),
            I::DiscardTop,
            instruction,
        ],
        I::BeginCapture(_) => vec![step("__begin", 0), I::DiscardTop, instruction],
        I::EndCapture => vec![instruction, step("__end", 1)],
        I::CallFunction(name, count) => {
            let mut steps = vec![step("__begin", 0), I::DiscardTop];
            if let Some(count) = count {
                steps.extend([
                    I::Lookup(name),
                    step("__arguments", count.saturating_add(1)),
                    I::UnpackList(count.into()),
                ]);
            }
            steps.extend([instruction, I::Lookup(name), step("__return", 2)]);
            steps
        }
        I::StoreLocal(_) => vec![step("__received", 1), instruction],
        _ => vec![instruction],
    }
}

/// A wrapper for an undefined value that is passed to a macro. Without it, MiniJinja would
/// substitute the parameter's default, whereas Python's Jinja leaves the argument undefined.
#[derive(Debug)]
struct UndefinedArgument(Value);

impl Object for UndefinedArgument {}

/// Prepares a call's arguments to match Ansible: list and mapping literals are copied, and a
/// macro's undefined arguments stay undefined.
///
/// `operands` holds the arguments, followed by the callee.
fn pass_arguments(operands: Rest<ValueOrKwargs>) -> Result<Value, Error> {
    let mut arguments = operands.into_values();
    let is_macro = arguments
        .pop()
        .is_some_and(|callee| output::is_macro(&callee));
    let pass = |argument: Value| {
        if is_macro && argument.is_undefined() {
            // Wrap the argument so that it stays undefined, as in Ansible. MiniJinja would
            // otherwise substitute the parameter's default.
            return Value::from_object(UndefinedArgument(argument));
        }
        // Pass lists and mappings by reference, so that the callee can modify them. Literals are
        // the exception: as in Ansible, the callee gets a copy.
        to_mutable(&argument)
    };

    if let Some(named) = arguments.last_mut().filter(|last| last.is_kwargs()) {
        let pairs = python::list_pairs(named)?.into_iter();
        *named = pairs
            .map(|(name, value)| (name.to_string(), pass(value)))
            .collect::<Kwargs>()
            .into();
    }
    // Reverse the arguments, because the following `UnpackList` instruction reverses them again.
    Ok(arguments.into_iter().rev().map(pass).collect())
}

fn receive_argument(value: Value) -> Value {
    match value.downcast_object_ref() {
        Some(UndefinedArgument(undefined)) => undefined.clone(),
        None => value,
    }
}

/// Converts an operand of `~` to a string, as Python's `str()` does.
fn to_operand(state: &mut State, value: Value) -> Result<Value, Error> {
    check_defined(state, &value)?;
    if value.is_undefined() || value.as_str().is_some() {
        return Ok(value);
    }
    python::to_text(&value).map(Value::from)
}

fn get_field(subject: &Value, name: &str) -> Result<Value, Error> {
    let methods: &[&str] = match python::type_name(subject) {
        "dict" if has_written_order(subject) => &MAPPING_METHODS,
        "str" => &TEXT_METHODS,
        "list" => &LIST_METHODS,
        _ => &[],
    };
    if methods.contains(&name) || name.starts_with("__") && !is_mapping(subject) {
        return Err(invalid(format!(
            "`.{name}` is a method in Ansible; call it, or write `['{name}']` for a key"
        )));
    }

    Ok(get_item(subject, &name.into()))
}

/// Returns `subject[key]`. Indexing an undefined value gives undefined, so that `a.b.c | default(1)` works.
fn get_item(subject: &Value, key: &Value) -> Value {
    subject.get_item(key).unwrap_or_default()
}

fn require_iterable(value: Value) -> Result<Value, Error> {
    if value.is_none() {
        return Err(python::wrong_type("a list", &value));
    }
    Ok(value)
}

/// Returns the operands of `+`, or fails if Ansible and MiniJinja would add them differently.
fn prepare_summands(state: &State, left: Value, right: Value) -> Result<Value, Error> {
    // If only one operand is marked as safe, Ansible HTML-escapes the other. MiniJinja does not.
    let has_markup = is_markup_mode(state) && (left.is_safe() || right.is_safe());
    let prepare = |summand: Value| match summand.as_str() {
        Some(text) if has_markup && !summand.is_safe() && escape_html(text) != text => {
            Err(invalid(
                "`+` after `e`, `safe` or `tojson` escapes the other text for HTML in Ansible; use `~`",
            ))
        }
        _ => python::require_defined(summand),
    };
    // Return the operands in reverse order. MiniJinja's `UnpackList` instruction reverses them
    // again when it pushes them onto the stack for the addition.
    Ok(to_tuple([prepare(right)?, prepare(left)?]))
}

/// Copies a list that results from `+`, `*` or a slice. MiniJinja returns a lazy view, which would
/// change if the template later modified an operand.
fn copy_list(result: Value) -> Result<Value, Error> {
    if python::is_list(&result) && !result.is_tuple() {
        return Ok(from_literal(&result.try_iter()?.collect()));
    }
    Ok(result)
}

fn remainder(left: &Value, right: Value) -> Result<Value, Error> {
    match left.as_str() {
        Some(template) if right.is_tuple() => {
            format::with_percent(template, &python::list_items(&right)?)
        }
        Some(template) => format::with_percent(template, &[right]),
        None => numbers::remainder(left, &right),
    }
}

fn prepare_comparison(left: Value, right: Value) -> Result<Value, Error> {
    // Compare by Python's rules, because MiniJinja orders booleans differently.
    let order = python::compare(&left, &right)?;
    // Turn `left < right` into `order < 0`, and likewise for the other comparisons. Return the new
    // operands in reverse, because the following `UnpackList` instruction reverses them again.
    Ok(to_tuple([Value::from(0), Value::from(order as i8)]))
}

fn require_searchable(item: Value, container: Value) -> Result<Value, Error> {
    if container.kind() == ValueKind::String && item.kind() != ValueKind::String {
        return Err(python::wrong_type("a text to search for", &item));
    }
    Ok(to_tuple([require_iterable(container)?, item]))
}
