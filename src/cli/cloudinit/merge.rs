//! Completes a document with defaults, which come from the cloud provider's metadata and from the host.

use oxetcd_base::yaml::node::Located;
use oxetcd_base::yaml::report::Position;
use oxetcd_hookfile::announce_settings::variable;

use super::accounts::Accounts;
use super::document::Document;
use super::hook_record::HostHooks;
use super::substitute;

pub(super) const NAME: &str = "ETCD_NAME";

/// The host's state before `etcd-cloudinit` changes anything.
#[derive(Clone, Debug, Default)]
pub struct HostState {
    /// The ID in `/etc/machine-id`, if it is initialized.
    pub machine_id: Option<String>,
    /// The name in `/etc/hostname`. Without `--root`, the kernel's host name is the fallback.
    pub hostname: Option<String>,
    /// The host's existing users and groups, against which names such as file owners are validated.
    pub accounts: Accounts,
    /// The hook files that are on the host now, and the contents that earlier runs of
    /// `etcd-cloudinit` wrote to them.
    pub hooks: HostHooks,
    /// The path and the text of each file that configures `etcd.service`, with later ones taking precedence.
    pub etcd_files: Vec<(String, String)>,
    /// The paths of the drop-ins that the host's services have.
    pub drop_ins: Vec<String>,
    /// The paths of the files in the credential store.
    pub credentials: Vec<String>,
    /// Whether `/etc/oxetcd` has taken the place of `/etc/etcd`.
    pub has_separate_directory: bool,
}

impl HostState {
    /// Returns the value in a file such as `/etc/hostname` or `/etc/machine-id`.
    pub(crate) fn parse_line(text: &str) -> Option<String> {
        // Skip comments and blank lines, which hostname(5) allows.
        let line = text
            .lines()
            .map(str::trim)
            .find(|line| !line.is_empty() && !line.starts_with('#'))?;
        (line != "uninitialized").then(|| String::from(line))
    }
}

/// The settings that a cloud provider supplies alongside a cloud-config document, for example on a
/// config drive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    /// The host name, used if the document sets none.
    pub hostname: Option<String>,
    /// SSH keys, added to those of the document.
    pub ssh_authorized_keys: Vec<String>,
}

/// A cloud-config whose unset values have been filled in from the cloud provider's metadata and
/// from the host.
#[derive(Clone, Debug)]
pub struct Merged {
    /// The document, with defaults filled in and `$hostname` substituted.
    pub document: Document,
    /// The host's name after the document is applied, or `None` if it is unknown.
    pub hostname: Option<String>,
}

impl Document {
    /// Uses `metadata` and `host` to fill in the values that this document does not set.
    #[must_use]
    pub fn merge(mut self, metadata: &Metadata, host: &HostState) -> Merged {
        let located = |value: &String| Located {
            value: value.clone(),
            position: Position::default(),
        };
        let is_named = |name: &Located<String>| !name.value.trim().is_empty();
        self.hostname = self.hostname.filter(is_named);
        self.hostname = self.hostname.or(metadata.hostname.as_ref().map(located));
        let keys = metadata.ssh_authorized_keys.iter().map(located);
        self.ssh_authorized_keys.extend(keys);

        let set = self.hostname.as_ref().map(|name| to_host_name(&name.value));
        let hostname = set.or_else(|| host.hostname.clone());
        self.substitute_hostname(hostname.as_deref().filter(|name| !is_localhost(name)));
        self.set_default_member_name(host.machine_id.as_ref().or(hostname.as_ref()));

        Merged {
            document: self,
            hostname,
        }
    }

    /// Substitutes `$hostname` and `$hostlabel` in `coreos.etcd.name` and `coreos.announce`.
    /// In an announcement, `$hostlabel` is substituted only in `key` and `value`.
    fn substitute_hostname(&mut self, hostname: Option<&str>) {
        let mut values = Vec::new();
        if !self.is_etcd2
            && let Some(name) = self.etcd.values.get_mut(NAME)
        {
            name.value = substitute::substitute_label(&name.value, hostname);
            values.push(&mut name.value);
        }

        for item in self.announcements.iter_mut().flatten() {
            for setting in ["key", "value"] {
                if let Some(entry) = item.variables.values.get_mut(&variable(setting)) {
                    entry.value = substitute::substitute_label(&entry.value, hostname);
                }
            }
            values.extend(item.unit.as_mut().map(|unit| &mut unit.value));
            values.extend(
                item.variables
                    .values
                    .values_mut()
                    .map(|entry| &mut entry.value),
            );
        }

        for value in values {
            *value = substitute::substitute_hostname(value, hostname);
        }
    }

    /// Sets the member's name to `name` if the document sets none. `name` is normally the machine
    /// ID, which stays the same when the host is renamed.
    fn set_default_member_name(&mut self, name: Option<&String>) {
        let etcd = &mut self.etcd;
        let is_named = etcd
            .values
            .get(NAME)
            .is_some_and(|name| !name.value.is_empty());
        if etcd.is_set
            && !is_named
            && let Some(name) = name
        {
            etcd.set(NAME, Some(name.clone()), Position::default());
        }
    }
}

/// Returns whether `name` is a placeholder for an unset host name, such as `localhost.localdomain`.
pub(super) fn is_localhost(name: &str) -> bool {
    let first = name.split('.').next().unwrap_or_default();
    first.eq_ignore_ascii_case("localhost") || name == "(none)"
}

/// Converts `text` to a host name as hostnamectl(1) does: white space becomes `-`, and other characters
/// that are not allowed are removed.
pub(super) fn to_host_name(text: &str) -> String {
    let simplify = |c: char| match c {
        c if c.is_whitespace() => Some('-'),
        c if c.is_ascii_alphanumeric() || "-._".contains(c) => Some(c),
        _ => None,
    };
    // One character more than a valid name has is enough to refuse a long one.
    text.trim().chars().filter_map(simplify).take(254).collect()
}
