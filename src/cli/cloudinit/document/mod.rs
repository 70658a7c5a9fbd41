//! Parses the sections of a cloud-config, and checks the types of their values. The `check` module
//! validates the values further.
//!
//! An unknown key or a value of the wrong type is skipped with a warning. If the mistake affects a
//! security-related option, it is an error instead.

mod announce;
mod credentials;
mod etcd2;
mod files;
mod hooks;
mod hooks_from;
mod ignored;
mod misplaced;
mod schema;
pub(super) mod secured_files;
mod units;
mod users;
mod values;
mod variables;

use oxetcd_base::util::nearest::nearest;
use oxetcd_base::yaml::node::{Entry, Located, Node, Value};
use oxetcd_base::yaml::report::{Report, quoted, suggestion};

pub(super) use announce::Announcement;
use credentials::Credentials;
pub use files::FileEntry;
pub(super) use files::{FilePolicy, IfExists, parse as parse_file};
pub use hooks::{Hook, Setting};
pub(super) use hooks_from::HooksFrom;
use ignored::Ignored;
pub(super) use misplaced::CLUSTER_KEYS;
pub(super) use schema::describe_document;
pub use units::{DropIn, Unit};
pub use users::User;
pub(super) use values::parse_switch;
pub(crate) use variables::FLANNEL;
pub use variables::{Variable, Variables};

use super::keys::{COREOS, TOP, has_key, list_names};
use super::substitute;

/// A parsed cloud-config, before defaults are merged in and values are validated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Document {
    /// The host name to set. It takes precedence over the name in the cloud provider's metadata.
    pub hostname: Option<Located<String>>,
    /// The option that adds `127.0.0.1 HOSTNAME` to `/etc/hosts`. Its only valid value
    /// is `localhost`.
    pub manage_etc_hosts: Option<Located<String>>,
    /// The top-level SSH keys, for the user selected by `--ssh-user`.
    pub ssh_authorized_keys: Vec<Located<String>>,
    /// The local accounts to create or update, from the top-level `users` list. They are not
    /// validated yet.
    pub users: Vec<User>,
    /// For each of `users`, the user without the values in cloud-init's forms.
    pub(super) basic_users: Vec<Option<User>>,
    /// The files to write, in document order.
    pub write_files: Vec<FileEntry>,
    /// The policy of each item of `write_files`, in the same order.
    pub(super) file_policies: Vec<FilePolicy>,
    pub(super) ignored: Ignored,
    /// The paths in `write_files`, if `--sections` leaves that section to cloud-init. Empty if
    /// `etcd-cloudinit` writes the files itself.
    pub(super) foreign_files: Vec<Located<String>>,
    /// The environment variables of `etcd.service`, taken from `coreos.etcd` or translated from
    /// `coreos.etcd2`.
    pub etcd: Variables,
    /// The variables from `coreos.etcd2`, held here until parsing shows whether `coreos.etcd` overrides them.
    pub(super) etcd2: Variables,
    /// The diagnostics for `coreos.etcd2`, which are reported only if that section is used.
    pub(super) etcd2_report: Report,
    /// Whether the `etcd` field was filled from `coreos.etcd2`.
    pub(super) is_etcd2: bool,
    /// The settings that are written as systemd credentials: the peer secret, the join token and
    /// the access control roles.
    pub(super) credentials: Credentials,
    /// The options in `coreos.fleet`, as environment variables for CoreOS's `fleet` service.
    pub fleet: Variables,
    /// The `FLANNELD_*` variables from `coreos.flannel`, which are written to the options file of
    /// `flanneld.service`.
    pub flannel: Variables,
    /// The variables from `coreos.locksmith`, for `locksmithd.service`. Their reboot window also
    /// applies to `etcd-reboot.service`.
    pub locksmith: Variables,
    /// The items of `coreos.units`, which are parsed but not yet validated.
    pub units: Vec<Unit>,
    /// The names of the units that have `enable: false`.
    pub(super) disabled_units: Vec<String>,
    /// The hooks from `coreos.hooks` and `coreos.exec-watch`; `None` if `--sections` excludes them.
    pub hooks: Option<Vec<Hook>>,
    /// The `coreos.hooks-from` section, which lets the host run hooks that are stored in the cluster.
    pub(super) hooks_from: HooksFrom,
    /// The name in `coreos.site`, which parsing also adds to `hooks_from`.
    pub(super) site: Option<String>,
    /// The items of `coreos.announce`; `None` if `--sections` excludes that section.
    pub(super) announcements: Option<Vec<Announcement>>,
    pub(super) emptied: EmptiedSections,
}

/// The sections that are an empty list. Only such a section removes the items of another document.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EmptiedSections {
    pub(crate) hooks: bool,
    pub(crate) announcements: bool,
    pub(crate) hooks_from: bool,
}

/// Common cloud-config sections that only cloud-init applies. They may appear because cloud-init
/// can read the same document.
const CLOUD_INIT: &str = "ansible apt bootcmd ca_certs chef chpasswd disable_root disk_setup final_message fqdn fs_setup \
    groups growpart keyboard locale manage_resolv_conf merge_how mounts ntp output package_reboot_if_required \
    package_update package_upgrade packages password phone_home power_state preserve_hostname puppet resize_rootfs \
    resolv_conf rsyslog runcmd salt_minion snap ssh_deletekeys ssh_import_id ssh_keys ssh_pwauth swap timezone \
    wireguard yum_repos zypper";

/// The sections below `coreos` that apply only to CoreOS itself. They are reported and ignored.
const UNSUPPORTED: &[&str] = &["oem", "update"];

/// The sections selected by `--sections`. The default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sections(Option<Vec<String>>);

/// The error for an invalid name in `--sections`. The message suggests a similar valid name, if
/// there is one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown section {}{}", quoted(.name), suggest_section(.name))]
pub struct UnknownSection {
    name: String,
}

fn suggest_section(name: &str) -> String {
    let below: Vec<String> = COREOS
        .iter()
        .map(|key| format!("coreos.{}", key.name))
        .collect();
    // Add a missing `coreos.` prefix, so that the suggestion for `etcd` is `coreos.etcd`.
    let prefix = if has_key(COREOS, name) { "coreos." } else { "" };

    let known = TOP
        .iter()
        .map(|key| key.name)
        .chain(below.iter().map(String::as_str));
    suggestion(&format!("{prefix}{name}"), known)
}

impl Sections {
    /// Selects sections by names such as `coreos`, `write_files` or `coreos.units`, spelled with `-` or `_`.
    ///
    /// # Errors
    ///
    /// [`UnknownSection`]: one of the names matches no section.
    pub(crate) fn from_names<'a>(
        names: impl IntoIterator<Item = &'a str>,
    ) -> Result<Self, UnknownSection> {
        let mut chosen = Vec::new();
        for name in names {
            let name = name.trim().replace('-', "_");
            let known = match name.strip_prefix("coreos.") {
                Some(below) => has_key(COREOS, below),
                None => has_key(TOP, &name),
            };
            if !known {
                return Err(UnknownSection { name });
            }

            // Select the sections of a pair together, because they share their files on the host.
            let pairs = [
                ["coreos.hooks_from", "coreos.site"],
                ["coreos.hooks", "coreos.exec_watch"],
            ];
            if let Some(pair) = pairs.iter().find(|pair| pair.contains(&name.as_str())) {
                chosen.extend(pair.map(String::from));
            } else {
                chosen.push(name);
            }
        }
        Ok(Self(Some(chosen)))
    }

    pub(super) fn has_top(&self, name: &str) -> bool {
        self.0.as_ref().is_none_or(|chosen| {
            let covers = |selected: &String| selected.split('.').next() == Some(name);
            chosen.iter().any(covers)
        })
    }

    pub(super) fn has_coreos(&self, name: &str) -> bool {
        self.0.as_ref().is_none_or(|chosen| {
            let covers = |selected: &String| {
                selected == "coreos" || selected.strip_prefix("coreos.") == Some(name)
            };
            chosen.iter().any(covers)
        })
    }

    /// Returns whether all sections are selected. Unknown sections are reported only in that case.
    fn are_all(&self) -> bool {
        self.0.is_none()
    }
}

/// Converts the selected sections of a YAML cloud-config to a `Document`, and adds any errors and
/// warnings to `report`.
pub fn parse(node: &Node, sections: &Sections, report: &mut Report) -> Document {
    let mut document = Document {
        hooks: sections.has_coreos("exec_watch").then(Vec::new),
        announcements: sections.has_coreos("announce").then(Vec::new),
        ignored: Ignored::find(node),
        ..Document::default()
    };
    if sections.has_coreos("hooks_from") {
        document.hooks_from = HooksFrom::Absent;
        hooks_from::report_misplaced(node, report);
    }
    if node.value == Value::Null {
        return document;
    }

    for entry in node.entries("the document", report) {
        if !has_key(TOP, &entry.name) {
            if sections.has_top("coreos") && nearest(&entry.name, ["coreos"]).is_some() {
                entry.refuse_misspelled("a cloud-config", &["coreos"], report);
            } else if sections.are_all() && CLOUD_INIT.split(' ').any(|name| name == entry.name) {
                let message = format!(
                    "{} is applied only by cloud-init; ignored (use --sections coreos)",
                    entry.name
                );
                report.warning(entry.position, message);
            } else if sections.are_all() {
                report_invalid(&entry, report);
                entry.report_unknown("a cloud-config", &list_names(TOP), report);
            }
        } else if sections.has_top(&entry.name) {
            document.read_top(&entry, sections, report);
        }
    }

    if let Some(site) = &document.site {
        document.hooks_from.add_site(site);
    }
    document.use_etcd2(report);
    if document.is_etcd2 {
        etcd2::keep_v2_api(node, &mut document.etcd);
    }
    credentials::check(&document, report);
    if sections.has_coreos("etcd") {
        misplaced::check(node, &document, report);
        misplaced::check_cluster_options(node, &document, report);
        if !sections.has_top("write_files") {
            document.foreign_files = secured_files::list_paths(node);
        }
    }
    if sections.has_coreos("etcd") || sections.has_top("write_files") {
        secured_files::check(node, sections.has_top("write_files"), report);
    }
    document
}

impl Document {
    /// Lists the paths of `write_files` as they are written.
    pub(crate) fn list_paths(&self) -> impl DoubleEndedIterator<Item = &Located<String>> {
        self.write_files
            .iter()
            .filter_map(|file| file.path.as_ref())
    }

    pub(crate) fn find_user(&self, name: &str) -> Option<&User> {
        let is_named = |user: &&User| user.name.as_ref().is_some_and(|login| login.value == name);
        self.users.iter().find(is_named)
    }

    fn read_top(&mut self, entry: &Entry<'_>, sections: &Sections, report: &mut Report) {
        if entry.name != "coreos" {
            report_invalid(entry, report);
            report_unknown_addresses(entry, report);
        }

        match entry.name.as_str() {
            "coreos" => {
                for entry in entry.value.entries("coreos", report) {
                    if sections.has_coreos(&entry.name) {
                        report_invalid(&entry, report);
                        report_unknown_addresses(&entry, report);
                        self.read_coreos(&entry, report);
                    }
                }
            }
            "hostname" => self.hostname = entry.text("hostname", report).or(self.hostname.take()),
            "manage_etc_hosts" => {
                let value = entry.text("manage_etc_hosts", report);
                self.manage_etc_hosts = value.or(self.manage_etc_hosts.take());
            }
            "ssh_authorized_keys" => {
                let keys = entry.texts("ssh_authorized_keys", report);
                self.ssh_authorized_keys.extend(keys);
            }
            "users" => {
                for parsed in users::parse_all(entry.value, &mut self.ignored.items, report) {
                    self.users.push(parsed.user);
                    self.basic_users.push(parsed.basic);
                }
            }
            _ => {
                let items = entry.value.items("write_files", report);
                for (file, policy) in items.iter().filter_map(|item| files::parse(item, report)) {
                    self.write_files.push(file);
                    self.file_policies.push(policy);
                }
            }
        }
    }

    fn read_coreos(&mut self, entry: &Entry<'_>, report: &mut Report) {
        match entry.name.as_str() {
            "etcd" => variables::etcd(entry.value, &mut self.etcd, &mut self.credentials, report),
            "etcd_roles" => credentials::read_roles(entry, &mut self.credentials, report),
            "etcd2" => etcd2::parse(entry, &mut self.etcd2, &mut self.etcd2_report),
            "fleet" => variables::fleet(entry.value, &mut self.fleet, report),
            "flannel" => variables::flannel(entry.value, &mut self.flannel, report),
            "locksmith" => variables::locksmith(entry.value, &mut self.locksmith, report),
            "units" => {
                let items = entry.value.items("coreos.units", report);
                self.disabled_units
                    .extend(items.iter().filter_map(units::find_disabled));
                let mut usable = self.units.clone();
                for item in items {
                    let Some(unit) = units::parse(item, report) else {
                        continue;
                    };
                    usable.extend(units::drop_faults(&unit, item, &mut self.ignored.items));
                    self.units.push(unit);
                }

                // Check with all units, so that a security setting in a skipped one does not count as misplaced.
                misplaced::check_units(entry.value, self, report);
                self.units = usable;
            }
            "hooks" | "exec_watch" => {
                self.emptied.hooks |= is_empty_list(entry.value);
                let what = format!("coreos.{}", entry.written);
                for item in entry.value.items(&what, report) {
                    let hook = hooks::parse(item, &mut self.ignored.items, report);
                    self.ignored.hooks |= hook.is_none();
                    self.hooks.get_or_insert_default().extend(hook);
                }
            }
            "hooks_from" => {
                self.hooks_from = hooks_from::parse(entry, report);
                self.emptied.hooks_from = matches!(self.hooks_from, HooksFrom::Empty(_));
            }
            "site" => {
                self.site = hooks_from::parse_site(entry, report);
                self.ignored.site |= self.site.is_none() && entry.value.value != Value::Null;
            }
            "announce" => {
                self.emptied.announcements |= is_empty_list(entry.value);
                let items = entry.value.items("coreos.announce", report);
                let items = items
                    .iter()
                    .filter_map(|item| announce::parse(item, report));
                self.announcements.get_or_insert_default().extend(items);
            }
            name if UNSUPPORTED.contains(&name) => {
                let mut message = format!("coreos.{name} is for CoreOS itself; ignored");
                if name == "update" {
                    message += "; in place of reboot-strategy: etcd-lock, start etcd-reboot.path in coreos.units";
                }
                report.note(entry.position, message);
            }
            name if has_key(TOP, name) => {
                let message = format!("{name} belongs at the top level, not below coreos; ignored");
                report.warning(entry.position, message);
            }
            // Only warn of a word that resembles one of these sections, so that a kept document with it still boots.
            name if nearest(name, ["hooks", "site"]).is_some() => {
                entry.report_unknown("coreos", &list_names(COREOS), report);
            }
            _ => entry.refuse_misspelled("coreos", &list_names(COREOS), report),
        }
    }

    /// Uses the options from `coreos.etcd2`, unless the document also sets options in `coreos.etcd`.
    fn use_etcd2(&mut self, report: &mut Report) {
        let etcd2 = std::mem::take(&mut self.etcd2);
        let found = std::mem::take(&mut self.etcd2_report);

        if !self.etcd.is_set {
            self.etcd = etcd2;
            self.is_etcd2 = true;
            report.append(found);
        } else if let Some(variable) = etcd2.values.values().next() {
            let message = "coreos.etcd2 is ignored because the document has coreos.etcd";
            report.note(variable.position, message);
            variables::refuse_ignored_tls(&etcd2, &self.etcd, report);
        }
    }
}

fn is_empty_list(node: &Node) -> bool {
    matches!(&node.value, Value::List(items) if items.is_empty())
}

/// Reports each scalar that does not match its YAML tag.
fn report_invalid(entry: &Entry<'_>, report: &mut Report) {
    for node in list_nodes(entry.value) {
        if let Value::Invalid(why) = &node.value {
            report.error(node.position, why.clone());
        }
    }
}

/// Reports each value that uses a variable such as `$private_ipv4` whose address is unknown.
fn report_unknown_addresses(entry: &Entry<'_>, report: &mut Report) {
    for node in list_nodes(entry.value) {
        if let Some(kind) = node.scalar().and_then(substitute::find_unknown) {
            let name = kind.name();
            let variable = kind.variable();
            let message = format!(
                "${name} is not known; set {variable} in the environment or in /etc/environment, or \
                 use --detect-addresses"
            );
            report.error(node.position.without_column(), message);
        }
    }
}

/// Lists a node and all nodes within it, including the keys of mappings.
fn list_nodes(root: &Node) -> Vec<&Node> {
    let mut nodes = Vec::new();
    let mut pending = vec![root];
    while let Some(node) = pending.pop() {
        nodes.push(node);
        if let Value::List(items) = &node.value {
            pending.extend(items);
        }
        pending.extend(node.pairs().iter().flat_map(|(key, value)| [key, value]));
    }
    nodes
}
