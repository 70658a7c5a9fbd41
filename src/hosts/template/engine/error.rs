//! Template errors. They name the line and the key, but never include a value, which may be a password.

use minijinja::value::Value;
use minijinja::{Error, ErrorKind};
use serde::{Deserialize, Serialize};

use oxetcd_base::util::user_file::excerpt;
use oxetcd_base::yaml::report::escape_controls;

use super::super::text::TEXT_BYTES_MAX;
use super::super::{ansible, source, trace};
use super::findings::Explained;

/// The start of the error for an undefined value. The quoted expression follows it.
pub const NO_VALUE: &str = "there is no value, and no default, for";

/// The words before the quoted name of a variable whose own value has failed.
pub const IN_VARIABLE: &str = "in the variable `";

/// The statements that an error may name, with or without `end` before them.
const KEYWORDS: [&str; 13] = [
    "autoescape",
    "block",
    "call",
    "elif",
    "else",
    "filter",
    "for",
    "if",
    "macro",
    "raw",
    "set",
    "trans",
    "with",
];

pub(super) const COPY_REMEDY: &str = "deliver it with `copy`";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{description}")]
pub struct RenderError {
    pub description: String,
    pub line: Option<usize>,
    /// The message that the template has passed to `fail`, shortened for a status line.
    pub fail_message: Option<String>,
    /// Whether the cause is a type error (such as text used as a number) or an unsupported value in
    /// `vars`.
    pub is_type_mistake: bool,
    /// Whether the rendering failed because it reached an unknown filter, test or function.
    pub is_unknown_name: bool,
    /// The warnings that were found before the error.
    pub warnings: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
#[error("the template has called fail")]
struct FailCall(String);

impl RenderError {
    pub fn new(description: String) -> Self {
        Self {
            description,
            ..Self::default()
        }
    }

    pub(super) fn at(name: &str, line: Option<usize>, reason: &str) -> Self {
        let place = line.map(|line| format!("{line}:")).unwrap_or_default();
        Self {
            line,
            ..Self::new(format!("{name}:{place} {}", escape_controls(reason)))
        }
    }

    pub(super) fn from_mistake(name: &str, line: Option<usize>, reason: &str) -> Self {
        Self {
            is_type_mistake: true,
            ..Self::at(name, line, reason)
        }
    }

    pub(super) fn from_engine(name: &str, source: &str, error: &Error) -> Self {
        let cause = std::error::Error::source(error);

        // Unwrap an error from inside a block, because MiniJinja's wrapper hides the real cause.
        if error.kind() == ErrorKind::EvalBlock
            && let Some(inner) = cause.and_then(|cause| cause.downcast_ref())
        {
            return Self::from_engine(name, source, inner);
        }
        if let Some(mistake) = cause.and_then(|cause| cause.downcast_ref::<Explained>()) {
            return Self::from_mistake(name, error.line(), &mistake.to_string());
        }
        let Some(FailCall(message)) = cause.and_then(|cause| cause.downcast_ref()) else {
            return Self {
                is_unknown_name: matches!(
                    error.kind(),
                    ErrorKind::UnknownFilter | ErrorKind::UnknownFunction | ErrorKind::UnknownTest
                ),
                ..Self::at(name, error.line(), &describe(source, error))
            };
        };

        // Show the `fail` message only if it is a literal in the template, because a computed one may contain a secret.
        let is_literal = ['\'', '"']
            .iter()
            .any(|quote| source.contains(&format!("{quote}{message}{quote}")));
        let message = if is_literal {
            message
        } else {
            "fail was called; to see its message, pass one quoted text without escapes"
        };
        Self {
            fail_message: Some(excerpt(&escape_controls(message))),
            ..Self::at(name, error.line(), message)
        }
    }
}

/// Implements `fail(message)`, which aborts the rendering. The hook then keeps its files and reports the message.
pub(super) fn fail(message: &str) -> Result<Value, Error> {
    Err(Error::from(ErrorKind::InvalidOperation).with_source(FailCall(message.to_owned())))
}

/// The beginning of MiniJinja's error for Python's way to format a text.
const PERCENT_AFTER_TEXT: &str = "tried to use % operator on unsupported types string and";

/// Returns a user-facing description of a MiniJinja error, naming the keys involved.
fn describe(source: &str, error: &Error) -> String {
    let tag = error
        .range()
        .and_then(|range| find_tag(source, range.start));
    let reason = match (error.kind(), error.detail()) {
        (ErrorKind::InvalidOperation, Some(detail)) if detail.starts_with(PERCENT_AFTER_TEXT) => {
            String::from(
                "`%` does not format a text; use the filter `format`, as in `'%s/port' | format(name)`",
            )
        }
        (ErrorKind::InvalidOperation, Some(detail)) => trace::remove_operands(detail).to_owned(),
        // Omit the unexpected argument's name if the template may use `**mapping`, because the name
        // could then come from a secret value.
        (kind @ ErrorKind::TooManyArguments, _) if source.contains("**") => kind.to_string(),
        (ErrorKind::SyntaxError, Some(detail)) if may_be_static(source) => {
            format!(
                "{}; if this is not a template, {COPY_REMEDY}",
                remove_names(detail)
            )
        }
        (ErrorKind::SyntaxError, Some(detail)) => remove_names(detail).to_owned(),
        (ErrorKind::OutOfFuel, _) => String::from("the template takes too long"),
        (ErrorKind::WriteFailure, _) => {
            format!("the file is longer than {} MiB", TEXT_BYTES_MAX >> 20)
        }
        (ErrorKind::UndefinedError, _) => {
            let tag = excerpt(&source::restore(tag.unwrap_or("an expression")));
            format!("{NO_VALUE} `{}`", tag.trim_matches('-').trim())
        }
        (
            kind @ (ErrorKind::UnknownFilter | ErrorKind::UnknownFunction | ErrorKind::UnknownTest),
            Some(detail),
        ) => {
            let name = detail.trim_end_matches(" is unknown");
            match ansible::explain_unsupported(name) {
                Some(remedy) => format!("{kind}: {name}; {remedy}"),
                None => format!("{kind}: {detail}"),
            }
        }
        (kind, Some(detail)) => format!("{kind}: {detail}"),
        (kind, None) => kind.to_string(),
    };

    let is_about_value = matches!(
        error.kind(),
        ErrorKind::InvalidOperation | ErrorKind::CannotUnpack | ErrorKind::UndefinedError
    );
    // An error about an undefined value quotes the template tag. If the tag calls `get(...)`, the
    // message already shows the key, so do not append it.
    let is_named =
        error.kind() == ErrorKind::UndefinedError && tag.is_some_and(|tag| tag.contains("get("));
    match trace::describe() {
        Some(keys) if is_about_value && !is_named => format!("{reason} ({keys})"),
        _ => reason,
    }
}

/// Returns whether a text that does not parse lacks the usual signs of a template.
fn may_be_static(source: &str) -> bool {
    let signs = ["{% ", "{%-", "{{ get(", "{{get("];
    !signs.iter().any(|sign| source.contains(sign))
}

/// Removes the template's own words from a syntax error. Text that does not parse may be a password
/// rather than a template, even if nobody has marked its key as secret.
fn remove_names(detail: &str) -> &str {
    if let Some(name) = detail.strip_prefix("unknown statement ") {
        let is_keyword = KEYWORDS.contains(&name.trim_prefix("end"));
        return if is_keyword {
            detail
        } else {
            "unknown statement after `{%`"
        };
    }

    if detail.starts_with("mismatching name on block") {
        "`endblock` names another block"
    } else if detail.ends_with("defined twice") {
        "a block is defined twice"
    } else {
        detail
    }
}

/// Returns the content of the `{{ }}` or `{% %}` tag that contains the byte offset `at`.
fn find_tag(text: &str, at: usize) -> Option<&str> {
    let tags = source::list_tags(text);
    let range = &tags.iter().find(|tag| tag.range.contains(&at))?.range;
    text.get(range.start + 2..range.end - 2)
}
