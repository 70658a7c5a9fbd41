//! Converts confd's TOML files to hook files and a client configuration. This module does no I/O.
//!
//! - `resource` parses a template resource, and generates the hook file.
//! - `settings` parses `confd.toml`, and generates the client configuration.
//!
//! `oxetcd_template::confd` converts the templates, and implements the functions that they call.

mod resource;
mod settings;

#[cfg(test)]
mod tests;

use toml::Table;

use oxetcd_base::util::user_file::excerpt;

pub(crate) use resource::Resource;
pub(crate) use settings::{Connection, Settings};

/// The maintained fork of confd, which has more settings, and reads some of the original's differently.
const FORK: &str = "abtreece/confd";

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

/// Describes a setting that is not converted, with the setting of a hook that comes closest to it.
fn describe_left_out(name: &str) -> String {
    let closest = match name {
        "check_cmd_timeout" | "reload_cmd_timeout" => "timeout",
        "batch_interval" | "debounce" | "min_reload_interval" => "wait",
        _ => return format!("`{}` has no counterpart; left out", excerpt(name)),
    };
    format!("`{name}` is left out; the closest setting of a hook is `{closest}`")
}
