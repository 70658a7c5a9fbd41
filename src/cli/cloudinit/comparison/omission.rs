//! Finds what a host would lose only because a document leaves an option out. A stated value is the operator's decision.

use std::fs;
use std::path::Path;

use oxetcd_base::util::unit_file::{decode_words, list_directives};
use oxetcd_system::config::{Listen, MemberConfig, PortAddress, TlsFiles, TlsPolicy};
use oxetcd_system::host::systemd::PACKAGED_UNIT;

use super::data::{CLUSTER_OPTIONS, has_started};
use super::setup::{Setup, find_data_directory};
use super::sockets::list_sockets;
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

/// The keys of `coreos.etcd` that set the addresses of a port, the usual one first.
#[derive(Clone, Copy)]
struct PortOptions {
    advertised: &'static [&'static str],
    listen: &'static [&'static str],
}

const CLIENT_OPTIONS: PortOptions = PortOptions {
    advertised: &["addr", "advertise-client-urls"],
    listen: &["bind-addr", "listen-client-urls"],
};

/// With `cluster-size`, a member takes its own address from `peers`.
const PEER_OPTIONS: PortOptions = PortOptions {
    advertised: &["peer-addr", "initial-advertise-peer-urls", "cluster-size"],
    listen: &["peer-bind-addr", "listen-peer-urls"],
};

/// The options of etcd 3 that narrow down which certificates and requests are accepted.
const RESTRICTIONS: [&str; 6] = [
    "client-cert-allowed-hostname",
    "client-crl-file",
    "host-whitelist",
    "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname",
    "peer-crl-file",
];

/// Lists the options that etcd on the host at `root` has from an earlier document, and that `wanted` lacks.
pub(crate) fn list_dropped_options(root: &Path, wanted: &EtcdOptions) -> Vec<String> {
    if wanted.is_empty() || !has_started(root, &find_data_directory(root)) {
        return Vec::new();
    }

    let drop_ins = [paths::variables, paths::kept_variables].map(|to_path| to_path(PACKAGED_UNIT));
    let read = |path: &String| fs::read_to_string(paths::below(root, path)).ok();
    let mut directives = list_directives(&drop_ins.iter().find_map(read).unwrap_or_default());
    directives.retain(|directive| directive.name == "Environment");

    let assignments = directives
        .iter()
        .flat_map(|directive| decode_words(&directive.value));
    let names = assignments.filter_map(|assignment| Some(assignment.split_once('=')?.0.to_owned()));
    let dropped = names.filter(|name| !wanted.contains_key(name));
    dropped
        .map(|name| {
            name.trim_start_matches("ETCD_")
                .replace('_', "-")
                .to_ascii_lowercase()
        })
        .collect()
}

/// Lists what the host loses from `present` to `next`. Its addresses and its role count only if it `has_callers`.
pub(super) fn list(present: &Setup, next: &Setup, has_callers: bool) -> Vec<Omission> {
    let (Ok(old), Ok(new)) = (&present.config, &next.config) else {
        return Vec::new();
    };

    let mut omissions = list_protections(present, next, old, new);
    if !has_callers {
        return omissions;
    }

    let [guards_clients, guards_peers] =
        [&new.client_tls, &new.peer_tls].map(|tls| new.managed.is_on || has_ca(tls.as_ref()));
    let mut changes = list_port_changes(&old.client, &new.client, guards_clients, CLIENT_OPTIONS);
    if old.proxy.is_none() && new.proxy.is_none() {
        changes.extend(list_port_changes(
            &old.peer,
            &new.peer,
            guards_peers,
            PEER_OPTIONS,
        ));
    }
    if let Some(v3) = old.v3.as_ref().filter(|_| !old.is_v3_default) {
        changes.push((format!("its v3 address {}", v3.advertised), &["v3-addr"]));
    }
    for (what, options) in changes {
        let used = options.iter().find(|option| is_stated(present, option));
        if let Some(option) = used.filter(|_| !options.iter().any(|option| is_stated(next, option)))
        {
            let remedy = format!("{} to its new value", options[0]);
            omissions.push(Omission {
                what,
                option,
                remedy,
            });
        }
    }

    // A new peer address shows that the worker is meant to become a member. Without a cluster, it would found its own.
    let is_new = |option: &&str| is_stated(next, option) && !is_stated(present, option);
    let names_cluster = CLUSTER_OPTIONS.iter().any(|name| next.get(name).is_some());
    let is_promoted =
        is_stated(next, "proxy") || names_cluster && PEER_OPTIONS.advertised.iter().any(is_new);
    if present.is_worker() && !next.is_worker() && !is_promoted {
        omissions.push(Omission {
            what: String::from("its place in the cluster whose worker it is"),
            option: "proxy",
            remedy: String::from("proxy: off"),
        });
    }
    omissions
}

/// Lists the changes of a port that would cut its callers off, or let new ones in, each with the options that decide on it.
fn list_port_changes(
    old: &PortAddress,
    new: &PortAddress,
    needs_certificates: bool,
    options: PortOptions,
) -> Vec<(String, &'static [&'static str])> {
    let mut changes = Vec::new();
    if !old.advertised.is_same_endpoint(&new.advertised) {
        changes.push((
            format!("its address {}", old.advertised),
            options.advertised,
        ));
    }

    // Listening everywhere at the same port loses no caller, and admits no new one if each needs a certificate.
    let keeps_callers = matches!(new.listen, Listen::Everywhere { port }
        if list_sockets(&old.listen).iter().all(|socket| socket.port == port));
    let is_harmless = needs_certificates && keeps_callers;
    if old.listen.to_string() != new.listen.to_string() && !is_harmless {
        changes.push((format!("its listen address {}", old.listen), options.listen));
    }
    changes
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
            let used = options.iter().find(|option| is_stated(present, option));
            omissions.push(Omission::of_option(
                what.to_owned(),
                used.unwrap_or(&options[0]),
            ));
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
