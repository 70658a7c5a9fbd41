//! Withdraws the services of a retired hook, and waits until their followers have confirmed that.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use oxetcd_fleet::report::{Item, NOT_RUNNING};

use super::{Retirement, list_services};
use crate::announce::withhold::Selection;
use crate::hook::install::deploy::ApplyError;
use crate::services::{is_named, may_be_announced, read_complete_report};

/// The maximum wait for a withdrawal. It exceeds the time for which a silent follower delays one.
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(120);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Retirement {
    /// Withdraws the services of `units`, and waits for their followers. The services stay withdrawn
    /// until the retirement is dropped.
    pub(in crate::hook) async fn withdraw(&mut self, units: &[String]) -> Result<(), ApplyError> {
        let names = list_services(units);
        let applier = &mut self.applier;

        // Without a daemon, rely on the announcer, which waits for its followers when it stops.
        if names.is_empty() || applier.client.local_daemon().existing_socket().is_none() {
            return Ok(());
        }

        let failed = |error| ApplyError::Postponed(format!("cannot withdraw the service: {error}"));
        let deadline = Instant::now() + WITHDRAWAL_TIMEOUT;
        while !applier.is_ending() {
            let report = read_complete_report(&applier.client)
                .await
                .map_err(failed)?;
            let mut announcers = report.items.services;
            announcers.retain(|item| can_withdraw(item, &names));

            let keys = announcers.iter().map(Item::label).collect();
            let selection = Selection::new(keys, names.clone());
            if selection != applier.lease.selection {
                applier.withhold(selection).map_err(failed)?;
            }

            announcers.retain(|item| may_be_announced(item) || item.is_settling);
            if announcers.is_empty() {
                return Ok(());
            }
            let is_overdue = Instant::now() >= deadline;
            if let Some(fault) = announcers
                .iter()
                .find_map(|item| find_fault(item, is_overdue))
            {
                return Err(ApplyError::Postponed(fault));
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(ApplyError::Interrupted)
    }
}

fn can_withdraw(announcer: &Item, names: &[String]) -> bool {
    let is_selected = names.iter().any(|name| is_named(announcer, name));
    announcer.state != NOT_RUNNING && is_selected
}

/// Returns why it is useless to keep waiting for an unfinished withdrawal.
fn find_fault(announcer: &Item, is_overdue: bool) -> Option<String> {
    let key = announcer.label();
    match &announcer.announcer.as_ref()?.waits_for {
        Some(follower) if follower.is_failing || is_overdue => Some(format!(
            "the hook {} on {} has not dropped {key}; repair that hook, or take the service out of it",
            follower.hook, follower.host
        )),
        None if is_overdue => Some(format!(
            "the announcer of {key} has not withdrawn it; see its log"
        )),
        Some(_) | None => None,
    }
}
