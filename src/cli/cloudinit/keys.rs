//! The tables of a cloud-config's keys, which the parser, the reference and the JSON Schema share.

/// One key of a mapping.
pub(crate) struct Key {
    /// The name as the parser sees it, with `_` in place of `-`.
    pub(crate) name: &'static str,
    pub(crate) shape: Shape,
    pub(crate) help: &'static str,
}

/// The type of a key's value.
#[derive(Clone, Copy)]
pub(crate) enum Shape {
    Text,
    Texts,
    Switch,
    /// A boolean, which may also be in quotes, or be 1 or 0.
    LooseSwitch,
    /// A systemctl command.
    Verb,
    Mapping(&'static [Key]),
    Items(&'static [Key]),
    /// A value whose form is not described here, for example because cloud-init allows more than this program does.
    Any,
    EtcdOptions,
    Etcd2Options,
    Hooks,
    Announcements,
}

#[rustfmt::skip]
pub(crate) const TOP: &[Key] = &[
    key("coreos", Shape::Mapping(COREOS), "Settings of etcd, its hooks and systemd units, which are applied at each boot."),
    key("hostname", Shape::Text, "Host name."),
    key("manage_etc_hosts", Shape::Text, "With the value localhost, add the line 127.0.0.1 HOSTNAME to /etc/hosts."),
    key("ssh_authorized_keys", Shape::Texts, "Public keys to add for the user of --ssh-user (default: core)."),
    key("users", Shape::Any, "Users to create, each a name or a mapping. An existing user only receives the password and the keys; \
        a warning names any other difference."),
    key("write_files", Shape::Items(FILE), "Files to write. An item with an unknown key, or with a value of the wrong type, \
        is skipped."),
];

#[rustfmt::skip]
pub(crate) const COREOS: &[Key] = &[
    key("announce", Shape::Announcements, "Services to announce, each with unit, value, and optionally key and the flags of \
        etcdctl announce. Set ephemeral: true on autoscaled hosts."),
    key("etcd", Shape::EtcdOptions, "Options of the daemon: its variables without ETCD_, in lower case. Options with commas may \
        be lists."),
    key("etcd2", Shape::Etcd2Options, "Options of etcd 2, in place of the section etcd."),
    key("etcd_roles", Shape::Any, "First roles of a cluster with managed TLS, each with the lists read and write."),
    key("exec_watch", Shape::Hooks, "Another name of hooks."),
    key("flannel", Shape::Any, "Options of flanneld.service, if the host has it."),
    key("fleet", Shape::Any, "Options of fleet.service, if the host has it."),
    key("hooks", Shape::Hooks, "Hooks, each with a name and the settings of a hook's file. A name in services can be the unit of \
        an item of announce."),
    key("hooks_from", Shape::Any, "Prefixes of hooks from keys: `[/hooks/web]`, or `{api: v3, prefixes: [/hooks/web]}`. Whoever \
        may write these keys is root on the host. An empty list turns it off."),
    key("locksmith", Shape::Any, "Options of locksmithd.service. window-start and window-length also apply to \
        etcd-reboot.service."),
    key("site", Shape::Text, "Name of the site whose services the host runs. Whoever may apply that site is root on the host. If \
        you remove it, the services keep running unmanaged."),
    key("units", Shape::Items(UNIT), "Units of systemd, and files of systemd-networkd."),
];

#[rustfmt::skip]
pub(crate) const SECRETS: &[Key] = &[
    key("secret", Shape::Any, "The fleet's secret, for a member, from etcdctl secret new, or a list with the current secret first."),
    key("join_token", Shape::Text, "Token of a worker, from etcdctl token new."),
];

#[rustfmt::skip]
pub(crate) const UNIT: &[Key] = &[
    key("name", Shape::Text, "Name of the unit, with its suffix."),
    key("command", Shape::Verb, "Command for systemctl: start, stop, restart, reload, try-restart, reload-or-restart or \
        reload-or-try-restart."),
    key("content", Shape::Text, "Text of the unit file (default: the host's file)."),
    key("drop_ins", Shape::Items(DROP_IN), "Drop-ins of the unit."),
    key("enable", Shape::Switch, "Enable the unit."),
    key("mask", Shape::Switch, "Mask the unit."),
    key("runtime", Shape::Switch, "Write, mask and enable the unit below /run, so only until the next boot."),
];

#[rustfmt::skip]
pub(crate) const DROP_IN: &[Key] = &[
    key("name", Shape::Text, "File name, which ends in .conf."),
    key("content", Shape::Text, "Text of the drop-in."),
];

#[rustfmt::skip]
pub(crate) const FILE: &[Key] = &[
    key("path", Shape::Text, "Absolute path (required)."),
    key("append", Shape::LooseSwitch, "Add the content to the end of the file, unless the file already contains it. Content that ends \
        in a line break is compared and added as whole lines. By default, the file keeps its permissions and its owner."),
    key("content", Shape::Text, "Text, or bytes with the tag !!binary (default: empty)."),
    key("defer", Shape::LooseSwitch, "Write this item after the others."),
    key("encoding", Shape::Text, "Encoding of the content: base64, gzip, gzip+base64 or text/plain."),
    key("owner", Shape::Text, "Owner, as user or user:group (default: root)."),
    key("permissions", Shape::Text, "Mode in octal digits (default: 0644, but credentials, new private keys and files that are private already get a private mode)."),
];

#[rustfmt::skip]
pub(crate) const USER: &[Key] = &[
    key("name", Shape::Text, "Login name (required)."),
    key("gecos", Shape::Text, "Full name."),
    key("groups", Shape::Any, "Supplementary groups, as a list or with commas. A missing group is created."),
    key("homedir", Shape::Text, "Home directory."),
    key("no_create_home", Shape::LooseSwitch, "Do not create the home directory."),
    key("no_log_init", Shape::LooseSwitch, "Leave the user out of the lastlog and faillog databases."),
    key("no_user_group", Shape::LooseSwitch, "Do not create a group with the user's name."),
    key("passwd", Shape::Text, "Password hash, as in /etc/shadow."),
    key("primary_group", Shape::Text, "Name or number of the primary group."),
    key("shell", Shape::Text, "Login shell."),
    key("ssh_authorized_keys", Shape::Any, "Public keys to add, as a list or as one text."),
    key("system", Shape::LooseSwitch, "Create a system account."),
];

const fn key(name: &'static str, shape: Shape, help: &'static str) -> Key {
    Key { name, shape, help }
}

/// Returns the heading of each table, with the name and the help of each of its keys.
pub fn list_keys() -> [(&'static str, Vec<(&'static str, String)>); 7] {
    let tables = [
        ("Top-level keys", TOP),
        ("Keys of coreos", COREOS),
        ("Secrets in coreos.etcd", SECRETS),
        ("Keys of a unit", UNIT),
        ("Keys of a drop-in", DROP_IN),
        ("Keys of a file", FILE),
        ("Keys of a user", USER),
    ];
    tables.map(|(heading, table)| {
        let rows = table.iter().map(|key| (key.name, key.help.to_owned()));
        (heading, rows.collect())
    })
}

pub(crate) fn list_names(table: &[Key]) -> Vec<&'static str> {
    table.iter().map(|key| key.name).collect()
}

pub(crate) fn has_key(table: &[Key], name: &str) -> bool {
    table.iter().any(|key| key.name == name)
}
