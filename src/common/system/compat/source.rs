//! The origin of a value.

use std::fmt;

use super::options::Key;
use crate::config::origin;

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
    Default(Key),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        origin::Source::from(self.clone()).fmt(f)
    }
}

impl From<Source> for origin::Source {
    fn from(source: Source) -> Self {
        match source {
            Source::Flag(flag) => Self::Flag(flag),
            Source::Variable(name) => Self::Variable(name),
            Source::File { path, line, key } => Self::File { path, line, key },
            Source::Credential(name) => Self::Credential(name),
            Source::Default(key) => Self::Default(key.id()),
        }
    }
}

impl From<origin::Source> for Source {
    fn from(source: origin::Source) -> Self {
        match source {
            origin::Source::Flag(flag) => Self::Flag(flag),
            origin::Source::Variable(name) => Self::Variable(name),
            origin::Source::File { path, line, key } => Self::File { path, line, key },
            origin::Source::Credential(name) => Self::Credential(name),
            origin::Source::Default(id) => {
                Key::of(id).map_or_else(|| Self::Flag(id.spec().flag()), Self::Default)
            }
        }
    }
}
