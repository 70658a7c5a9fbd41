//! Expands the systemd specifiers `%H` (host name) and `%m` (machine ID) in etcd's addresses.
//!
//! Documents written for coreos-cloudinit may rely on specifiers, because that tool passed them to
//! systemd unescaped. Specifiers in the member name are left for the daemon to expand.

use oxetcd_base::yaml::node::{Node, Value};
use oxetcd_base::yaml::report::Report;
use oxetcd_system::config::values::has_specifier;

/// The placeholder that `--validate` uses as both host name and machine ID. No real machine ID has
/// this value, so `expand` also uses it to recognize a `--validate` run.
pub(super) const EXAMPLE: &str = "example";

/// Expands the systemd specifiers `%H` and `%m` in the addresses and URLs of `coreos.etcd` and
/// `coreos.etcd2`.
pub(super) fn expand(
    document: &mut Node,
    hostname: Option<&str>,
    machine_id: Option<&str>,
    report: &mut Report,
) {
    let is_address = |name: &str| {
        ["addr", "urls", "cluster"]
            .iter()
            .any(|end| name.ends_with(end))
    };
    let options = select(document, |name| name == "coreos")
        .flat_map(|coreos| select(coreos, |name| matches!(name, "etcd" | "etcd2")))
        .flat_map(|etcd| select(etcd, is_address));

    for Node { position, value } in options {
        let Value::Scalar { text, .. } = value else {
            continue;
        };
        for (specifier, value, what) in [
            ("%H", hostname, "host name"),
            ("%m", machine_id, "machine id"),
        ] {
            // Skip values that contain `[`. In a bracketed IPv6 address, `%` starts the zone ID
            // instead of a specifier.
            if !text.contains(specifier) || text.contains('[') {
                continue;
            }
            match value {
                Some(value) => *text = text.replace(specifier, value),
                None => report.error(
                    position.without_column(),
                    format!("{specifier} is not known: this host has no {what} of its own; use $private_ipv4"),
                ),
            }
        }
    }

    if machine_id == Some(EXAMPLE) {
        select(document, |name| name == "coreos")
            .flat_map(|coreos| select(coreos, |name| name == "etcd2"))
            .for_each(assume_first_member);
    }
}

/// Replaces a `name` that contains a specifier such as `%H` with the first name in
/// `initial-cluster`.
///
/// `--validate` needs this because it uses the dummy host name `example`, and would report that
/// name as missing from `initial-cluster`.
fn assume_first_member(etcd: &mut Node) {
    let list = etcd.get("initial-cluster").or(etcd.get("initial_cluster"));
    let Some((first, _)) = list
        .and_then(Node::scalar)
        .and_then(|list| list.split_once('='))
    else {
        return;
    };

    let first = first.trim().to_owned();
    for name in select(etcd, |key| key == "name") {
        if let Value::Scalar { text, .. } = &mut name.value
            && has_specifier(text)
        {
            text.clone_from(&first);
        }
    }
}

/// Returns the values in the YAML mapping `node` whose keys satisfy `is_wanted`.
fn select(node: &mut Node, is_wanted: fn(&str) -> bool) -> impl Iterator<Item = &mut Node> {
    let pairs = if let Value::Map(pairs) = &mut node.value {
        pairs.as_mut_slice()
    } else {
        &mut []
    };
    let wanted = pairs
        .iter_mut()
        .filter(move |(key, _)| key.scalar().is_some_and(is_wanted));
    wanted.map(|(_, value)| value)
}
