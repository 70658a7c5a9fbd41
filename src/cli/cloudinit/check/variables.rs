//! Validates the sections that set a service's environment variables, such as `coreos.etcd`.

use std::collections::BTreeMap;
use std::path::Path;

use oxetcd_base::cluster::peer_address;
use oxetcd_base::yaml::report::{Position, Report, quoted};
use oxetcd_hookfile::reboot_window::{
    InvalidWindow, LENGTH_VARIABLE, RebootWindow, START_VARIABLE,
};
use oxetcd_system::config::sources::credentials::PEER_SECRET;
use oxetcd_system::config::sources::protection;
use oxetcd_system::config::table::{etcd2, etcd3};
use oxetcd_system::config::validate::invalid_variables::find_invalid_variables;
use oxetcd_system::host::systemd::sandbox;

use crate::document::{Document, Unit, Variables};
use crate::merge::{HostState, NAME};
use crate::paths::CREDENTIAL_STORE;
use crate::quote;
use crate::substitute::{HOST_LABEL, HOSTNAME, find_misspelled, unknown_hostname};

pub(super) fn environments(
    document: &Document,
    host: &HostState,
    report: &mut Report,
) -> BTreeMap<&'static str, BTreeMap<String, String>> {
    check_etcd(document, host, report);
    check_window(&document.locksmith, report);

    let mut environments = BTreeMap::new();
    for (service, section, variables) in [
        ("etcd.service", "coreos.etcd", &document.etcd),
        ("fleet.service", "coreos.fleet", &document.fleet),
        (
            "locksmithd.service",
            "coreos.locksmith",
            &document.locksmith,
        ),
    ] {
        let values = checked(variables, section, report);
        if !values.is_empty() {
            environments.insert(service, values);
        }
    }

    // Copy the reboot window from `coreos.locksmith` to `etcd-reboot.service`. Copy it even if it
    // is invalid, because a host with no window at all could reboot at any time.
    let mut window = environments
        .get("locksmithd.service")
        .cloned()
        .unwrap_or_default();
    window.retain(|name, _| [START_VARIABLE, LENGTH_VARIABLE].contains(&name.as_str()));
    if !window.is_empty() {
        environments.insert("etcd-reboot.service", window);
    }
    environments
}

fn check_window(locksmith: &Variables, report: &mut Report) {
    let [start, length] = [START_VARIABLE, LENGTH_VARIABLE].map(|name| locksmith.values.get(name));
    let texts =
        [start, length].map(|variable| variable.map_or("", |variable| variable.value.as_str()));
    let Err(error) = RebootWindow::parse(texts[0], texts[1]) else {
        return;
    };

    let invalid = if matches!(error, InvalidWindow::Length(_)) {
        length
    } else {
        start.or(length)
    };
    if let Some(variable) = invalid {
        let message = format!("coreos.locksmith: {error}; this host will not reboot automatically");
        report.warning(variable.position, message);
    }
}

/// Adds a note if the host joins through `peers` without a peer secret or another way to authorize
/// the join. This is not an error, because the host's OS image may already contain the secret.
fn note_missing_join_auth(document: &Document, report: &mut Report) {
    let values = &document.etcd.values;
    let is_set = |name: &&str| {
        let variable = values.get(&format!("ETCD_{name}"));
        variable.is_some_and(|variable| !matches!(variable.value.as_str(), "" | "false" | "off"))
    };
    let proofs = [
        "CLUSTER_SIZE",
        "DISCOVERY",
        "PEER_SECRET_FILE",
        "PEER_ALLOWED_NAMES",
        "PEER_OPEN_JOIN",
        "PROXY",
    ];
    let mut paths = document.list_paths();

    let is_remote = |peer| peer_address(peer).is_ok_and(|address| !address.is_loopback());
    let peers = values
        .get("ETCD_PEERS")
        .filter(|peers| peers.value.split(',').any(is_remote));
    if let Some(peers) = peers.or(values.get("ETCD_PEERS_FILE"))
        && !proofs.iter().any(is_set)
        && !document.credentials.contains_key(PEER_SECRET)
        && !paths.any(|path| path.value.ends_with("/etcd.peer-secret"))
    {
        let message = "joining by peers needs the same secret in /etc/credstore/etcd.peer-secret on all hosts (etcdctl \
                       secret new makes one), or the same peers and cluster_size on all";
        report.note(peers.position, message);
    }
}

/// Returns the daemon's errors for the document's options and credentials, each with its position.
fn list_refusals(document: &Document, host: &HostState) -> Vec<(Position, String)> {
    let lookup = |name: &str| document.etcd.get(name).map(String::from);
    let has_credential = |name: &str| {
        let written = document.list_paths().map(|path| &path.value);
        let mut paths = written.chain(&host.credentials);
        paths.any(|path| path.strip_prefix(CREDENTIAL_STORE) == Some(name))
            || document.find_used_credential(name).is_some()
    };
    let find_position = |name: &str| match document.etcd.values.get(name) {
        Some(variable) => Some(variable.position),
        None => document.find_used_credential(name),
    };

    let refusals = find_invalid_variables(lookup, has_credential).into_iter();
    refusals
        .filter_map(|(name, error)| Some((find_position(&name)?, error)))
        .collect()
}

/// Removes each option of etcd 3 that would keep the daemon from starting, if release 0.9.0 ignored it. A host that
/// has run with such a document must start after an upgrade too.
pub(crate) fn skip_refused_options(document: &mut Document, host: &HostState, report: &mut Report) {
    let values = &mut document.etcd.values;
    let candidates = values.extract_if(.., |name, variable| was_ignored(name, &variable.value));
    let candidates = Vec::from_iter(candidates);
    if candidates.is_empty() {
        return;
    }

    // Add the options back one by one, because the daemon may blame a conflict on the other option.
    let accepted = list_refusals(document, host);
    for (name, variable) in candidates {
        let position = variable.position;
        document.etcd.values.insert(name.clone(), variable);

        let mut refusals = list_refusals(document, host).into_iter();
        if let Some((_, error)) = refusals.find(|refusal| !accepted.contains(refusal)) {
            document.etcd.values.remove(&name);
            let message = format!("{name} is left out, so that etcd starts: {error}");
            report.warning(position, message);
        }
    }
}

/// Returns whether release 0.9.0 only warned about this variable's key. It knew the options of etcd 2, and refused
/// those that ask for protection.
fn was_ignored(variable: &str, value: &str) -> bool {
    let key = variable.trim_prefix("ETCD_").to_ascii_lowercase();
    etcd3::list_unshared().any(|option| option.variable() == variable)
        && etcd2::find(&key).is_none()
        && !protection::is_security_key(&key)
        && protection::describe(&key, value).is_none()
}

/// Reports the option values that would prevent etcd from starting, with the messages that the
/// daemon would print. Leaves the values unchanged.
fn check_etcd(document: &Document, host: &HostState, report: &mut Report) {
    let etcd = &document.etcd;
    for (position, error) in list_refusals(document, host) {
        report.no_start(position, error);
    }
    note_missing_join_auth(document, report);

    for (name, variable) in &etcd.values {
        if variable.value.contains(HOSTNAME) && (name != NAME || document.is_etcd2) {
            let message = format!(
                "{HOSTNAME} stays as it is written: it is replaced only in coreos.etcd.name and coreos.announce"
            );
            report.note(variable.position, message);
        } else if let Some(found) =
            find_misspelled(&variable.value).filter(|found| found.starts_with(HOSTNAME))
        {
            let message = format!(
                "{} in coreos.etcd.name stays as it is written; put - or . after {HOSTNAME}",
                quoted(found)
            );
            report.warning(variable.position, message);
        }
    }

    if let Some(name) = etcd.values.get(NAME)
        && let Some(found) = [HOST_LABEL, "$HOSTNAME", "%l", "%q", "%b"]
            .into_iter()
            .find(|placeholder| name.value.contains(*placeholder))
    {
        let message =
            format!("{found} stays as it is written, so all hosts get the same name; use %H or %m");
        report.warning(name.position, message);
    }

    // Require an absolute data directory. Reject an empty value too, because it would override the
    // default in `etcd.service`.
    if let Some(directory) = etcd.values.get("ETCD_DATA_DIR")
        && !directory.value.trim().starts_with('/')
    {
        let message = format!(
            "coreos.etcd.data_dir is {}, expected an absolute path; remove it to use /var/lib/etcd",
            quoted(&directory.value)
        );
        report.no_start(directory.position, message);
    }

    // Skip the checks against systemd's sandboxing if the document replaces `etcd.service`, because
    // the replacement may have no sandbox.
    let is_replaced = |unit: &Unit| {
        unit.has_name("etcd.service")
            && unit
                .content
                .as_ref()
                .is_some_and(|content| !content.is_empty())
    };
    if document.units.iter().any(is_replaced) {
        return;
    }

    for (name, variable) in &etcd.values {
        let is_path =
            name == "ETCD_DATA_DIR" || name.ends_with("_FILE") && name != "ETCD_CPU_PROFILE_FILE";
        if let Some(why) = sandbox::explain_hidden(Path::new(&variable.value))
            && is_path
        {
            report.no_start(variable.position, format!("{name}: {why}"));
        }
    }
}

/// Returns the variables whose values are valid in a service's environment, and reports the rest as errors.
pub(super) fn checked(
    variables: &Variables,
    section: &str,
    report: &mut Report,
) -> BTreeMap<String, String> {
    let mut values = BTreeMap::new();
    for (name, variable) in &variables.values {
        if variable.value.contains(&unknown_hostname()) {
            let message = format!(
                "{HOSTNAME} is not known, or is localhost; set a unique hostname in the document, or write one to /etc/hostname"
            );
            report.error(variable.position, message);
        }

        match quote::find_unfit(name, &variable.value) {
            None => {
                values.insert(name.clone(), variable.value.clone());
            }
            Some(reason) => report.error(
                variable.position,
                format!("{section}: the value of {name} {reason}"),
            ),
        }
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::Variable;

    fn reported(values: &[(&str, &str)]) -> String {
        let mut document = Document::default();
        for (at, (name, value)) in values.iter().enumerate() {
            let variable = Variable {
                value: String::from(*value),
                position: Position::line(at + 1),
            };
            document.etcd.values.insert(String::from(*name), variable);
        }
        let mut report = Report::default();
        check_etcd(&document, &HostState::default(), &mut report);
        assert!(!report.has_errors(), "the document is applied");
        report.to_text("f")
    }

    /// (variable, value, start of the only line about it)
    const REFUSED: &[(&str, &str, &str)] = &[
        (
            "ETCD_ADDR",
            "10.0.0.5",
            "ETCD_ADDR: \"10.0.0.5\" has no port",
        ),
        (
            "ETCD_PEER_ADDR",
            ":7001",
            "ETCD_PEER_ADDR: \":7001\" has no host",
        ),
        ("ETCD_ADDR", "0.0.0.0:4001", "ETCD_ADDR: "),
        ("ETCD_NAME", "a/b", "ETCD_NAME: \"a/b\" contains a /"),
        (
            "ETCD_NAME",
            "<name>",
            "ETCD_NAME: \"<name>\" contains the placeholder <name>",
        ),
        ("ETCD_READY", "maybe", "ETCD_READY: "),
        (
            "ETCD_CERT_FILE",
            "/c",
            "ETCD_CERT_FILE: \"/c\" requires -key-file",
        ),
        ("ETCD_DATA_DIR", "n1.etcd", "coreos.etcd.data_dir is"),
        (
            "ETCD_DATA_DIR",
            "/home/core/etcd",
            "ETCD_DATA_DIR: etcd.service cannot see /home",
        ),
        ("ETCD_SNAPSHOTCOUNT", "-5", "ETCD_SNAPSHOTCOUNT: "),
        ("ETCD_PEERS", "a", "ETCD_PEERS: "),
        ("ETCD_CORS", "foo", "ETCD_CORS: "),
        ("ETCD_PEER_HEARTBEAT_INTERVAL", "300", "the default of"),
        ("ETCD_DISCOVERY", "https://d", "ETCD_DISCOVERY: "),
        (
            "ETCD_DISCOVERY",
            "https://discovery.etcd.io/ab12",
            "ETCD_DISCOVERY: ",
        ),
    ];

    #[test]
    fn values_that_etcd_does_not_start_with_are_reported() {
        for (name, value, start) in REFUSED {
            let text = reported(&[(*name, *value)]);
            assert!(
                text.starts_with(&format!("f:1: error: etcd will not start: {start}")),
                "{text}"
            );
            let problems = text.lines().filter(|line| !line.contains(": note: "));
            assert_eq!(problems.count(), 1, "{text}");
        }
        let good = [
            ("ETCD_ADDR", "10.0.0.5:4001"),
            ("ETCD_BIND_ADDR", "10.0.0.5"),
            ("ETCD_CERT_FILE", "/no/such/cert"),
            ("ETCD_KEY_FILE", "/no/such/key"),
            ("ETCD_PEERS_FILE", "/no/such/peers"),
            ("ETCD_NAME", " "),
            ("ETCD_DATA_DIR", "/srv/etcd"),
        ];
        let text = reported(&good);
        assert!(
            text.starts_with("f:5: note: joining by peers needs"),
            "{text}"
        );
        assert_eq!(text.lines().count(), 1, "{text}");
    }
}
