//! Collects the type mistakes that a template makes while it is rendered, such as comparing a
//! string with a number. Also defines their messages.
//!
//! The findings are thread-local, because some are recorded while MiniJinja reads an item of a list
//! or mapping. That callback gets no rendering context in which to store them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;

use indexmap::IndexMap;
use minijinja::value::Value;
use minijinja::{Error, ErrorKind};

use super::super::trace;
use crate::usage::KeyUsage;

pub(super) const WARNINGS_MAX: usize = 20;

thread_local! {
    static FINDINGS: RefCell<Findings> = RefCell::default();
}

/// A likely type error in a template, such as using a string as a number.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Mistake {
    #[error(
        "text is used as a number; convert it with `| int` or `| float`, or items with `| map('int')`"
    )]
    Arithmetic,
    #[error("`+` joins two texts; write `| int` after each to add them, or `~` to join them")]
    Addition,
    #[error("`*` repeats a text; write `| int` after it to multiply, or `| string` to repeat it")]
    Repetition,
    #[error("text is compared with a number; convert it with `| int` or `| float`")]
    NumberComparison,
    #[error("text is compared with a boolean; convert it with `| bool`")]
    BooleanComparison,
    #[error(
        "numbers are ordered as text, so 10 comes before 9; convert them with `| int` or `| map('int')`, or keep this order with `string`"
    )]
    TextOrder,
    #[error(
        "the text of a list or a mapping is used without parsing it; write `json(...)` around it, or move it to `vars`"
    )]
    Unparsed,
    #[error(
        "the text of a list or a mapping is written as one quoted text; write `json(...)` around it, or `| string` to keep the quotes"
    )]
    EncodedTwice,
    #[error(
        "text is used as a list, which gives single characters; use `json(...)` or `| split(',')`, or `| list` for the characters"
    )]
    Characters,
    #[error(
        "`ls` and `tree` find nothing below a key that holds a list or a mapping; write `json(get(KEY))`"
    )]
    NotDirectory,
    #[error(
        "the condition tests text, so it is true for \"false\" and \"0\" too; add `| bool` for a flag, or `!= ''` for any text"
    )]
    Condition,
    #[error(
        "the condition tests `{0}`, which is not defined; read a key with `get(KEY) | bool`, set it in `vars`, or add `| default(false)`"
    )]
    Undefined(String),
}

impl Mistake {
    /// Converts this mistake to a template error that says where `value` came from, if that is
    /// known.
    pub(super) fn to_error(&self, value: &Value) -> Error {
        explained(self.describe(value))
    }

    fn describe(&self, value: &Value) -> String {
        match trace::describe_origin(value) {
            Some(origin) => format!("{self} ({origin})"),
            None => self.to_string(),
        }
    }
}

/// A message that is shown to the user unchanged. It is attached to a MiniJinja error as the
/// error's `source`.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Explained(String);

/// Returns an error whose message is shown unchanged, after the template's name and line.
pub(super) fn explained(message: String) -> Error {
    Error::new(ErrorKind::InvalidOperation, message.clone()).with_source(Explained(message))
}

/// The results of `combine` and `items2dict`, by memory address. Their equal entries keep the order
/// in which the template has put them together. Each weak reference keeps its address from being reused.
pub(super) type ComposedMappings = BTreeMap<usize, Weak<IndexMap<Value, Value>>>;

#[derive(Default)]
pub(super) struct Findings {
    pub(super) warnings: Vec<Warning>,
    /// The host names that the test `backend` has seen.
    pub(super) host_names: BTreeSet<String>,
    /// A warning for each value that the test `backend` has rejected.
    pub(super) skipped_backends: BTreeSet<String>,
    /// The keys of those values.
    pub(super) skipped_keys: BTreeSet<String>,
    pub(super) usage: KeyUsage,
    /// The message about a value that the template has read, and that is not UTF-8.
    pub(super) binary: Option<String>,
    /// The error message if the template read a `vars` value that hooks do not support, such as one
    /// encrypted by Ansible Vault. Only the first error is kept.
    pub(super) unusable: Option<String>,
    /// Whether a site's template has listed all variables of a host in `hostvars`.
    pub(super) has_listed_host_vars: bool,
    pub(super) composed: ComposedMappings,
}

pub(super) struct Warning {
    pub(super) line: usize,
    mistake: Mistake,
    pub(super) message: String,
}

/// Returns and clears the type mistakes and other findings that rendering has collected on this
/// thread.
pub(super) fn take() -> Findings {
    FINDINGS.take()
}

/// Calls `change` on the warnings and statistics of the template that this thread is rendering.
pub(super) fn update<T>(change: impl FnOnce(&mut Findings) -> T) -> T {
    FINDINGS.with_borrow_mut(change)
}

/// Runs `step`, whose result does not depend on the order of a mapping's entries. Listing a host's
/// variables inside `step` therefore causes no warning.
pub(super) fn ignore_listing<T>(step: impl FnOnce() -> T) -> T {
    let has_listed = update(|findings| findings.has_listed_host_vars);
    let result = step();
    update(|findings| findings.has_listed_host_vars = has_listed);
    result
}

/// Records a warning about `value`. If the same mistake recurs on the same line, as in a loop, only
/// the first occurrence is recorded.
pub(super) fn warn(line: usize, mistake: Mistake, value: &Value) {
    update(|findings| {
        let is_same = |warning: &Warning| warning.line == line && warning.mistake == mistake;
        if findings.warnings.len() >= WARNINGS_MAX || findings.warnings.iter().any(is_same) {
            return;
        }

        findings.warnings.push(Warning {
            line,
            message: mistake.describe(value),
            mistake,
        });
    });
}

/// Fails if the template has read a `vars` value that hooks do not support, such as a string with
/// `{{ ... }}`, which Ansible would evaluate.
pub(super) fn check_usable() -> Result<(), Error> {
    match update(|findings| findings.unusable.take()) {
        Some(message) => Err(explained(message)),
        None => Ok(()),
    }
}
