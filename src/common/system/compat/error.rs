//! Errors of the configuration.

use std::fmt;

use super::source::Source;
use crate::config::ConfigError;
pub use crate::config::errors::FileError;
use crate::host::Failure;

/// An invalid configuration. Each message is one line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// A flag that does not exist.
    UnknownFlag {
        /// The flag, as given.
        given: String,
        /// The most similar flag, with its dash.
        nearest: Option<String>,
    },
    /// The last argument is a flag that requires a value.
    ValueMissing {
        /// The flag, with its dash.
        flag: String,
        /// The placeholder of the value in the help.
        placeholder: &'static str,
    },
    /// An argument that is neither a flag nor the value of one.
    UnexpectedArgument {
        /// The argument.
        argument: String,
        /// The switch before it, if the argument looks like its value.
        switch: Option<String>,
    },
    /// A value that is not UTF-8.
    NotUtf8(Source),
    /// A value that cannot be parsed, is out of range, or conflicts with another.
    Invalid {
        /// The origin of the value.
        source: Source,
        /// The value.
        value: String,
        /// The problem; follows the value in a sentence.
        what: String,
        /// A description of valid values.
        expected: &'static str,
    },
    /// A configuration file that cannot be read.
    File {
        /// The path of the file.
        path: String,
        /// The cause.
        why: FileError,
    },
    /// A configuration file that is not valid TOML.
    Syntax {
        /// The path of the file.
        path: String,
        /// The line, from 1.
        line: usize,
        /// The column, from 1.
        column: usize,
        /// The message of the TOML parser.
        message: String,
    },
    /// No name is configured, and there is no usable host name.
    NameMissing,
}

/// Converts between two enums that have these variants.
macro_rules! convert {
    ($from:ident, $to:ident) => {
        impl From<$from> for $to {
            fn from(error: $from) -> Self {
                match error {
                    $from::UnknownFlag { given, nearest } => Self::UnknownFlag { given, nearest },
                    $from::ValueMissing { flag, placeholder } => {
                        Self::ValueMissing { flag, placeholder }
                    }
                    $from::UnexpectedArgument { argument, switch } => {
                        Self::UnexpectedArgument { argument, switch }
                    }
                    $from::NotUtf8(source) => Self::NotUtf8(source.into()),
                    $from::Invalid {
                        source,
                        value,
                        what,
                        expected,
                    } => Self::Invalid {
                        source: source.into(),
                        value,
                        what,
                        expected,
                    },
                    $from::File { path, why } => Self::File { path, why },
                    $from::Syntax {
                        path,
                        line,
                        column,
                        message,
                    } => Self::Syntax {
                        path,
                        line,
                        column,
                        message,
                    },
                    $from::NameMissing => Self::NameMissing,
                }
            }
        }
    };
}

convert!(ConfigError, Error);
convert!(Error, ConfigError);

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        ConfigError::from(self.clone()).fmt(f)
    }
}

impl std::error::Error for Error {}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        ConfigError::from(error).into()
    }
}
