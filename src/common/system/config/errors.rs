//! Errors of the configuration.

use std::io;

use oxetcd_base::cluster::secret::Secret;
use oxetcd_base::util::redact;

use super::origin::Source;
use super::table::etcd2;
use super::values::InvalidValue;

/// The expectation that marks a [`ConfigError::Invalid`] as temporary.
const RESOLVABLE_NAME: &str = "a name that DNS or /etc/hosts knows";

/// An invalid configuration. Each message is one line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// A flag that does not exist.
    #[error("unknown flag {}{}", quote(.given), advise_flag(.given, .nearest.as_deref()))]
    UnknownFlag {
        /// The flag, as given.
        given: String,
        /// The most similar flag, with its dash.
        nearest: Option<String>,
    },
    /// The last argument is a flag that requires a value.
    #[error("{flag} requires a value: {flag} {placeholder} (or {flag}= for an empty value)")]
    ValueMissing {
        /// The flag, with its dash.
        flag: String,
        /// The placeholder of the value in the help.
        placeholder: &'static str,
    },
    /// An argument that is neither a flag nor the value of one.
    #[error("unexpected argument {}{}", quote(.argument), advise_argument(.argument, .switch.as_deref()))]
    UnexpectedArgument {
        /// The argument.
        argument: String,
        /// The switch before it, if the argument looks like its value.
        switch: Option<String>,
    },
    /// A value that is not UTF-8.
    #[error("{0}: the value is not valid UTF-8")]
    NotUtf8(Source),
    /// A value that cannot be parsed, is out of range, or conflicts with another.
    #[error("{source}: {} {}; expected {expected}", quote(.value), redact::message(.what))]
    Invalid {
        /// The origin of the value.
        // The raw name tells thiserror that this is not the cause of the error.
        r#source: Source,
        /// The value.
        value: String,
        /// The problem; follows the value in a sentence.
        what: String,
        /// A description of valid values.
        expected: &'static str,
    },
    /// A configuration file that cannot be read.
    #[error("cannot read the configuration file {}: {why}", quote(.path))]
    File {
        /// The path of the file.
        path: String,
        /// The cause.
        why: FileError,
    },
    /// A configuration file that is not valid TOML.
    #[error("{path}:{line}:{column}: {}", redact::message(.message))]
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
    #[error("no member name: this host has no host name; set a name with -name NAME or ETCD_NAME")]
    NameMissing,
}

/// A failure to read a configuration file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    /// The error of the system.
    #[error("{message}{hint}", message = .1, hint = advise_file(*.0))]
    Io(io::ErrorKind, String),
    /// The file is longer than this number of bytes.
    #[error("longer than {0} bytes")]
    TooLong(u64),
    /// The file is not UTF-8.
    #[error("not valid UTF-8")]
    NotUtf8,
}

impl ConfigError {
    /// An error about the value of `source`.
    pub(crate) fn invalid(source: Source, value: String, error: InvalidValue) -> Self {
        Self::Invalid {
            source,
            value,
            what: error.what,
            expected: error.expected,
        }
    }

    /// Returns the error for a value that cannot be checked, because `host` does not resolve.
    pub(crate) fn unresolved(source: Source, value: String, host: &str) -> Self {
        Self::Invalid {
            source,
            value,
            what: format!("needs the address of {host}, which does not resolve"),
            expected: RESOLVABLE_NAME,
        }
    }

    /// Returns whether the error can end without a change of the configuration, as when DNS is late at boot.
    pub(crate) fn is_temporary(&self) -> bool {
        matches!(self, Self::Invalid { expected, .. } if *expected == RESOLVABLE_NAME)
    }
}

impl From<io::Error> for FileError {
    fn from(error: io::Error) -> Self {
        Self::Io(error.kind(), error.to_string())
    }
}

fn advise_flag(given: &str, nearest: Option<&str>) -> String {
    match etcd2::find(&given.trim_start_matches('-').replace('-', "_")) {
        Some(option) => format!(", an option of etcd 2; {}", option.use_flag_instead()),
        None => suggest(nearest.map(String::from)),
    }
}

fn advise_argument(argument: &str, switch: Option<&str>) -> String {
    if matches!(argument, "gateway" | "grpc-proxy") {
        return String::from(
            ", a command of etcd 3; run a worker instead, with -proxy on and -peers",
        );
    }
    suggest(switch.map(|switch| format!("{switch}={argument}")))
}

fn suggest(meant: Option<String>) -> String {
    match meant {
        Some(meant) => format!("; did you mean {meant}?"),
        None => String::from("; run with -help for the list of flags"),
    }
}

fn advise_file(kind: io::ErrorKind) -> &'static str {
    if kind == io::ErrorKind::PermissionDenied {
        " (must be readable by the user etcd runs as)"
    } else if kind == io::ErrorKind::NotFound {
        " (check -config or ETCD_CONFIG; for etcd's YAML, -config-file or ETCD_CONFIG_FILE)"
    } else {
        ""
    }
}

/// Quote a text: on one line, and not longer than a line. A join token or a secret is left out.
fn quote(text: &str) -> String {
    const SHOWN_MAX: usize = 200;
    if Secret::parse_list(text).is_ok() {
        return "\"...\"".to_owned();
    }
    let text = redact::value(text);
    let mut shown: String = text.chars().take(SHOWN_MAX).collect();
    if shown.len() < text.len() {
        shown.push_str("...");
    }
    format!("{shown:?}")
}
