//! The origin of a value.

use std::fmt;

use super::table::OptionId;

/// The origin of a value, as error messages name it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A flag, with its dash.
    Flag(String),
    /// An environment variable.
    Variable(String),
    /// A key in a configuration file.
    File {
        /// The path of the file, as given.
        path: String,
        /// The line, from 1.
        line: usize,
        /// The key, with its section.
        key: String,
    },
    /// A credential that systemd passes to the service.
    Credential(String),
    /// The default in the table of options.
    Default(OptionId),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag(flag) => f.write_str(flag),
            Self::Variable(variable) => f.write_str(variable),
            Self::Credential(name) => write!(f, "credential {name}"),
            Self::File { path, line, key } => write!(f, "{path}:{line}: {key}"),
            Self::Default(key) => write!(f, "the default of {}", key.spec().flag()),
        }
    }
}
