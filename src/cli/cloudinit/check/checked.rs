//! Defines the validated form of a cloud-config, which is the input for planning.

use std::collections::BTreeMap;

use super::files::File;
use super::hooks::HookChanges;
use super::units::Unit;
use super::users::{KeyHolder, User};

/// The validated settings of a document, from which a plan is built.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Checked {
    /// The host name to set, or `None` to keep the current name.
    pub hostname: Option<String>,
    /// The validated items of `users`, including users that already exist on the host.
    pub users: Vec<User>,
    /// The SSH keys to add to `authorized_keys`, grouped by user.
    pub key_holders: Vec<KeyHolder>,
    /// The validated items of `write_files`. If several items have the same path, only the last is
    /// kept.
    pub files: Vec<File>,
    /// The environment variables of each service, keyed by unit name (such as `etcd.service`).
    pub environments: BTreeMap<&'static str, BTreeMap<String, String>>,
    /// The variables from `coreos.flannel`, which are written to the options file of
    /// `flanneld.service`.
    pub flannel: BTreeMap<String, String>,
    /// The validated items of `coreos.units`.
    pub units: Vec<Unit>,
    /// The hook files to write and to remove. `None` leaves the host's hook files unchanged.
    pub hooks: Option<HookChanges>,
}
