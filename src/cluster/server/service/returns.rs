//! Detects when a host is back in service after a drain or reboot. Used only below cluster version
//! 6, because the rollout coordinator does this in later versions.
//!
//! The leader infers that a host is back from the host's reports and from the reboot lock, so the
//! host sends no explicit signal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oxetcd_fleet::report::{ANNOUNCED, Item, NOT_RUNNING};
use oxetcd_fleet::rollout::{Cause, Change, to_service_keys};
use oxetcd_lifecycle::membership::reports::Reports;
use oxetcd_replication::consensus::Role;

use super::Service;
use super::reboot_lock::holds_reboot_lock;

const INTERVAL: Duration = Duration::from_millis(250);

/// The maximum wait for a host's services to come back after its reboot lock was released early,
/// for example by an operator. After this time, the host counts as back in service anyway.
const UNLOCKED_WAIT_MAX: Duration = Duration::from_secs(15);

impl Service {
    /// Records the services of drained hosts, and detects when those hosts are back in service.
    /// Acts only while this member is the leader.
    ///
    /// Runs until the cluster reaches version 6, at which the rollout coordinator takes over this
    /// work.
    pub(crate) async fn follow_returns(self: Arc<Self>, reports: Arc<Reports>) {
        let mut unlocked = BTreeMap::new();
        while !self.applied().store.has_coordinator() {
            tokio::time::sleep(INTERVAL).await;

            let store = {
                let applied = self.applied();
                let is_due =
                    applied.raft_status.role == Role::Leader && applied.store.has_shared_queue();
                is_due.then(|| applied.store.clone())
            };
            let earlier = std::mem::take(&mut unlocked);
            let Some(store) = store else {
                continue;
            };
            let Some(records) = store.records().legacy() else {
                continue;
            };

            let mut changes = Vec::new();
            for (host, _) in records.drains.keys() {
                let host = host.clone();
                let services = list_services(&reports, &host, true);
                changes.push(Change::NoteServices { host, services });
            }

            let mut has_gathered = false;
            for (host, absence) in &records.absences {
                let is_reboot = absence.cause == Cause::Reboot;
                if !records.can_return(host) || is_reboot && holds_reboot_lock(&store, host) {
                    continue;
                }

                let since = earlier
                    .get(&absence.revision)
                    .copied()
                    .unwrap_or_else(Instant::now);
                unlocked.insert(absence.revision, since);
                let is_over = absence.is_released
                    || absence.services.is_empty()
                    || is_reboot && since.elapsed() >= UNLOCKED_WAIT_MAX;

                if !is_over && !has_gathered {
                    has_gathered = true;
                    reports.gather().await;
                }
                if is_over || is_back(&reports, host) {
                    changes.push(Change::Return {
                        host: host.clone(),
                        seen: records.revision,
                    });
                }
            }

            for change in &changes {
                // Ignore a failure, because the next round retries the change.
                let _ = self.change_records(change).await;
            }
        }
    }
}

/// Lists the service keys in a host's latest report. Keys whose announcer is not running are
/// included only if `with_stopped` is set.
pub(super) fn list_services(reports: &Reports, host: &str, with_stopped: bool) -> Vec<String> {
    let items = reports.list_services(host).0.into_iter();
    let items = items.filter(|item| with_stopped || item.state != NOT_RUNNING);
    to_service_keys(&[&Vec::from_iter(
        items.map(|item| item.key_or_name().to_owned()),
    )])
}

/// Returns whether the host's report is current, and each running service has been announced long
/// enough for load balancers to pick it up.
fn is_back(reports: &Reports, host: &str) -> bool {
    let (items, is_current) = reports.list_services(host);
    let is_settled =
        |item: &Item| item.state == NOT_RUNNING || item.state == ANNOUNCED && !item.is_settling;
    is_current && items.iter().all(is_settled)
}
