//! Raising the cluster version, and keeping out hosts that do not support it.

use futures_util::future::join_all;
use tracing::info;

use oxetcd_base::cluster::{ClusterVersion, Member, Refusal, peer_address};
use oxetcd_replication::consensus::{ClusterChange, Handle};
use oxetcd_replication::transport::http::Failure;
use oxetcd_replication::transport::{DialError, Local, ask_version};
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
        if !obstacles.is_empty() {
            return Err(refuse_raise(version, &obstacles.join("; ")));
        }

        self.commit_raise(version, &members).await?;
        info!(%version, "cluster version raised");
        Ok(())
    }

    /// Commits the entry that raises the cluster to `version`, and waits until it is applied here.
    ///
    /// # Errors
    ///
    /// - A refusal of the kind `Conflict`: the cluster has gained a member that is not among `members`.
    /// - [`Refusal::Unavailable`]: the outcome is unknown.
    pub(crate) async fn commit_raise(
        &self,
        version: ClusterVersion,
        members: &[Member],
    ) -> Result<(), Refusal> {
        let members = members.iter().map(|member| member.id).collect();
        let command = codec::encode_raise(&VersionRaise { version, members });

        let written = self.handle.write_encoded(command).await.map_err(|_| {
            let why =
                "no confirmation; the version may still be raised, and it is safe to try again";
            Refusal::Unavailable(why.to_owned())
        })?;
        match written.result {
            Ok(_) => Ok(()),
            Err(error) => Err(refuse_raise(version, &error.cause)),
        }
    }
}

fn refuse_raise(version: ClusterVersion, why: &str) -> Refusal {
    Refusal::conflict(format!(
        "the cluster version was not raised to {version}: {why}"
    ))
}

/// Runs `join` if the host responds at its peer URL with its key, and supports the cluster's version.
pub(super) async fn admit_if_supported(
    handle: &Handle,
    local: &Local,
    member: &Member,
    join: impl Future<Output = Result<(), Refusal>>,
) -> Result<(), Refusal> {
    let supported = probe(local, member).await.map_err(|error| {
        if matches!(error, DialError::TooOld(_)) {
            Refusal::conflict(error.to_string())
        } else {
            Refusal::NotReached {
                peer_url: member.peer_url.clone(),
                reason: error.to_string(),
            }
        }
    })?;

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
    let lack = describe_lack(member, supported);
    Err(Refusal::conflict(format!(
        "the cluster has version {}, and {lack}",
        version()
    )))
}

async fn find_obstacle(local: &Local, member: &Member, version: ClusterVersion) -> Option<String> {
    match probe(local, member).await {
        Ok(supported) => (supported < version).then(|| describe_lack(member, supported)),
        Err(too_old @ DialError::TooOld(_)) => Some(too_old.to_string()),
        Err(reason) => Some(format!(
            "{} is unreachable ({reason}): start or remove it",
            member.name
        )),
    }
}

/// Asks the host with the member's key for the highest version that it supports.
pub(crate) async fn probe(local: &Local, member: &Member) -> Result<ClusterVersion, DialError> {
    if member.id == local.id {
        return Ok(ClusterVersion::LATEST);
    }
    let address =
        peer_address(&member.peer_url).map_err(|error| Failure::Answer(error.to_string()))?;
    ask_version(local, (member.id, member.key), &address).await
}

fn describe_lack(member: &Member, supported: ClusterVersion) -> String {
    format!(
        "{} supports only cluster version {supported}: upgrade it",
        member.name
    )
}
