//! Cleans up after a reboot, by ending the host's drain and releasing the reboot lock.
//! `etcd-reboot-finish.service` runs this cleanup after the boot, or when `etcdctl reboot` is
//! killed.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use oxetcd_fleet::report::Item;
use oxetcd_fleet::rollout::Cause;

use super::daemon::{Daemon, has_drain};
use super::lock::Lock;
use super::pending::{Pending, PendingFile};
use super::plan::{After, Holder, Recovery};
use super::{POLL_INTERVAL, Progress, RebootError, RebootFailure, RebootSession, limit, system};
use crate::announce::describe_follower;
use crate::services::{ServiceReturn, contains_key};

/// The maximum wait for the services to be announced again after a cancelled reboot.
const RETURN_TIMEOUT: Duration = Duration::from_secs(10);

/// Completes the pending reboot. Ends the drain that the reboot began, waits until the host is back
/// in service, and releases the cluster's reboot lock.
///
/// If the host has not rebooted yet, tries to cancel the reboot instead.
pub async fn finish(session: &impl RebootSession) -> Result<(), RebootError> {
    let mut progress = Progress::default();
    let boot = system::read_boot_id().await?;

    loop {
        // `try_open` locks the file. Release the lock after each iteration, so that `etcdctl
        // reboot` is not blocked. This loop can run forever on an unhealthy host.
        let Some(record) = PendingFile::try_open()? else {
            progress.wait_for("etcdctl reboot").await;
            continue;
        };
        let Some(pending) = record.read()? else {
            progress.show("no reboot is pending");
            return Ok(());
        };

        let result = if pending.boot == boot {
            let undone = limit(undo(session, &pending, &boot)).await;
            let reason = "this host to boot; if it is to stay up, run etcdctl reboot --release";
            undone.map(|is_undone| (!is_undone).then(|| reason.to_owned()))
        } else {
            limit(advance(session, &pending)).await
        };
        if matches!(result, Ok(None)) {
            progress.show("released the reboot lock");
            return record.remove();
        }

        drop(record);
        match result {
            Ok(reason) => progress.wait_for(&reason.unwrap_or_default()).await,
            Err(failure) => progress.recover(session, failure).await?,
        }
    }
}

/// Takes the next step in returning the host to service after a reboot. Returns a description of
/// what the host is waiting for, or `None` once the reboot lock is released.
async fn advance(
    session: &impl RebootSession,
    pending: &Pending,
) -> Result<Option<String>, RebootFailure> {
    let client = session.client();
    let this_host = identify(pending);
    let daemon = find_daemon(session, pending)?;

    let mut records = None;
    let mut failure = None;
    let mut services = Vec::new();
    if let Some(daemon) = &daemon {
        // Fetch the host's drains and turns first. The read is linearizable, so if this host is a
        // member, success also shows that it has caught up with the cluster.
        records = Some(daemon.fetch_records().await?);
        failure = daemon.find_failure().await?;
        services = daemon.read_report().await?.items.services;
    }

    // Do not wait for a service that another host has taken over, such as a database's primary.
    let mut expected = pending.services.clone();
    if let Some(records) = &records {
        expected.retain(|key| !contains_key(&records.taken_over, key));
    }

    let progress = |key: &String| ServiceReturn::of(key, &services);
    let mut announced = pending.services.clone();
    announced.retain(|key| {
        matches!(
            progress(key),
            ServiceReturn::Complete | ServiceReturn::Settling
        )
    });
    let settling = announced
        .iter()
        .find(|key| progress(key) == ServiceReturn::Settling);

    let lock = Lock::read(client).await?;
    let facts = After {
        is_held: lock.claim(&this_host).is_held(),
        has_reboot_drain: has_drain(records.as_ref(), Cause::Reboot),
        has_operator_drain: has_drain(records.as_ref(), Cause::Operator),
        failure: failure.as_deref(),
        expected: &expected,
        announced: &announced,
    };

    match facts.decide() {
        Recovery::EndDrain => {
            if let Some(daemon) = &daemon {
                daemon.end_drain().await?;
            }
            Ok(Some(String::from("the end of the drain")))
        }
        Recovery::WaitFor(reason) => Ok(Some(reason)),
        Recovery::Release => {
            if facts.is_held
                && let Some(key) = settling
            {
                return Ok(Some(describe_settling(key, &services)));
            }

            if let Some(daemon) = &daemon {
                // Leave the reboot queue, because the host may have gone down while it was still queued.
                daemon.leave_queue().await?;
            }
            lock.release(client, &this_host).await.map(|()| None)
        }
    }
}

/// Describes what a reboot is still waiting for after the service `key` has been announced again.
fn describe_settling(key: &str, services: &[Item]) -> String {
    let follower = services
        .iter()
        .filter(|service| service.key_or_name() == key)
        .find_map(|service| service.announcer.as_ref()?.waits_for.as_ref());

    match follower {
        // A hook, such as a load balancer's, has yet to apply the announcement.
        Some(follower) => format!(
            "{} to apply the return of {key}",
            describe_follower(follower)
        ),
        None => format!("the stop delay of {key}"),
    }
}

/// Cancels a pending reboot, and releases the reboot lock.
///
/// Returns false and keeps the lock if it is too late to cancel: the host may be shutting down, or
/// has already rebooted and is not yet back in service.
pub(super) async fn undo(
    session: &impl RebootSession,
    pending: &Pending,
    boot: &str,
) -> Result<bool, RebootFailure> {
    if !pending.is_revocable(boot) || system::may_be_stopping().await {
        let lock = Lock::read(session.client()).await?;
        if lock.claim(&identify(pending)).is_held() {
            return Ok(false);
        }
    }

    give_back(session, pending).await?;
    if let Some(daemon) = find_daemon(session, pending)? {
        daemon.leave_queue().await?;
    }
    Ok(true)
}

/// Cleans up after a reboot that did not happen: ends the host's drain, and releases the reboot
/// lock.
pub(super) async fn give_back(
    session: &impl RebootSession,
    pending: &Pending,
) -> Result<(), RebootFailure> {
    if let Some(daemon) = find_daemon(session, pending)? {
        let records = daemon.fetch_records().await?;

        // End the drain even if the host is not drained yet, because the request that starts the
        // drain may still be in flight. After `end_drain`, the cluster rejects that older request
        // as outdated.
        daemon.end_drain().await?;

        // Wait for this host's services to come back before releasing the reboot lock, which lets
        // the next host go down. Skip the wait if an operator's drain keeps them withdrawn.
        let is_returning =
            has_drain(Some(&records), Cause::Reboot) && !has_drain(Some(&records), Cause::Operator);
        let start = Instant::now();
        while is_returning && start.elapsed() < RETURN_TIMEOUT {
            let services = daemon.read_report().await?.items.services;
            let mut progress = pending
                .services
                .iter()
                .map(|key| ServiceReturn::of(key, &services));
            if !progress
                .any(|state| matches!(state, ServiceReturn::Drained | ServiceReturn::Settling))
            {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    let client = session.client();
    Lock::read(client)
        .await?
        .release(client, &identify(pending))
        .await
}

/// Returns a client for the local daemon, or `None` if the host had no daemon when it took the reboot lock.
fn find_daemon(
    session: &impl RebootSession,
    pending: &Pending,
) -> Result<Option<Daemon>, RebootFailure> {
    let missing = || {
        RebootFailure::Unavailable(RebootError::NoDaemon(String::from(
            "etcd does not run on this host",
        )))
    };
    pending
        .has_daemon
        .then(|| Daemon::find(session).ok_or_else(missing))
        .transpose()
}

fn identify(pending: &Pending) -> Holder {
    Holder {
        id: pending.id.clone(),
        name: Some(pending.name.clone()),
        is_worker: false,
    }
}
