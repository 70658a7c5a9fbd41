//! Translates the etcd 2 options in `coreos.etcd2` to this daemon's environment variables.

use std::collections::BTreeMap;

use oxetcd_base::yaml::node::{Entry, Node};
use oxetcd_base::yaml::report::{Position, Report, quoted};
use oxetcd_system::config::table::etcd2::HONOURED;
use oxetcd_system::config::values::initial_cluster::{InitialCluster, split_members};

use super::secured_files::has_text;
use super::variables::{Kind, Variables, refuse_unknown, value};

/// The etcd 2 options that map directly to one of the daemon's environment variables, as (option,
/// variable, type).
const SAME: &[(&str, &str, Kind)] = &[
    ("ca_file", "ETCD_CA_FILE", Kind::Text),
    ("cert_file", "ETCD_CERT_FILE", Kind::Text),
    ("cors", "ETCD_CORS", Kind::Text),
    ("data_dir", "ETCD_DATA_DIR", Kind::Text),
    ("debug", "ETCD_VERBOSE", Kind::Bool),
    ("discovery", "ETCD_DISCOVERY", Kind::Text),
    ("discovery_proxy", "ETCD_DISCOVERY_PROXY", Kind::Text),
    (
        "election_timeout",
        "ETCD_PEER_ELECTION_TIMEOUT",
        Kind::Milliseconds,
    ),
    (
        "heartbeat_interval",
        "ETCD_PEER_HEARTBEAT_INTERVAL",
        Kind::Milliseconds,
    ),
    ("key_file", "ETCD_KEY_FILE", Kind::Text),
    ("name", "ETCD_NAME", Kind::Text),
    ("peer_ca_file", "ETCD_PEER_CA_FILE", Kind::Text),
    ("peer_cert_file", "ETCD_PEER_CERT_FILE", Kind::Text),
    ("peer_key_file", "ETCD_PEER_KEY_FILE", Kind::Text),
    ("proxy", "ETCD_PROXY", Kind::Text),
    ("snapshot_count", "ETCD_SNAPSHOTCOUNT", Kind::Integer),
    ("v3_addr", "ETCD_V3_ADDR", Kind::Text),
];

/// The URL and membership options, which are translated together because they depend on each other.
const LINKED: &[&str] = &[
    "advertise_client_urls",
    "initial_advertise_peer_urls",
    "initial_cluster",
    "initial_cluster_state",
    "listen_client_urls",
    "listen_peer_urls",
];

/// The etcd 2 options that have no equivalent and are safe to ignore.
const WITHOUT_EFFECT: &[&str] = &[
    "discovery_fallback",
    "enable_pprof",
    "initial_cluster_token",
    "log_package_levels",
    "max_snapshots",
    "max_wals",
    "proxy_dial_timeout",
    "proxy_failure_wait",
    "proxy_read_timeout",
    "proxy_refresh_interval",
    "proxy_write_timeout",
    "strict_reconfig_check",
    "wal_dir",
];

/// The etcd 2 options that are rejected with an error when enabled.
const REFUSED: &[&str] = &["discovery_srv", "force_new_cluster"];

/// The default client port of etcd 0.4. Among several advertised client URLs, the one with this
/// port is preferred.
const CLIENT_PORT: &str = ":4001";
/// The default peer port of etcd 0.4.
const PEER_PORT: &str = ":7001";

/// The value of each option and its position in the document, by option name.
type Values = BTreeMap<String, (String, Position)>;

/// Translates the options in the `coreos.etcd2` section to environment variables for the daemon.
pub(super) fn parse(section: &Entry<'_>, variables: &mut Variables, report: &mut Report) {
    const WHAT: &str = "coreos.etcd2";
    let mut values = Values::new();
    for entry in section.value.entries(WHAT, report) {
        let name = entry.name.as_str();
        let row = SAME.iter().find(|(known, ..)| *known == name);
        if let Some((_, variable, kind)) = row {
            let value = value(&entry, WHAT, *kind, report);
            variables.set(variable, value.clone(), entry.position);
            values.extend(value.map(|value| (entry.name.clone(), (value, entry.position))));
        } else if list_names().contains(&name) {
            let value = value(&entry, WHAT, Kind::Text, report);
            values.extend(value.map(|value| (entry.name.clone(), (value, entry.position))));
        } else {
            refuse_unknown(&entry, WHAT, &list_names(), report);
        }
    }

    report_refused(&values, report);
    report_without_effect(&values, report);
    set_authorities(&values, variables, report);
    set_addresses(&values, variables);
    set_peers(&values, variables, report);
    if !is_proxy(&values) {
        set_state(&values, variables, report);
    }
}

pub(super) fn list_names() -> Vec<&'static str> {
    let same = SAME.iter().map(|(name, ..)| *name);
    same.chain([LINKED, &HONOURED, WITHOUT_EFFECT, REFUSED].concat())
        .collect()
}

/// Keeps the v2 API on if a drop-in of etcd in the document may give the daemon URL options. With those, the daemon
/// behaves as etcd 3, whose v2 API is off by default.
pub(super) fn keep_v2_api(root: &Node, variables: &mut Variables) {
    const SIGNS: [&str; 4] = [
        "ETCD_INITIAL_",
        "_CLIENT_URLS",
        "_PEER_URLS",
        "EnvironmentFile=",
    ];
    let overrides = list_overrides(root);
    let is_in_overrides = |text: &str| overrides.iter().any(|item| has_text(item, text));
    let may_set_urls = SIGNS.into_iter().any(is_in_overrides);
    let is_chosen = variables.values.contains_key("ETCD_ENABLE_V2")
        || has_text(root, "ETCD_ENABLE_V2")
        || is_in_overrides("-enable-v2");

    if variables.is_set && may_set_urls && !is_chosen {
        variables.set(
            "ETCD_ENABLE_V2",
            Some(String::from("true")),
            Position::default(),
        );
    }
}

/// Returns the items of `coreos.units` and `write_files` that configure etcd's own service.
fn list_overrides(root: &Node) -> Vec<&Node> {
    const FILES: [&str; 3] = ["/etcd.service.d/", "/etcd2.service.d/", "/etc/default/etcd"];
    let is_for_etcd = |item: &&Node| {
        let text = |key| item.get(key).and_then(Node::scalar).unwrap_or_default();
        matches!(text("name"), "etcd.service" | "etcd2.service")
            || FILES.iter().any(|part| text("path").contains(part))
    };

    let units = root.get("coreos").and_then(|coreos| coreos.get("units"));
    let files = root.get("write_files").or(root.get("write-files"));
    units
        .into_iter()
        .chain(files)
        .flat_map(Node::children)
        .filter(is_for_etcd)
        .collect()
}

fn is_proxy(values: &Values) -> bool {
    values
        .get("proxy")
        .is_some_and(|(mode, _)| !matches!(mode.as_str(), "" | "off" | "false"))
}

fn report_refused(values: &Values, report: &mut Report) {
    let given = |name: &str, unset: &str| {
        let (value, position) = values.get(name)?;
        (!value.is_empty() && value != unset).then_some(*position)
    };

    if let Some(position) = given("discovery_srv", "") {
        let message = "discovery-srv is not supported; use discovery or initial-cluster";
        report.error(position, message);
    }
    if let Some(position) = given("force_new_cluster", "false") {
        let message = "force-new-cluster is meant for a single start of one member; run etcd with it once by hand";
        report.error(position, message);
    }
}

fn report_without_effect(values: &Values, report: &mut Report) {
    for name in WITHOUT_EFFECT {
        if let Some((_, position)) = values.get(*name) {
            report.note(*position, format!("{name} has no effect"));
        }
    }
}

/// Translates etcd 2's CA options for the client and peer ports. An ambiguous combination, such as
/// `ca-file` with `trusted-ca-file`, is left for the daemon to validate.
fn set_authorities(values: &Values, variables: &mut Variables, report: &mut Report) {
    for port in ["", "peer_"] {
        let find = |name: &str| {
            values
                .get(&format!("{port}{name}"))
                .filter(|(value, _)| !value.is_empty())
        };
        let mut set = |name: &str, (value, position): &(String, Position)| {
            variables.set(
                &format!("ETCD_{port}{name}").to_uppercase(),
                Some(value.clone()),
                *position,
            );
        };
        let is_off = |value: &str| {
            matches!(
                value.to_lowercase().as_str(),
                "false" | "f" | "no" | "n" | "off" | "0"
            )
        };

        let demand = find("client_cert_auth").filter(|(value, _)| !is_off(value));
        match (find("ca_file"), find("trusted_ca_file"), demand) {
            (Some(_), Some(trusted), _) => set("trusted_ca_file", trusted),
            // Ignore the client port's `trusted-ca-file`, because etcd 2 checks client certificates
            // only if `client-cert-auth` is also set.
            (None, Some((_, position)), None) if port.is_empty() => {
                report.note(
                    *position,
                    "trusted-ca-file has no effect without client-cert-auth: true",
                );
            }
            (None, Some(trusted), _) => set("ca_file", trusted),
            (None, None, Some(demand)) => set("client_cert_auth", demand),
            (_, None, _) => {}
        }
    }
}

/// Translates the advertised and listen URLs of `coreos.etcd2` into the daemon's address variables,
/// such as `ETCD_ADDR`.
fn set_addresses(values: &Values, variables: &mut Variables) {
    for (advertised, listen, port, addr, bind_addr) in [
        (
            "advertise_client_urls",
            "listen_client_urls",
            CLIENT_PORT,
            "ETCD_ADDR",
            "ETCD_BIND_ADDR",
        ),
        (
            "initial_advertise_peer_urls",
            "listen_peer_urls",
            PEER_PORT,
            "ETCD_PEER_ADDR",
            "ETCD_PEER_BIND_ADDR",
        ),
    ] {
        let mut port = String::from(port);
        if let Some((urls, position)) = values.get(advertised) {
            let address = choose(urls, &port);
            if let Some((_, advertised_port)) = address.rsplit_once(':') {
                port = format!(":{advertised_port}");
            }
            variables.set(addr, Some(address), *position);
        }

        if let Some((urls, position)) = values.get(listen) {
            let has_certificate = variables
                .values
                .contains_key(&addr.replace("ADDR", "CERT_FILE"));
            let mut addresses = urls
                .split(',')
                .map(|url| to_listen_address(url, has_certificate))
                .collect::<Vec<_>>();

            // Always listen on the default local client address, because programs on this host connect there.
            let local = ["0.0.0.0", "[::]", "127.0.0.1", "localhost"];
            let local = local.map(|host| format!("{host}{CLIENT_PORT}"));
            let has_default = addresses.iter().any(|address| local.contains(address));
            if listen == "listen_client_urls" && !has_default {
                addresses.push(format!("127.0.0.1{CLIENT_PORT}"));
            }
            variables.set(bind_addr, Some(addresses.join(",")), *position);
        }
    }
}

/// Returns the address of the first URL that uses `port`. If none does, returns the address of the
/// first URL.
fn choose(urls: &str, port: &str) -> String {
    let mut addresses = urls.split(',').map(to_address);
    let first = addresses.clone().next().unwrap_or_default();
    addresses
        .find(|address| address.ends_with(port))
        .unwrap_or(first)
}

/// Converts a URL to `HOST:PORT`. An `https://` prefix is kept.
fn to_address(url: &str) -> String {
    let url = url.trim().trim_end_matches('/');
    let address = url.trim_prefix("http://");
    String::from(address)
}

/// Converts a listen URL to `HOST:PORT`. If no certificate is configured, an `https://` prefix is kept, so that etcd
/// reports the missing certificate instead of serving plain HTTP.
fn to_listen_address(url: &str, has_certificate: bool) -> String {
    let address = to_address(url);
    match address.strip_prefix("https://") {
        Some(host_and_port) if has_certificate => String::from(host_and_port),
        Some(_) | None => address,
    }
}

/// Validates and translates `initial-cluster-state`. Its value `existing` forbids creating a new
/// cluster.
fn set_state(values: &Values, variables: &mut Variables, report: &mut Report) {
    match values.get("initial_cluster_state") {
        Some((state, position)) if state == "existing" => {
            if variables.values.contains_key("ETCD_DISCOVERY") {
                variables.set("ETCD_INITIAL_CLUSTER_STATE", Some(state.clone()), *position);
            } else if variables.values.contains_key("ETCD_PEERS") {
                // No variable is needed here. `set_peers` leaves this host out of `ETCD_PEERS`, and
                // a host that is missing from its own peer list never creates a cluster.
                let message = "unless the members have this host in their own initial-cluster, it needs their secret \
                               to join: /etc/credstore/etcd.peer-secret on all hosts";
                report.note(*position, message);
            } else {
                let message =
                    "initial-cluster-state is existing, but initial-cluster names no other member";
                report.error(*position, message);
            }
        }
        Some((state, position)) if !matches!(state.as_str(), "new" | "") => {
            let message = format!(
                "initial-cluster-state is {}, expected new or existing",
                quoted(state)
            );
            report.error(*position, message);
        }
        Some(_) | None => {}
    }
}

/// Translates the static member list in `initial-cluster` to `ETCD_PEERS` and related variables.
fn set_peers(values: &Values, variables: &mut Variables, report: &mut Report) {
    let Some((text, position)) = values.get("initial_cluster") else {
        return;
    };
    if variables.values.contains_key("ETCD_DISCOVERY") || text.trim().is_empty() {
        return;
    }

    let members = match split_members(text) {
        Ok(members) => members.into_iter(),
        Err(item) => {
            let message = format!("initial-cluster has {}, expected NAME=URL", quoted(item));
            return report.error(*position, message);
        }
    };

    // `initial-cluster` can list several peer URLs for a member. Keep the one that the member will
    // advertise, by making the same choice as `set_addresses`.
    let members = members.map(|(name, urls)| (name.to_owned(), choose(&urls.join(","), PEER_PORT)));
    let members: InitialCluster<String> = members.collect();
    if is_proxy(values) {
        return variables.set(
            "ETCD_PEERS",
            Some(members.list_peers(None, String::clone)),
            *position,
        );
    }

    let is_own = |address: &String| Some(address.as_str()) == variables.get("ETCD_PEER_ADDR");
    let Some((local_member, address)) = members.find_own(variables.get("ETCD_NAME"), is_own) else {
        let message = "initial-cluster has neither the name nor the peer address of this member; add it, or correct name";
        return report.error(*position, message);
    };

    let joins = values
        .get("initial_cluster_state")
        .is_some_and(|(state, _)| state == "existing");
    let Some(list) = members.to_static_list(local_member, joins, String::clone) else {
        return;
    };

    if variables.get("ETCD_PEER_ADDR").is_none() {
        variables.set("ETCD_PEER_ADDR", Some(address.clone()), *position);
    }
    variables.set("ETCD_CLUSTER_SIZE", Some(list.size.to_string()), *position);
    variables.set("ETCD_PEERS", Some(list.peers), *position);
}

#[cfg(test)]
mod tests {
    use oxetcd_base::yaml::read::read;
    use oxetcd_base::yaml::report::Report;

    use crate::document::{Document, Sections, parse};

    fn document(lines: &str) -> (Document, Report) {
        let mut report = Report::default();
        let text = format!("coreos:\n  etcd2:\n{lines}");
        let node = read(&text, &mut report).expect("YAML");
        let document = parse(&node, &Sections::default(), &mut report);
        (document, report)
    }

    fn variables(lines: &str) -> Vec<String> {
        let (document, report) = document(lines);
        assert!(report.is_clean(), "{}", report.to_text("f"));
        let values = document.etcd.values.iter();
        values
            .map(|(name, one)| format!("{}={}", &name[5..], one.value))
            .collect()
    }

    #[test]
    fn discovery_and_addresses_are_mapped() {
        let lines = "    name: n1\n    discovery: https://d.example/t\n    \
                     advertise-client-urls: http://10.0.0.1:2379,http://10.0.0.1:4001\n    \
                     initial-advertise-peer-urls: http://10.0.0.1:2380\n    \
                     listen-client-urls: http://0.0.0.0:2379,http://0.0.0.0:4001\n    \
                     listen-peer-urls: http://10.0.0.1:2380,http://10.0.0.1:7001\n    heartbeat-interval: 200\n";
        assert_eq!(
            variables(lines),
            [
                "ADDR=10.0.0.1:4001",
                "BIND_ADDR=0.0.0.0:2379,0.0.0.0:4001",
                "DISCOVERY=https://d.example/t",
                "NAME=n1",
                "PEER_ADDR=10.0.0.1:2380",
                "PEER_BIND_ADDR=10.0.0.1:2380,10.0.0.1:7001",
                "PEER_HEARTBEAT_INTERVAL=200",
            ]
        );
    }

    #[test]
    fn every_host_gets_the_whole_list() {
        let of = |name: &str, more: &str| {
            let lines = format!(
                "    name: {name}\n    initial-cluster: b=http://10.0.0.2:2380,a=http://10.0.0.1:2380,c=http://10.0.0.3:2380\n{more}"
            );
            variables(&lines)
        };
        let all = "PEERS=10.0.0.1:2380,10.0.0.2:2380,10.0.0.3:2380";
        assert_eq!(
            of("a", ""),
            ["CLUSTER_SIZE=9", "NAME=a", all, "PEER_ADDR=10.0.0.1:2380"]
        );
        assert_eq!(of("b", "")[2], all);
        let existing = "    initial-cluster-state: existing\n";
        assert_eq!(of("a", existing)[2], "PEERS=10.0.0.2:2380,10.0.0.3:2380");
        // By its address, if the name is not given.
        let own = "    initial-advertise-peer-urls: http://10.0.0.3:2380\n    \
                   initial-cluster: a=http://10.0.0.1:2380,c=http://10.0.0.3:2380\n";
        assert_eq!(
            variables(own),
            [
                "CLUSTER_SIZE=9",
                "PEERS=10.0.0.1:2380,10.0.0.3:2380",
                "PEER_ADDR=10.0.0.3:2380"
            ]
        );
    }

    #[test]
    fn what_has_no_equivalent_is_refused() {
        for (lines, expected) in [
            (
                "    discovery-srv: example.com\n",
                "f:3: error: discovery-srv is not supported",
            ),
            (
                "    initial-cluster: a=http://10.0.0.1:2380\n    name: x\n",
                "f:3: error: initial-cluster has neither",
            ),
            (
                "    initial-cluster: a\n",
                "f:3: error: initial-cluster has \"a\", expected NAME=URL",
            ),
            (
                "    discovry: x\n",
                "f:3: error: unknown key \"discovry\" in coreos.etcd2; did you mean discovery?",
            ),
        ] {
            let text = document(lines).1.to_text("f");
            assert!(text.starts_with(expected), "{text}");
        }
        assert_eq!(
            variables("    proxy: off\n    initial-cluster-token: t\n"),
            ["PROXY=off"]
        );
    }

    #[test]
    fn coreos_etcd_has_precedence() {
        let (document, report) = document("    name: two\n    proxy: on\n  etcd:\n    name: one\n");
        assert!(report.is_clean() || !report.to_text("f").contains("error"));
        assert_eq!(document.etcd.values["ETCD_NAME"].value, "one");
        assert!(report.to_text("f").contains("coreos.etcd2 is ignored"));
    }
}
