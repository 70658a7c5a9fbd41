//! The sections that set environment variables of a service: etcd, fleet, flannel and locksmith.

use std::collections::BTreeMap;

use oxetcd_base::util::redact;
use oxetcd_base::yaml::node::{Entry, Node, Value};
use oxetcd_base::yaml::report::{Position, Report, quoted};
use oxetcd_base::yaml::scalar::{parse_bool, parse_float, parse_integer};
use oxetcd_system::config::sources::protection::{self, is_security_key};
use oxetcd_system::config::table::{ETCD_OPTIONS, Form, OptionSpec, Section, etcd3};
use oxetcd_system::config::validate::proxy::parse_mode;

use super::credentials::{self, Credentials};
use crate::keys::{SECRETS, has_key, list_names};

/// The value that a cloud-config gives to one environment variable of a service, and where the
/// document sets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Variable {
    /// The value to assign, not yet quoted for systemd.
    pub value: String,
    /// The position of the document key that sets the variable.
    pub position: Position,
}

/// The environment variables that one section, such as `coreos.etcd`, sets for its service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Variables {
    /// The variables, keyed by names such as `ETCD_NAME`.
    pub values: BTreeMap<String, Variable>,
    /// Whether the section sets any option. An option with an invalid value counts too.
    pub is_set: bool,
}

/// The type of an option's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Any text, kept as it is written.
    Text,
    /// A string, or a list of strings that is joined with commas.
    List,
    Bool,
    /// A switch of etcd 3. The daemon judges a value that YAML does not take for a boolean.
    Switch,
    Integer,
    /// A number of seconds, possibly with a fraction, or a duration with a unit.
    Seconds,
    /// A whole number of milliseconds, or a duration with a unit.
    Milliseconds,
}

/// An option that the `coreos.etcd` section accepts, with the environment variable that it sets.
pub(super) struct EtcdOption {
    pub(super) key: String,
    variable: String,
    pub(super) kind: Kind,
    pub(super) help: &'static str,
    /// Whether the daemon accepts this option but ignores it.
    ignored: bool,
    /// Whether the option is meant for a single start. The daemon's own form of such an option has no variable.
    is_one_time: bool,
}

/// The options that etcd 0.4 renamed, as (old name, new name).
const OLD_OPTIONS: &[(&str, &str)] = &[
    ("discovery_url", "discovery"),
    ("max_cluster_size", "cluster_active_size"),
    ("peer_heartbeat_timeout", "peer_heartbeat_interval"),
];

const FLEET: &[&str] = &[
    "agent_ttl",
    "authorized_keys_file",
    "disable_engine",
    "disable_watches",
    "engine_reconcile_interval",
    "etcd_cafile",
    "etcd_certfile",
    "etcd_key_prefix",
    "etcd_keyfile",
    "etcd_password",
    "etcd_request_timeout",
    "etcd_servers",
    "etcd_username",
    "known_hosts_file",
    "metadata",
    "public_ip",
    "ssh_timeout",
    "ssh_username",
    "strict_host_key_checking",
    "token_limit",
    "tunnel",
    "verbosity",
    "verify_units",
];

/// The options of flannel, as (cloud-config key, environment variable). The variables are written
/// in this order.
pub(crate) const FLANNEL: &[(&str, &str)] = &[
    ("etcd_endpoints", "FLANNELD_ETCD_ENDPOINTS"),
    ("etcd_cafile", "FLANNELD_ETCD_CAFILE"),
    ("etcd_certfile", "FLANNELD_ETCD_CERTFILE"),
    ("etcd_keyfile", "FLANNELD_ETCD_KEYFILE"),
    ("etcd_username", "FLANNELD_ETCD_USERNAME"),
    ("etcd_password", "FLANNELD_ETCD_PASSWORD"),
    ("etcd_prefix", "FLANNELD_ETCD_PREFIX"),
    ("ip_masq", "FLANNELD_IP_MASQ"),
    ("subnet_file", "FLANNELD_SUBNET_FILE"),
    ("interface", "FLANNELD_IFACE"),
    ("public_ip", "FLANNELD_PUBLIC_IP"),
];

const LOCKSMITH: &[(&str, &str)] = &[
    ("endpoint", "LOCKSMITHD_ENDPOINT"),
    ("etcd_cafile", "LOCKSMITHD_ETCD_CAFILE"),
    ("etcd_certfile", "LOCKSMITHD_ETCD_CERTFILE"),
    ("etcd_keyfile", "LOCKSMITHD_ETCD_KEYFILE"),
    ("etcd_username", "LOCKSMITHD_ETCD_USERNAME"),
    ("etcd_password", "LOCKSMITHD_ETCD_PASSWORD"),
    ("group", "LOCKSMITHD_GROUP"),
    ("window_start", "REBOOT_WINDOW_START"),
    ("window_length", "REBOOT_WINDOW_LENGTH"),
];

pub(super) fn etcd(
    node: &Node,
    variables: &mut Variables,
    credentials: &mut Credentials,
    report: &mut Report,
) {
    let options = etcd_options();
    let names: Vec<&str> = options
        .iter()
        .map(|option| option.key.as_str())
        .chain(list_names(SECRETS))
        .collect();

    for mut entry in node.entries("coreos.etcd", report) {
        variables.is_set |= matches!(entry.value.value, Value::Scalar { .. });
        if let Some((old, name)) = OLD_OPTIONS.iter().find(|(old, _)| *old == entry.name) {
            report.warning(
                entry.position,
                format!("{old} is the name before etcd 0.4; use {name}"),
            );
            entry.name = String::from(*name);
        }

        if has_key(SECRETS, &entry.name) {
            credentials::read_secret(&entry, credentials, report);
        } else if let Some(option) = options.iter().find(|option| option.key == entry.name) {
            let value = read_option(&entry, option, report);
            variables.set(&option.variable, value, entry.position);
        } else {
            refuse_unknown(&entry, "coreos.etcd", &names, report);
        }
    }
}

/// Returns the value for the variable of an option, or `None` if the drop-in must not have it.
fn read_option(entry: &Entry<'_>, option: &EtcdOption, report: &mut Report) -> Option<String> {
    let key = entry.written;
    let text = entry.value.scalar().unwrap_or_default();
    if let Some(kind) = protection::find_secret(&option.variable, text) {
        let problem =
            format!("coreos.etcd.{key} is {kind}, which all users could read in the drop-in");
        if option.ignored {
            let message = format!("{problem}; left out, because the option has no effect");
            report.warning(entry.position, message);
        } else {
            let message = format!("{problem}; use the key join-token or secret");
            report.error(entry.position, message);
        }
        return None;
    }

    if option.ignored {
        let message = format!("{} is accepted but has no effect", entry.name);
        report.note(entry.position, message);
    }

    let value = value(entry, "coreos.etcd", option.kind, report)?;
    if option.is_one_time && !protection::is_off(&value) {
        let message = format!(
            "{key} is meant for a single start of one member, but each host with this document would get it; \
             remove it, and pass the flag to that member by hand"
        );
        report.warning(entry.position, message);
    }
    Some(value)
}

/// Reports an unknown etcd option in the cloud-config section named `section`. Reports an error
/// instead of a warning if the option looks like a typo or a security setting.
pub(super) fn refuse_unknown(
    entry: &Entry<'_>,
    section: &str,
    known: &[&str],
    report: &mut Report,
) {
    let value = entry.value.scalar().unwrap_or("...");
    let has_secret = [entry.written, value]
        .iter()
        .any(|text| redact::message(text) != *text);
    let key = entry
        .name
        .split([':', '=', ' '])
        .next()
        .unwrap_or_default()
        .to_ascii_lowercase();
    let is_restriction = has_secret || is_security_key(&key) && !protection::is_off(value);

    let name = quoted(&entry.name);
    let message = match protection::describe(&entry.name, value) {
        Some(problem) => format!("{name} in {section} {problem}"),
        None if value == "managed" => format!("unknown key {name} in {section}; did you mean tls?"),
        None if is_restriction => {
            format!("unknown key {name} in {section} has a secret or restricts access")
        }
        None => return entry.refuse_misspelled(section, known, report),
    };
    report.error(entry.position, message);
}

/// Reports TLS options set only in `coreos.etcd2`. They would be lost, because `coreos.etcd` overrides that section.
pub(super) fn refuse_ignored_tls(ignored: &Variables, used: &Variables, report: &mut Report) {
    for (name, variable) in &ignored.values {
        let needed = name
            .replace("CLIENT_CERT_AUTH", "CA_FILE")
            .replace("TRUSTED_", "");
        let is_tls = needed.ends_with("_FILE") && !variable.value.is_empty();
        let is_missing = used.get(&needed).is_none_or(str::is_empty);
        if is_tls && is_missing {
            let message = "coreos.etcd2 is ignored because the document has coreos.etcd; move this TLS option there";
            report.error(variable.position, message);
        }
    }
}

pub(super) fn fleet(node: &Node, variables: &mut Variables, report: &mut Report) {
    for entry in node.entries("coreos.fleet", report) {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
        if entry.name.is_empty() || !entry.name.bytes().all(is_allowed) {
            entry.report_unknown("coreos.fleet", FLEET, report);
            continue;
        }
        if !FLEET.contains(&entry.name.as_str()) {
            let message = format!("{} is not a known option of fleet; set anyway", entry.name);
            report.note(entry.position, message);
        }

        let value = value(&entry, "coreos.fleet", Kind::Text, report);
        if let Some(specifier) = value.as_deref().and_then(find_specifier) {
            let message = format!(
                "{specifier} stays as it is written: systemd does not expand it here; use $private_ipv4 or write the \
                 value"
            );
            report.note(entry.position, message);
        }

        let variable = format!("FLEET_{}", entry.name.to_ascii_uppercase());
        variables.set(&variable, value, entry.position);
    }
}

/// Returns the first systemd specifier in `text`, such as `%H`.
///
/// Specifiers deserve a warning: they were expanded under coreos-cloudinit, but are taken literally
/// here.
fn find_specifier(text: &str) -> Option<&str> {
    let mut rest = text;
    while let Some(at) = rest.find('%') {
        let found = rest.get(at..at + 2)?;
        if found.ends_with(|c: char| c.is_ascii_alphabetic()) {
            return Some(found);
        }
        rest = rest.get(at + 2..)?;
    }
    None
}

pub(super) fn flannel(node: &Node, variables: &mut Variables, report: &mut Report) {
    read_table(node, "coreos.flannel", FLANNEL, variables, report);
}

pub(super) fn locksmith(node: &Node, variables: &mut Variables, report: &mut Report) {
    read_table(node, "coreos.locksmith", LOCKSMITH, variables, report);
}

fn read_table(
    node: &Node,
    section: &str,
    table: &[(&str, &str)],
    variables: &mut Variables,
    report: &mut Report,
) {
    let names: Vec<&str> = table.iter().map(|(name, _)| *name).collect();
    for entry in node.entries(section, report) {
        let Some((_, variable)) = table.iter().find(|(name, _)| *name == entry.name) else {
            entry.report_unknown(section, &names, report);
            continue;
        };

        let value = value(&entry, section, Kind::Text, report);
        // Drop an empty value, because it would override the service's default.
        let value = value.filter(|value| !value.is_empty());
        variables.set(variable, value, entry.position);
    }
}

impl Variables {
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        Some(&self.values.get(name)?.value)
    }

    /// Returns whether these options of etcd make the host a worker.
    pub(crate) fn is_worker(&self) -> bool {
        self.get("ETCD_PROXY")
            .is_some_and(|mode| matches!(parse_mode(mode), Ok(Some(_))))
    }

    pub(crate) fn set(&mut self, name: &str, value: Option<String>, position: Position) {
        if let Some(value) = value {
            self.is_set = true;
            let variable = Variable { value, position };
            self.values.insert(String::from(name), variable);
        }
    }
}

/// Lists the keys allowed in `coreos.etcd`: the names of the daemon's environment variables, in
/// lower case and without `ETCD_`.
pub(super) fn etcd_options() -> Vec<EtcdOption> {
    let of_option = |option: &'static OptionSpec| {
        option.variables.iter().map(|variable| EtcdOption {
            key: variable.trim_start_matches("ETCD_").to_ascii_lowercase(),
            // Write ETCD_SNAPSHOTCOUNT, the only spelling that both etcd 0.4.6 and this daemon accept.
            variable: match *variable {
                "ETCD_SNAPSHOT_COUNT" => String::from("ETCD_SNAPSHOTCOUNT"),
                other => String::from(other),
            },
            kind: kind(option),
            help: option.help,
            ignored: option.section == Section::Ignored,
            is_one_time: false,
        })
    };
    let of_etcd3 = etcd3::list_unshared().map(|option| EtcdOption {
        key: option.name.replace('-', "_"),
        variable: option.variable(),
        kind: if option.form == Form::Switch {
            Kind::Switch
        } else {
            Kind::List
        },
        help: option.describe(),
        ignored: option.is_ignored(),
        is_one_time: ETCD_OPTIONS
            .iter()
            .any(|own| own.name() == option.name && own.variables.is_empty()),
    });
    ETCD_OPTIONS
        .iter()
        .flat_map(of_option)
        .chain(of_etcd3)
        .collect()
}

fn kind(option: &OptionSpec) -> Kind {
    match option.form {
        Form::Switch => Kind::Bool,
        Form::Value("SECONDS") => Kind::Seconds,
        Form::Value("MILLISECONDS") => Kind::Milliseconds,
        Form::Value("COUNT" | "BYTES") => Kind::Integer,
        Form::Value(placeholder) if placeholder.ends_with(",...") => Kind::List,
        Form::Value(_) => Kind::Text,
    }
}

/// Converts an entry's value to the form that an option of type `kind` accepts, and reports invalid values.
pub(super) fn value(
    entry: &Entry<'_>,
    section: &str,
    kind: Kind,
    report: &mut Report,
) -> Option<String> {
    let what = format!("{section}.{}", entry.name);
    let is_list = kind == Kind::List && matches!(entry.value.value, Value::List(_));
    let is_text = entry.value.scalar().is_some()
        || is_list && entry.value.children().all(|item| item.scalar().is_some());
    // Allow an empty `proxy` option. Users may generate the cloud-configs of members and workers
    // from one template, which leaves `proxy` empty for members.
    let is_member = entry.name == "proxy" && entry.value.value == Value::Null;
    if !is_text && !is_member && is_security_key(&entry.name) {
        let message = format!(
            "{what} is not text, and a security setting is never ignored; write {}: VALUE, or remove it",
            entry.written
        );
        return report.reject(entry.position, message);
    }

    if is_list {
        let items = entry.texts(&what, report).into_iter();
        return Some(items.map(|item| item.value).collect::<Vec<_>>().join(","));
    }

    let text = entry.value.text(&what, report)?;
    let plain = entry.value.plain().is_some();
    let (value, expected) = match kind {
        Kind::Text | Kind::List => return Some(text),
        Kind::Switch => return Some(to_bool(&text).unwrap_or(text)),
        Kind::Bool => (to_bool(&text), "true or false"),
        Kind::Seconds | Kind::Milliseconds if oxetcd_base::util::duration::parse(&text).is_ok() => {
            return Some(text);
        }
        // Truncate a fractional part, as coreos-cloudinit does.
        Kind::Integer | Kind::Milliseconds => (
            to_integer(&text, plain).or_else(|| truncate(&text)),
            "an integer",
        ),
        Kind::Seconds => (to_number(&text, plain), "a number"),
    };

    let is_whole = matches!(kind, Kind::Integer | Kind::Milliseconds);
    if let Some(value) = value {
        let is_exact = plain && (!is_whole || parse_integer(&text, plain).is_some());
        if !is_exact {
            let message = format!(
                "{what} is {}, expected {expected}; {value} is used",
                quoted(&text)
            );
            report.warning(entry.position, message);
        }
        return Some(value);
    }

    let message = format!("{what} is {}, expected {expected}; ignored", quoted(&text));
    report.warning(entry.position, message);
    None
}

fn to_bool(text: &str) -> Option<String> {
    let value = match text {
        "1" => true,
        "0" => false,
        word => parse_bool(word)?,
    };
    Some(value.to_string())
}

fn to_integer(text: &str, plain: bool) -> Option<String> {
    if let Some(number) = parse_integer(text, plain) {
        return Some(number.to_string());
    }
    let number = parse_float(text, plain)?;
    (number.fract() == 0.0 && number.abs() < 1e15).then(|| number.to_string())
}

fn to_number(text: &str, plain: bool) -> Option<String> {
    match parse_integer(text, plain) {
        Some(number) => Some(number.to_string()),
        None => parse_float(text, plain).map(|number| number.to_string()),
    }
}

fn truncate(text: &str) -> Option<String> {
    let number = parse_float(text, false)?;
    (number.abs() < 1e15).then(|| number.trunc().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_as_yaml_1_1_writes_them() {
        for (text, plain, expected) in [
            ("9", true, Some("9")),
            ("1_000", true, Some("1000")),
            ("010", true, Some("8")),
            ("010", false, Some("10")),
            ("08", true, Some("8")),
            ("0x32", true, Some("50")),
            ("-0x32", true, Some("-50")),
            ("0b11", true, Some("3")),
            ("50.0", true, Some("50")),
            ("1e3", true, Some("1000")),
            ("-5", true, Some("-5")),
            ("0", true, Some("0")),
            ("1.5", true, None),
            ("three", true, None),
            ("inf", true, None),
            ("", false, None),
            ("0x-5", true, None),
            ("99999999999999999999", true, None),
        ] {
            assert_eq!(to_integer(text, plain).as_deref(), expected, "{text}");
        }
        assert_eq!(to_number("1800.5", true).as_deref(), Some("1800.5"));
        assert_eq!(to_number("1e3", true).as_deref(), Some("1000"));
        assert_eq!(to_number(".inf", true), None);
        assert_eq!(to_number("nan", true), None);
        assert_eq!(to_number("5s", true), None);
    }

    #[test]
    fn the_keys_of_etcd_are_unique() {
        let mut keys: Vec<String> = etcd_options().into_iter().map(|one| one.key).collect();
        assert!(keys.contains(&String::from("peer_addr")));
        let all = keys.len();
        keys.sort();
        keys.dedup();
        assert_eq!(keys.len(), all);
    }
}
