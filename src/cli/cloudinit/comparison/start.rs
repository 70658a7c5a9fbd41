//! Finds the reasons why etcd would not start with a setup, whatever its data is.
//!
//! Whatever is in doubt counts as valid, because a false refusal would block a correct change.

use std::fs;
use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use oxetcd_system::config::{MemberConfig, TlsFiles};
use oxetcd_system::net::tls::Acceptor;

use super::Comparison;
use super::preview::Preview;
use super::setup::{Setup, has_secret_elsewhere};
use crate::paths;
use crate::plan::Step;

/// The user of the packaged unit.
const SERVICE_USER: &str = "etcd";

/// The permission bits that let a group, an ACL or everybody read a file.
const READ_BY_OTHERS: u32 = 0o044;

/// Lists the obstacles to a start with `setup`, which was read from `preview` in its present state.
pub(super) fn list_obstacles(setup: &Setup, preview: &Preview, root: &Path) -> Vec<String> {
    let config = match &setup.config {
        Ok(config) => config,
        Err(error) => return vec![preview.to_host_text(&error.to_string())],
    };

    let mut obstacles = Vec::new();
    for path in setup.files.keys() {
        if matches!(preview.locate(path).try_exists(), Ok(false)) {
            obstacles.push(format!("{} does not exist", path.display()));
        }
    }
    if setup.files.values().all(Option::is_some) {
        obstacles.extend(list_invalid_certificates(config, preview));
    }

    let needs_secret = config.managed.is_on && config.proxy.is_none();
    if needs_secret && config.peer_secret_file.is_none() && !has_secret_elsewhere(root) {
        obstacles.push(String::from("tls: managed needs the fleet's secret"));
    }
    if root == Path::new("/") {
        obstacles.extend(list_foreign_addresses(config));
    }

    let to_host_text = |obstacle: String| preview.to_host_text(&obstacle);
    obstacles.into_iter().map(to_host_text).collect()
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

/// Lists the listen addresses that no interface of this host has.
fn list_foreign_addresses(config: &MemberConfig) -> Vec<String> {
    let mut ports = vec![&config.client];
    if config.proxy.is_none() {
        ports.push(&config.peer);
    }

    let is_foreign = |address: &IpAddr| {
        UdpSocket::bind((*address, 0))
            .is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
    };
    let listed = ports.into_iter().flat_map(|port| port.listen.addresses());
    let mut faults = Vec::from_iter(
        listed
            .flat_map(|address| address.host.parse())
            .filter(is_foreign)
            .map(|address| format!("this host has no address {address} to listen at")),
    );
    faults.dedup();
    faults
}

impl Comparison<'_> {
    /// Lists the files of `next` that only another user can read. Credentials are exempt, because systemd reads those.
    pub(super) fn list_private_files(&self, present: &Setup, next: &Setup) -> Vec<String> {
        let Some(user) = self.accounts.user(SERVICE_USER) else {
            return Vec::new();
        };
        let is_private = |(mode, uid): (u32, u32)| mode & READ_BY_OTHERS == 0 && uid != user.uid;

        let mut faults = Vec::new();
        for path in next.files.keys() {
            let name = path.to_string_lossy();
            let is_option = next.options.values().any(|value| *value == name);

            // A file that is in use shows that the service can read it in some way, such as through another `User=`.
            let current = self.read_permissions(&name);
            let works_today = present.files.contains_key(path) && current.is_some_and(is_private);
            let planned = self.find_planned_permissions(&name).or(current);

            if is_option && !works_today && planned.is_some_and(is_private) {
                faults.push(format!("the user {SERVICE_USER} cannot read {name}"));
            }
        }
        faults
    }

    /// Returns the mode and the owner of a file of the host.
    fn read_permissions(&self, path: &str) -> Option<(u32, u32)> {
        let file = fs::metadata(paths::below(self.root, path)).ok()?;
        Some((file.mode(), file.uid()))
    }

    fn find_planned_permissions(&self, path: &str) -> Option<(u32, u32)> {
        let step = self.plan.steps.iter().rfind(|step| step.writes(path))?;
        let Step::Write(file) = step else {
            return None;
        };

        let ids = file
            .owner
            .as_ref()
            .and_then(|owner| self.accounts.ids(owner));
        Some((file.mode, ids.and_then(|(uid, _)| uid).unwrap_or(0)))
    }
}
