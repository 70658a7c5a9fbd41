//! Binds the arguments of filter, test and method calls by Python's rules.

use minijinja::value::Value;
use minijinja::{AutoEscape, Error, State};

use super::python;
use crate::text::invalid;

/// The implementation of a filter, a test or a method.
pub(super) type Function = fn(&mut Call) -> Result<Value, Error>;

pub(super) type Table = &'static [(&'static str, Function)];

/// The input and arguments of one call to a template filter, test or method.
pub(super) struct Call<'a, 'template, 'engine> {
    pub(super) state: &'a mut State<'template, 'engine>,
    pub(super) name: &'a str,
    pub(super) input: &'a Value,
    /// The positional arguments, followed by one value that holds all keyword arguments, if there are any.
    pub(super) arguments: &'a [Value],
}

impl<'a> Call<'a, '_, '_> {
    /// Assigns the arguments to parameters, by position or by name.
    pub(super) fn bind<const N: usize>(
        &self,
        names: [&'static str; N],
    ) -> Result<[Argument; N], Error> {
        let positional = self.positional();
        if positional.len() > N {
            return Err(self.error("has too many arguments"));
        }

        let mut bound = self.bind_named(names)?;
        for (argument, value) in bound.iter_mut().zip(positional) {
            if argument.value.replace(value.clone()).is_some() {
                return Err(self.error(&format!("has two values for `{}`", argument.name)));
            }
        }
        Ok(bound)
    }

    /// Binds only the keyword arguments, for a function that takes any number of positional arguments.
    pub(super) fn bind_named<const N: usize>(
        &self,
        names: [&'static str; N],
    ) -> Result<[Argument; N], Error> {
        let mut bound = names.map(|name| Argument { name, value: None });
        let Some(named) = self.arguments.last().filter(|last| last.is_kwargs()) else {
            return Ok(bound);
        };

        for (name, value) in python::list_pairs(named)? {
            // Leave the unknown argument's name out of the error, because with `**kwargs` it may come from a secret value.
            let Some(argument) = bound
                .iter_mut()
                .find(|argument| name.as_str() == Some(argument.name))
            else {
                return Err(self.error(&format!(
                    "has an unsupported argument; it takes ({})",
                    names.join(", ")
                )));
            };
            argument.value = Some(value);
        }
        Ok(bound)
    }

    pub(super) fn positional(&self) -> &'a [Value] {
        match self.arguments {
            [positional @ .., last] if last.is_kwargs() => positional,
            positional => positional,
        }
    }

    pub(super) fn text(&self) -> Result<&'a str, Error> {
        self.input
            .as_str()
            .ok_or_else(|| python::wrong_type(&format!("a text for `{}`", self.name), self.input))
    }

    /// Converts the input to a string, as Python's `str()` does.
    pub(super) fn to_text(&self) -> Result<String, Error> {
        python::to_text(self.input)
    }

    /// Returns the items of the input. Fails if any item is undefined.
    pub(super) fn items(&self) -> Result<Vec<Value>, Error> {
        python::list_items(self.input)
    }

    /// Converts the input to a string, and applies `convert` to it. Fails if the call has arguments.
    pub(super) fn convert<T: Into<Value>>(&self, convert: fn(&str) -> T) -> Result<Value, Error> {
        self.bind([])?;
        Ok(convert(&self.to_text()?).into())
    }

    /// Allows a template to print `text` even if it contains line breaks. Printing a line break in
    /// a value is normally an error, so that values cannot inject lines into the rendered file.
    pub(super) fn allow_line_breaks(&self, text: String) -> Value {
        if is_markup_mode(self.state) {
            return text.into();
        }
        Value::from_safe_string(text)
    }

    /// Returns an error that names the called filter, test or method. `predicate` completes the
    /// sentence, as in "is not supported".
    pub(super) fn error(&self, predicate: &str) -> Error {
        invalid(format!("`{}` {predicate}", self.name))
    }
}

/// Returns whether a string marked `safe` counts as HTML markup, as in standard Jinja. This is true
/// only in Ansible templates that read no keys or environment variables.
///
/// Other templates refuse to print a string with line breaks, so that a key's value cannot inject
/// lines into a file. In those templates, `safe` only exempts a string from that check.
pub(super) fn is_markup_mode(state: &State) -> bool {
    *state.auto_escape() == AutoEscape::None
}

/// A named parameter, with the value that the caller passed for it, if any.
pub(super) struct Argument {
    name: &'static str,
    pub(super) value: Option<Value>,
}

impl Argument {
    pub(super) fn required(&self) -> Result<&Value, Error> {
        self.value
            .as_ref()
            .ok_or_else(|| invalid(format!("the argument `{}` is missing", self.name)))
    }

    /// Returns the value, unless it is absent or null.
    pub(super) fn optional(&self) -> Option<&Value> {
        self.value.as_ref().filter(|value| !value.is_none())
    }

    pub(super) fn or(&self, default: impl Into<Value>) -> Value {
        self.value.clone().unwrap_or_else(|| default.into())
    }

    pub(super) fn is_true(&self) -> bool {
        self.or(false).is_true()
    }

    pub(super) fn text(&self) -> Result<&str, Error> {
        let value = self.required()?;
        value
            .as_str()
            .ok_or_else(|| python::wrong_type(&format!("a text for `{}`", self.name), value))
    }

    pub(super) fn text_or<'a>(&'a self, default: &'a str) -> Result<&'a str, Error> {
        self.optional().map_or(Ok(default), |_| self.text())
    }

    pub(super) fn integer_or(&self, default: i64) -> Result<i64, Error> {
        let Some(value) = self.optional() else {
            return Ok(default);
        };
        value
            .as_i64()
            .ok_or_else(|| python::wrong_type(&format!("an integer for `{}`", self.name), value))
    }

    /// Returns the argument as a width or count, or `default` if it is absent. Negative numbers are clamped to 0.
    pub(super) fn size_or(&self, default: i64) -> Result<usize, Error> {
        Ok(usize::try_from(self.integer_or(default)?).unwrap_or(0))
    }

    /// Returns the argument as an upper limit. A negative or absent value means unlimited.
    pub(super) fn limit(&self) -> Result<usize, Error> {
        Ok(usize::try_from(self.integer_or(-1)?).unwrap_or(usize::MAX))
    }
}
