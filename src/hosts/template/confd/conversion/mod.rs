//! Converts a Go template of confd to Jinja. This module does no I/O.
//!
//! - `scan` finds the actions of a Go template, and `expression` parses them.
//! - `template`, `function` and `writer` translate the actions.
//!
//! An untranslatable construct becomes a call to an undefined function. The hook then fails with an error that names the
//! construct, instead of writing a wrong file.

mod expression;
mod function;
mod scan;
mod template;
mod writer;

pub use scan::{Piece, scan};
pub use template::translate;
pub use writer::quote;

/// Maximum number of remarks about one converted template. Also limits the remarks about unknown
/// settings in a confd resource file.
pub const REMARKS_MAX: usize = 50;

/// Returns whether a Jinja template is the result of a conversion.
pub fn is_converted(template: &str) -> bool {
    template.contains("set confd = confd_resource(")
}

/// A warning or error about a part of a confd configuration that could not be converted, or that
/// behaves differently after conversion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remark {
    /// The line in the template, or `None` if the remark is about a TOML file.
    pub line: Option<usize>,
    pub text: String,
    /// Whether the user must finish the conversion by hand.
    pub is_error: bool,
}

impl Remark {
    pub fn note(text: impl Into<String>) -> Self {
        Self {
            line: None,
            text: text.into(),
            is_error: false,
        }
    }

    pub fn error(text: impl Into<String>) -> Self {
        Self {
            is_error: true,
            ..Self::note(text)
        }
    }
}
