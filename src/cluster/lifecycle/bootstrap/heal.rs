//! A member whose data is damaged: it comes back as a new identity under its name and receives everything from the
//! others, if they keep the quorum without it. Otherwise it stops, and says what is intact.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use oxetcd_base::cluster::{Address, JoinAnswer, Member, MemberSpec, Refusal, RefusalKind};
use oxetcd_replication::transport::Local;
use oxetcd_replication::wal::DataDir;
use oxetcd_store::HistoryLimits;
use oxetcd_system::host::Failure;

use super::force_new_cluster::read_intact_store;
use super::local::{Contacts, PreparedMember, PreparedStandby, Started};
use crate::membership::client::{Applicant, JoinFailure, RetryPolicy, join};
use crate::membership::known_members;

/// The time limit for admitting a successor at startup: other members may be starting as well.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(15);

/// The time between two rounds through the members.
const INTERVAL: Duration = Duration::from_millis(300);

/// A failure to replace a damaged member.
#[derive(Debug, thiserror::Error)]
enum ReplaceError {
    /// It is the only member.
    #[error(
        "It is the only member of its cluster. Either restore a backup (etcdctl snapshot restore) to an empty data \
         directory, or start once with -force-new-cluster to go on with what is intact"
    )]
    Alone,
    /// Neither its data nor the options name another member.
    #[error(
        "It is not known whether its cluster has other members. If it does, start with -peers set to one of them: this \
         member then receives the data from them. If it does not, either restore a backup (etcdctl snapshot \
         restore) to an empty data directory, or start once with -force-new-cluster to go on with what is intact"
    )]
    Unknown,
    /// There is one other member, with this name.
    #[error(
        "{0} is the only other member, and cannot replace this one alone. If {0} is intact, start it once \
         with -force-new-cluster, and then this one with an empty data directory and -peers set to the peer \
         address of {0}. Otherwise start this one once with -force-new-cluster to go on with what is intact"
    )]
    OneOther(String),
    /// The others have no quorum without it, or none of them answers; the last reasons.
    #[error(
        "The other members cannot replace it now ({0}). Either start the others and then this member \
         again, which then receives the data from them, or, if they are lost, start it once with \
         -force-new-cluster to go on with what is intact"
    )]
    NotReplaced(String),
}

/// Replace the member of `directory` by a new identity, because of this damage. Try for this time; a member that was
/// running has no limit, because it stopped only after the others had a quorum without it.
///
/// # Errors
///
/// - [`Failure::Directory`]: the others have no quorum without it, or a process with its key runs.
/// - [`Failure`]: the data directory cannot be read or written.
pub async fn heal(
    mut directory: DataDir,
    (damage, time_limit): (&str, Duration),
    spec: MemberSpec,
    contacts: &Contacts,
    limits: HistoryLimits,
) -> Result<Started, Failure> {
    let others = match known_members(&directory)? {
        Some(others) => Some(others),
        None => read_other_members(&directory, limits),
    };
    let peers = spec.list_others(others.iter().flatten(), &contacts.peers);
    // Of two voters none can be replaced without the other, and a member without others has nobody to ask.
    let successor = directory.successor().map(|successor| successor.cluster);
    let cluster = directory.identity().and_then(|identity| identity.cluster);
    let obstacle = match others.as_deref() {
        _ if successor.or(cluster).is_none() => Some(ReplaceError::Alone),
        Some([]) => Some(ReplaceError::Alone),
        Some([other]) => Some(ReplaceError::OneOther(other.name.clone())),
        _ if peers.is_empty() => Some(ReplaceError::Unknown),
        Some(_) | None => None,
    };
    if let Some(obstacle) = obstacle {
        return Err(explain(&directory, damage, &obstacle, limits));
    }
    if directory.successor().is_none() {
        directory.name_successor(damage)?;
    }
    warn!("ALARM: {damage}");
    info!(
        name = spec.name,
        "the member is replaced by a new identity, which receives the data from the others"
    );
    let applicant = applicant(&directory, &spec, contacts, others.unwrap_or_default())?;
    let answer = match ask(&applicant, &peers, contacts, time_limit).await {
        Ok(answer) => answer,
        Err(failure) => match failure.refusal().map(Refusal::kind) {
            // It was removed while it was down.
            Some(RefusalKind::Full) => {
                return stand_by(directory, spec, &failure, contacts, limits);
            }
            Some(RefusalKind::Conflict) => {
                return Err(Failure::Directory(format!("{damage}. {failure}")));
            }
            _ => {
                let obstacle = ReplaceError::NotReplaced(failure.to_string());
                return Err(explain(&directory, damage, &obstacle, limits));
            }
        },
    };
    if let Some(aside) = directory.install_successor()? {
        info!(path = %aside.display(), "files of the damaged member set aside");
    }
    let member = PreparedMember::admitted(directory, spec, answer, limits)?;
    Ok(Started::Member(Box::new(member)))
}

/// The other members by what is intact of the member's store; none if that cannot be read.
fn read_other_members(directory: &DataDir, limits: HistoryLimits) -> Option<Vec<Member>> {
    let (store, _) = read_intact_store(&directory.disk(), limits).ok()??;
    let own = directory.identity().map(|identity| identity.id);
    let own = own.or(directory
        .successor()
        .map(|successor| successor.succession.old));
    let members = store.members().filter(|member| Some(member.id) != own);
    Some(members.cloned().collect())
}

/// The successor, as it asks for the place of the member.
fn applicant(
    directory: &DataDir,
    spec: &MemberSpec,
    contacts: &Contacts,
    known: Vec<Member>,
) -> Result<Applicant, Failure> {
    let successor = directory.successor().ok_or("no successor is named")?;
    Ok(Applicant {
        local: Local {
            cluster: Some(successor.cluster),
            id: successor.id,
            key: successor.credentials.key.clone(),
            admissions: successor.credentials.admissions.clone(),
            name: spec.name.clone(),
            peer_url: spec.peer_url.clone(),
            tls: contacts.access.port.tls().clone(),
        },
        client_url: spec.client_url.clone(),
        succession: Some(successor.succession),
        known,
    })
}

async fn ask(
    applicant: &Applicant,
    peers: &[Address],
    contacts: &Contacts,
    time_limit: Duration,
) -> Result<JoinAnswer, JoinFailure> {
    let started = Instant::now();
    loop {
        match join(&contacts.access, peers, applicant, RetryPolicy::ONCE).await {
            Err(failure) if is_temporary(&failure) && started.elapsed() < time_limit => {
                sleep(INTERVAL).await;
            }
            decided => return decided,
        }
    }
}

/// Whether asking again may help. The old member counts as alive for a moment.
fn is_temporary(failure: &JoinFailure) -> bool {
    let kind = failure.refusal().map(Refusal::kind);
    kind.is_none_or(|kind| kind == RefusalKind::Conflict)
}

fn stand_by(
    mut directory: DataDir,
    spec: MemberSpec,
    failure: &JoinFailure,
    contacts: &Contacts,
    limits: HistoryLimits,
) -> Result<Started, Failure> {
    let Some(Refusal::Full(list)) = failure.refusal() else {
        return Err(failure.to_string().into());
    };
    directory.install_successor()?;
    let standby = PreparedStandby::new(directory, spec, *list.clone(), contacts.clone(), limits)?;
    Ok(Started::Standby(Box::new(standby)))
}

/// Builds the exit message: the damage, what is intact, and what to do.
fn explain(
    directory: &DataDir,
    damage: &str,
    obstacle: &ReplaceError,
    limits: HistoryLimits,
) -> Failure {
    let intact = match read_intact_store(&directory.disk(), limits) {
        Ok(Some((store, recovered))) => {
            let last = recovered.entries.last().map(|entry| entry.index);
            format!(
                "Intact are the {} keys as of entry {}",
                store.client_keys(),
                last.unwrap_or(recovered.snapshot.index)
            )
        }
        Ok(None) => "No snapshot can be read, so nothing is certain to be intact".to_owned(),
        Err(error) => format!("What is intact cannot be read: {error}"),
    };
    Failure::Directory(format!("{damage}. {intact}. {obstacle}"))
}
