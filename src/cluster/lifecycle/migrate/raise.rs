//! The raise of the cluster version during a migration.
//!
//! Unlike an operator's raise, it does not wait for every member. No client is served before it, so the operator could
//! not use `etcdctl` to remove a member that is gone for good. A member that is down migrates when it returns.

use std::io::ErrorKind;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use oxetcd_base::cluster::Member;
use oxetcd_base::cluster::quorum::majority;
use oxetcd_base::util::backoff::Backoff;
use oxetcd_replication::consensus::authorship::{AUTHOR, find_author_or_member};
use oxetcd_replication::transport::DialError;
use oxetcd_replication::transport::http::Failure;
use oxetcd_system::host::log_limit::RepeatFilter;
use oxetcd_system::host::systemd;
use oxetcd_system::net::tls::Connector;

use super::{TARGET, describe, report};
use crate::membership::Administration;
use crate::membership::status::{StatusError, request_status};
use crate::membership::version::probe;

/// The interval at which the member checks whether it has applied a raise, which any member may have proposed.
const APPLIED_INTERVAL: Duration = Duration::from_millis(20);

/// The pauses between attempts.
const ATTEMPT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// The reason why the version cannot be raised yet.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    /// A running member is too old, and would stop at the raise.
    #[error(transparent)]
    TooOld(DialError),
    /// The voters lack a majority without these members.
    #[error(
        "waiting for {} (start {} with this release)",
        .0.join(", "),
        if .0.len() == 1 { "it" } else { "them" }
    )]
    Absent(Vec<String>),
    #[error("waiting for a leader")]
    NoLeader,
    /// This member has joined without data, so it could not offer a way back.
    #[error("waiting for the other members to raise it (run etcdctl cluster-version raise there)")]
    NoCopy,
    /// This running member serves at the old version, and has no copy to go back to.
    #[error(
        "{0} serves with release 0.9.0 (run etcdctl cluster-version raise there, or upgrade it)"
    )]
    Serving(String),
}

/// Returns once this member has applied the raise. Proposes it as soon as nothing stands in the way.
pub(super) async fn run(administration: &Administration, pages: &Connector, has_copy: bool) {
    let applied = async {
        while administration.handle.applied().is_migrating() {
            sleep(APPLIED_INTERVAL).await;
        }
    };
    let proposed = async {
        let mut backoff = ATTEMPT_BACKOFF;
        let mut reported = RepeatFilter::default();
        while let Err(obstacle) = attempt(administration, pages, has_copy).await {
            let state = obstacle.to_string();
            if reported.is_new(&state) {
                report(&state);
            } else {
                // Show it again, because any other log line replaces the status of a starting service.
                systemd::status(&describe(&state));
            }
            sleep(backoff.next_delay()).await;
        }
    };

    tokio::select! {
        biased;
        () = applied => {}
        () = proposed => {}
    }
}

async fn attempt(
    administration: &Administration,
    pages: &Connector,
    has_copy: bool,
) -> Result<(), Obstacle> {
    let handle = &administration.handle;
    let members: Vec<Member> = handle.applied().store.members().cloned().collect();
    let running = check_members(administration, &members).await?;

    // Catch up first, because the version may have been raised while this member was down.
    handle.barrier().await.map_err(|_| Obstacle::NoLeader)?;
    if !handle.applied().is_migrating() {
        return Ok(());
    }
    if !has_copy {
        return Err(Obstacle::NoCopy);
    }
    for member in running {
        if member.id != administration.local.id {
            check_not_serving(pages, member).await?;
        }
    }

    // Name this member as the author, because the history lists only entries that have one.
    let raising = administration.commit_raise(TARGET, &members);
    let raised = AUTHOR.scope(find_author_or_member(), raising).await;
    raised.map_err(|_| Obstacle::NoLeader)
}

/// Checks that a majority of the voters supports the target version, and that no running member is too old. Returns the
/// running members.
async fn check_members<'a>(
    administration: &Administration,
    members: &'a [Member],
) -> Result<Vec<&'a Member>, Obstacle> {
    let probes = members
        .iter()
        .map(|member| probe(&administration.local, member));
    let results = join_all(probes).await;

    let applied = administration.handle.applied();
    let mut running = Vec::new();
    let mut absent = Vec::new();
    for (member, result) in members.iter().zip(results) {
        match result {
            Err(too_old @ DialError::TooOld(_)) => return Err(Obstacle::TooOld(too_old)),
            Err(_) if applied.is_voter(member.id) => absent.push(member.name.clone()),
            Err(_) => {}
            Ok(_) => running.push(member),
        }
    }

    let voters = applied.configuration.voters.len();
    if voters < majority(voters) + absent.len() {
        absent.sort();
        return Err(Obstacle::Absent(absent));
    }
    Ok(running)
}

/// Checks that a running member waits for the raise too. Only 0.9.0 supports the target version and serves below it.
async fn check_not_serving(pages: &Connector, member: &Member) -> Result<(), Obstacle> {
    match request_status(pages, &member.peer_url).await {
        Ok(status) if status.version.starts_with("0.9.") => {
            Err(Obstacle::Serving(member.name.clone()))
        }
        Err(StatusError::Request(Failure::Unreachable(error)))
            if error.kind() == ErrorKind::TimedOut =>
        {
            Err(Obstacle::Absent(vec![member.name.clone()]))
        }
        // Ignore other errors, because a lasting one, such as a refused certificate, would keep the cluster down for good.
        Ok(_) | Err(_) => Ok(()),
    }
}
