//! The result of a dry run, and its checks of etcd's data, of the host's resources and of the other members.

use std::fmt::{self, Display};
use std::path::Path;
use std::time::Duration;

use nix::unistd::{AccessFlags, access};

use oxetcd_base::util::plural::counted;
use oxetcd_replication::wal::{DataDir, SEGMENT_BYTES};
use oxetcd_store::WallTime;
use oxetcd_system::config::MemberConfig;
use oxetcd_system::host::memory_limit::largest_quota;
use oxetcd_system::host::process::disk_space;
use oxetcd_system::net::tls::Connector;

use super::election::{Phase, State, Step, decide};
use super::record::Record;
use super::survey::{Missing, Survey, ask_for_members, describe_member, list_addresses};
use super::{explain_divergence, explain_later_writes, is_superseded, names};
use crate::bootstrap::local::to_history_limits;
use crate::upstream::etcd_data::{Content, Directory};

/// The disk space besides a snapshot of the keys: etcd's newest history, and the first segments of the log.
const EXTRA_DISK_BYTES: u64 = (64 << 20) + 2 * SEGMENT_BYTES;

/// The timeout of a question to another member. It is asked only once, and must not count as down because it is busy.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(10);

/// The facts, warnings and obstacles of a switch on this host, one line each.
#[derive(Default)]
pub struct Forecast {
    facts: Vec<String>,
    warnings: Vec<String>,
    obstacles: Vec<String>,
}

impl Forecast {
    pub fn note(&mut self, fact: impl Display) {
        add_once(&mut self.facts, fact.to_string());
    }

    pub fn warn(&mut self, warning: impl Display) {
        add_once(&mut self.warnings, format!("warning: {warning}"));
    }

    /// Adds an obstacle, whose text includes its remedy.
    pub fn refuse(&mut self, obstacle: impl Display) {
        add_once(&mut self.obstacles, format!("obstacle: {obstacle}"));
    }

    pub fn has_obstacles(&self) -> bool {
        !self.obstacles.is_empty()
    }

    /// Reads the data of etcd, and asks its other members through `peers`. `memory` is the limit of the service, in bytes.
    pub async fn check_takeover(
        &mut self,
        config: &MemberConfig,
        peers: Option<&Connector>,
        memory: Option<u64>,
    ) {
        if config.proxy.is_some() {
            return self.note("data: none, since this is a proxy");
        }
        if config.force || config.force_new_cluster {
            self.refuse("-force or -force-new-cluster would give up etcd's data or its other members: remove it");
        }
        let content = self.read_data(config);
        let path = config
            .etcd_files
            .as_ref()
            .map_or(&config.data_dir, |files| &files.data_dir);
        let bytes = content
            .as_ref()
            .map_or(0, |content| self.check_content(config, path, content));
        if config.etcd_files.is_some() {
            self.check_earlier_switch(config, path, content.as_ref());
        }
        self.check_resources(config, path, bytes, memory);
        let (has_data, plain) = (content.is_some(), Connector::default());
        let connector = peers.unwrap_or(&plain);
        let data = match content {
            Some(content) => Some(content.summary),
            None => ask_for_members(connector, config, MEMBER_TIMEOUT).await,
        };
        let Some(data) = data else {
            return self.warn("the members are not checked, since no etcd at a peer URL of the options lists this host");
        };
        if peers.is_none()
            && data
                .members
                .iter()
                .flat_map(list_addresses)
                .any(|it| it.tls)
        {
            return self.warn("the other members are not asked until the options and the files for peers can be used");
        }
        let own = State {
            data,
            founder: None,
            phase: Phase::Waiting,
        };
        let survey = Survey::default()
            .repeat(connector, &own, &config.peers, MEMBER_TIMEOUT)
            .await;
        self.check_members(config, &own, &survey);
        if has_data {
            self.compare_copies(config, &own, &survey);
        }
    }

    fn read_data(&mut self, config: &MemberConfig) -> Option<Content> {
        let mut obstacle = format!(
            "there is no data of etcd for {}, so oxetcd would start without its keys: run this as root, check data-dir, and \
             let the user of the service read it",
            config.data_dir.display()
        );
        if let Some(files) = &config.etcd_files {
            let (path, limits) = (&files.data_dir, to_history_limits(config));
            match Directory::read_live(path, &files.wal_dir, limits, config.etcd3.limits.learners) {
                Ok(Some(content)) => return Some(content),
                Ok(None) => {}
                Err(error) => obstacle = format!("the data of etcd in {}: {error}", path.display()),
            }
        }
        self.refuse(obstacle);
        self.warn(
            "the keys and the space that they need are not checked until the data can be read",
        );
        None
    }

    /// Checks the data in `path`, and returns its size here in bytes.
    fn check_content(&mut self, config: &MemberConfig, path: &Path, content: &Content) -> u64 {
        // With the v2 keys, unless one of them is an obstacle.
        let store = content
            .to_store(WallTime::default())
            .unwrap_or_else(|_| content.store().clone());
        let bytes = store.size().bytes as u64;
        self.note(format!(
            "data: {}, {} at revision {}, {}",
            path.display(),
            counted(store.client_keys(), "key", "keys"),
            content.summary.writes.revision,
            to_megabytes(bytes)
        ));
        for obstacle in &content.obstacles {
            self.refuse(obstacle);
        }
        match is_superseded(config, content) {
            Ok(false) => {}
            Ok(true) => self.warn(
                "this etcd is alone and unused, so oxetcd joins the cluster in its options instead",
            ),
            Err(failure) => self.refuse(failure),
        }
        if let Some(change) = names::adopt(&mut config.clone(), &content.summary) {
            self.warn(change);
        }
        bytes
    }

    fn check_earlier_switch(
        &mut self,
        config: &MemberConfig,
        path: &Path,
        content: Option<&Content>,
    ) {
        let own = config.data_dir.display();
        match Record::load(&config.data_dir) {
            Ok(Some(record)) if record.state.phase == Phase::Waiting => {}
            Ok(Some(record)) if content.is_some_and(|it| record.state.is_overtaken_by(&it.summary)) => {
                self.refuse(explain_later_writes(config, path));
            }
            Ok(Some(_)) => self.warn(format!(
                "this host has switched before: oxetcd goes on with its data in {own}, and does not start if etcd writes until then"
            )),
            Ok(None) if DataDir::is_used(&config.data_dir) => self.refuse(format!(
                "oxetcd would start on its own data in {own}, without that of etcd: move that folder away"
            )),
            Ok(None) => {}
            Err(failure) => self.refuse(failure),
        }
    }

    fn check_resources(
        &mut self,
        config: &MemberConfig,
        path: &Path,
        bytes: u64,
        memory: Option<u64>,
    ) {
        let path = if config.data_dir.exists() {
            config.data_dir.as_path()
        } else {
            path
        };
        let (shown, size) = (path.display(), to_megabytes(bytes));
        if path.exists()
            && let Err(error) = access(path, AccessFlags::W_OK)
        {
            self.refuse(format!(
                "cannot write to {shown}: {error}; give it to the user of the service"
            ));
        }
        // A later snapshot is written before the previous one is removed.
        let (needed, later) = (bytes + EXTRA_DISK_BYTES, 2 * bytes + EXTRA_DISK_BYTES);
        if let Some(space) = disk_space(path).filter(|space| space.free < later) {
            let (free, later) = (to_megabytes(space.free), to_megabytes(later));
            let text = format!(
                "the disk of {shown} has {free} free: make room for {later} beside etcd's files"
            );
            if space.free < needed {
                self.refuse(text);
            } else {
                self.warn(text);
            }
        }
        if let Some(quota) = config.quota_bytes.filter(|quota| bytes >= *quota) {
            self.refuse(format!(
                "the keys take {size} here, so writes would be refused: raise quota-backend-bytes, which is {quota}"
            ));
        }
        let Some(memory) = memory else { return };
        let (largest, memory) = (largest_quota(memory), to_megabytes(memory));
        if bytes > largest {
            self.refuse(format!(
                "the keys take {size}, too much for the {memory} of memory of this host or cgroup: add memory, or delete keys"
            ));
        } else if config.quota_bytes.is_some_and(|quota| quota > largest) {
            self.warn(format!(
                "the {memory} of memory of this host or cgroup cannot hold the quota, so the member lowers it to {largest} bytes"
            ));
        }
    }

    fn check_members(&mut self, config: &MemberConfig, own: &State, survey: &Survey) {
        let (states, voters) = (survey.states(), own.voters().count());
        let has_switched = |id: u64| states.iter().any(|state| state.data.member == id);
        let switched = own.voters().filter(|voter| has_switched(voter.id)).count();
        let majority = voters / 2 + 1;
        self.note(format!(
            "members: {switched} of {} switched; oxetcd serves from {majority} on",
            counted(voters, "voter", "voters")
        ));
        // Then etcd serves nobody, or nobody once this host has switched, and a voter that is down changes nothing.
        let is_decided = switched + usize::from(own.has_voter(own.data.member)) >= majority;
        let others = (own.data.members.iter())
            .filter(|one| one.id != own.data.member && !has_switched(one.id));
        for member in others {
            let name = describe_member(member);
            let text = match survey.find_reason(member) {
                Some(Missing::RunsEtcd) => continue,
                // etcd generates a kind of key that we cannot verify.
                Some(Missing::Handshake(_)) if config.etcd3.peer_tls.is_generated => continue,
                Some(reason @ Missing::Handshake(_)) => {
                    self.refuse(format!(
                        "{name} {reason}: correct the peer certificates, here or there"
                    ));
                    continue;
                }
                Some(reason) => format!(
                    "{name} {reason}: start etcd there, or run 'etcdctl member remove {:x}'",
                    member.id
                ),
                None => format!(
                    "{name} has no peer URL that can be used: run 'etcdctl member update {:x}'",
                    member.id
                ),
            };
            if is_decided {
                self.warn(format!("{name} is down; it joins when oxetcd starts there"));
            } else if member.is_learner {
                self.warn(text);
            } else {
                self.refuse(format!(
                    "{text}. Without it, etcd loses its quorum before oxetcd has one"
                ));
            }
        }
        if voters.is_multiple_of(2) && !is_decided {
            self.warn(format!(
                "with {} of {voters} voters switched, neither etcd nor oxetcd has a quorum: switch that host and the next one \
                 together, or first make the number of voters odd",
                voters / 2
            ));
        }
    }

    fn compare_copies(&mut self, config: &MemberConfig, own: &State, survey: &Survey) {
        if let Step::Diverged(founder) = decide(own, &survey.states()) {
            self.refuse(explain_divergence(config, own, founder));
        }
        if let Some(difference) = survey.describe_differing_copies(own) {
            self.warn(difference);
        }
    }
}

impl Display for Forecast {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in self
            .facts
            .iter()
            .chain(&self.warnings)
            .chain(&self.obstacles)
        {
            writeln!(f, "{line}")?;
        }
        match self.obstacles.len() {
            0 => writeln!(f, "no obstacle: this host can switch"),
            count => writeln!(
                f,
                "{}: do not switch yet",
                counted(count, "obstacle", "obstacles")
            ),
        }
    }
}

fn add_once(lines: &mut Vec<String>, line: String) {
    if !lines.contains(&line) {
        lines.push(line);
    }
}

fn to_megabytes(bytes: u64) -> String {
    format!("{} MB", bytes.div_ceil(1_000_000))
}
