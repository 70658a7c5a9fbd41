//! The choice of whether a source may set the options of etcd 3.

use oxetcd_base::util::nearest::nearest;

use crate::config::table::etcd3::{self, Etcd3Option};
use crate::config::table::{OptionId, etcd2};

/// The options of etcd that a source may set besides ours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// Only the four about client certificates, which count as our own.
    Own,
    /// All of etcd 3.
    Etcd3,
}

impl Dialect {
    /// Returns the options, without those that are ours too.
    pub(super) fn options(self) -> impl Iterator<Item = &'static Etcd3Option> {
        etcd3::list_unshared().filter(move |option| {
            self == Self::Etcd3 || etcd2::find_honoured(option.name).is_some()
        })
    }

    /// Returns the option with this flag, whose words may be joined by `_`.
    pub(super) fn find_flag(self, name: &str) -> Option<&'static Etcd3Option> {
        let name = name.replace('_', "-");
        self.options().find(|option| option.name == name)
    }

    /// Returns the option with this variable.
    pub(super) fn find_variable(self, variable: &str) -> Option<&'static Etcd3Option> {
        self.options().find(|option| option.variable() == variable)
    }
}

/// Returns the option of etcd 3 that an unknown flag resembles, and whether it decides where the member is or which
/// cluster it joins.
pub(super) fn find_similar(name: &str) -> Option<(&'static Etcd3Option, bool)> {
    let name = name.to_ascii_lowercase().replace('_', "-");
    let similar = etcd3::find(nearest(&name, etcd3::OPTIONS.iter().map(|one| one.name))?)?;
    let is_decisive = etcd3::DEFINING.contains(&similar.name)
        || matches!(
            similar.name.strip_prefix("discovery"),
            Some("" | "-endpoints" | "-fallback" | "-proxy" | "-srv" | "-srv-name" | "-token")
        )
        || similar.name == "initial-cluster-state"
        || matches!(
            similar.shared(),
            Some(OptionId::Name | OptionId::DataDir | OptionId::Proxy)
        );
    Some((similar, is_decisive))
}
