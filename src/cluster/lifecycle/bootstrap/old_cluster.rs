//! Keeps `-force-new-cluster` from splitting a cluster whose other members still have their quorum.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use tokio::task::spawn_blocking;

use oxetcd_base::cluster::quorum::majority;
use oxetcd_base::cluster::{Address, ClusterId, Member, MemberSpec, peer_address};
use oxetcd_replication::consensus::follow_membership;
use oxetcd_replication::transport::Local;
use oxetcd_replication::wal::{DataDir, EntryKind, read_intact_log};
use oxetcd_system::host::Failure;

use crate::membership::PeerAccess;
use crate::membership::members_file::read_members;
use crate::membership::probe::{PeerState, is_listening, probe, throwaway_identity};

/// Checks that the member in `directory` may leave its cluster to found a new one. Changes nothing.
///
/// # Errors
///
/// [`Failure::Options`]: the other members that still run are a majority of the voters.
pub(super) async fn check_lost(
    directory: &DataDir,
    spec: &MemberSpec,
    access: &PeerAccess,
) -> Result<(), Failure> {
    let Some((own_id, cluster)) = directory
        .identity()
        .and_then(|identity| Some((identity.id, identity.cluster?)))
    else {
        return Ok(());
    };
    let members = read_members(directory)?.unwrap_or_default();
    let to_address = |member: &Member| peer_address(&member.peer_url).ok();
    let own = members.iter().find(|member| member.id == own_id);
    let Some(own_address) = own.and_then(to_address) else {
        // The member was removed, so its cluster loses nothing.
        return Ok(());
    };

    let local = throwaway_identity(access, spec)?;
    let others = members.iter().filter(|member| member.id != own_id);
    let checks = others.map(async |member| {
        let address = to_address(member)?;
        let is_running = may_be_member(&local, &address, cluster).await;
        is_running.then(|| (member.id, address.to_string()))
    });
    let running = BTreeMap::from_iter(join_all(checks).await.into_iter().flatten());

    // A learner that is down costs no quorum. Count one that runs, because it may have been promoted since.
    let learners = list_learners(directory);
    let voters = members
        .iter()
        .filter(|member| running.contains_key(&member.id) || !learners.contains(&member.id.get()));
    if running.len() < majority(voters.count()) {
        return Ok(());
    }

    // If the member itself runs too, this directory is a copy, and the cluster stays whole.
    if probe(&local, &own_address).await == PeerState::Member(cluster) {
        return Ok(());
    }
    Err(Failure::Options(format!(
        "-force-new-cluster would split a cluster that has its quorum, because etcd still runs at {}; nothing was changed \
         (start without that option; to give up that cluster, stop etcd there first)",
        Vec::from_iter(running.into_values()).join(", ")
    )))
}

/// Lists the IDs of the learners, as far as the log in `directory` can be read. The start reports any damage later.
fn list_learners(directory: &DataDir) -> Vec<u64> {
    let Ok(Some((snapshot, _, entries))) = read_intact_log(&directory.disk()) else {
        return Vec::new();
    };

    let mut configuration = snapshot.configuration;
    for entry in entries {
        if entry.kind == EntryKind::Membership
            && follow_membership(&mut configuration, entry.data).is_none()
        {
            break;
        }
    }
    configuration.learners
}

/// Returns whether a member of `cluster` runs at `address`.
///
/// A host that listens without identifying itself counts, because a start by hand may lack the service's TLS options.
async fn may_be_member(local: &Local, address: &Address, cluster: ClusterId) -> bool {
    match probe(local, address).await {
        PeerState::Member(found) => found == cluster,
        PeerState::Standby | PeerState::Waiting | PeerState::Own => false,
        PeerState::Unknown(_) => {
            let address = address.clone();
            let listening = spawn_blocking(move || is_listening(&address)).await;
            listening.unwrap_or(false)
        }
    }
}
