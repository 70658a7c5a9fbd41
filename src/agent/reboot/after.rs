//! The end of a reboot: after the boot, or after `etcdctl reboot` was killed.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::daemon::{Daemon, has_drain};
use super::lock::Lock;
use super::pending::{Pending, PendingFile};
use super::plan::{After, Holder, Recovery};
use super::withdrawal::contains_key;
use super::{POLL_INTERVAL, Progress, RebootError, RebootFailure, RebootSession, limit, system};
use crate::agent::announce::describe_follower;
use crate::agent::services::ServiceReturn;
use crate::fleet::report::Item;
use crate::fleet::rollout::Cause;

/// The longest wait for the services after a reboot was called off.
const RETURN_TIMEOUT: Duration = Duration::from_secs(10);

/// Ends the drain and releases the lock of the pending reboot, as soon as that is safe.
pub(crate) async fn finish(session: &impl RebootSession) -> Result<(), RebootError> {
    let mut progress = Progress::default();
    let boot = system::read_boot_id().await?;
    loop {
        // The record is unlocked between the rounds, so that a host that does not recover can reboot again.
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

/// Takes the steps after a boot. Returns the reason if the lock is still needed.
async fn advance(
    session: &impl RebootSession,
    pending: &Pending,
) -> Result<Option<String>, RebootFailure> {
    let (client, own) = (session.client(), identify(pending));
    let daemon = find_daemon(session, pending)?;
    let (mut records, mut failure, mut services) = (None, None, Vec::new());
    if let Some(daemon) = &daemon {
        // This read also shows that a member has caught up.
        records = daemon.fetch_records().await?;
        failure = daemon.find_failure().await?;
        services = daemon.read_report().await?.items.services;
    }

    // Do not expect a role back that has moved to another host, such as a database's primary.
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
        is_held: lock.claim(&own).is_held(),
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
            if let Some(key) = settling.filter(|_| facts.is_held) {
                return Ok(Some(describe_settling(key, &services)));
            }
            if let Some(daemon) = &daemon {
                // The host may have gone down while it waited for room.
                daemon.leave_queue().await?;
            }
            lock.release(client, &own).await.map(|()| None)
        }
    }
}

/// Describes what the return of a service waits for.
fn describe_settling(key: &str, services: &[Item]) -> String {
    let follower = services
        .iter()
        .filter(|service| service.key_or_name() == key)
        .find_map(|service| service.announcer.as_ref()?.waits_for.as_ref());

    match follower {
        Some(follower) => format!(
            "{} to apply the return of {key}",
            describe_follower(follower)
        ),
        None => format!("the stop delay of {key}"),
    }
}

/// Gives the lock back, unless it is held for a host that may be going down or has yet to recover. Returns whether it did.
pub(super) async fn undo(
    session: &impl RebootSession,
    pending: &Pending,
    boot: &str,
) -> Result<bool, RebootFailure> {
    if !pending.is_revocable(boot) || system::is_stopping().await {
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

/// Ends the drain and releases the lock of a reboot that did not take place.
pub(super) async fn give_back(
    session: &impl RebootSession,
    pending: &Pending,
) -> Result<(), RebootFailure> {
    if let Some(daemon) = find_daemon(session, pending)?
        && let Some(records) = daemon.fetch_records().await?
    {
        // Also without a drain, so that a delayed request for one fails.
        daemon.end_drain().await?;
        // The next host may go out as soon as the lock is free.
        let is_returning =
            has_drain(Some(&records), Cause::Reboot) && !has_drain(Some(&records), Cause::Operator);
        let start = Instant::now();
        while is_returning && start.elapsed() < RETURN_TIMEOUT {
            let services = daemon.read_report().await?.items.services;
            let mut progress = pending
                .services
                .iter()
                .map(|key| ServiceReturn::of(key, &services));
            if !progress.any(|one| matches!(one, ServiceReturn::Drained | ServiceReturn::Settling))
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

/// Returns the daemon, if the host had one when it took the lock.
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
