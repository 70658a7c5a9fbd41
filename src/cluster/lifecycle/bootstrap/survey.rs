//! The rule for founding a cluster. A host without data founds one only if:
//!
//! 1. its options make it the founder: it has no peers, is the first of a static list, or claimed the discovery token;
//! 2. no address that it knows from any source has a cluster;
//! 3. every listed or registered host responds that it waits for one, since a silent host may be a stopped member;
//! 4. no member of a cluster dials its peer port meanwhile.
//!
//! A name that the hosts share adds conditions, which are in `shared_name`.
//!
//! With etcd 3's options a majority of the list is enough, as in etcd, and the first of those founds. Two hosts that cannot see
//! each other may both do so, but only the cluster that a majority joins serves clients.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};
use tracing::info;

use oxetcd_base::cluster::{Address, ClusterId, MemberSpec};
use oxetcd_base::util::backoff::Backoff;
use oxetcd_replication::transport::{ForeignMember, Local};
use oxetcd_replication::wal::DataDir;
use oxetcd_system::config::{Listen, MemberConfig};
use oxetcd_system::host::{Failure, systemd};
use oxetcd_system::net::names;

use crate::membership::client::list_reasons;
use crate::membership::probe::{PeerState, probe};
use crate::membership::{PeerAccess, known_members};

/// The first and the longest pause between two rounds of probes.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The time in which a member redials a host that was off: a SYN retransmission and the reconnect backoff.
const LISTEN_TIME: Duration = Duration::from_secs(2);

/// The same on loopback, where members redial every 100 ms.
const LISTEN_TIME_LOOPBACK: Duration = Duration::from_millis(300);

/// The outcome of a [`Survey`].
pub(super) enum Verdict {
    /// No cluster exists, and this host founds it. These are the addresses of the other hosts.
    Found(Vec<Address>),
    /// A cluster exists at some of these addresses.
    Join(Vec<Address>),
}

/// The pauses between rounds of probes, and the report of what the host waits for.
pub(super) struct Waiting {
    backoff: Backoff,
    reported: String,
}

impl Default for Waiting {
    fn default() -> Self {
        Self {
            backoff: Backoff::new(PAUSE_MIN, PAUSE_MAX),
            reported: String::new(),
        }
    }
}

impl Waiting {
    /// Tells the log and the service manager what the host waits for, if that has changed.
    pub(super) fn report(&mut self, waiting_for: String) {
        if waiting_for != self.reported {
            info!(
                waiting_for,
                "waiting for the other hosts before the cluster is founded"
            );
            systemd::status(&format!("no cluster yet, waiting for {waiting_for}"));
            self.reported = waiting_for;
        }
    }

    pub(super) async fn pause(&mut self) {
        sleep(self.backoff.next_delay()).await;
    }
}

/// The addresses that a host without data asks.
pub(super) struct Survey<'a> {
    pub(super) config: &'a MemberConfig,
    pub(super) access: &'a PeerAccess,
    pub(super) spec: &'a MemberSpec,
    /// Hosts that must respond before a cluster is founded. The others of `-peers` are asked, but may be down.
    pub(super) required: &'a [Address],
    /// The address of the founder; `None` if the token made this host the founder.
    pub(super) founder: Option<&'a Address>,
}

impl Survey<'_> {
    /// Probes the addresses until the rule has a verdict. `directory` must have an identity.
    ///
    /// # Errors
    ///
    /// [`Failure::Options`] if a cluster exists or is declared to exist, and this host cannot join it.
    pub(super) async fn run(&self, directory: &DataDir) -> Result<Verdict, Failure> {
        let recorded = known_members(directory)?.unwrap_or_default();
        let known = [&self.config.peers, self.required].concat();
        let mut addresses = self.spec.list_others(&recorded, &known);
        // A host that has recorded members was admitted before, and stopped before it received any data.
        if !recorded.is_empty() || self.config.is_declared_existing && !addresses.is_empty() {
            return Ok(Verdict::Join(addresses));
        }
        let local = self.access.identify(directory, self.spec)?;
        self.access.port.join_as(local.clone());
        let mut waiting = Waiting::default();
        let mut has_listened = false;
        loop {
            let states =
                join_all(addresses.iter().map(|address| probe_hosts(&local, address))).await;
            let has_cluster =
                |state: &PeerState| matches!(state, PeerState::Member(_) | PeerState::Standby);
            if states.iter().any(has_cluster) {
                return Ok(Verdict::Join(addresses));
            }
            let Some(waiting_for) = self.find_obstacle(&addresses, &states) else {
                if !has_listened
                    && let Some(caller) = listen_for_members(self.config, self.access, None).await?
                {
                    addresses.insert(0, caller);
                    return Ok(Verdict::Join(addresses));
                }
                // A host that was silent may have started meanwhile.
                if self.needs_majority() && !std::mem::replace(&mut has_listened, true) {
                    continue;
                }
                let others = addresses.into_iter().zip(states);
                let others = others.filter(|(_, state)| *state != PeerState::Own);
                return Ok(Verdict::Found(others.map(|(address, _)| address).collect()));
            };
            has_listened = false;
            waiting.report(waiting_for);
            waiting.pause().await;
        }
    }

    /// Returns whether a majority of the static list is enough.
    fn needs_majority(&self) -> bool {
        self.config.is_etcd3 && self.founder.is_some()
    }

    /// Returns the first address of the static list at which this host or another one waits.
    fn first_waiting(&self, addresses: &[Address], states: &[PeerState]) -> Option<&Address> {
        let is_waiting = |listed: &&Address| {
            let mut responses = addresses.iter().zip(states);
            self.spec.is_at(listed)
                || responses.any(|(address, state)| {
                    address == *listed && matches!(state, PeerState::Waiting | PeerState::Own)
                })
        };
        self.config
            .peers
            .iter()
            .filter(is_waiting)
            .min_by_key(|address| address.to_string())
    }

    /// Describes the hosts that this one must still wait for.
    fn find_obstacle(&self, addresses: &[Address], states: &[PeerState]) -> Option<String> {
        let founder = if self.needs_majority() {
            self.first_waiting(addresses, states)
        } else {
            self.founder
        };
        let mut founder = founder.filter(|first| !self.spec.is_at(first));
        let mut silent = Vec::new();
        for (address, state) in addresses.iter().zip(states) {
            if *state == PeerState::Own && founder == Some(address) {
                founder = None;
            } else if let PeerState::Unknown(reason) = state
                && self.required.contains(address)
            {
                silent.push((address.clone(), reason));
            }
        }
        let waiting = 1 + states
            .iter()
            .filter(|state| **state == PeerState::Waiting)
            .count();
        if silent.is_empty() || self.needs_majority() && waiting > silent.len() {
            founder.map(|first| format!("{first}, which founds it"))
        } else {
            Some(list_reasons(&silent))
        }
    }
}

/// Probes each host that `address` stands for. Returns the state of one that has a cluster, or else of one that responds.
async fn probe_hosts(local: &Local, address: &Address) -> PeerState {
    let hosts = names::resolve(std::slice::from_ref(address)).await;
    let states = join_all(hosts.iter().map(|host| probe(local, host))).await;
    let best = states.into_iter().min_by_key(|state| match state {
        PeerState::Member(_) => 0,
        PeerState::Standby => 1,
        PeerState::Own => 2,
        PeerState::Waiting => 3,
        PeerState::Unknown(_) => 4,
    });
    best.unwrap_or_else(|| PeerState::Unknown("it has no address".to_owned()))
}

/// Opens the peer port and waits briefly for a member of another cluster than `own`; returns its address. This is the only
/// way in which a founder that lost its data, and whose options name nobody, learns of its cluster.
///
/// # Errors
///
/// [`Failure::Options`] if the caller cannot be authenticated, or nobody calls and the options forbid founding.
pub(super) async fn listen_for_members(
    config: &MemberConfig,
    access: &PeerAccess,
    own: Option<ClusterId>,
) -> Result<Option<Address>, Failure> {
    let mut caller = None;
    if let Some(time) = listen_time(config) {
        access.port.open();
        let mut callers = access.port.foreign_members();
        let is_foreign = |caller: &Option<ForeignMember>| {
            caller.as_ref().is_some_and(|it| Some(it.cluster) != own)
        };
        if let Ok(Ok(found)) = timeout(time, callers.wait_for(is_foreign)).await {
            caller.clone_from(&*found);
        }
    }
    // A listed host would be joined without a call too.
    let is_listed = |caller: &ForeignMember| {
        config.is_etcd3
            && config
                .peers
                .iter()
                .any(|listed| listed.is_same_endpoint(&caller.address))
    };
    match caller {
        Some(caller) if can_authenticate(config, access) || is_listed(&caller) => {
            info!("{caller} expects a member at this address: joining instead of founding a cluster");
            Ok(Some(caller.address))
        }
        Some(caller) => Err(Failure::Options(format!(
            "{caller} expects a member at this address, so no cluster is founded: start with -peers {} and the secret of \
             that cluster to join it, or once with -force to found another",
            caller.address
        ))),
        None if config.is_declared_existing && config.is_etcd3 => Err(Failure::Options(
            "initial-cluster-state is \"existing\", but no member is known: list the members in initial-cluster to join \
             the cluster, or remove the option to found one"
                .to_owned(),
        )),
        None if config.is_declared_existing => Err(Failure::Options(
            "ETCD_INITIAL_CLUSTER_STATE is \"existing\", but no member is known: set -peers (ETCD_PEERS) to join the \
             cluster, or remove the option to found one"
                .to_owned(),
        )),
        None => Ok(None),
    }
}

/// Returns how long to listen; `None` with `-force`, on a port chosen by the system, and on an unconfigured host.
pub fn listen_time(config: &MemberConfig) -> Option<Duration> {
    let own = &config.peer.advertised;
    if config.force || own.port == 0 {
        None
    } else if own.is_loopback() {
        // The heartbeat interval stands for a round trip, which is long on a slow machine.
        let time = LISTEN_TIME_LOOPBACK.max(config.heartbeat_interval);
        config.name_chosen.then_some(time)
    } else {
        Some(LISTEN_TIME + config.election_timeout)
    }
}

/// Returns whether this host may join a cluster that it knows only from a call: the cluster has to prove itself, or the
/// options trust every host that reaches the peer port.
pub fn can_authenticate(config: &MemberConfig, access: &PeerAccess) -> bool {
    let is_local =
        matches!(&config.peer.listen, Listen::At(all) if all.iter().all(Address::is_loopback));
    !access.known_secrets().is_empty() || config.peer_open_join || is_local
}
