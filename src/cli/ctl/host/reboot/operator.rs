//! `etcdctl reboot --status`, `--release` and `--max`.

use serde_json::json;

use oxetcd_agent::reboot::{
    Daemon, Holder, Lock, describe_wait, read_machine_id, without_conflict,
};
use oxetcd_base::util::escape::escape_controls;
use oxetcd_client::{Fault, RecordError};
use oxetcd_fleet::rollout::Cause;
use oxetcd_system::host::stderr;

use crate::Exit;
use crate::frame::session::Session;
use crate::frame::terminal::table;

pub(super) async fn print_status(session: &Session) -> Result<(), Exit> {
    let Lock {
        semaphore, holders, ..
    } = without_conflict(async || Lock::read(&session.client).await).await?;
    let (available, max) = (semaphore.available(), semaphore.max);
    let mut text = format!("Available: {available}\nMax: {max}\n");
    let row = |holder: &Holder| {
        [
            holder.name.as_deref().unwrap_or("-").to_owned(),
            holder.id.clone(),
        ]
    };
    if !holders.is_empty() {
        text += "\n";
        text += &table::aligned(
            ["HOST", "MACHINE ID"],
            &Vec::from_iter(holders.iter().map(row)),
        );
        text += "\nOn a holder, systemctl status etcd-reboot-finish says what it waits for. etcdctl reboot --release HOST frees its slot.\n";
    }

    let waiting = list_waiting(session).await;
    if !waiting.is_empty() {
        text += "\n";
    }
    for (host, reason) in &waiting {
        text += &escape_controls(&format!("{host} waits: {reason}"));
        text += "\n";
    }

    let holders = holders
        .iter()
        .map(|holder| json!({"host": holder.name, "machineId": holder.id}));
    let mut json = json!({"available": available, "max": max, "holders": Vec::from_iter(holders)});
    if !waiting.is_empty() {
        json["waiting"] = waiting
            .iter()
            .map(|(host, reason)| json!({"host": host, "reason": reason}))
            .collect();
    }
    session.output.print_report(&text, &json)
}

/// Lists the hosts whose reboots are queued, each with the cause of its wait.
async fn list_waiting(session: &Session) -> Vec<(String, String)> {
    let reboots = match session.client.fetch_rollouts().await {
        Ok(overview) => overview.reboots,
        // Still show the lock, which needs fewer rights and exists on servers without a queue.
        Err(error) => {
            if error.fault() == Fault::Unavailable {
                stderr::line(format_args!(
                    "warning: cannot list the waiting reboots: {error}"
                ));
            }
            return Vec::new();
        }
    };

    reboots
        .into_iter()
        .filter_map(|reboot| {
            Some((
                reboot.host,
                describe_wait(&reboot.waits_for?, reboot.blocker.as_ref()),
            ))
        })
        .collect()
}

pub(super) async fn set_max(session: &Session, max: u16) -> Result<(), Exit> {
    let client = &session.client;
    without_conflict(async || Lock::read(client).await?.set_max(client, max.into()).await).await?;
    print_status(session).await
}

/// Releases the lock of a host, and ends the drain of its reboot. A repetition does what is left of the two.
pub(super) async fn release(session: &Session, host: &str) -> Result<(), Exit> {
    let client = &session.client;
    let released = without_conflict(async || {
        let lock = Lock::read(client).await?;
        let mut holders = lock.holders.iter();
        let found = holders
            .find(|holder| holder.id == host || holder.label() == host)
            .cloned();
        if let Some(holder) = &found {
            lock.release(client, holder).await?;
        }
        Ok(found)
    })
    .await?;
    let name = released.as_ref().map_or(host, Holder::label);
    if released.is_none() {
        let drains = match client.fetch_rollouts().await {
            Err(error) if error.is_unsupported() => Vec::new(),
            fetched => fetched?.drains,
        };
        if !(drains.iter()).any(|drain| drain.host == name && drain.cause == Cause::Reboot) {
            return Err(Exit::refused(format!(
                "{host:?} does not hold the reboot lock; see etcdctl reboot --status"
            )));
        }
    }
    // A holder without a name is locksmith, which does not drain.
    if released.as_ref().is_none_or(|holder| holder.name.is_some()) {
        let is_own = read_machine_id()
            .is_ok_and(|id| released.as_ref().is_some_and(|holder| holder.id == id));
        end_drain(session, name, is_own).await?;
    }
    print_status(session).await
}

/// Ends the drain of a reboot, if there is one; only root could see that. Others may end that of their own host.
async fn end_drain(session: &Session, name: &str, is_own: bool) -> Result<(), Exit> {
    let why = match (session.client.set_drain(Some(name), Cause::Reboot, None)).await {
        Ok(()) | Err(RecordError::Unsupported(_)) => return Ok(()),
        Err(RecordError::Refused(why) | RecordError::Unauthorized(why)) => why,
        Err(error) => return Err(error.into()),
    };
    if let Some(daemon) = Daemon::find(session).filter(|_| is_own)
        && daemon.end_drain().await.is_ok()
    {
        return Ok(());
    }
    stderr::line(escape_controls(&format!(
        "warning: cannot end the drain of {name} ({why}): that host does so once it runs, or root on a member repeats this"
    )));
    Ok(())
}
