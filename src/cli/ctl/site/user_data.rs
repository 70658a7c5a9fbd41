//! `etcdctl site user-data`: prints the cloud-config with which a host joins a site.

use std::collections::{BTreeMap, BTreeSet};

use clap::{ArgMatches, Command};
use serde_json::{Value, json};

use oxetcd_base::access::{Permissions, site_layout as layout};
use oxetcd_base::cluster::Address;
use oxetcd_base::cluster::address::PEER_PORT;
use oxetcd_base::cluster::join_token::JoinToken;
use oxetcd_base::cluster::secret::Secret;
use oxetcd_base::yaml::node::Node;
use oxetcd_base::yaml::read::read_first;
use oxetcd_base::yaml::report::suggestion;
use oxetcd_site::{Header, V3Port, read_header};

use super::credentials::{Credentials, list_members, secret_file_option};
use super::holder::check_is_current;
use super::locate::require_site;
use crate::cluster::security::token::make_claims;
use crate::frame::args;
use crate::{Exit, GlobalOptions};

/// The start of the user-data. The `coreos` section is inside a file, because cloud-init's schema does not allow it.
const WRAPPER: &str = r#"#cloud-config
write_files:
  - path: /etc/credstore/etcd.cloud-config
    permissions: "0600"
    content: |
      #cloud-config
      coreos:
"#;

/// The starts of the lines that [`HostConfig::format`] writes, without their indentation. A role begins with a quote.
const GENERATED_LINES: [&str; 19] = [
    "#cloud-config",
    "coreos:",
    "site:",
    "etcd:",
    "name:",
    "addr:",
    "peer-addr:",
    "v3-addr:",
    "tls:",
    "secret:",
    "peers:",
    "cluster-size:",
    "proxy:",
    "join-token:",
    "etcd-roles:",
    "\"",
    "units:",
    "- {name: etcd.service, command: start}",
    "- {name: etcd-backup.timer, command: start}",
];

/// The settings that differ between a member and a worker.
struct HostConfig {
    /// The site that the host opts in to, and whose apply role is therefore root on it.
    site: Option<String>,
    etcd: Value,
    roles: BTreeMap<String, Permissions>,
    units: &'static [&'static str],
}

pub(crate) fn command() -> Command {
    Command::new("user-data")
        .about("Print the cloud-config of a host of the site. Needs no cluster.")
        .after_help(
            "Example: etcdctl site user-data h1 | ssh root@h1 etcd-cloudinit --join -\n\n\
             The output has the fleet's secret for a member, and a join token for a worker. Keep it out of git. \
             A member opts in to the site only if a group names it.",
        )
        .args([
            args::positional("host", "HOST", "Name of a member, or of a host in a group.").required_unless_present("role"),
            args::option("role", "ROLE", "Role of a group, for hosts that the site does not name.").conflicts_with("host"),
            secret_file_option(),
        ])
}

pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let header = read_header(&require_site(matches)?)?;
    let credentials = Credentials::locate(&header.name)?;
    let secret = credentials.require_secret(matches)?;

    let config = match args::text(matches, "role") {
        Some(role) => configure_role(&header, &secret, role)?,
        None => configure_host(
            &header,
            &secret,
            args::text(matches, "host").unwrap_or_default(),
            None,
        )?,
    };
    check_is_current(global, matches, &header, &secret)?;
    credentials.keep_secret(&secret)?;

    let text = config.format();
    global
        .output
        .print_result(&text, &json!({ "userData": text }))
}

/// Returns the user-data of a host. A worker keeps its `present` token if that is still the right one.
pub(super) fn format_for_host(
    header: &Header,
    secret: &Secret,
    name: &str,
    present: Option<JoinToken>,
) -> Result<String, Exit> {
    Ok(configure_host(header, secret, name, present)?.format())
}

/// Returns whether the cloud-config that a host has kept has only a site's settings, and still has its credential.
pub(super) fn is_generated(document: &str, header: &Header) -> bool {
    if has_own_v3_address(document, header) {
        return false;
    }

    let is_known =
        |line: &str| line.is_empty() || GENERATED_LINES.iter().any(|start| line.starts_with(start));
    let has_credential =
        find_option(document, "secret").is_some() || find_token(document).is_some();
    has_credential && document.lines().map(str::trim).all(is_known)
}

/// Returns whether `document` has a v3 address that the site does not decide on. Clients may depend on that address.
fn has_own_v3_address(document: &str, header: &Header) -> bool {
    let is_member = find_name(document).is_some_and(|name| header.members.contains_key(&name));
    let is_decided = is_member && header.v3.is_some();
    find_v3_address(document).is_some() && !is_decided
}

/// Describes how the v3 address in the `document` that a member keeps differs from the site's `v3-port`.
pub(super) fn describe_v3_difference(document: &str, header: &Header) -> Option<String> {
    let written = find_v3_address(document);
    let wanted = match header.v3 {
        Some(V3Port::Open(port)) => format!(":{port}"),
        Some(V3Port::Off) => String::from("off"),
        None if written.is_some() => {
            return Some(String::from(
                "its cloud-config has v3-addr; to let the site decide on that, set `v3-port` to a port or to off",
            ));
        }
        None => return None,
    };

    if written.is_some_and(|address| address.ends_with(&wanted)) {
        return None;
    }
    Some(String::from(
        "`v3-port` was not applied to it; set v3-addr in its cloud-config",
    ))
}

/// Describes each setting in which the `user_data` of a host differs from the document that it has `kept`.
pub(super) fn list_changes(kept: &str, user_data: &str) -> Vec<String> {
    let (_, document) = user_data.split_once("content: |\n").unwrap_or_default();
    let (old, new) = (list_settings(kept), list_settings(document));

    let mut changes = Vec::new();
    for name in BTreeSet::from_iter(old.keys().chain(new.keys())) {
        let is_credential = matches!(name.as_str(), "secret" | "join-token");
        changes.push(match (old.get(name), new.get(name)) {
            (before, after) if before == after => continue,
            (_, None) => format!("remove {name}"),
            _ if is_credential => format!("set a new {name}"),
            (None, Some(after)) => format!("set {name} to {after}"),
            (Some(before), Some(after)) => format!("change {name} from {before} to {after}"),
        });
    }
    changes
}

/// Returns the site and the options of etcd in a generated document, each as text.
fn list_settings(document: &str) -> BTreeMap<String, String> {
    let Ok((root, _)) = read_first(document) else {
        return BTreeMap::new();
    };
    let coreos = root.get("coreos");
    let options = coreos.and_then(|coreos| coreos.get("etcd"));
    let pairs = coreos.into_iter().chain(options).flat_map(Node::pairs);

    let mut settings = BTreeMap::new();
    for (name, value) in pairs {
        let items = value.children().filter_map(Node::scalar);
        let text = Vec::from_iter(value.scalar().into_iter().chain(items)).join(" ");
        if let Some(name) = name.scalar()
            && !value.is_map()
            && !text.is_empty()
        {
            settings.insert(name.to_owned(), text);
        }
    }
    settings
}

/// Returns the value of `v3-addr` in a member's `document`.
pub(super) fn find_v3_address(document: &str) -> Option<String> {
    find_option(document, "v3-addr")
}

/// Lists the sites whose roles a member's cloud-config creates.
pub(super) fn list_sites(document: &str) -> Vec<String> {
    let Ok((root, _)) = read_first(document) else {
        return Vec::new();
    };

    let sections = root.get("coreos").map(Node::quiet_entries);
    let sections = sections.iter().flatten();
    let roles = sections
        .filter(|section| section.name == "etcd_roles")
        .flat_map(|section| section.value.pairs())
        .filter_map(|(role, _)| role.scalar());
    let sites = roles.filter_map(layout::parse_apply_role);
    sites.map(str::to_owned).collect()
}

pub(super) fn find_token(document: &str) -> Option<JoinToken> {
    document
        .split('"')
        .find_map(|value| JoinToken::parse(value).ok())
}

/// Returns whether a member's secret or a worker's token in `document` is foreign to `secret`.
pub(super) fn has_other_secret(document: &str, secret: &Secret) -> bool {
    if let Some(token) = find_token(document) {
        return !token.is_signed_by(secret);
    }

    let kept = find_option(document, "secret").and_then(|text| Secret::parse(&text));
    kept.is_some_and(|kept| kept != *secret)
}

/// Returns the host's name as it is written in `document`.
pub(super) fn find_name(document: &str) -> Option<String> {
    find_option(document, "name")
}

/// Returns the value of an option in `coreos.etcd`.
fn find_option(document: &str, name: &str) -> Option<String> {
    let (root, _) = read_first(document).ok()?;
    let value = root.get("coreos")?.get("etcd")?.get(name)?;
    value.scalar().map(str::to_owned)
}

/// Returns the roles that a site needs, including those of its groups.
pub(super) fn list_roles(header: &Header) -> BTreeMap<String, Permissions> {
    let mut roles = layout::list_roles(&header.name);
    for role in &header.roles {
        let read = layout::list_host_patterns(&header.name);
        roles.entry(role.clone()).or_insert(Permissions {
            read,
            write: BTreeSet::new(),
        });
    }
    roles
}

fn configure_host(
    header: &Header,
    secret: &Secret,
    name: &str,
    present: Option<JoinToken>,
) -> Result<HostConfig, Exit> {
    if let Some(index) = header.members.keys().position(|member| member == name) {
        return configure_member(header, secret, name, index);
    }

    if !header.hosts.contains(name) {
        let known = header.hosts.iter().chain(header.members.keys());
        let remedy = suggestion(name, known.map(String::as_str));
        return Err(Exit::usage(format!(
            "the site {} has no host {name}, so add it to a group first{remedy}",
            header.name
        )));
    }
    configure_worker(
        header,
        secret,
        name,
        format!("{}.host", header.name),
        present,
    )
}

/// Returns the settings of the member `name`, which has this `index` in `members`.
fn configure_member(
    header: &Header,
    secret: &Secret,
    name: &str,
    index: usize,
) -> Result<HostConfig, Exit> {
    let members = list_members(header)?;
    let to_peer = |address: &Address| address.with_port(PEER_PORT).to_string();
    let peers: Vec<String> = members.iter().map(to_peer).collect();
    let mut etcd = json!({
        "name": name,
        "addr": members[index].to_string(),
        "peer-addr": peers[index],
        "tls": "managed",
        "secret": secret.to_hex(),
    });

    match header.v3 {
        Some(V3Port::Open(port)) => {
            etcd["v3-addr"] = json!(members[index].with_port(port).to_string());
        }
        Some(V3Port::Off) => etcd["v3-addr"] = json!("off"),
        None => {}
    }

    // Give a single member no list, because etcd founds a cluster alone only without `peers`.
    if members.len() > 1 {
        etcd["peers"] = json!(peers);
        etcd["cluster-size"] = json!(members.len());
    }

    // Opt in only a member that a group names, because root on a member controls the whole cluster.
    let is_in_group = header.hosts.contains(name);
    Ok(HostConfig {
        site: is_in_group.then(|| header.name.clone()),
        etcd,
        roles: list_roles(header),
        units: &["etcd.service", "etcd-backup.timer"],
    })
}

fn configure_role(header: &Header, secret: &Secret, role: &str) -> Result<HostConfig, Exit> {
    if !header.roles.contains(role) {
        let remedy = suggestion(role, header.roles.iter().map(String::as_str));
        return Err(Exit::usage(format!(
            "no group of the site {} has `role: {role}`{remedy}",
            header.name
        )));
    }
    configure_worker(header, secret, "$hostname", role.to_owned(), None)
}

fn configure_worker(
    header: &Header,
    secret: &Secret,
    name: &str,
    role: String,
    present: Option<JoinToken>,
) -> Result<HostConfig, Exit> {
    let token = match present {
        Some(token) if token.is_signed_by(secret) && token.claims.role == role => token,
        // Give the token no expiry, because the worker enrols with it again after a rebuild of the cluster.
        Some(_) | None => make_claims(secret, role, None)?.sign(secret),
    };
    let peers = Vec::from_iter(list_members(header)?.iter().map(Address::to_string));

    Ok(HostConfig {
        site: Some(header.name.clone()),
        etcd: json!({ "name": name, "proxy": "on", "peers": peers, "join-token": token.to_text() }),
        roles: BTreeMap::new(),
        units: &["etcd.service"],
    })
}

impl HostConfig {
    /// Returns the user-data. Values are written as JSON, so that YAML cannot take a name for a number or a flag.
    fn format(&self) -> String {
        let mut lines = Vec::new();
        if let Some(site) = &self.site {
            lines.push(format!("site: {}", json!(site)));
        }

        lines.push(String::from("etcd:"));
        for (option, value) in self.etcd.as_object().into_iter().flatten() {
            lines.push(format!("  {option}: {value}"));
        }

        if !self.roles.is_empty() {
            lines.push(String::from("etcd-roles:"));
        }
        for (role, Permissions { read, write }) in &self.roles {
            lines.push(format!(
                "  {}: {{read: {}, write: {}}}",
                json!(role),
                json!(read),
                json!(write)
            ));
        }

        lines.push(String::from("units:"));
        for unit in self.units {
            lines.push(format!("  - {{name: {unit}, command: start}}"));
        }

        let indent = " ".repeat(8);
        format!("{WRAPPER}{indent}{}\n", lines.join(&format!("\n{indent}")))
    }
}

#[cfg(test)]
mod tests {
    use oxetcd_base::yaml::read::read;
    use oxetcd_base::yaml::report::Report;
    use oxetcd_cloudinit::document::{self, Sections};

    use super::*;
    use crate::cluster::security::secret::generate;

    #[test]
    fn documents_are_valid_and_only_members_get_the_secret() {
        let hex = generate().expect("the system has random numbers");
        let secret = Secret::parse(&hex).expect("the secret is valid");
        let header = Header {
            name: String::from("production"),
            members: BTreeMap::from([(String::from("h1"), String::from("[fd00::1]:2379"))]),
            hosts: BTreeSet::from([String::from("no")]),
            roles: BTreeSet::from([String::from("web")]),
            ..Header::default()
        };

        for (host, peers) in [("h1", None), ("no", Some("[fd00::1]:2379"))] {
            let text = configure_host(&header, &secret, host, None)
                .expect("the site has the host")
                .format();
            assert_eq!(text.contains(&hex), host == "h1");

            let mut report = Report::default();
            let (_, content) = text
                .split_once("content: |\n")
                .expect("the document is embedded");
            assert!(is_generated(content, &header));
            assert!(!is_generated(&format!("{content}  hooks: []\n"), &header));
            let sites: &[&str] = if host == "h1" { &["production"] } else { &[] };
            assert_eq!(list_sites(content), sites);
            assert_eq!(find_name(content).as_deref(), Some(host));
            assert!(!has_other_secret(content, &secret));
            assert!(has_other_secret(content, &Secret::from_token("other")));

            let root = read(content, &mut report).expect("the document is YAML");
            let options = document::parse(&root, &Sections::default(), &mut report)
                .etcd
                .values;
            assert!(report.is_clean(), "{}", report.to_text(host));
            assert_eq!(options["ETCD_NAME"].value, host);
            let listed = options.get("ETCD_PEERS");
            assert_eq!(listed.map(|option| option.value.as_str()), peers);
        }

        assert!(configure_host(&header, &secret, "h9", None).is_err());
        assert!(configure_role(&header, &secret, "root").is_err());
    }

    #[test]
    fn a_v3_address_is_replaced_only_by_a_site_that_sets_the_port() {
        let secret = Secret::parse(&generate().expect("random numbers")).expect("a secret");
        let to_header = |v3| Header {
            name: String::from("production"),
            members: BTreeMap::from([(String::from("h1"), String::from("[fd00::1]:4001"))]),
            v3,
            ..Header::default()
        };

        for (v3, expected) in [(V3Port::Open(2379), "[fd00::1]:2379"), (V3Port::Off, "off")] {
            let text =
                format_for_host(&to_header(Some(v3)), &secret, "h1", None).expect("a member");
            let (_, content) = text.split_once("content: |\n").expect("a document");

            assert_eq!(find_option(content, "v3-addr").as_deref(), Some(expected));
            assert!(is_generated(content, &to_header(Some(V3Port::Open(3379)))));
            assert!(!is_generated(content, &to_header(None)));

            let compare = |v3| describe_v3_difference(content, &to_header(v3));
            assert_eq!(compare(Some(v3)), None);
            assert!(
                compare(Some(V3Port::Open(379))).is_some_and(|text| text.contains("not applied"))
            );
            assert!(compare(None).is_some_and(|text| text.contains("has v3-addr")));
        }
    }

    #[test]
    fn each_changed_option_is_listed_without_a_secret() {
        let mut header = Header {
            name: String::from("production"),
            members: BTreeMap::from([(String::from("h1"), String::from("10.0.0.1"))]),
            v3: Some(V3Port::Open(2379)),
            ..Header::default()
        };
        let format = |header: &Header, token| {
            format_for_host(header, &Secret::from_token(token), "h1", None).expect("a member")
        };

        let before = format(&header, "old");
        let (_, kept) = before.split_once("content: |\n").expect("a document");
        assert!(list_changes(kept, &before).is_empty());

        header.v3 = Some(V3Port::Off);
        header.hosts.insert(String::from("h1"));
        header
            .members
            .insert(String::from("h2"), String::from("10.0.0.2"));
        assert_eq!(
            list_changes(kept, &format(&header, "new")),
            [
                "set cluster-size to 2",
                "set peers to 10.0.0.1:7001 10.0.0.2:7001",
                "set a new secret",
                "set site to production",
                "change v3-addr from 10.0.0.1:2379 to off",
            ]
        );
    }

    #[test]
    fn only_roles_name_a_site_however_they_are_written() {
        let document = "coreos: {etcd_roles: {web: {}, shop.apply: {}}}\nwrite_files:\n  - content: |\n      other.apply: 1\n";
        assert_eq!(list_sites(document), ["shop"]);
    }
}
