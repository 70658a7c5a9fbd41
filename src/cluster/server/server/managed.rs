//! Sets up managed TLS at startup: derives a member's certificates from the cluster secret,
//! installs the initial access rules, and reads a worker's join token.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tracing::{info, warn};

use oxetcd_base::access::hosts::HostChange;
use oxetcd_base::access::ranges::Grants;
use oxetcd_base::access::{GUEST, Permissions};
use oxetcd_base::cluster::join_token::JoinToken;
use oxetcd_base::cluster::{Address, Refusal};
use oxetcd_base::util::user_file;
use oxetcd_base::yaml::read::read;
use oxetcd_base::yaml::report::Report;
use oxetcd_lifecycle::bootstrap::PreparedMember;
use oxetcd_lifecycle::membership::Secrets;
use oxetcd_lifecycle::membership::keyring::Keyring;
use oxetcd_lifecycle::membership::secrets::read_private;
use oxetcd_lifecycle::membership::worker_trust::parse_token;
use oxetcd_replication::wal::{ENROLMENT_FILE, EntryKind};
use oxetcd_store::Store;
use oxetcd_store::codec::is_host_change;
use oxetcd_system::config::{MemberConfig, hostname, roles};
use oxetcd_system::host::{Failure, systemd};
use oxetcd_system::net::managed::MemberTls;

use crate::service::Service;

/// The interval between attempts to enable access control.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The certificates and initial roles of a member or standby that uses managed TLS.
#[derive(Clone)]
pub(super) struct ManagedTls {
    pub(super) tls: Arc<MemberTls>,
    pub(super) keyring: Arc<Keyring>,
    roles: Arc<BTreeMap<String, Permissions>>,
}

impl ManagedTls {
    /// Derives this host's certificates from the cluster's `secrets`, and reads the roles file.
    /// Returns `None` on a worker, or without `-tls managed`.
    pub(super) fn open(config: &MemberConfig, secrets: &Secrets) -> Result<Option<Self>, Failure> {
        if !config.managed.is_on || config.proxy.is_some() {
            return Ok(None);
        }

        let failed = |why: &str| Failure::Options(format!("-tls managed: {why}"));
        let configured = secrets.current();
        if configured.is_empty() {
            return Err(failed(
                "there is no secret: put one from etcdctl secret new into -peer-secret-file, or the credential etcd.peer-secret",
            ));
        }

        let ports = [&config.client, &config.peer].into_iter().chain(&config.v3);
        let extra_addresses = config
            .etcd3
            .client_urls
            .iter()
            .flat_map(|url| Address::parse(url));
        let hosts = ports
            .map(|port| port.advertised.host.clone())
            .chain(["localhost", "127.0.0.1", "::1"].map(String::from))
            .chain(extra_addresses.map(|address| address.host))
            .chain(hostname())
            .chain(config.list_peer_names())
            .chain(config.allowed_hosts.iter().cloned());

        let roles = config.managed.roles_file.as_deref().map(read_roles);
        let tls = MemberTls::open(configured, hosts).map_err(|error| failed(&error.to_string()))?;
        let keyring = Keyring::open(tls.clone(), secrets.clone(), &config.data_dir)
            .map_err(|error| Failure::Directory(error.to_string()))?;
        Ok(Some(Self {
            tls,
            keyring: Arc::new(keyring),
            roles: Arc::new(roles.transpose()?.unwrap_or_default()),
        }))
    }

    /// Turns on access control for managed TLS, with the roles in `self.roles`, and waits until
    /// this member has applied that change. Does nothing if access control is already on and was
    /// set up by managed TLS. This method is cancel-safe.
    pub(super) async fn secure(&self, service: &Service) -> Result<(), Failure> {
        let is_secured = || service.applied().store.is_secured();
        while !is_secured() {
            systemd::status("waiting for a leader, to turn on access control");
            if service.barrier().await.is_ok() && !is_secured() {
                let missing = self.check_missing_roles(&service.applied().store)?;
                let change = HostChange::Secure((*self.roles).clone());
                if service.change_hosts(&change).await.is_ok() {
                    info!(
                        roles = missing,
                        "managed TLS turned on, with access control"
                    );
                }
            }

            if !is_secured() {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }

        // Do this before any client is served, because a restored member may have a dropped secret in its file.
        // `follow_dropped_secrets` reports a failure to save, and tries again.
        let _ = service.drop_recorded_secrets().await;
        Ok(())
    }

    /// Validates the roles that the cluster is about to import from the roles file, and returns their number.
    fn check_missing_roles(&self, store: &Store) -> Result<usize, Failure> {
        let mut count = 0;
        for (name, paths) in &*self.roles {
            if name == GUEST || !store.access().roles.contains_key(name) {
                let failed = |why| Failure::Options(format!("-roles-file: the role {name}: {why}"));
                store.check_paths(paths).map_err(failed)?;
                count += 1;
            }
        }
        Ok(count)
    }

    /// Waits until this member is up to date, and then warns about:
    ///
    /// - Roles in `-roles-file` that the cluster lacks, or stores with different permissions. The
    ///   cluster imports that file only once, so later edits have no effect.
    /// - Roles with a permission in which `${host}` is treated as literal text, instead of
    ///   expanding to the host's name.
    pub(super) async fn warn_of_roles(self, service: Arc<Service>) {
        let is_secured = || service.applied().store.is_secured();
        while !is_secured() || service.barrier().await.is_err() {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }

        let store = service.applied().store.clone();
        let roles = &store.access().roles;
        let grants = store.grants();

        for (role, paths) in &*self.roles {
            let expected = Grants::default().follow_paths(role, paths, &Permissions::default());
            let ranges = grants
                .of_role(role)
                .map(|(range, permission)| (range.clone(), Some(permission)));
            let why = match roles.get(role) {
                Some(stored) if stored == paths && (role == GUEST || ranges.eq(expected)) => {
                    continue;
                }
                Some(_) => "the cluster has it with other rights, which stay; see etcdctl role get",
                None => "the cluster takes the file only once; create it with etcdctl role add",
            };
            warn!(role, "role of -roles-file skipped: {why}");
        }

        for (role, paths) in roles {
            let ranges = grants
                .of_role(role)
                .try_for_each(|(range, _)| store.check_range(range));
            if let Err(why) = ranges.and(store.check_paths(paths)) {
                warn!(role, "role has ${{host}} as literal text: {why}");
            }
        }
    }
}

/// Returns whether the snapshot or the log of a member shows that its cluster uses managed TLS.
pub(super) fn is_recorded(prepared: &PreparedMember) -> bool {
    let mut entries = prepared.recovered.entries.iter();
    prepared.store.hosts().is_managed
        || entries.any(|entry| entry.kind == EntryKind::Command && is_host_change(&entry.data))
}

/// Checks that the options explicitly turn managed TLS on or off. Call this only if the cluster
/// uses managed TLS.
///
/// Without this check, losing the systemd drop-in that sets `-tls` would silently leave the
/// member's ports unprotected.
pub(super) fn check_kept(config: &MemberConfig) -> Result<(), Failure> {
    if config.managed.is_on || config.managed.is_declined {
        return Ok(());
    }
    Err(Failure::Options(Refusal::lacks_tls_mode().to_string()))
}

pub(super) fn warn_if_declined(config: &MemberConfig) {
    if config.managed.is_declined {
        warn!(
            "-tls off: this cluster uses managed TLS, but this member serves hosts that are not enrolled"
        );
    }
}

fn read_roles(path: &Path) -> Result<BTreeMap<String, Permissions>, Failure> {
    let failed = |why: &str| Failure::Options(format!("-roles-file: {}", why.trim_end()));
    let name = path.display().to_string();
    let text = user_file::read(path, user_file::SIZE_MAX);
    let text = text.map_err(|error| failed(&format!("cannot read {name}: {error}")))?;

    let mut report = Report::default();
    let roles = read(&text, &mut report).map(|node| roles::read(&node, &mut report));
    if let Some(roles) = roles
        && report.is_clean()
    {
        return Ok(roles);
    }

    let findings = report.to_text(&name);
    Err(failed(&format!(
        "the cluster takes its roles only once, so no part may be wrong or ignored: {findings}"
    )))
}

/// Reads the token from `-join-token-file`. If the worker is already enrolled, a failure is only a warning, because
/// provisioning tools delete the token after use.
pub(super) fn read_token(
    config: &MemberConfig,
    warn: impl FnOnce(String),
) -> Result<Option<JoinToken>, Failure> {
    match read_token_file(config) {
        Err(error) if config.data_dir.join(ENROLMENT_FILE).exists() => {
            warn(format!(
                "{error}; this worker continues with the key of its enrolment"
            ));
            Ok(None)
        }
        read => read,
    }
}

fn read_token_file(config: &MemberConfig) -> Result<Option<JoinToken>, Failure> {
    let Some(path) = &config.managed.token_file else {
        return Ok(None);
    };

    let failed = |why: String| Failure::Options(format!("-join-token-file: {why}"));
    let text = read_private(path).map_err(|error| failed(error.to_string()))?;

    parse_token(&text)
        .map(Some)
        .map_err(|error| failed(format!("{}: {error}", path.display())))
}
