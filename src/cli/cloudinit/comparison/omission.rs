//! Finds what a host would lose only because a document leaves an option out. A stated value is the operator's decision.

use std::fs;
use std::path::Path;

use oxetcd_base::util::unit_file::{decode_words, list_directives};
use oxetcd_system::config::{MemberConfig, PortAddress, TlsFiles, TlsPolicy};
use oxetcd_system::host::systemd::{PACKAGED_UNIT, ServiceOptions};

use super::data::{CLUSTER_OPTIONS, has_started};
use super::setup::Setup;
use crate::paths;
use crate::prepare::EtcdOptions;

/// A protection, an address or a role that a document drops without saying so.
#[derive(Debug, thiserror::Error)]
#[error(
    "this host would lose {what}, because the document leaves out {option}. A coreos.etcd section replaces all \
     options, so repeat those that the host needs ('etcd -print-config' shows them). To drop it on purpose, set {remedy}"
)]
pub(crate) struct Omission {
    what: String,
    option: &'static str,
    remedy: String,
}

/// The protection of a port by certificates from files.
struct Protection {
    what: &'static str,
    /// The keys of `coreos.etcd` that decide on it, the usual one first.
    options: &'static [&'static str],
    is_on: fn(&MemberConfig) -> bool,
}

const PROTECTIONS: [Protection; 4] = [
    Protection {
        what: "TLS on its client port",
        options: &["cert-file", "auto-tls"],
        is_on: |config| has_tls(config.client_tls.as_ref(), &config.etcd3.client_tls),
    },
    Protection {
        what: "the check of its clients' certificates",
        options: &[
            "ca-file",
            "trusted-ca-file",
            "client-cert-auth",
            "cert-file",
        ],
        is_on: |config| has_ca(config.client_tls.as_ref()),
    },
    Protection {
        what: "TLS on its peer port",
        options: &["peer-cert-file", "peer-auto-tls"],
        is_on: |config| has_tls(config.peer_tls.as_ref(), &config.etcd3.peer_tls),
    },
    Protection {
        what: "the check of its peers' certificates",
        options: &[
            "peer-ca-file",
            "peer-trusted-ca-file",
            "peer-client-cert-auth",
            "peer-cert-file",
        ],
        is_on: |config| has_ca(config.peer_tls.as_ref()),
    },
];

/// The options of etcd 3 that narrow down which certificates and requests are accepted.
const RESTRICTIONS: [&str; 6] = [
    "client-cert-allowed-hostname",
    "client-crl-file",
    "host-whitelist",
    "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname",
    "peer-crl-file",
];

/// Lists the variables that etcd on the host at `root` has from an earlier document, and that `wanted` lacks.
pub(crate) fn list_dropped_options(root: &Path, wanted: &EtcdOptions) -> Vec<String> {
    if wanted.is_empty() || !has_started(root, &ServiceOptions::read(root).values) {
        return Vec::new();
    }

    let drop_in = paths::below(root, &paths::variables(PACKAGED_UNIT));
    let mut directives = list_directives(&fs::read_to_string(drop_in).unwrap_or_default());
    directives.retain(|directive| directive.name == "Environment");

    let assignments = directives
        .iter()
        .flat_map(|directive| decode_words(&directive.value));
    let names = assignments.filter_map(|assignment| Some(assignment.split_once('=')?.0.to_owned()));
    names.filter(|name| !wanted.contains_key(name)).collect()
}

/// Lists what the host loses from `present` to `next`. Addresses count only for a member that `has_data`.
pub(super) fn list(present: &Setup, next: &Setup, has_data: bool) -> Vec<Omission> {
    let (Ok(old), Ok(new)) = (&present.config, &next.config) else {
        return Vec::new();
    };

    let mut omissions = list_protections(present, next, old, new);
    if has_data && new.proxy.is_none() {
        let client = ["addr", "advertise-client-urls"];
        let peer = ["peer-addr", "initial-advertise-peer-urls", "cluster-size"];
        omissions.extend(find_address(&old.client, &new.client, &client, next));
        omissions.extend(find_address(&old.peer, &new.peer, &peer, next));
    }

    let names_cluster = CLUSTER_OPTIONS.iter().any(|name| next.get(name).is_some());
    let would_serve_alone = present.is_worker() && !next.is_worker() && !names_cluster;
    if would_serve_alone && !is_stated(next, "proxy") {
        omissions.push(Omission {
            what: String::from("its cluster, whose worker it is"),
            option: "proxy",
            remedy: String::from("proxy: off"),
        });
    }
    omissions
}

fn list_protections(
    present: &Setup,
    next: &Setup,
    old: &MemberConfig,
    new: &MemberConfig,
) -> Vec<Omission> {
    // Managed TLS takes the place of all others, and `tls: off` is a stated value.
    let is_decided =
        new.managed.is_on || new.managed.is_declined || new.managed.token_file.is_some();
    if is_decided {
        return Vec::new();
    }

    let mut omissions = Vec::new();
    if old.managed.is_on && old.proxy.is_none() {
        omissions.push(Omission {
            what: String::from("managed TLS and its access control"),
            option: "tls: managed",
            remedy: String::from("tls: off"),
        });
    }

    for Protection {
        what,
        options,
        is_on,
    } in PROTECTIONS
    {
        let is_turned_off = |option: &&str| is_stated_off(next, option);
        if is_on(old) && !is_on(new) && !options.iter().any(is_turned_off) {
            omissions.push(Omission::of_option(what.to_owned(), options[0]));
        }
    }

    for option in RESTRICTIONS {
        let had_option = present.get(&to_variable(option)).is_some();
        let is_dropped = had_option && !is_stated(next, option);
        if is_dropped && has_ca(new.client_tls.as_ref().or(new.peer_tls.as_ref())) {
            let what = String::from("a restriction of its callers");
            omissions.push(Omission::of_option(what, option));
        }
    }
    omissions
}

/// Finds an advertised address that falls back to its default, at which the member's callers would not find it.
fn find_address(
    old: &PortAddress,
    new: &PortAddress,
    options: &[&'static str],
    next: &Setup,
) -> Option<Omission> {
    let has_moved = !old.advertised.is_same_endpoint(&new.advertised);
    let is_default =
        new.advertised.is_loopback() && !options.iter().any(|option| is_stated(next, option));

    (has_moved && is_default).then(|| Omission {
        what: format!("its address {}", old.advertised),
        option: options[0],
        remedy: format!("{}: {}", options[0], new.advertised),
    })
}

impl Omission {
    fn of_option(what: String, option: &'static str) -> Self {
        let remedy = format!("{option}: \"\"");
        Self {
            what,
            option,
            remedy,
        }
    }
}

fn has_tls(files: Option<&TlsFiles>, policy: &TlsPolicy) -> bool {
    files.is_some() || policy.is_generated
}

fn has_ca(files: Option<&TlsFiles>) -> bool {
    files.is_some_and(|files| files.ca.is_some())
}

fn is_stated(setup: &Setup, option: &str) -> bool {
    setup.options.contains_key(&to_variable(option))
}

fn is_stated_off(setup: &Setup, option: &str) -> bool {
    is_stated(setup, option)
        && setup
            .get(&to_variable(option))
            .is_none_or(|value| value == "false")
}

fn to_variable(option: &str) -> String {
    format!("ETCD_{}", option.replace('-', "_").to_ascii_uppercase())
}
