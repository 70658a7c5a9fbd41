//! Converts confd's template resources to hooks. This module does no I/O.
//!
//! - `resource` parses the TOML file and generates the hook file.
//! - `settings` parses `confd.toml`, and generates the client configuration.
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
mod settings;
mod template;
mod writer;

#[cfg(test)]
mod tests;

use toml::Table;

use oxetcd_base::util::user_file::excerpt;

pub use resource::Resource;
pub use settings::{Connection, Settings};

/// Maximum number of remarks about one converted template. Also limits the remarks about unknown
/// settings in a confd resource file.
const REMARKS_MAX: usize = 50;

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

    fn error(text: impl Into<String>) -> Self {
        Self {
            is_error: true,
            ..Self::note(text)
        }
    }
}

/// Invalid TOML. The error has the line's number but not its text, which may hold a password.
#[derive(Debug, thiserror::Error)]
#[error("line {line}: {cause}")]
struct SyntaxError {
    line: usize,
    cause: String,
}

/// Parses a TOML file of confd.
fn parse_table(text: &str) -> Result<Table, SyntaxError> {
    let table = text.parse::<Table>().map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start));
        SyntaxError {
            line: before.unwrap_or_default().matches('\n').count() + 1,
            cause: excerpt(error.message()),
        }
    })?;
    Ok(to_lowercase(table))
}

/// Converts the keys of a table to lower case, because confd matches them case-insensitively.
fn to_lowercase(table: Table) -> Table {
    table
        .into_iter()
        .map(|(name, value)| (name.to_lowercase(), value))
        .collect()
}
