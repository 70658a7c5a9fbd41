//! Joining or founding a cluster whose hosts share a name in `-peers`. [`rule`] decides; this module resolves and probes.

mod rule;
#[cfg(test)]
mod simulation;

use std::net::IpAddr;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::sleep;
use tracing::info;

use oxetcd_base::cluster::{Address, MemberSpec};
use oxetcd_replication::transport::Local;
use oxetcd_replication::wal::{DataDir, Founding};
use oxetcd_system::config::MemberConfig;
use oxetcd_system::host::Failure;
use oxetcd_system::net::{ConnectError, names};

use super::found::{InitialCluster, found_cluster};
use super::join::{JoinAttempt, join_or_stand_by, try_to_join};
use super::local::{Contacts, Started, get_or_create_id, to_history_limits};
use super::survey::{Verdict, Waiting, can_authenticate, listen_for_members};
use crate::membership::client::{JoinFailure, RetryPolicy, list_reasons};
use crate::membership::probe::{PeerState, probe_with_link};
use crate::membership::{PeerAccess, known_members};
use rule::{Decision, Response, View};

/// Joins the cluster that the name leads to, or founds it with `size` hosts. Waits without a time limit.
///
/// # Errors
///
/// [`Failure`]: the cluster refuses this member, the other hosts could not join it, or the data directory cannot be read
/// or written.
pub(super) async fn found_or_join(
    config: &MemberConfig,
    mut directory: DataDir,
    spec: MemberSpec,
    mut contacts: Contacts,
    size: u64,
) -> Result<Started, Failure> {
    let limits = to_history_limits(config);
    // A host that has recorded members was admitted before, and stopped before it received any data.
    let recorded = known_members(&directory)?.unwrap_or_default();
    if !recorded.is_empty() || config.is_declared_existing {
        return join_or_stand_by(directory, spec, contacts, RetryPolicy::FOREVER, limits).await;
    }

    let access = contacts.access.clone();
    let mut waiting = Waiting::default();
    loop {
        get_or_create_id(&mut directory, &spec.name, Founding::Peers)?;
        let search = Search {
            config,
            access: &access,
            spec: &spec,
            local: access.identify(&directory, &spec)?,
            size,
        };
        let Verdict::Join(peers) = search.run(&mut waiting).await? else {
            break;
        };

        // Ask only once, and then apply the rule again, because a founder may be gone before anybody has joined it.
        access.port.show_view(None);
        contacts.peers = peers;
        let attempt = try_to_join(
            directory,
            spec.clone(),
            contacts.clone(),
            RetryPolicy::ONCE,
            limits,
        );
        match attempt.await? {
            JoinAttempt::Started(started) => return Ok(started),
            JoinAttempt::Failed(back, JoinFailure::Unavailable { reasons, .. }) => {
                directory = *back;
                waiting.report(format!("its admission ({})", list_reasons(&reasons)));
                sleep(RetryPolicy::FOREVER.interval).await;
            }
            JoinAttempt::Failed(_, failure) => return Err(failure.to_string().into()),
        }
    }

    info!(name = %spec.name, "no listed host has a cluster, and this one has the lowest address: founding it");
    // The founder gets an id of its own: this one may have been shown to another cluster.
    directory.retire_member()?;
    let initial = InitialCluster::new(config, Founding::Alone, Some(size));
    let member = found_cluster(directory, spec, initial, limits)?;
    Ok(Started::Member(Box::new(member)))
}

/// The search of a host without data for the other hosts of its name.
struct Search<'a> {
    config: &'a MemberConfig,
    access: &'a PeerAccess,
    spec: &'a MemberSpec,
    local: Local,
    size: u64,
}

impl Search<'_> {
    /// Resolves the name and probes its hosts until the rule has a verdict.
    async fn run(&self, waiting: &mut Waiting) -> Result<Verdict, Failure> {
        self.access.port.join_as(self.local.clone());
        let mut has_listened = false;
        loop {
            let view = self.resolve().await;
            self.access
                .port
                .show_view(view.as_ref().ok().map(View::digest));
            let (decision, responders) = match &view {
                Ok(view) => self.ask(view).await,
                Err(error) => (Decision::Wait(format!("-peers ({error})")), Vec::new()),
            };

            match decision {
                Decision::Join => return Ok(Verdict::Join(responders)),
                Decision::Found if has_listened => {
                    self.check_admission(&responders)?;
                    return Ok(Verdict::Found(responders));
                }
                // Apply the rule again afterwards, because the name may change while this host listens.
                Decision::Found => {
                    if let Some(caller) = listen_for_members(self.config, self.access, None).await?
                    {
                        return Ok(Verdict::Join(vec![caller]));
                    }
                    has_listened = true;
                }
                Decision::Wait(obstacle) => {
                    if let Ok(view) = &view {
                        self.check_own_address(view)?;
                    }
                    has_listened = false;
                    waiting.report(obstacle);
                    waiting.pause().await;
                }
            }
        }
    }

    /// Returns the present addresses of `-peers`. A name that cannot be resolved may hide members, so it is an error.
    async fn resolve(&self) -> Result<View, ConnectError> {
        let own = self.config.peer.advertised.host.parse::<IpAddr>().ok();
        let is_own_family = |address: &Address| {
            address
                .ip
                .zip(own)
                .is_some_and(|(ip, own)| ip.is_ipv4() == own.is_ipv4())
        };

        let mut addresses = Vec::new();
        for peer in &self.config.peers {
            let mut pinned = names::pin_all(peer).await?;
            // Use one family of a name with both, because the hosts may not listen on the other.
            if pinned.iter().any(is_own_family) {
                pinned.retain(is_own_family);
            }
            addresses.extend(pinned);
        }
        Ok(View::new(addresses))
    }

    /// Probes all addresses of `view` at once. Returns the decision, and the addresses in the order in which to join them.
    async fn ask(&self, view: &View) -> (Decision, Vec<Address>) {
        let probes = view
            .addresses()
            .iter()
            .map(async |address| (address.clone(), self.probe(address).await));
        let mut probes = FuturesUnordered::from_iter(probes);
        let mut addresses = view.addresses().to_vec();
        let mut responses = Vec::new();

        while let Some((address, response)) = probes.next().await {
            // One member is enough, so do not wait for the addresses of hosts that are gone.
            let has_cluster = response == Response::HasCluster;
            responses.push((address.clone(), response));
            if has_cluster {
                addresses.sort_by_key(|other| *other != address);
                break;
            }
        }
        (view.decide(&responses, self.size), addresses)
    }

    async fn probe(&self, address: &Address) -> Response {
        if self.spec.is_at(address) {
            return Response::Own;
        }
        match probe_with_link(&self.local, address).await {
            (PeerState::Member(_) | PeerState::Standby, _) => Response::HasCluster,
            (PeerState::Own, _) => Response::Own,
            (PeerState::Unknown(reason), _) => Response::Silent(reason),
            (PeerState::Waiting, None) => Response::Silent("no link".to_owned()),
            (PeerState::Waiting, Some(link)) => Response::Waiting {
                id: link.listener.id,
                view: link.read_view().await,
            },
        }
    }

    /// Refuses to wait for other hosts at an address that they cannot reach.
    fn check_own_address(&self, view: &View) -> Result<(), Failure> {
        let is_remote = |address: &Address| !address.to_numeric().is_loopback();
        if self.config.peer.advertised.is_loopback() && view.addresses().iter().all(is_remote) {
            return Err(Failure::Options(String::from(
                "-peers has other hosts, but this host advertises a loopback address: set -peer-addr and -addr to an \
                 address of this host",
            )));
        }
        Ok(())
    }

    /// Refuses to found a cluster that would serve alone, because the other `hosts` have no proof to join it.
    fn check_admission(&self, hosts: &[Address]) -> Result<(), Failure> {
        let config = self.config;
        let has_entry_for_each = hosts.len() <= config.peers.len();
        if has_entry_for_each
            || can_authenticate(config, self.access)
            || !config.peer_allowed_names.is_empty()
        {
            return Ok(());
        }
        Err(Failure::Options(String::from(
            "the other hosts could not join this one, because being listed in a shared name is no proof. Give every host \
             the same secret in -peer-secret-file; etcdctl secret new makes one. No cluster was founded",
        )))
    }
}
