//! Compares a recovery with what `etcd.service` is on this host, before anything is stopped.

use std::path::Path;
use std::process::{Command, Stdio};
use std::slice;

use oxetcd_base::cluster::Address;
use oxetcd_base::util::user_file;
use oxetcd_lifecycle::bootstrap::{StoredMember, find_stored_member, rearm_options};
use oxetcd_lifecycle::membership::probe::is_listening;
use oxetcd_lifecycle::membership::worker_trust::{WorkerTrust, parse_token};
use oxetcd_system::config::{MemberConfig, UNIT_DATA_DIR};
use oxetcd_system::host::systemd::read_service_config;

use super::UNIT;
use crate::Exit;

/// The service before the recovery.
pub(super) struct Service {
    /// None if the unit's files do not tell, as with a wrapper.
    config: Option<MemberConfig>,
    /// None if the host has no member's data, or that is damaged.
    member: Option<StoredMember>,
}

impl Service {
    /// Reads the options and the data of the service that runs `command`. Fails if that is another etcd, or if it
    /// has an option that replaces its data.
    pub(super) fn inspect(command: &str) -> Result<Self, Exit> {
        let mut words = command.split_whitespace();
        let program = words.next().unwrap_or_default();
        if is_other_etcd(program) {
            return Err(Exit::usage(format!(
                "{UNIT} runs {program}, which is not oxetcd; nothing was changed (follow the recovery guide of that etcd)"
            )));
        }

        let config = read_service_config(&Vec::from_iter(words));
        // The recovery lets both options act again, so a forgotten one would act at the next start.
        if let Some(config) = &config
            && (config.force || config.force_new_cluster)
        {
            let option = if config.force {
                "force"
            } else {
                "force-new-cluster"
            };
            return Err(Exit::usage(format!(
                "{UNIT} still has the option {option}; nothing was changed (remove that option, and repeat this command)"
            )));
        }

        let member = config.as_ref().and_then(read_member);
        Ok(Self { config, member })
    }

    /// Checks that this host can found the new cluster, and that the old one may be lost. `status` is that of the daemon.
    pub(super) fn check_survivor(&self, status: &str) -> Result<(), Exit> {
        let is_worker = self
            .config
            .as_ref()
            .is_some_and(|config| config.proxy.is_some());
        if is_worker || status.starts_with("standby") {
            return Err(Exit::usage(
                "this host is not a member, and stores no keys; nothing was changed (run recover on a member)",
            ));
        }

        // A running member knows whether there is a leader. For a stopped one, only the other members can tell.
        let Some(member) = &self.member else {
            return Ok(());
        };
        if status.starts_with("no leader") {
            return Ok(());
        }

        let others = member.peers.iter().filter(|peer| !is_own(member, peer));
        let running = Vec::from_iter(
            others
                .filter(|peer| is_listening(peer))
                .map(Address::to_string),
        );
        let would_have_quorum = running.len() + 1 > member.peers.len() / 2;
        if would_have_quorum && !running.is_empty() {
            return Err(Exit::usage(format!(
                "the cluster may have its quorum, because etcd still runs at {}, and a recovery would split it; nothing was \
                 changed (start etcd on this host, or stop it there, and repeat this command if there is no leader)",
                running.join(", ")
            )));
        }
        Ok(())
    }

    /// Checks that another host listens at `address`, so that a mistyped one costs no data.
    pub(super) fn check_joining(&self, address: &Address) -> Result<(), Exit> {
        let is_advertised = |config: &MemberConfig| {
            config.proxy.is_none() && config.peer.advertised.is_same_endpoint(address)
        };
        let problem = if self.config.as_ref().is_some_and(is_advertised) {
            format!("{address} is this host")
        } else if !is_listening(address) {
            format!("cannot connect to {address}")
        } else if self.is_rejected_by_worker(address) {
            format!(
                "this worker cannot verify {address} by TLS, so that host is still starting, or belongs to another fleet"
            )
        } else {
            return Ok(());
        };

        Err(Exit::usage(format!(
            "--join: {problem}; nothing was changed (expected the peer address of the recovered member)"
        )))
    }

    /// Returns whether this host is an enrolled worker that cannot verify the host at `address`. It would wait forever.
    fn is_rejected_by_worker(&self, address: &Address) -> bool {
        let Some(config) = self.config.as_ref().filter(|config| config.proxy.is_some()) else {
            return false;
        };
        let Some(mut trust) = WorkerTrust::read(&config.data_dir) else {
            return false;
        };

        // The worker may have got a new token since it started.
        let file = config.managed.token_file.as_ref();
        let text = file.and_then(|file| user_file::read(file, user_file::SIZE_MAX).ok());
        if let Some(token) = text.and_then(|text| parse_token(&text).ok())
            && trust.is_replaced_by(&token)
        {
            trust = WorkerTrust::from_token(&token);
        }
        !trust.accepts_any(slice::from_ref(address))
    }

    /// Lets the recovery act although the daemon has not been restarted since an earlier one. The daemon must be stopped.
    pub(super) fn rearm(&self) -> Result<(), Exit> {
        let configured = self.config.as_ref().map(|config| config.data_dir.as_path());
        rearm_options(configured.unwrap_or(Path::new(UNIT_DATA_DIR))).map_err(Exit::from_local)
    }

    /// Returns whether the data directory is known to hold the same member as before, or still none.
    pub(super) fn is_unchanged(&self) -> bool {
        let Some(config) = &self.config else {
            return false;
        };
        let id = |member: &StoredMember| member.id;
        read_member(config).as_ref().map(id) == self.member.as_ref().map(id)
    }
}

fn read_member(config: &MemberConfig) -> Option<StoredMember> {
    find_stored_member(&config.data_dir).ok().flatten()
}

fn is_own(member: &StoredMember, peer: &Address) -> bool {
    member
        .address
        .as_ref()
        .is_some_and(|own| own.is_same_endpoint(peer))
}

/// Returns whether `program` is etcd 2 or 3. A program with another name may be a wrapper, and is not asked.
fn is_other_etcd(program: &str) -> bool {
    if !Path::new(program).ends_with("etcd") {
        return false;
    }
    let mut command = Command::new(program);
    let output = command
        .arg("--version")
        .env_clear()
        .stdin(Stdio::null())
        .output();
    output.is_ok_and(|output| output.stdout.starts_with(b"etcd Version: "))
}
