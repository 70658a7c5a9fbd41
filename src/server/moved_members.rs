//! Finds members that moved while no leader could record it. If all members get new addresses at once, each knows only
//! the old ones of the others. While there is no leader, a member looks for them at the addresses in its options, and at
//! those that are registered with its discovery token.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::debug;

use crate::bootstrap::TokenDirectory;
use crate::cluster::{Address, Member, MemberSpec};
use crate::config::MemberConfig;
use crate::consensus::Handle;
use crate::host::Failure;
use crate::net::staggered_race;
use crate::transport::{Inbox, Local, Purpose, Report, dial};

/// The time between two searches. Elections usually need less, so that a search is rare.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// The sources of other members' addresses.
pub(super) struct Search {
    local: Local,
    spec: MemberSpec,
    peers: Vec<Address>,
    tokens: Option<TokenDirectory>,
}

impl Search {
    /// The search of the member `local`, called `spec`.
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

    /// Start a task that looks for members whenever there is no leader, and reports where they are.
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
            sleep(SEARCH_INTERVAL).await;
            let members: Vec<Member> = {
                let applied = handle.applied();
                if applied.raft_status.leader.is_some() {
                    continue;
                }
                applied.store.members().cloned().collect()
            };
            let addresses = self.list_addresses().await;
            let asked = staggered_race(&addresses, |address| {
                let (local, members, inbox) = (self.local.clone(), members.clone(), inbox.clone());
                async move {
                    if let Some(report) = identify(&local, &address, &members).await {
                        inbox(report);
                    }
                    // All are asked.
                    Err::<(), ()>(())
                }
            });
            let _ = asked.await;
        }
    }

    async fn list_addresses(&self) -> Vec<Address> {
        let mut addresses = self.peers.clone();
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

/// Ask who answers at `address`; reports it if it is one of `members`.
async fn identify(local: &Local, address: &Address, members: &[Member]) -> Option<Report> {
    let link = dial(local, None, address, Purpose::AddressCheck)
        .await
        .ok()?;
    let found = link.listener;
    let mut members = members.iter();
    members
        .any(|member| (member.id, member.key) == (found.id, found.key))
        .then_some(Report::AddressChanged {
            from: found.id,
            peer_url: found.peer_url,
        })
}
