//! The runtime checks (probes) that the `rewrite` module inserts into a template's bytecode. They
//! apply the type checks of the `rules` module, and track which key each string comes from.

use std::fmt::Debug;

use minijinja::value::{Object, Rest, Value, ValueKind, ValueOrKwargs};
use minijinja::{Environment, Error, ErrorKind, State};

use super::super::ansible::{is_list, is_plain_data};
use super::super::filters::CHECKED;
use super::super::text::invalid;
use super::super::trace;
use super::code::TruthTest;
use super::document::DocumentBuilder;
use super::findings::{self, Mistake};
use super::rules::{Rules, is_number, list_items, require_number};
use super::{Options, line_breaks, ties};

/// The name of the internal Jinja test and filter that are inserted into templates to check types:
///
/// - The test runs a [`Check`], which only inspects a value.
/// - The filter runs an [`Action`], which also produces a value.
pub(super) const PROBE: &str = "__probe";

/// The settings that control type checks and line breaks during one rendering.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mode {
    pub(super) options: Options,
    /// Whether strings from the template itself or from `vars` are marked as allowed to print line
    /// breaks. Values from keys get no such mark, so they cannot inject lines into the file.
    ///
    /// True for Ansible templates that read keys or environment variables.
    pub(super) marks_line_breaks: bool,
}

impl Mode {
    /// Returns whether the template uses Ansible's syntax and reads no keys or environment variables.
    pub(super) fn is_plain_ansible(self) -> bool {
        self.options.is_ansible && !self.marks_line_breaks
    }

    /// Applies this mode's `marks_line_breaks` setting to a literal from the template.
    pub(super) fn prepare_literal(self, value: &Value) -> Value {
        if self.marks_line_breaks {
            // The template's author wrote these line breaks, so they are safe to print.
            line_breaks::allow(value)
        } else {
            value.clone()
        }
    }
}

/// A [`Check`] or an [`Action`], together with the settings that it needs at run time. The
/// instrumented template passes this value as the last argument to [`PROBE`].
#[derive(Debug)]
pub(super) struct Probe<T> {
    pub(super) rules: Rules,
    pub(super) mode: Mode,
    pub(super) task: T,
}

impl<T: Debug + Send + Sync> Object for Probe<T> {}

/// A runtime type check that leaves the checked value unchanged.
#[derive(Debug)]
pub(super) enum Check {
    Condition(Condition),
    /// A statically detected mistake, which is reported if execution reaches it.
    Known(Mistake),
    Field,
    Iteration,
    Negation,
    /// A type check of both operands of a binary operator. At runtime, the two operands are passed
    /// as one tuple.
    Operands(Operator),
    /// A check of a binary operator whose right operand is a literal. The literal is stored here,
    /// so only the left operand is passed at runtime.
    LeftOperand(Operator, Value),
}

/// The category of a binary operator, which selects the type check for its operands.
#[derive(Clone, Copy, Debug)]
pub(super) enum Operator {
    Addition,
    Multiplication,
    Remainder,
    Arithmetic,
    Equality,
    Order,
    Membership,
    Subscript,
}

/// What is known at compile time about an expression that is used as a condition, such as `x` in
/// `{% if x %}`.
#[derive(Debug)]
pub(super) struct Condition {
    pub(super) test: TruthTest,
    /// The variable's name, if the tested expression is just a variable.
    pub(super) variable: Option<String>,
    /// The name to show in the error if the tested value is undefined. `None` if the value is
    /// optional, such as a key or a JSON field.
    pub(super) required: Option<String>,
}

/// An operation, such as a filter call, that a probe performs on the template's behalf, so that the
/// operands can be validated first. The template continues with the operation's result. A `Check`,
/// in contrast, only inspects a value.
#[derive(Debug)]
pub(super) enum Action {
    Filter(String),
    Test(String),
    Method(String),
    Function(String),
    /// Copies metadata from an operator's operands to its result, for example from `a` to `a[1:]`.
    /// The operands are passed as a tuple.
    ///
    /// The metadata says which key a string came from, and whether the string is allowed to add
    /// line breaks to the rendered file.
    Derive,
}

/// Registers a MiniJinja test that runs a `Check`, and a filter that runs an `Action`. The
/// `rewrite` module inserts calls to both into a template's bytecode.
pub(super) fn add(engine: &mut Environment<'_>) {
    engine.add_test(
        PROBE,
        |state: &State, value: &Value, probe: &Probe<Check>| {
            probe.check(state, value).map(|()| true)
        },
    );

    engine.add_filter(PROBE, |state: &mut State, operands: Rest<ValueOrKwargs>| {
        let mut operands = operands.into_values();
        let last = operands.pop().unwrap_or_default();
        let probe = last.downcast_object_ref::<Probe<Action>>();
        let probe = probe.ok_or_else(|| invalid("this filter is internal"))?;

        let result = probe.run(state, &operands);
        findings::check_usable()?;
        result
    });
}

impl Probe<Check> {
    fn check(&self, state: &State, value: &Value) -> Result<(), Error> {
        let rules = self.rules;
        let operand = |index| value.get_item_by_index(index).unwrap_or_default();

        match &self.task {
            Check::Condition(condition) => self.check_condition(state, condition, value),
            Check::Known(mistake) => rules.report(mistake.clone(), value),
            Check::Field => rules.check_parsed(value),
            Check::Iteration => rules.check_iterated(value),
            Check::Negation => require_number(value),
            Check::Operands(operator) => self.check_operator(*operator, &operand(0), &operand(1)),
            Check::LeftOperand(operator, right) => self.check_operator(*operator, value, right),
        }
    }

    fn check_operator(&self, operator: Operator, left: &Value, right: &Value) -> Result<(), Error> {
        let rules = self.rules;
        match operator {
            Operator::Addition => rules.check_addition(left, right),
            Operator::Multiplication => rules.check_multiplication(left, right),
            // Allow a non-numeric string before `%`, because it is a format string.
            Operator::Remainder if left.as_str().is_some_and(|text| !is_number(text)) => Ok(()),
            Operator::Remainder | Operator::Arithmetic => {
                require_number(left)?;
                require_number(right)
            }
            Operator::Equality => rules.check_equality(left, right),
            Operator::Order => rules.check_order(left, right),
            Operator::Membership => rules.check_membership(left, right),
            Operator::Subscript => rules.check_subscript(left, right),
        }
    }

    fn check_condition(
        &self,
        state: &State,
        condition: &Condition,
        value: &Value,
    ) -> Result<(), Error> {
        let variable = condition.variable.as_ref();
        let undefined = if value.is_undefined() {
            let unset = variable.filter(|name| state.lookup(name).is_none());
            condition.required.as_ref().or(unset)
        } else if is_function(value) {
            // Treat a built-in function as undefined. In `if debug`, the author means a variable,
            // but the name resolves to the function `debug`.
            variable
        } else {
            None
        };
        if let Some(name) = undefined {
            return self.rules.report(Mistake::Undefined(name.clone()), value);
        }

        match condition.test {
            TruthTest::Condition => self.rules.check_condition(value),
            TruthTest::Fallback | TruthTest::Presence => Ok(()),
        }
    }
}

impl Probe<Action> {
    fn run(&self, state: &mut State, operands: &[Value]) -> Result<Value, Error> {
        let input = operands.first().cloned().unwrap_or_default();
        let arguments = operands.get(1..).unwrap_or_default();

        match &self.task {
            Action::Filter(name) => self.apply_filter(state, name, &input, operands),
            Action::Test(name) => {
                self.rules
                    .check_test(to_short_name(name), &input, arguments)?;
                let result = state.perform_test(name, operands);
                result
                    .map(Value::from)
                    .map_err(|error| name_unknown(error, name))
            }
            Action::Method(name) => {
                self.rules.check_method(name, &input, arguments)?;
                let result = input.call_method(state, name, arguments)?;
                Ok(self.derive(name, operands, result))
            }
            Action::Function(name) => self.call_function(state, name, &input, operands),
            Action::Derive => {
                let operands: Vec<Value> = list_items(&input).collect();
                operands
                    .iter()
                    .try_for_each(|operand| self.rules.check_parsed(operand))?;
                Ok(self.derive(
                    "",
                    &operands,
                    arguments.first().cloned().unwrap_or_default(),
                ))
            }
        }
    }

    fn apply_filter(
        &self,
        state: &mut State,
        name: &str,
        input: &Value,
        operands: &[Value],
    ) -> Result<Value, Error> {
        let short_name = to_short_name(name);
        self.rules
            .check_filter(short_name, input, operands.get(1..).unwrap_or_default())?;

        let breaks_ties = self.mode.options.breaks_ties_by_name;
        let mut apply = |operands: &[Value]| state.apply_filter(name, operands);
        let result = match short_name {
            "replace" if self.mode.marks_line_breaks => apply(&line_breaks::remove_marks(operands)),
            "combine" | "items2dict" if breaks_ties => apply(operands).inspect(ties::note_composed),
            "dictsort" | "sort" if breaks_ties => apply(&ties::presort(short_name, operands)),
            "dictsort" | "sort" | "tojson" => findings::ignore_listing(|| apply(operands)),
            _ => apply(operands),
        };
        let result = result.map_err(|error| name_unknown(error, name))?;
        Ok(self.derive(short_name, operands, result))
    }

    fn call_function(
        &self,
        state: &mut State,
        name: &str,
        input: &Value,
        operands: &[Value],
    ) -> Result<Value, Error> {
        let function = state.lookup(name).unwrap_or_default();
        if !is_function(&function) {
            // Skip the checks, because the template has shadowed the built-in function with a macro or a variable.
            return function.call(state, operands);
        }

        if name == "range" {
            operands.iter().try_for_each(require_number)?;
        }
        if name == "json"
            && operands.len() <= 2
            && !operands.iter().any(Value::is_kwargs)
            && let Some(text) = input.as_str()
            && let Some(document) = DocumentBuilder::new(input).parse_json(text)
        {
            return Ok(document);
        }

        let result = function.call(state, operands)?;

        let is_default = operands
            .get(1)
            .is_some_and(|default| minijinja::tests::is_sameas(default, &result));
        if name == "json" && !is_default {
            return Ok(DocumentBuilder::new(input).adopt(result));
        }
        Ok(result)
    }

    /// Tags the `result` of the operation `name` with two facts derived from its `operands`: which
    /// key the value came from, and whether its line breaks are safe to print.
    fn derive(&self, name: &str, operands: &[Value], mut result: Value) -> Value {
        if self.mode.is_plain_ansible() {
            return result;
        }
        if self.mode.marks_line_breaks {
            // Track whether line breaks in the result could have come from a key's value, so that
            // such a value cannot inject lines into the rendered file.
            result = line_breaks::inherit(name, operands, result);
        }

        // Track which key the value came from, for type checks and error messages.
        match operands {
            [items, filter, ..] if name == "map" && is_list(items) => match filter.as_str() {
                Some(filter) => list_items(items)
                    .zip(list_items(&result))
                    .map(|(item, mapped)| self.inherit_origin(filter, &item, mapped))
                    .collect(),
                None => result,
            },
            [input, ..] => self.inherit_origin(name, input, result),
            [] => result,
        }
    }

    fn inherit_origin(&self, name: &str, input: &Value, result: Value) -> Value {
        if name == "string" {
            return trace::declare_text(&result, trace::find_origin(input));
        }
        if input.as_str().is_none() || matches!(name, "default" | "d" | "ternary") {
            return result;
        }

        let origin = trace::find_origin(input);
        if matches!(name, "from_json" | "from_yaml") {
            DocumentBuilder::new(input).adopt(result)
        } else if origin.key.is_none() {
            result
        } else if let Some(parts) = result.downcast_object_ref::<Vec<Value>>() {
            parts
                .iter()
                .map(|part| trace::with_origin(part.clone(), &origin))
                .collect()
        } else {
            trace::with_origin(result, &origin)
        }
    }
}

/// Returns whether a value is a built-in function. Returns false for a macro.
pub(super) fn is_function(value: &Value) -> bool {
    value.kind() == ValueKind::Plain && !is_plain_data(value)
}

/// Returns the name of a filter or a test without a prefix such as `ansible.builtin.`.
pub(super) fn to_short_name(name: &str) -> &str {
    let name = name.trim_prefix(CHECKED);
    name.trim_prefix("ansible.builtin.")
}

/// Adds `name` to an "unknown filter" or "unknown test" error that has no details yet.
///
/// Skips names with the `CHECKED` prefix, because those filters always exist. Their error is about
/// an argument, as in `map('typo')`.
fn name_unknown(error: Error, name: &str) -> Error {
    let is_unknown = matches!(
        error.kind(),
        ErrorKind::UnknownFilter | ErrorKind::UnknownTest
    );
    if is_unknown && error.detail().is_none() && !name.starts_with(CHECKED) {
        return Error::new(error.kind(), name.to_owned());
    }
    error
}
