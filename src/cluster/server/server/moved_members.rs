//! Finds members whose address changed while there was no leader to record the new address.
//!
//! If all members change addresses at once, each knows only the others' old addresses. A member
//! without a leader therefore probes its configured peers, and the addresses registered with its
//! discovery token.

use std::time::Duration;

use tokio::task::JoinSet;
use tracing::debug;

use oxetcd_base::cluster::{Address, Member, MemberSpec};
use oxetcd_base::util::tick::wait_for_tick;
use oxetcd_lifecycle::bootstrap::TokenDirectory;
use oxetcd_replication::consensus::Handle;
use oxetcd_replication::transport::{Inbox, Local, Purpose, Report, dial};
use oxetcd_system::config::MemberConfig;
use oxetcd_system::host::Failure;
use oxetcd_system::net::{names, staggered_race};

/// The interval between searches for members whose address has changed. Searches run only while
/// there is no leader. The interval is long enough for a normal election to finish.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// A background search for members whose addresses have changed. It runs while there is no leader.
pub(super) struct Search {
    local: Local,
    spec: MemberSpec,
    peers: Vec<Address>,
    tokens: Option<TokenDirectory>,
}

impl Search {
    /// Prepares the search for members whose addresses have changed. `local` and `spec` identify
    /// this member to its peers.
    ///
    /// # Errors
    ///
    /// [`Failure::Options`]: a CA file for the discovery service cannot be read.
    pub(super) fn new(
        config: &MemberConfig,
        local: &Local,
        spec: MemberSpec,
    ) -> Result<Self, Failure> {
        Ok(Self {
            local: local.clone(),
            spec,
            peers: config.peers.clone(),
            tokens: super::tls::token_directory(config)?,
        })
    }

    /// Starts a task that searches for members whose addresses have changed. The task searches only
    /// while there is no leader, and reports the addresses that it finds to `inbox`.
    pub(super) fn start(self, handle: &Handle, inbox: &Inbox) -> JoinSet<()> {
        let mut searching = JoinSet::new();
        searching.spawn(self.run(handle.clone(), inbox.clone()));
        searching
    }

    async fn run(self, handle: Handle, inbox: Inbox) {
        if self.peers.is_empty() && self.tokens.is_none() {
            return;
        }

        loop {
            wait_for_tick(SEARCH_INTERVAL).await;
            let members: Vec<Member> = {
                let applied = handle.applied();
                if applied.raft_status.leader.is_some() {
                    continue;
                }
                applied.store.members().cloned().collect()
            };

            let addresses = self.list_addresses().await;
            let probes = staggered_race(&addresses, |address| {
                let local = self.local.clone();
                let members = members.clone();
                let inbox = inbox.clone();
                async move {
                    if let Some(report) = identify(&local, &address, &members).await {
                        inbox(report);
                    }
                    // Return an error so that every address is probed: `staggered_race` stops at the first success.
                    Err::<(), ()>(())
                }
            });
            let _ = probes.await;
        }
    }

    async fn list_addresses(&self) -> Vec<Address> {
        let mut addresses = names::resolve(&self.peers).await;
        if let Some(tokens) = &self.tokens {
            match tokens.list_others(&self.spec).await {
                Ok(others) => addresses.extend(others.into_iter().map(|other| other.address)),
                Err(error) => debug!(%error, "registered members unknown"),
            }
        }
        addresses.retain(|address| !self.spec.is_at(address));
        addresses
    }
}

/// Dials `address`. If the host there is one of `members`, returns a `Report::AddressChanged` for
/// that member.
async fn identify(local: &Local, address: &Address, members: &[Member]) -> Option<Report> {
    let link = dial(local, None, address, Purpose::AddressCheck)
        .await
        .ok()?;

    let found = link.listener;
    let is_member = members
        .iter()
        .any(|member| member.id == found.id && member.key == found.key);
    if !is_member {
        return None;
    }

    Some(Report::AddressChanged {
        from: found.id,
        peer_url: found.peer_url,
    })
}
