//! The tables of options, from which flags, variables, configuration keys, defaults, the help, the man pages and the table
//! in the documentation are derived.
//!
//! A new option is a row in `rows.rs`, and a field of [`MemberConfig`](super::MemberConfig) that `validate/member.rs` parses.

pub(crate) mod deprecated;
pub mod etcd2;
pub mod etcd3;
pub mod help;
mod rows;

use std::fmt;

pub use rows::{DISCOVERY_OPTIONS, ETCD_OPTIONS, OptionId};

/// The heading under which the help shows an option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    /// This member.
    Member,
    /// The client port.
    Client,
    /// The peer port.
    Peer,
    /// Joining others.
    Cluster,
    /// Snapshots and the event history; for `etcd-discovery`, where tokens are stored.
    Store,
    /// Logging and printing.
    Output,
    /// Options of 0.4 that are accepted and have no effect.
    Ignored,
}

impl Section {
    /// All sections, in the order of the help.
    pub const ALL: [Self; 7] = [
        Self::Member,
        Self::Client,
        Self::Peer,
        Self::Cluster,
        Self::Store,
        Self::Output,
        Self::Ignored,
    ];

    /// The heading.
    pub fn title(self) -> &'static str {
        match self {
            Self::Member => "Member",
            Self::Client => "Clients",
            Self::Peer => "Peers",
            Self::Cluster => "Cluster",
            Self::Store => "Storage",
            Self::Output => "Output",
            Self::Ignored => "Accepted for compatibility with etcd 0.4, without effect",
        }
    }
}

/// The form of an option on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// `-flag`, `-flag=true` or `-flag=false`.
    Switch,
    /// `-flag VALUE` or `-flag=VALUE`, with the placeholder that the help shows for the value.
    Value(&'static str),
}

/// The type of a value in a configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A boolean.
    Bool,
    /// An integer or a float.
    Number,
    /// An array of strings, or one comma-separated string.
    List,
    /// A string.
    Text,
}

/// The key of an option in a configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileKey {
    /// The name of the section; none for a top-level key.
    pub section: Option<&'static str>,
    /// The key in the section.
    pub key: String,
}

/// One option: a row of the table.
#[derive(Clone, Copy, Debug)]
pub struct OptionSpec {
    /// Its identifier.
    pub(crate) id: OptionId,
    /// Its flags, without dashes: the first is the one shown, the others are aliases.
    pub(crate) names: &'static [&'static str],
    /// Its environment variables: the first is the one shown, and an earlier one overrides a later one.
    pub variables: &'static [&'static str],
    /// Its form on the command line.
    pub form: Form,
    /// Its default; none if the default is derived at run time, or the option is not set by default.
    pub default: Option<&'static str>,
    /// The section of the help.
    pub section: Section,
    /// The help text: what it sets, its unit, and its default if that is derived; one or two sentences.
    pub help: &'static str,
}

impl OptionSpec {
    /// The flag, with its dash.
    pub fn flag(&self) -> String {
        format!("-{}", self.name())
    }

    /// Its keys in a configuration file, the first the one shown: the name of each variable in lower case
    /// without `ETCD_`. What follows `ETCD_PEER_` is in `[peer]`, what follows `ETCD_CLUSTER_` is in
    /// `[cluster]`, and the rest is at the top level. Empty if a file cannot set it.
    pub fn file_keys(&self) -> Vec<FileKey> {
        if self.id == OptionId::Config {
            return Vec::new();
        }
        self.variables
            .iter()
            .map(|name| FileKey::from_variable(name))
            .collect()
    }

    /// The flag, without its dash.
    pub fn name(&self) -> &'static str {
        self.names.first().copied().unwrap_or_default()
    }
}

impl Form {
    /// Returns whether the value is a number that may have units.
    pub(crate) fn is_duration(self) -> bool {
        matches!(self, Self::Value("SECONDS" | "MILLISECONDS"))
    }

    /// The type of the value.
    pub fn kind(self) -> Kind {
        match self {
            Self::Switch => Kind::Bool,
            Self::Value("COUNT" | "BYTES" | "SECONDS" | "MILLISECONDS") => Kind::Number,
            Self::Value(placeholder) if placeholder.ends_with(",...") => Kind::List,
            Self::Value(_) => Kind::Text,
        }
    }
}

impl FileKey {
    /// The key that corresponds to a variable.
    pub(crate) fn from_variable(variable: &str) -> Self {
        let name = variable.trim_prefix("ETCD_");
        let (section, key) = if let Some(rest) = name.strip_prefix("PEER_") {
            (Some("peer"), rest)
        } else if let Some(rest) = name.strip_prefix("CLUSTER_") {
            (Some("cluster"), rest)
        } else {
            (None, name)
        };
        Self {
            section,
            key: key.to_ascii_lowercase(),
        }
    }
}

impl fmt::Display for FileKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.section {
            None => f.write_str(&self.key),
            Some(section) => write!(f, "[{section}] {}", self.key),
        }
    }
}

/// A row for an option with a value.
const fn value(
    id: OptionId,
    names: &'static [&'static str],
    variables: &'static [&'static str],
    placeholder: &'static str,
    default: Option<&'static str>,
    section: Section,
    help: &'static str,
) -> OptionSpec {
    OptionSpec {
        id,
        names,
        variables,
        form: Form::Value(placeholder),
        default,
        section,
        help,
    }
}

/// A row for a switch.
const fn switch(
    id: OptionId,
    names: &'static [&'static str],
    variables: &'static [&'static str],
    default: Option<&'static str>,
    section: Section,
    help: &'static str,
) -> OptionSpec {
    OptionSpec {
        id,
        names,
        variables,
        form: Form::Switch,
        default,
        section,
        help,
    }
}
