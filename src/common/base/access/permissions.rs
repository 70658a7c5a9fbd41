//! The permissions of a role: patterns of the keys that may be read and written.

use std::collections::BTreeSet;

use super::{Need, host_variable};

/// Patterns of keys. A pattern that ends in `*` matches every key that begins with the text before it; any other
/// pattern matches one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Permissions {
    /// The keys that may be read.
    pub read: BTreeSet<String>,
    /// The keys that may be written.
    pub write: BTreeSet<String>,
}

impl Permissions {
    /// All keys, for reading and writing.
    pub fn all() -> Self {
        let all = || BTreeSet::from(["/*".to_owned()]);
        Self {
            read: all(),
            write: all(),
        }
    }

    /// Whether there is no pattern.
    pub fn is_empty(&self) -> bool {
        self.read.is_empty() && self.write.is_empty()
    }

    /// Returns each pattern once.
    pub fn patterns(&self) -> impl Iterator<Item = &String> {
        self.read.union(&self.write)
    }

    /// Returns the patterns for reading, as they are for the host with this name if the caller is one.
    pub fn expand_readable(&self, host: Option<&str>) -> BTreeSet<String> {
        let expand = |pattern: &String| {
            let prefix = pattern.strip_suffix('*');
            let text = prefix.unwrap_or(pattern).as_bytes();
            match host.filter(|_| host_variable::is_template(text, prefix.is_some())) {
                Some(host) => pattern.replace(host_variable::HOST, host),
                None => pattern.clone(),
            }
        };
        self.read.iter().map(expand).collect()
    }

    /// Whether a key may be used in this way, by the host with this name if the caller is one.
    pub(super) fn permits(&self, need: Need, key: &str, host: Option<&str>) -> bool {
        let is_match = |pattern: &String| matches(pattern, key, host);
        match need {
            Need::Nothing => true,
            Need::Read => self.read.iter().any(is_match),
            Need::Write => self.write.iter().any(is_match),
            Need::WriteBelow => (self.write.iter()).any(|one| one.ends_with('*') && is_match(one)),
            Need::ChangeCluster => false,
        }
    }
}

fn matches(pattern: &str, key: &str, host: Option<&str>) -> bool {
    let prefix = pattern.strip_suffix('*');
    let (text, key) = (prefix.unwrap_or(pattern).as_bytes(), key.as_bytes());
    let rest = match host.filter(|_| host_variable::is_template(text, prefix.is_some())) {
        Some(host) => host_variable::strip(text, host, key),
        None => key.strip_prefix(text),
    };
    rest.is_some_and(|rest| prefix.is_some() || rest.is_empty())
}
