//! Converts confd's template resources to hooks. This module does no I/O.
//!
//! - `resource` parses the TOML file and generates the hook file.
//! - `scan` finds the actions of a Go template, and `expression` parses them.
//! - `template`, `function` and `writer` translate the actions to Jinja.
//! - `oxetcd_template::confd` implements confd's functions, which a converted template calls.
//!
//! An untranslatable construct becomes a call to an undefined function. The hook then fails with an error that names the
//! construct, instead of writing a wrong file.

mod expression;
mod function;
mod resource;
mod scan;
mod template;
mod writer;

#[cfg(test)]
mod tests;

pub use resource::Resource;

/// Maximum number of remarks about one converted template. Also limits the remarks about unknown
/// settings in a confd resource file.
const REMARKS_MAX: usize = 50;

/// A warning or error about a part of a confd configuration that could not be converted, or that
/// behaves differently after conversion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remark {
    /// The line in the template, or `None` if the remark is about the resource file.
    pub line: Option<usize>,
    pub text: String,
    /// Whether the user must finish the conversion by hand.
    pub is_error: bool,
}
