//! Detects peers that belong to a different cluster, as can happen after a reinstall or restore,
//! and reports them in the log and in the metrics.
//!
//! If this member is alone and holds no client data yet, it may also give up its cluster, so
//! that the host can join the other one.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::warn;

use oxetcd_base::cluster::{Address, ClusterId, Member, MemberId, MemberSpec, peer_address};
use oxetcd_base::util::backoff::Backoff;
use oxetcd_lifecycle::bootstrap::{can_authenticate, listen_time};
use oxetcd_lifecycle::membership::PeerAccess;
use oxetcd_lifecycle::membership::probe::{DryRun, PeerState, dry_run_join, probe};
use oxetcd_replication::consensus::Handle;
use oxetcd_replication::transport::http::Failure::Unreachable;
use oxetcd_replication::transport::{
    DialError, KnownMembers, Local, Purpose, dial, redial_interval,
};
use oxetcd_replication::wal::{DataDir, Founding};
use oxetcd_system::config::MemberConfig;
use oxetcd_system::host::Failure;
use oxetcd_system::net::names;

use crate::http::ServerMetrics;

/// The interval between probes of a reachable peer, to learn which cluster it belongs to.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The interval at which to repeat the warning that a peer belongs to a different cluster.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The maximum time to wait for a starting peer to report itself as a member.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// The time in which one of two founders normally gives up its unused cluster.
const YIELD_TIME: Duration = Duration::from_secs(5);

const PROBE_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), RECHECK_INTERVAL);

/// A member's decision to give up its cluster.
pub(super) struct Surrender {
    pub(super) reason: String,
    /// The admitted members whose hosts have joined another cluster instead.
    pub(super) departed: Vec<MemberId>,
}

/// A member's background checks for peers that belong to a different cluster.
pub(super) struct OtherClusters {
    config: MemberConfig,
    access: PeerAccess,
    handle: Handle,
    known: Arc<KnownMembers>,
    local: Local,
    spec: MemberSpec,
    founding: Option<Founding>,
    metrics: Arc<ServerMetrics>,
}

impl OtherClusters {
    /// Spawns a task that checks whether peers belong to a different cluster. The task ends only if
    /// this host must join that cluster, and returns the reason.
    pub(super) fn start(
        config: &MemberConfig,
        access: &PeerAccess,
        handle: &Handle,
        known: &Arc<KnownMembers>,
        directory: &DataDir,
        member: &Member,
        metrics: &Arc<ServerMetrics>,
    ) -> Result<JoinSet<Surrender>, Failure> {
        let spec = member.clone().into();
        let checks = Self {
            config: config.clone(),
            access: access.clone(),
            handle: handle.clone(),
            known: known.clone(),
            local: access.identify(directory, &spec)?,
            spec,
            founding: directory.identity().map(|identity| identity.founding),
            metrics: metrics.clone(),
        };
        Ok(JoinSet::from_iter([checks.run()]))
    }

    async fn run(self) -> Surrender {
        tokio::select! {
            never = self.watch_peers() => match never {},
            Some(reason) = self.watch_callers() => Surrender { reason, departed: Vec::new() },
            Some(surrender) = self.watch_rivals() => surrender,
        }
    }

    /// Runs [`Self::watch_address`] for each host that the configured peers stand for at the time.
    async fn watch_peers(&self) -> Infallible {
        let known = [self.config.peers.clone(), self.list_registered().await].concat();
        let known = self.spec.list_others([], &known);
        let mut hosts = names::resolve(&known).await;

        loop {
            let others = self.spec.list_others([], &hosts);
            let dialling = async {
                join_all(others.iter().map(|address| self.watch_address(address))).await;
                std::future::pending().await
            };
            hosts = tokio::select! {
                never = dialling => never,
                changed = wait_for_other_hosts(&known, &hosts) => changed,
            };
        }
    }

    /// Detects that this member and a configured peer have each founded a cluster, although they
    /// should share one.
    ///
    /// Returns the reason if this host must join the peer's cluster.
    async fn watch_rivals(&self) -> Option<Surrender> {
        let others = self.spec.list_others([], &self.config.peers);
        let own_address = peer_address(&self.spec.peer_url).ok()?.to_string();

        while self.is_unused_founder() {
            sleep(RECHECK_INTERVAL).await;
            // List the members first, because a probe says nothing about a host that is admitted after it.
            let admitted = Vec::from_iter(self.handle.applied().store.members().cloned());
            let states = join_all(others.iter().map(|address| probe(&self.local, address))).await;
            let is_foreign = |state: &PeerState| matches!(state, PeerState::Member(cluster) if Some(*cluster) != self.local.cluster);
            let has_departed = |member: &&Member| {
                let spec = MemberSpec::from((*member).clone());
                let mut responses = others.iter().zip(&states);
                responses.any(|(address, state)| spec.is_at(address) && is_foreign(state))
            };
            let departed =
                Vec::from_iter(admitted.iter().filter(has_departed).map(|member| member.id));

            for (address, state) in others.iter().zip(&states) {
                // The cluster with more members survives. In a tie, the lower address wins.
                let has_lower_address = || address.to_string() < own_address;
                let has_more_members = || states.iter().filter(|other| *other == state).count() > 1;
                if is_foreign(state)
                    && (has_lower_address() || has_more_members())
                    && self.is_lone_founder(&departed)
                {
                    let reason = format!("{address} has founded the cluster too");
                    return Some(Surrender { reason, departed });
                }
            }
        }
        None
    }

    /// Returns whether this member has founded a cluster that has never served.
    fn is_unused_founder(&self) -> bool {
        let store = &self.handle.applied().store;
        self.founding == Some(Founding::Alone) && store.is_forming() && !store.is_used()
    }

    /// Returns whether this member has founded a cluster that no other initial member has joined,
    /// and that can therefore be abandoned without loss.
    ///
    /// A host asks all founders to admit it, but joins only one. So the `departed` members do not count.
    fn is_lone_founder(&self, departed: &[MemberId]) -> bool {
        let store = &self.handle.applied().store;
        let present = store
            .members()
            .filter(|member| !departed.contains(&member.id));
        self.is_unused_founder() && present.count() == 1
    }

    /// After a restore or recovery, lists the other hosts that are registered for discovery. They
    /// might have been restored too, into separate clusters.
    ///
    /// Returns an empty list if this member was neither restored nor recovered.
    async fn list_registered(&self) -> Vec<Address> {
        if self.founding == Some(Founding::Forced)
            && let Ok(Some(tokens)) = super::tls::token_directory(&self.config)
            && let Ok(others) = tokens.list_others(&self.spec).await
        {
            return others.into_iter().map(|other| other.address).collect();
        }
        Vec::new()
    }

    /// Keeps dialing a configured peer address for as long as it belongs to no member.
    ///
    /// A former member might have been reinstalled at that address. The connection tells it that
    /// this cluster exists, so that it joins instead of founding a new one.
    async fn watch_address(&self, address: &Address) {
        let is_there = |member: &Member| MemberSpec::from(member.clone()).is_at(address);
        let mut members = self.known.members();
        while members
            .wait_for(|members| !members.iter().any(is_there))
            .await
            .is_ok()
        {
            sleep(self.check_address(address).await).await;
        }
    }

    /// Dials `address` once, and warns if it belongs to another cluster. Returns the delay before the next attempt.
    async fn check_address(&self, address: &Address) -> Duration {
        match dial(&self.local, None, address, Purpose::AddressCheck).await {
            Err(DialError::Failed(Unreachable(_)) | DialError::Later(_)) => {
                return redial_interval(address);
            }
            Err(DialError::Refused(_)) => {}
            Ok(_) | Err(_) => return RECHECK_INTERVAL,
        }

        if let PeerState::Member(theirs) = probe(&self.local, address).await
            && let Some(ours) = self.local.cluster
            && ours != theirs
        {
            // Warn only of a lasting split, because an unused cluster is given up without an operator.
            sleep(YIELD_TIME).await;
            if probe(&self.local, address).await != PeerState::Member(theirs) {
                return RECHECK_INTERVAL;
            }

            warn!(
                "two clusters: this member belongs to {ours}, but its peer {} belongs to {theirs}; keep one, and \
                 run etcdctl recover --join on the hosts of the other",
                address.to_numeric()
            );
            self.follow_foreign_peer(address, theirs).await;
            return Duration::ZERO;
        }
        WARNING_INTERVAL
    }

    /// Shows a peer in the metrics for as long as it belongs to the cluster `theirs`. Returns when that ends, or when
    /// the next warning is due.
    async fn follow_foreign_peer(&self, address: &Address, theirs: ClusterId) {
        let next_warning = Instant::now() + WARNING_INTERVAL;
        while Instant::now() < next_warning {
            let is_foreign = probe(&self.local, address).await == PeerState::Member(theirs);
            self.metrics
                .foreign_peers
                .record(&address.to_numeric(), is_foreign);
            if !is_foreign {
                return;
            }
            sleep(RECHECK_INTERVAL).await;
        }
    }

    /// Watches for connections from another cluster that expects a member at this address. They
    /// arrive if a reinstalled member has founded a new cluster while all its peers were down.
    ///
    /// Returns the reason if this host should join the other cluster. It does so only while
    /// this cluster has one member. A larger cluster reports the caller if it was founded from a shared name, which may
    /// have omitted the caller's cluster.
    async fn watch_callers(&self) -> Option<String> {
        let mut callers = self.access.port.foreign_members();
        loop {
            callers.changed().await.ok()?;
            let caller = callers.borrow_and_update().clone()?;
            let is_alone = self.handle.applied().store.members().count() == 1;
            let may_be_second = is_alone || self.config.has_shared_name();
            if !may_be_second || Some(caller.cluster) == self.local.cluster {
                continue;
            }

            let address = &caller.address;
            // Joining the other cluster discards this member's data. Check `may_yield` twice,
            // because a client might write a key while this member waits for the peer's responses.
            if self.may_yield()
                && self
                    .wait_for_state(address, PeerState::Member(caller.cluster))
                    .await
                && let Ok(DryRun::Accepted) =
                    dry_run_join(&self.access, &self.spec, std::slice::from_ref(address)).await
                && self.may_yield()
            {
                return Some(format!("{caller} expects a member at this address"));
            }

            // Leave a listed peer to `watch_rivals`, which needs no operator.
            let mut listed = self.config.peers.iter();
            if self.is_lone_founder(&[]) && listed.any(|peer| peer.is_same_endpoint(address)) {
                sleep(RECHECK_INTERVAL).await;
                continue;
            }

            warn!(
                "two clusters: {caller} expects a member at this address; to give up the data of this host and join it, \
                 run etcdctl recover --join {address}"
            );
            let following = async {
                let state = PeerState::Member(caller.cluster);
                if self.wait_for_state(address, state).await {
                    self.follow_foreign_peer(address, caller.cluster).await;
                }
            };
            tokio::join!(following, sleep(WARNING_INTERVAL));
        }
    }

    /// Polls the peer until it reports `state`. Returns false if that takes longer than
    /// `START_TIMEOUT`.
    ///
    /// Called after the peer has connected to this host. One poll is not enough, because the peer
    /// may still be starting, and not yet report itself as a member.
    async fn wait_for_state(&self, address: &Address, state: PeerState) -> bool {
        let mut backoff = PROBE_BACKOFF;
        let deadline = Instant::now() + START_TIMEOUT;

        while probe(&self.local, address).await != state {
            if Instant::now() >= deadline {
                return false;
            }
            sleep(backoff.next_delay()).await;
        }
        true
    }

    /// Returns whether this member is allowed to abandon its cluster and join another.
    ///
    /// The member must have founded its cluster alone, and that cluster must still be unused. The
    /// member must also be able to authenticate the other cluster, or be configured to trust any
    /// peer.
    fn may_yield(&self) -> bool {
        let config = &self.config;
        let store = &self.handle.applied().store;
        // Abandoning this cluster loses nothing if it has no other member and no client data.
        let is_unused = store.members().count() == 1 && !store.is_used();
        // Stay in this cluster if `listen_time` is `None`, as with `-force`. Such a member is
        // configured not to look for an existing cluster.
        is_unused
            && self.founding == Some(Founding::Alone)
            && listen_time(config).is_some()
            && can_authenticate(config, &self.access)
    }
}

/// Waits until `peers` stands for other hosts than `known`, and returns them.
async fn wait_for_other_hosts(peers: &[Address], known: &[Address]) -> Vec<Address> {
    if !peers.iter().any(Address::is_name) {
        return std::future::pending().await;
    }

    loop {
        sleep(RECHECK_INTERVAL).await;
        let hosts = names::resolve(peers).await;
        if hosts != known {
            return hosts;
        }
    }
}
