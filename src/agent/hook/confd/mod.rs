//! confd's template resources as hooks: `resource` reads the TOML file and writes the hook, `scan` finds the actions
//! of a Go template, `expression` parses them, `template`, `function` and `writer` translate them. A converted
//! template calls confd's functions, which are in `view`, `library`, `format` and `value`. Pure.
//!
//! An untranslatable form becomes a call of a function that does not exist, so that the hook fails and names it,
//! in place of writing a wrong file.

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

/// The number of remarks that are reported for a template, and for unknown keys.
const REMARKS_MAX: usize = 50;

/// Something that was not translated, or that differs from confd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Remark {
    /// The line of the template; none if it is about the resource.
    pub(crate) line: Option<usize>,
    /// The message.
    pub(crate) text: String,
    /// Whether it must be completed by hand.
    pub(crate) is_error: bool,
}
