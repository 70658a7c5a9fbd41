//! Detection of a second cluster while a member runs.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::bootstrap::{can_authenticate, listen_time};
use crate::cluster::{Address, Member, MemberSpec, peer_address};
use crate::config::MemberConfig;
use crate::consensus::Handle;
use crate::host::Failure;
use crate::membership::PeerAccess;
use crate::membership::probe::{DryRun, PeerState, dry_run_join, probe};
use crate::transport::http::Failure::Unreachable;
use crate::transport::{DialError, KnownMembers, Local, Purpose, dial, redial_interval};
use crate::util::backoff::Backoff;
use crate::wal::{DataDir, Founding};

/// The time between two checks of a host that responds.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The time between two warnings about the same host.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The timeout for a starting caller to respond as a member.
const START_TIMEOUT: Duration = Duration::from_secs(5);

const PROBE_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), RECHECK_INTERVAL);

/// The checks of one member.
pub(super) struct OtherClusters {
    config: MemberConfig,
    access: PeerAccess,
    handle: Handle,
    known: Arc<KnownMembers>,
    local: Local,
    spec: MemberSpec,
    founding: Option<Founding>,
}

impl OtherClusters {
    /// Starts the checks. The task ends only if this member must stop in favour of another cluster.
    pub(super) fn start(
        config: &MemberConfig,
        access: &PeerAccess,
        handle: &Handle,
        known: &Arc<KnownMembers>,
        directory: &DataDir,
        member: &Member,
    ) -> Result<JoinSet<Failure>, Failure> {
        let spec = member.clone().into();
        let checks = Self {
            config: config.clone(),
            access: access.clone(),
            handle: handle.clone(),
            known: known.clone(),
            local: access.identify(directory, &spec)?,
            spec,
            founding: directory.identity().map(|identity| identity.founding),
        };
        Ok(JoinSet::from_iter([checks.run()]))
    }

    async fn run(self) -> Failure {
        let dialling = async {
            let known = [self.config.peers.clone(), self.list_registered().await].concat();
            let addresses = self.spec.list_others([], &known);
            join_all(addresses.iter().map(|address| self.watch_address(address))).await;
            std::future::pending().await
        };
        tokio::select! {
            failure = dialling => failure,
            Some(failure) = self.watch_callers() => failure,
            Some(failure) = self.watch_rivals() => failure,
        }
    }

    /// Ends a cluster of a static list that nobody has joined, if another listed host has founded one at the same time. The
    /// one with more members stays, or else the one with the lower address.
    async fn watch_rivals(&self) -> Option<Failure> {
        let others = self.spec.list_others([], &self.config.peers);
        let own = peer_address(&self.spec.peer_url).ok()?.to_string();
        let is_unused = || {
            let store = &self.handle.applied().store;
            store.is_forming() && store.members().count() == 1 && !store.is_used()
        };
        while self.founding == Some(Founding::Alone) && is_unused() {
            sleep(RECHECK_INTERVAL).await;
            let states = join_all(others.iter().map(|address| probe(&self.local, address))).await;
            for (address, state) in others.iter().zip(&states) {
                if let PeerState::Member(cluster) = state
                    && Some(*cluster) != self.local.cluster
                    && (address.to_string() < own
                        || states.iter().filter(|other| *other == state).count() > 1)
                    && is_unused()
                {
                    return Some(Failure::Other(format!(
                        "{address} has founded the cluster too: stopping this empty one; the next start joins the other"
                    )));
                }
            }
        }
        None
    }

    /// Lists the token's other hosts for a member that was restored or recovered: they may have been restored too.
    async fn list_registered(&self) -> Vec<Address> {
        if self.founding == Some(Founding::Forced)
            && let Ok(Some(tokens)) = super::tls::token_directory(&self.config)
            && let Ok(others) = tokens.list_others(&self.spec).await
        {
            return others.into_iter().map(|other| other.address).collect();
        }
        Vec::new()
    }

    /// Dials a configured address while no member has it. The call keeps a reinstalled host there from founding a
    /// cluster, also after `removeDelay` has removed its old member.
    async fn watch_address(&self, address: &Address) {
        let is_there = |member: &Member| MemberSpec::from(member.clone()).is_at(address);
        let mut members = self.known.members();
        while members
            .wait_for(|all| !all.iter().any(is_there))
            .await
            .is_ok()
        {
            sleep(self.check_address(address).await).await;
        }
    }

    /// Dials once, warns of another cluster, and returns the time until the next attempt.
    async fn check_address(&self, address: &Address) -> Duration {
        match dial(&self.local, None, address, Purpose::AddressCheck).await {
            Err(DialError::Failed(Unreachable(_)) | DialError::Later(_)) => {
                return redial_interval(address);
            }
            Err(DialError::Refused(_)) => {}
            Ok(_) | Err(_) => return RECHECK_INTERVAL,
        }
        if let PeerState::Member(theirs) = probe(&self.local, address).await
            && let Some(own) = self.local.cluster.filter(|own| *own != theirs)
        {
            warn!(
                "two clusters: this member belongs to {own}, but its peer {address} belongs to {theirs}; keep one, and \
                 run etcdctl recover --join on the hosts of the other"
            );
        }
        WARNING_INTERVAL
    }

    /// Handles calls from another cluster to a member that is alone, as after a reinstall while all others were down.
    async fn watch_callers(&self) -> Option<Failure> {
        let mut callers = self.access.port.foreign_members();
        loop {
            callers.changed().await.ok()?;
            let caller = callers.borrow_and_update().clone()?;
            let is_alone = self.handle.applied().store.members().count() == 1;
            if !is_alone || Some(caller.cluster) == self.local.cluster {
                continue;
            }
            let address = &caller.address;
            if self.may_yield()
                && self.wait_for_state(address, PeerState::Member(caller.cluster)).await
                && let Ok(DryRun::Accepted) = dry_run_join(&self.access, &self.spec, std::slice::from_ref(address)).await
                // A client may have written meanwhile.
                && self.may_yield()
            {
                return Some(Failure::Other(format!(
                    "{caller} expects a member at this address: stopping this empty cluster; the next start joins the other"
                )));
            }
            warn!(
                "two clusters: {caller} expects a member at this address; to give up the data of this host and join it, \
                 run etcdctl recover --join {address}"
            );
            sleep(WARNING_INTERVAL).await;
        }
    }

    /// Returns whether a peer reaches this state in time. A starting member may dial before it responds as one.
    async fn wait_for_state(&self, address: &Address, state: PeerState) -> bool {
        let (mut backoff, deadline) = (PROBE_BACKOFF, Instant::now() + START_TIMEOUT);
        while probe(&self.local, address).await != state {
            if Instant::now() >= deadline {
                return false;
            }
            sleep(backoff.next_delay()).await;
        }
        true
    }

    /// Returns whether the next start would set this cluster aside for the caller's.
    fn may_yield(&self) -> bool {
        let (config, store) = (&self.config, &self.handle.applied().store);
        let is_unused = store.members().count() == 1 && !store.is_used();
        is_unused
            && self.founding == Some(Founding::Alone)
            && listen_time(config).is_some()
            && can_authenticate(config, &self.access)
    }
}
