//! Finds the reasons why etcd would not start with a setup, whatever its data is.
//!
//! Whatever is in doubt counts as valid, because a false refusal would block a correct change.

use std::fs;
use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};
use std::path::Path;

use oxetcd_base::cluster::secret::Secret;
use oxetcd_base::util::unit_file::list_directives;
use oxetcd_base::yaml::read::read;
use oxetcd_base::yaml::report::Report;
use oxetcd_lifecycle::membership::worker_trust::parse_token;
use oxetcd_system::config::sources::credentials::{JOIN_TOKEN, PEER_SECRET, ROLES};
use oxetcd_system::config::{MemberConfig, TlsFiles, roles};
use oxetcd_system::host::systemd::PACKAGED_UNIT;
use oxetcd_system::net::tls::Acceptor;

use super::Comparison;
use super::preview::Preview;
use super::setup::{Setup, has_secret_elsewhere};
use super::sockets::list_sockets;
use crate::paths;

/// The directories of the drop-ins that an operator or a document can add to the service.
const DROP_IN_DIRECTORIES: [&str; 2] = [
    "/etc/systemd/system/etcd.service.d",
    "/run/systemd/system/etcd.service.d",
];

/// The directives by which the service may get any file that this process cannot see.
const FILE_DIRECTIVES: [&str; 6] = [
    "BindPaths",
    "BindReadOnlyPaths",
    "ExecStart",
    "ExecStartPre",
    "RootDirectory",
    "RootImage",
];

/// The directives that give the service further credentials, which it finds below [`CREDENTIALS`].
const CREDENTIAL_DIRECTIVES: [&str; 5] = [
    "ImportCredential",
    "LoadCredential",
    "LoadCredentialEncrypted",
    "SetCredential",
    "SetCredentialEncrypted",
];

/// The directives that change which files the service may read.
const ACCOUNT_DIRECTIVES: [&str; 3] = ["Group", "SupplementaryGroups", "User"];

const CREDENTIALS: &str = "/run/credentials";

impl Comparison<'_> {
    /// Lists the obstacles to a start with `setup`, which was read from `preview` as it is now. `present` is the setup
    /// that runs today.
    pub(super) fn list_obstacles(
        &self,
        present: &Setup,
        setup: &Setup,
        preview: &Preview,
    ) -> Vec<String> {
        let obstacles = match &setup.config {
            Ok(config) => {
                let mut obstacles = list_invalid_credentials(setup);
                if setup.files.values().all(Option::is_some) {
                    obstacles.extend(list_invalid_certificates(config, preview));
                }
                if !has_directive(preview, &FILE_DIRECTIVES) {
                    obstacles.extend(self.list_missing_files(setup, config, preview));
                    if !has_directive(preview, &ACCOUNT_DIRECTIVES) {
                        obstacles.extend(self.list_private_files(present, setup));
                    }
                }
                obstacles.extend(self.list_unusable_addresses(config));
                obstacles
            }
            Err(error) => vec![error.to_string()],
        };

        let to_host_text = |obstacle: &String| preview.to_host_text(obstacle);
        obstacles.iter().map(to_host_text).collect()
    }

    fn list_missing_files(
        &self,
        setup: &Setup,
        config: &MemberConfig,
        preview: &Preview,
    ) -> Vec<String> {
        let has_own_credentials = has_directive(preview, &CREDENTIAL_DIRECTIVES);
        let mut faults = Vec::new();
        for path in setup.files.keys() {
            let is_passed = has_own_credentials && path.starts_with(CREDENTIALS);
            if !is_passed && matches!(preview.locate(path).try_exists(), Ok(false)) {
                faults.push(format!(
                    "{} does not exist; create it first",
                    path.display()
                ));
            }
        }

        let needs_secret = config.managed.is_on && config.proxy.is_none();
        let may_get_secret = has_own_credentials || has_secret_elsewhere(self.root);
        if needs_secret && config.peer_secret_file.is_none() && !may_get_secret {
            faults.push(String::from("tls: managed needs the fleet's secret"));
        }
        faults
    }

    fn list_unusable_addresses(&self, config: &MemberConfig) -> Vec<String> {
        let mut listeners = vec![&config.client.listen];
        listeners.extend(&config.metrics);
        if config.proxy.is_none() {
            listeners.push(&config.peer.listen);
        }

        let mut faults = Vec::new();
        for (index, listener) in listeners.iter().enumerate() {
            let earlier = listeners[..index].iter().copied().flat_map(list_sockets);
            for other in earlier {
                if list_sockets(listener)
                    .iter()
                    .any(|own| own.overlaps(&other))
                {
                    faults.push(format!(
                        "two of its listeners would use port {}",
                        other.port
                    ));
                }
            }
        }

        // The interfaces say nothing about the host in another root directory.
        if self.root == Path::new("/") {
            let listed = listeners.iter().flat_map(|listener| listener.addresses());
            let foreign = listed
                .flat_map(|address| address.host.parse())
                .filter(is_foreign);
            faults.extend(
                foreign.map(|address| format!("this host has no address {address} to listen at")),
            );
        }
        faults.dedup();
        faults
    }
}

/// Returns whether a drop-in, other than those of the options, has one of the directives `names`.
fn has_directive(preview: &Preview, names: &[&str]) -> bool {
    let directories = DROP_IN_DIRECTORIES.map(|path| preview.locate(Path::new(path)));
    let mut drop_ins = directories
        .iter()
        .flat_map(fs::read_dir)
        .flatten()
        .flatten();
    let options = [paths::variables, paths::kept_variables]
        .map(|to_path| preview.locate(Path::new(&to_path(PACKAGED_UNIT))));

    drop_ins.any(|drop_in| {
        let text = fs::read_to_string(drop_in.path()).unwrap_or_default();
        let mut directives = list_directives(&text).into_iter();
        !options.contains(&drop_in.path())
            && directives.any(|directive| names.contains(&directive.name.as_str()))
    })
}

/// Lists the faults of the secret, the join token and the roles. No message quotes a secret.
fn list_invalid_credentials(setup: &Setup) -> Vec<String> {
    let mut faults = Vec::new();
    if let Some(text) = setup.read_file(|config| config.peer_secret_file.as_ref()) {
        let is_managed = setup
            .config
            .as_ref()
            .is_ok_and(|config| config.managed.is_on);
        match Secret::parse_list(text) {
            Ok(secrets) if is_managed && !secrets.iter().all(Secret::looks_random) => {
                faults.push(format!(
                    "{PEER_SECRET} is not random; make one with etcdctl secret new"
                ));
            }
            Ok(_) => {}
            Err(error) => faults.push(format!("{PEER_SECRET}: {error}")),
        }
    }

    if let Some(text) = setup.read_file(|config| config.managed.token_file.as_ref())
        && let Err(error) = parse_token(text)
    {
        faults.push(format!("{JOIN_TOKEN}: {error}"));
    }

    if let Some(text) = setup.read_file(|config| config.managed.roles_file.as_ref()) {
        let mut report = Report::default();
        if let Some(node) = read(text, &mut report) {
            roles::read(&node, &mut report);
        }
        if !report.is_clean() {
            faults.push(report.to_text(ROLES).trim_end().to_owned());
        }
    }
    faults
}

fn list_invalid_certificates(config: &MemberConfig, preview: &Preview) -> Vec<String> {
    let mut faults = Vec::new();
    for (files, policy) in [
        (&config.client_tls, &config.etcd3.client_tls),
        (&config.peer_tls, &config.etcd3.peer_tls),
    ] {
        let Some(TlsFiles { cert, key, ca }) = files else {
            continue;
        };
        let files = TlsFiles {
            cert: preview.locate(cert),
            key: preview.locate(key),
            ca: ca.as_ref().map(|ca| preview.locate(ca)),
        };
        let mut policy = policy.clone();
        policy.crl_file = policy.crl_file.map(|file| preview.locate(&file));

        let opened = Acceptor::with_policy(Some(files), policy);
        faults.extend(opened.err().map(|error| error.to_string()));
    }

    faults.dedup();
    faults
}

/// Returns whether no interface of this host has the address.
fn is_foreign(address: &IpAddr) -> bool {
    UdpSocket::bind((*address, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}
