//! Keeps a hook's services from being announced until `verify` passes, even if the hook needs
//! several attempts.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use oxetcd_fleet::report::{ANNOUNCED, Item, NOT_RUNNING};
use oxetcd_fleet::rollout::{Group, QueueStatus, TurnTerms};

use super::activate::TrialTerms;
use super::{Applier, ApplyError};
use crate::announce::withhold::{self, Selection, ServiceLease};
use crate::services::{contains_key, list_announced, list_reported, read_complete_report};

/// The longest wait for the announcement of an instance that a turn has left unchanged.
const RETURN_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest wait for balancers to drop the announcements that an interrupted turn has left.
const LEFTOVER_TIMEOUT: Duration = Duration::from_secs(20);

/// The interval, and the timeout, of the question whether a withdrawn instance still has a substitute.
const SUBSTITUTE_INTERVAL: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Applier {
    /// Records which of the services that the hook affects are announced now. After the change, the
    /// hook waits until these services are announced again.
    pub(crate) async fn note_services(&mut self, must_withdraw: bool) -> Result<(), ApplyError> {
        let plan = &self.plan;
        let report = match read_complete_report(&self.client).await {
            Ok(report) => report,
            Err(error) if must_withdraw => {
                return Err(ApplyError::Postponed(format!(
                    "cannot withdraw the services without the report of this host's etcd ({error}); correct that, or set `withdraw: false`"
                )));
            }
            Err(error) => {
                if !plan.named_services().is_empty() {
                    self.log(&format!(
                        "warning: cannot withdraw the services, or wait for their return: {error}"
                    ));
                }
                return Ok(());
            }
        };

        let names = plan.list_affected_services();
        let announcers = &report.items.services;
        let services = &mut self.record.services;
        services.extend(list_reported(&report));
        services.retain(|service| service.is_affected(names.as_deref(), announcers));
        services.sort();
        services.dedup();
        Ok(())
    }

    /// Returns whether the services stay unannounced until `verify` has passed.
    pub(crate) fn withholds(&self) -> bool {
        self.plan.withholds() || self.record.site.has_failed_undo
    }

    pub(crate) fn withhold(&mut self, selection: Selection) -> io::Result<()> {
        self.lease
            .withhold(&self.client, &self.plan.name, selection)
    }

    /// Withdraws the instance if the turn that has just failed is an undo that gets no rollback. A
    /// failed check or reload leaves the undone release running, and that release may look healthy.
    pub(crate) async fn withdraw_after_failed_undo(&mut self, granted: &TurnTerms) {
        if !granted.forbids_rollback || self.is_stopping() {
            return;
        }
        self.record.site.has_failed_undo = true;
        self.mark_pending().await;

        let services = self.record.services.iter();
        let replaceable = services.filter(|service| service.is_among(&granted.replaceable));
        let keys = replaceable.map(|service| service.name.clone()).collect();
        self.withhold_until_verified(Selection::new(keys, Vec::new()));
    }

    /// Forbids new announcements of the hook's services, whose files are outdated after a drain. The
    /// next turn takes that lease over, and ends it once `verify` has passed.
    pub(crate) fn withhold_until_caught_up(&mut self) {
        if !self.plan.named_services().is_empty() && self.lease.selection.names.is_empty() {
            self.withhold_until_verified(self.lease.selection.clone());
        }
    }

    /// Withholds `selection`, and also forbids new announcements of the hook's services.
    fn withhold_until_verified(&mut self, mut selection: Selection) {
        selection.names = self.plan.list_affected_services().unwrap_or_default();
        self.withhold_or_warn(selection);
    }

    fn withhold_or_warn(&mut self, selection: Selection) {
        if let Err(error) = self.withhold(selection) {
            self.log(&format!("warning: cannot withhold the services: {error}"));
        }
    }

    /// Allows the hook's services to be announced again. Does nothing if the hook has a `services`
    /// list and a change is unfinished, because services with unverified files must get no traffic.
    pub(crate) fn release_unless_pending(&mut self) {
        let selection = &self.lease.selection;
        let lasts_until_retry = !selection.names.is_empty() || !selection.leftovers.is_empty();
        if !self.record.is_command_pending || !lasts_until_retry {
            self.lease.release();
        }
    }

    /// Ends a withdrawal that has changed nothing, and waits for the announcements. The failure that is
    /// reported next is then not mistaken for an outage.
    pub(crate) async fn return_unchanged(&mut self) {
        if self.record.is_command_pending {
            return;
        }
        self.lease.release();

        let returning = async {
            while !self.is_ending() {
                let announced = list_announced(&self.client).await;
                let mut services = self.record.services.iter();
                if services.all(|service| announced.contains(service)) {
                    return;
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        // After the timeout, `status` reports the missing instance.
        let _ = timeout(RETURN_TIMEOUT, returning).await;
    }

    /// Takes over the lease file when the hook restarts. That file keeps the hook's services
    /// unannounced.
    ///
    /// Rewrites the file if the services must still wait for an unfinished change. Otherwise
    /// removes any leftover file, if the hook uses `rollout`.
    pub(crate) fn inherit_lease(&mut self) {
        let is_pending = self.record.is_command_pending;
        let selection = Selection {
            leftovers: self.record.withdrawn.iter().cloned().collect(),
            ..Selection::default()
        };

        if is_pending && self.withholds() {
            // The change is unfinished, so keep clients away until the files are verified.
            self.withhold_until_verified(selection);
        } else if is_pending && !selection.leftovers.is_empty() {
            // A service that usually reloads may be announced until its turn restarts it again.
            self.withhold_or_warn(selection);
        } else if self.plan.at_once.is_some() {
            withhold::release(&self.client, &self.plan.name);
        }
    }

    /// Exempts each instance of an interrupted turn from the inherited lease, while the cluster says that
    /// it has no substitute. This runs beside the rollback, which must not wait for the cluster.
    ///
    /// The exemptions end when the result is dropped.
    pub(crate) fn spare_last_instances(&self, group: Group) -> JoinSet<()> {
        let leftovers = self.lease.selection.leftovers.clone();
        let exemptions = self.lease.to_exemptions();
        let client = Arc::clone(&self.client);

        // No rollout has this `probe`, so the member responds at once.
        let outdated = QueueStatus {
            probe: u64::MAX,
            ..QueueStatus::default()
        };

        let mut task = JoinSet::new();
        task.spawn_local(async move {
            while !leftovers.is_empty() && !exemptions.has_lease_ended() {
                let asking = Box::pin(client.watch_turn(Some(&group), &outdated));
                if let Ok(Ok(status)) = timeout(SUBSTITUTE_INTERVAL, asking).await
                    && let Some(terms) = status.terms
                {
                    // A cluster that knows of no turn, as after a restore, has looked for no substitutes.
                    let mut last = leftovers.clone();
                    last.retain(|key| terms.is_granted && !contains_key(&terms.replaceable, key));
                    exemptions.spare(last);
                }
                sleep(SUBSTITUTE_INTERVAL).await;
            }
        });
        task
    }

    /// Waits until balancers have dropped the announcements that an interrupted turn has left.
    ///
    /// A rollback may begin before the cluster has answered, so it withdraws the same keys as that turn.
    /// It must also work in an outage, so an announcer that is cut off is not awaited.
    pub(super) async fn withdraw_leftovers(
        &mut self,
        terms: &TrialTerms,
    ) -> Result<(), ApplyError> {
        let mut selection = self.lease.selection.clone();
        if selection.leftovers.is_empty() {
            return Ok(());
        }
        if terms.is_rollback {
            selection.keys.extend_from_slice(&selection.leftovers);
            self.withhold_until_verified(selection);
        }

        // Do not let a broken daemon prevent the rollback that may repair it.
        let deadline = Instant::now() + LEFTOVER_TIMEOUT;
        while let Ok(report) = read_complete_report(&self.client).await {
            let mut announcers = report.items.services.iter();
            let Some(leaving) = announcers.find(|item| is_leaving(item, &self.lease)) else {
                break;
            };

            if self.is_stopping() {
                return Err(ApplyError::Interrupted);
            }
            if Instant::now() >= deadline {
                let key = leaving.label();
                self.log(&format!("warning: balancers may still list {key}"));
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Spares the announcers that the command starts another wait for their balancers.
    pub(super) fn forget_leftovers(&mut self) {
        let mut selection = self.lease.selection.clone();
        if !selection.leftovers.is_empty() {
            selection.leftovers.clear();
            self.withhold_or_warn(selection);
        }
    }
}

/// Returns whether an announcer has yet to remove a leftover key, or is waiting for balancers to follow.
fn is_leaving(announcer: &Item, lease: &ServiceLease) -> bool {
    let (key, selection) = (announcer.label(), &lease.selection);
    let Some(facts) = &announcer.announcer else {
        return false;
    };
    if !selection.leftovers.contains(&key) || lease.is_spared(&key) {
        return false;
    }

    let is_stuck = facts.waits_for.as_ref().is_some_and(|hook| hook.is_failing);
    match announcer.state.as_str() {
        // An announcer first reads its key when it knows the service's health.
        "starting" => true,
        ANNOUNCED => selection.keys.contains(&key),
        NOT_RUNNING => false,
        _ => announcer.is_settling && !is_stuck,
    }
}
