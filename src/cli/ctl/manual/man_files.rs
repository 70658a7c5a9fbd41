//! The man pages of files: etcd.conf(5), etcd-cloud-config(5), etcd-hooks(5) and etcd-site(5).

use clap_mangen::roff::{Roff, bold, italic, roman};

use oxetcd_hookfile::schema::keys::{
    FILE_ITEM_KEYS, HOOK_KEYS, HookKey, HookKind, TEMPLATE_ITEM_KEYS,
};
use oxetcd_site::SettingGroup;
use oxetcd_system::config::VERSION;
use oxetcd_system::config::table::{ETCD_OPTIONS, FileKey, Form, OptionSpec, Section};

use crate::frame::hook_directories::{DIRECTORY, STATE_DIRECTORY};

/// The sections of the configuration file, with the headings of their options.
const CONF_SECTIONS: [(Option<&str>, &str); 3] = [
    (None, "OPTIONS"),
    (Some("peer"), "OPTIONS IN [PEER]"),
    (Some("cluster"), "OPTIONS IN [CLUSTER]"),
];

/// The variables of a hook's command, with their meaning.
const VARIABLES: [(&str, &str); 7] = [
    (
        "ETCD_WATCH_ACTION",
        "Action of the event: set, create, update, compareAndSwap, delete, compareAndDelete or expire; get for an \
         existing key at start.",
    ),
    ("ETCD_WATCH_KEY", "Key that changed."),
    (
        "ETCD_WATCH_VALUE",
        "Its value; empty for a directory or a removed key.",
    ),
    ("ETCD_WATCH_MODIFIED_INDEX", "Index of the change."),
    (
        "ETCD_WATCH_PREV_VALUE",
        "Its previous value; empty without one.",
    ),
    (
        "ETCD_WATCH_TTL",
        "Its time to live, in seconds; empty without one.",
    ),
    ("ETCD_WATCH_DIR", "true for a directory, false for a file."),
];

const CONF_EXAMPLE: &str = "\
name = \"web1\"
addr = \"10.0.0.1:4001\"
peers = [\"10.0.0.2:7001\", \"10.0.0.3:7001\"]

[peer]
addr = \"10.0.0.1:7001\"";

const HOOK_EXAMPLE: &str = "\
# /etc/etcd/hooks.d/proxy.yaml
key: /services
templates:
  - dest: /etc/proxy.conf
    check: [proxy, --check, \"{{path}}\"]
    inline: |
      {%- for service in ls('/services') if service.value is backend %}
      server {{ service.value }}
      {%- endfor %}
reload: proxy";

/// The sections of the keys of a hook's file, by what takes them.
const HOOK_SECTIONS: [(&str, &[HookKey], HookKind); 5] = [
    ("Settings of a hook", HOOK_KEYS, HookKind::Any),
    (
        "Settings of hooks that run for each change",
        HOOK_KEYS,
        HookKind::Events,
    ),
    (
        "Settings of hooks that keep files up to date",
        HOOK_KEYS,
        HookKind::State,
    ),
    (
        "Settings of a template",
        TEMPLATE_ITEM_KEYS,
        HookKind::State,
    ),
    (
        "Other kinds of item in files",
        FILE_ITEM_KEYS,
        HookKind::State,
    ),
];

/// The templates' additions to Jinja.
const FUNCTIONS: [(&str, &str); 15] = [
    (
        "get(KEY, DEFAULT)",
        "Value of a key. Without a default, printing a missing one is an error.",
    ),
    ("exists(KEY)", "Whether there is a key or a directory."),
    (
        "ls(DIRECTORY)",
        "Items in a directory, each with key, name, value and dir.",
    ),
    (
        "tree(DIRECTORY)",
        "All keys below a directory, as such items.",
    ),
    (
        "glob(PATTERN)",
        "All keys that match a pattern such as /services/*/port, as such items.",
    ),
    (
        "node(KEY)",
        "One key, as such an item. Its base64 has the value also if that is not UTF-8.",
    ),
    ("json(TEXT, DEFAULT)", "Value of a text in JSON."),
    (
        "fail(MESSAGE)",
        "Fails with this quoted message, and keeps the files.",
    ),
    (
        "env(NAME, DEFAULT)",
        "Environment variable; with source-key, only one that the hook sets.",
    ),
    (
        "host.name, host.address",
        "Name and address of this host's etcd.",
    ),
    (
        "is backend",
        "Test for a HOST:PORT that resolves on this host. It warns of any other value.",
    ),
    (
        "is address, is host, is name",
        "Tests for HOST:PORT, a host, and a word of letters, digits, - _ and .",
    ),
    (
        "bool, quote, to_json, to_nice_json, to_yaml, to_nice_yaml, regex_replace",
        "Filters of Ansible. A flag needs bool: as a condition, the text false is true.",
    ),
    (
        "quote_nginx, quote_haproxy",
        "Filters that make a value one word of these configurations.",
    ),
    (
        "basename, dirname, b64encode, b64decode, values",
        "Further filters.",
    ),
];

/// All pages of section 5, with their names.
pub(crate) fn pages() -> [(&'static str, String); 4] {
    [
        ("etcd.conf", conf()),
        ("etcd-hooks", hooks()),
        ("etcd-site", site()),
        ("etcd-cloud-config", cloud_config()),
    ]
}

fn conf() -> String {
    let mut page = start(
        "etcd.conf",
        "configuration file of etcd",
        "/etc/etcd/etcd.conf",
    );
    paragraphs(
        &mut page,
        &[
            "etcd(1) reads its options from this file, or from the file that -config or ETCD_CONFIG names. The \
             format is TOML. A flag overrides an environment variable, and a variable overrides the file. Unknown \
             keys are ignored with a warning.",
            "The name of a key is that of its variable without ETCD_, in lower case. The keys of ETCD_PEER_ \
             variables are in the section [peer], those of ETCD_CLUSTER_ variables in [cluster]. A list is an array \
             of strings, or one string with commas.",
            "etcd -print-config prints the current options in this format, with the source of each value.",
        ],
    );
    for (section, heading) in CONF_SECTIONS {
        page.control("SH", [heading]);
        let options = ETCD_OPTIONS
            .iter()
            .filter(|option| option.section != Section::Ignored);
        for option in options {
            let keys = option.file_keys();
            if let Some(key) = keys.first().filter(|key| key.section == section) {
                write_option(&mut page, option, key);
            }
        }
    }
    write_example(&mut page, CONF_EXAMPLE);
    see_also(&mut page, "etcd(1), etcdctl(1), etcd-cloudinit(1)")
}

fn write_option(page: &mut Roff, option: &OptionSpec, key: &FileKey) {
    let value = match option.form {
        Form::Switch => "true|false",
        Form::Value(placeholder) => placeholder,
    };
    page.control("TP", []);
    page.text([bold(key.key.clone()), roman(" = "), italic(value)]);
    let variable = option.variables.first().copied().unwrap_or_default();
    let default = option
        .default
        .map_or_default(|default| format!(" Default: {default}."));
    page.text([roman(format!(
        "{}{default} Flag {}, variable {variable}.",
        option.help,
        option.flag()
    ))]);
}

fn hooks() -> String {
    let synopsis = format!("{DIRECTORY}/NAME.yaml");
    let about = "hooks that rewrite files and reload services when keys change";
    let mut page = start("etcd-hooks", about, &synopsis);
    paragraphs(
        &mut page,
        &[
            "A hook with reload or restart watches a key and all keys below it, and reloads or restarts its units once \
             for a batch of changes. It retries after a failure. It enables no unit, and starts none that is stopped.",
            "A hook with only a command runs it for each change. Changes of one key run in order and once \
             each, across lost connections and restarts. If changes are no longer in the event history of the \
             server, all keys are read and the command runs for the differences, with the action set or delete.",
            "A hook with templates keeps files in sync with the keys instead: after a quiet period (wait), it \
             renders all templates, checks the new files, replaces the old ones, and runs its command once; it does \
             nothing if no byte has changed. With once: true and no \
             templates, only the command runs.",
            "With verify, a change has succeeded only once that command passes. Unless on-failure says otherwise, a failure \
             restores the last files that passed and runs the command again. The state that failed is not tried again \
             until a key change alters the rendered files, or until etcdctl-hook-retry(1).",
            "With turns, the hosts whose hooks have the same name and key change one after another, and the first failure halts that \
             state for the others; see etcdctl-rollout(1) and etcdctl-restart(1).",
            "Each hook is a YAML file. etcdctl-hook-check(1) checks hooks, etcdctl-hook-run(1) runs them; \
             etcd-hooks.service runs all hooks of the host, and etcd-hook@NAME.service a single one.",
            "A hook may run commands as root. The directory and the files must belong to root and must not be \
             writable by other users.",
        ],
    );
    write_settings(&mut page, &list_hook_settings());
    describe_templates(&mut page);
    page.control("SH", ["ENVIRONMENT"]);
    paragraph(
        &mut page,
        "The command has the environment of the service, the HOME, USER and LOGNAME of its account, \
         the variables of the hook, ETCD_HOOK_NAME, ETCDCTL_PEERS (the \
         members), ETCD_CLUSTER_ID (empty if the server does not report it), and for each change:",
    );
    for (name, meaning) in VARIABLES {
        entry(&mut page, name, meaning);
    }
    paragraph(
        &mut page,
        "No variable can hold a NUL character or 128 KiB, so a change with such a value fails unless the hook has json. Such \
         a previous value is only left unset. With api v3, the action is set, delete (also when a lease expires) or get, the index is the \
         revision, and there is no TTL. A v3 key that is not UTF-8 is left out with a warning, and templates also \
         leave out one that is not a clean path.",
    );
    page.control("SH", ["FILES"]);
    let state = format!("{STATE_DIRECTORY}/NAME.state");
    let rendered = format!("{STATE_DIRECTORY}/NAME.rendered");
    let good = format!("{STATE_DIRECTORY}/NAME.good");
    let status = format!("{STATE_DIRECTORY}/NAME.status");
    for (path, meaning) in [
        (synopsis.as_str(), "The hook NAME."),
        (
            state.as_str(),
            "The changes that are handled. Without it the hook starts with the next change.",
        ),
        (
            rendered.as_str(),
            "The record of the files that a hook with templates wrote last.",
        ),
        (good.as_str(), "The last files that passed, for a rollback."),
        (
            status.as_str(),
            "The status of the hook, for etcdctl-hook-status(1).",
        ),
    ] {
        page.control("TP", []);
        page.text([italic(path)]);
        page.text([roman(meaning)]);
    }
    write_example(&mut page, HOOK_EXAMPLE);
    see_also(
        &mut page,
        "etcdctl-hook(1), etcdctl-exec-watch(1), etcd-cloudinit(1)",
    )
}

fn cloud_config() -> String {
    let about = "document that configures etcd and its hooks at boot";
    let mut page = start(
        "etcd-cloud-config",
        about,
        "/etc/credstore/etcd.cloud-config",
    );
    paragraphs(
        &mut page,
        &[
            "A cloud-config is a YAML document whose first line is #cloud-config. At each boot, etcd-cloudinit.service \
             applies the coreos section of this file, or else of cloud-init's user-data.",
            "You may write a key with - or _. $private_ipv4, $public_ipv4, $private_ipv6 and $public_ipv6 are replaced by \
             the host's addresses, and $hostname in coreos.etcd.name and coreos.announce by its name.",
            "/usr/share/doc/oxetcd/cloud-config/three-members.yaml is an example, and \
             /usr/share/doc/oxetcd/docs/cluster/cloud-config.md has the full rules.",
        ],
    );

    write_settings(&mut page, &oxetcd_cloudinit::keys::list_keys());
    see_also(&mut page, "etcd-cloudinit(1), etcd(1), etcd-hooks(5)")
}

fn site() -> String {
    let about = "directory that describes hosts and their services";
    let mut page = start("etcd-site", about, "DIR/site.yaml");
    paragraphs(
        &mut page,
        &[
            "A site says which hosts run which services. etcdctl-init(1) writes an example, etcdctl-plan(1) shows what \
             would change, and etcdctl-apply(1) makes that change one host at a time, and undoes it if it fails.",
            "site.yaml has the settings of the site and of its groups. It needs name, members and groups. \
             services/NAME/service.yaml has the settings of a service and of its paths, all of which are optional.",
            "services/NAME/files/ has the service's files, at their paths below /. A file whose name ends in .j2 is a \
             template with Ansible's syntax. Variables come from group_vars/ and host_vars/, as in Ansible.",
            "/usr/share/doc/oxetcd/docs/sites/format.md has the full rules.",
        ],
    );

    write_settings(&mut page, &oxetcd_site::list_settings());
    see_also(
        &mut page,
        "etcdctl-site(1), etcdctl-apply(1), etcd-hooks(5)",
    )
}

/// Returns the settings of a hook's file, each with its default or an example.
pub(super) fn list_hook_settings() -> [SettingGroup; 5] {
    HOOK_SECTIONS.map(|(heading, keys, kind)| {
        let rows = keys.iter().filter(|key| key.of == kind).map(|key| {
            let what = if key.is_default { "Default" } else { "Example" };
            (key.name, format!("{} {what}: {}.", key.help, key.value))
        });
        (heading, Vec::from_iter(rows))
    })
}

fn write_settings(page: &mut Roff, groups: &[SettingGroup]) {
    for (heading, settings) in groups {
        let heading = heading.to_uppercase();
        page.control("SH", [heading.as_str()]);
        for (name, help) in settings {
            entry(page, name, help);
        }
    }
}

/// The functions, tests and filters of templates.
fn describe_templates(page: &mut Roff) {
    page.control("SH", ["TEMPLATES"]);
    paragraph(
        page,
        "The syntax is that of Jinja. Keys must be at or below a key of the hook. Only a source-key is read as a template. \
         A value with a line break is an error unless the template says | safe. Besides Jinja's own there are:",
    );
    for (name, meaning) in FUNCTIONS {
        entry(page, name, meaning);
    }
}

/// A name and its meaning.
fn entry(page: &mut Roff, name: &str, meaning: &str) {
    page.control("TP", []);
    page.text([bold(name)]);
    page.text([roman(meaning)]);
}

/// A page with title, name, synopsis and the heading of the description.
fn start(name: &str, about: &str, synopsis: &str) -> Roff {
    let mut page = Roff::new();
    let source = format!("oxetcd {VERSION}");
    page.control("TH", [name, "5", "", &source, "etcd"]);
    page.control("SH", ["NAME"]);
    page.text([roman(format!("{name} - {about}"))]);
    page.control("SH", ["SYNOPSIS"]);
    page.text([italic(synopsis)]);
    page.control("SH", ["DESCRIPTION"]);
    page
}

fn paragraphs(page: &mut Roff, texts: &[&str]) {
    for text in texts {
        paragraph(page, text);
    }
}

fn paragraph(page: &mut Roff, text: &str) {
    page.control("PP", []);
    page.text([roman(text)]);
}

fn write_example(page: &mut Roff, text: &str) {
    page.control("SH", ["EXAMPLE"]);
    page.control("nf", []);
    for line in text.lines() {
        page.text([roman(line)]);
    }
    page.control("fi", []);
}

fn see_also(page: &mut Roff, pages: &str) -> String {
    page.control("SH", ["SEE ALSO"]);
    page.text([roman(pages)]);
    page.to_roff()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pages_have_every_option_and_key() {
        let [(_, conf), (_, hooks), (_, site), (_, cloud_config)] = pages();
        assert!(cloud_config.contains("\\fBappend\\fR"), "{cloud_config}");
        let options = ETCD_OPTIONS
            .iter()
            .filter(|option| option.section != Section::Ignored);
        for option in options {
            if let Some(key) = option.file_keys().first() {
                let line = format!("\\fB{}\\fR", key.key.replace('-', "\\-"));
                assert!(conf.contains(&line), "{line}");
            }
        }
        for key in HOOK_KEYS.iter().chain(TEMPLATE_ITEM_KEYS) {
            let line = format!("\\fB{}\\fR", key.name.replace('-', "\\-"));
            assert!(hooks.contains(&line), "{line}");
        }
        for name in ["members", "children", "restart", "owner"] {
            assert!(site.contains(&format!("\\fB{name}\\fR")), "{name}");
        }
    }

    #[test]
    fn the_examples_are_valid() {
        assert!(oxetcd_hookfile::schema::file::parse(HOOK_EXAMPLE).is_ok());
        assert!(oxetcd_system::config::sources::file::parse("etcd.conf", CONF_EXAMPLE).is_ok());
    }
}
