//! Ansible's filters and tests, and the support for `syntax: ansible`. This module does no I/O.
//!
//! With `syntax: ansible`, a template renders exactly as in ansible-core 2.19, or fails. The
//! submodules share that work:
//!
//! - `source` applies the whitespace rules.
//! - `operators` adapts the bytecode.
//! - `output` prints values.
//! - `python`, `mutable` and `methods` imitate Python.
//!
//! Each filter module has up to two tables. `COMMON` filters are available in all templates.
//! `EXACT` filters replace the default implementations only under `syntax: ansible`, because the
//! output of existing templates must not change.

mod call;
mod conditions;
mod encoding;
mod format;
mod json;
mod libyaml;
mod lists;
mod mappings;
mod methods;
mod mutable;
mod native;
mod numbers;
mod operators;
mod output;
mod paths;
mod python;
mod regex;
mod scopes;
mod source;
mod strings;
mod unsupported;
mod version;
mod wrap;
mod yaml;

use minijinja::value::{Rest, Value, ValueOrKwargs};
use minijinja::{Environment, Error, ErrorKind, State, UndefinedBehavior};

use self::call::{Call, Function, Table};
use super::text::{CHECKED, check_defined, check_size};
use super::trace;

pub(crate) use mappings::sort_keys;
pub(crate) use mutable::{copy_deeply, defer, has_written_order, is_mutating, to_mutable};
pub(crate) use operators::translate;
pub(crate) use output::{Ending, is_macro, keep_result_type, to_result};
pub(crate) use python::{Date, is_list, is_mapping, is_omitted, is_plain_data, to_literal};
pub(crate) use source::Source;
pub(crate) use unsupported::{explain_unsupported, is_fact, to_site_advice};

/// The prefix of Ansible's fully qualified filter and test names, as in `ansible.builtin.to_json`.
const BUILTIN: &str = "ansible.builtin.";

const COMMON_FILTERS: &[Table] = &[
    conditions::COMMON,
    encoding::COMMON,
    lists::COMMON,
    mappings::COMMON,
    numbers::COMMON,
    paths::COMMON,
    regex::COMMON,
    strings::COMMON,
];

const EXACT_FILTERS: &[Table] = &[
    conditions::EXACT,
    encoding::EXACT,
    json::EXACT,
    libyaml::EXACT,
    lists::EXACT,
    mappings::EXACT,
    numbers::EXACT,
    paths::EXACT,
    regex::EXACT,
    strings::EXACT,
];

/// Registers the filters and tests that are available both with and without `syntax: ansible`.
pub(crate) fn add(engine: &mut Environment<'static>) {
    native::add(engine);
    add_filters(engine, "", COMMON_FILTERS);
    add_tests(engine, "", conditions::COMMON_TESTS);
}

/// Configures an environment for `syntax: ansible`. The default filters must already be registered.
pub(crate) fn configure(engine: &mut Environment<'static>) {
    for prefix in ["", CHECKED, BUILTIN] {
        add_filters(engine, prefix, EXACT_FILTERS);
    }
    add_filters(engine, BUILTIN, COMMON_FILTERS);
    add_tests(engine, "", conditions::EXACT_TESTS);
    add_tests(engine, BUILTIN, conditions::COMMON_TESTS);

    engine.set_unknown_method_callback(call_method);
    operators::add(engine);

    engine.add_global("ansible_managed", "Ansible managed");
    engine.add_global("omit", Value::from_object(python::Omit));
    engine.add_function("dict", |sources: Rest<ValueOrKwargs>| {
        mutable::collect_pairs(&sources.into_values())
            .map(|pairs| to_mutable(&Value::from_object(pairs)))
    });
}

/// Calls the method `name` of `subject`, as Python does.
pub(crate) fn call_method(
    state: &mut State,
    subject: &Value,
    name: &str,
    arguments: &[Value],
) -> Result<Value, Error> {
    let mut operands = vec![subject.clone()];
    operands.extend(arguments.iter().map(to_mutable));
    invoke(state, name, methods::call, operands)
}

fn add_filters(engine: &mut Environment<'static>, prefix: &str, tables: &[Table]) {
    for &(name, function) in tables.iter().copied().flatten() {
        let filter = move |state: &mut State, operands: Rest<ValueOrKwargs>| {
            invoke(state, name, function, operands.into_values())
        };
        engine.add_filter(format!("{prefix}{name}"), filter);
    }
}

fn add_tests(engine: &mut Environment<'static>, prefix: &str, table: Table) {
    for &(name, function) in table {
        let test = move |state: &mut State, operands: Rest<ValueOrKwargs>| {
            let operands = operands.into_values();

            // `(x if false) is string` must be false, because `x if false` is undefined. Check now,
            // before `invoke` replaces that value with an empty string.
            let is_absent = name == "string" && operands.iter().any(Value::is_undefined);
            let result = invoke(state, name, function, operands)?;
            python::require_defined(result).map(|result| result.is_true() && !is_absent)
        };
        engine.add_test(format!("{prefix}{name}"), test);
    }
}

/// Calls the filter or test `function`. The first of `operands` is its input, and the rest are its
/// arguments.
fn invoke(
    state: &mut State,
    name: &str,
    function: Function,
    mut operands: Vec<Value>,
) -> Result<Value, Error> {
    for (index, operand) in operands.iter_mut().enumerate() {
        // As in Ansible, only these functions accept an undefined operand.
        let accepts_undefined = matches!(
            (name, index),
            ("d" | "default" | "mandatory" | "type_debug", _) | ("ternary", 1..)
        );
        match check_defined(state, operand) {
            // Treat the undefined result of `x if false` as an empty string, as Ansible does.
            Ok(()) if operand.is_undefined() => *operand = Value::from(""),
            Ok(()) => {}
            Err(_) if accepts_undefined => {}
            // Pass the undefined value on, so that `port | int | default(80)` works. Strict mode
            // still catches the mistake later, if the value reaches an `if` without a default.
            Err(_) if state.undefined_behavior() == UndefinedBehavior::Strict => {
                return Ok(operand.clone());
            }
            // In other modes, a later `if` would silently treat the value as false, so fail now.
            Err(error) => return Err(error),
        }
    }

    let (input, arguments) = operands.split_first().ok_or(ErrorKind::MissingArgument)?;
    let mut call = Call {
        state,
        name,
        input,
        arguments,
    };
    let result = function(&mut call).inspect_err(|_| trace::blame(Some(input)))?;
    check_size(result.as_str().map_or(0, str::len))?;
    Ok(to_mutable(&result))
}
