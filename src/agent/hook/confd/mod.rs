//! Converts confd's template resources to hooks. This module does no I/O.
//!
//! - `resource` parses the TOML file and generates the hook file.
//! - `scan` finds the actions of a Go template, and `expression` parses them.
//! - `template`, `function` and `writer` translate the actions to Jinja.
//! - `view`, `library`, `format` and `value` implement confd's functions, which a converted template calls.
//!
//! An untranslatable construct becomes a call to an undefined function. The hook then fails with an error that names the
//! construct, instead of writing a wrong file.

mod expression;
mod format;
mod function;
mod library;
mod resource;
mod scan;
mod template;
mod value;
mod view;
mod writer;

#[cfg(test)]
mod tests;

pub(crate) use resource::Resource;
pub(super) use view::add as add_functions;

/// Maximum number of remarks about a template. The same limit applies to the unknown keys of a resource.
const REMARKS_MAX: usize = 50;

/// A message about a construct that was not translated, or that behaves differently than in confd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Remark {
    /// The line in the template, or `None` if the remark is about the resource file.
    pub(crate) line: Option<usize>,
    pub(crate) text: String,
    /// Whether the user must finish the conversion by hand.
    pub(crate) is_error: bool,
}
