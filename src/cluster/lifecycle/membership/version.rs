//! Raising the cluster version, and keeping out hosts that do not support it.

use futures_util::future::join_all;
use tracing::{info, warn};

use oxetcd_base::cluster::{ClusterVersion, Member, Refusal, peer_address};
use oxetcd_replication::consensus::{ClusterChange, Handle};
use oxetcd_replication::transport::{Local, Purpose, dial};
use oxetcd_store::{VersionRaise, codec};

use super::Administration;

impl Administration {
    /// Raises the cluster to the highest version that this program supports. Every member is asked now, learners
    /// included: an earlier report would not show that a member has been downgraded since.
    ///
    /// # Errors
    ///
    /// - A refusal of the kind `Conflict`: a member is unreachable or does not support the version.
    /// - [`Refusal::Unavailable`]: there is no leader, or the outcome is unknown.
    pub async fn raise_version(&self) -> Result<(), Refusal> {
        let version = ClusterVersion::LATEST;
        self.catch_up().await?;
        if self.handle.applied().store.version() >= version {
            return Ok(());
        }
        let members: Vec<Member> = self.handle.applied().store.members().cloned().collect();
        let obstacles = members
            .iter()
            .map(|member| find_obstacle(&self.local, member, version));
        let obstacles: Vec<String> = join_all(obstacles).await.into_iter().flatten().collect();
        let refuse = |why: String| {
            Refusal::conflict(format!(
                "the cluster version was not raised to {version}: {why}"
            ))
        };
        if !obstacles.is_empty() {
            return Err(refuse(obstacles.join("; ")));
        }
        let members = members.iter().map(|member| member.id).collect();
        let command = codec::encode_raise(&VersionRaise { version, members });
        let is_recorded = self.handle.find_recordable_author().is_some();
        let written = self
            .handle
            .write_encoded(command.clone())
            .await
            .map_err(|_| {
                let why =
                    "no confirmation; the version may still be raised, and it is safe to try again";
                Refusal::Unavailable(why.to_owned())
            })?;
        written.result.map_err(|error| refuse(error.cause))?;
        info!(%version, "cluster version raised");
        // An older release must recognize the raise to explain why it stops, so only a repetition can carry the author.
        if !is_recorded && let Err(refused) = self.handle.write_encoded(command).await {
            warn!(?refused, "the raise may be missing from the history");
        }
        Ok(())
    }
}

/// Runs `join` if the host responds at its peer URL with its key, and supports the cluster's version.
pub(super) async fn admit_if_supported(
    handle: &Handle,
    local: &Local,
    member: &Member,
    join: impl Future<Output = Result<(), Refusal>>,
) -> Result<(), Refusal> {
    let supported = probe(local, member).await?;
    let version = || handle.applied().store.version();
    if supported >= version() {
        join.await?;
        if supported >= version() {
            return Ok(());
        }
        // A raise was committed just ahead of the admission.
        handle
            .change_cluster(ClusterChange::Remove(member.id))
            .await?;
    }
    let too_old = too_old(member, supported);
    Err(Refusal::conflict(format!(
        "the cluster has version {}, and {too_old}",
        version()
    )))
}

async fn find_obstacle(local: &Local, member: &Member, version: ClusterVersion) -> Option<String> {
    match probe(local, member).await {
        Ok(supported) => (supported < version).then(|| too_old(member, supported)),
        Err(Refusal::NotReached { reason, .. }) => Some(format!(
            "{} is unreachable ({reason}): start or remove it",
            member.name
        )),
        Err(refusal) => Some(refusal.to_string()),
    }
}

/// Asks the host with the member's key for the highest version that it supports.
async fn probe(local: &Local, member: &Member) -> Result<ClusterVersion, Refusal> {
    if member.id == local.id {
        return Ok(ClusterVersion::LATEST);
    }
    let not_reached = |reason| Refusal::NotReached {
        peer_url: member.peer_url.clone(),
        reason,
    };
    let address = peer_address(&member.peer_url).map_err(|error| not_reached(error.to_string()))?;
    let link = dial(
        local,
        Some((member.id, member.key)),
        &address,
        Purpose::AddressCheck,
    )
    .await;
    let link = link.map_err(|error| not_reached(error.to_string()))?;
    link.supported_version()
        .await
        .map_err(|error| not_reached(error.to_string()))
}

fn too_old(member: &Member, supported: ClusterVersion) -> String {
    format!(
        "{} supports only cluster version {supported}: upgrade it",
        member.name
    )
}
