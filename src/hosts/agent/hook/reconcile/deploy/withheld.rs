//! Keeps a hook's services from being announced until `verify` passes, even if the hook needs
//! several attempts.

use std::io;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use oxetcd_fleet::rollout::TurnTerms;

use super::{Applier, ApplyError};
use crate::announce::withhold::{self, Selection};
use crate::services::{list_announced, list_reported, read_complete_report};

/// The longest wait for the announcement of an instance that a turn has left unchanged.
const RETURN_TIMEOUT: Duration = Duration::from_secs(10);

const RETURN_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Applier {
    /// Records which of the services that the hook affects are announced now. After the change, the
    /// hook waits until these services are announced again.
    pub(crate) async fn note_services(&mut self, must_withdraw: bool) -> Result<(), ApplyError> {
        let plan = &self.plan;
        let report = match read_complete_report(&self.client).await {
            Ok(report) => report,
            Err(error) if must_withdraw && error.kind() == io::ErrorKind::NotConnected => {
                return Err(ApplyError::Postponed(format!(
                    "cannot withdraw the services without the etcd of this host ({error}); start it, or set `withdraw: false`"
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
        self.withhold_until_verified(keys);
    }

    /// Withdraws `keys`, and forbids new announcements of the hook's services.
    fn withhold_until_verified(&mut self, keys: Vec<String>) {
        let names = self.plan.list_affected_services().unwrap_or_default();
        if let Err(error) = self.withhold(Selection { keys, names }) {
            self.log(&format!("warning: cannot withhold the services: {error}"));
        }
    }

    /// Allows the hook's services to be announced again. Does nothing if the hook has a `services`
    /// list and a change is unfinished, because services with unverified files must get no traffic.
    pub(crate) fn release_unless_pending(&mut self) {
        if !self.record.is_command_pending || self.lease.selection.names.is_empty() {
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
                sleep(RETURN_POLL_INTERVAL).await;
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
        if self.withholds() && self.record.is_command_pending {
            // The change is unfinished, so keep clients away until the files are verified.
            self.withhold_until_verified(Vec::new());
        } else if self.plan.at_once.is_some() {
            withhold::release(&self.client, &self.plan.name);
        }
    }
}
