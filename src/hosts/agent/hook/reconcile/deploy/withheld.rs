//! Keeps a hook's services from being announced until `verify` passes, even if the hook needs
//! several attempts.

use std::io;

use super::apply::{Attempt, Withheld};
use crate::announce::withhold::{self, Selection, Withholding};

impl Attempt {
    /// Writes the file that tells this host's announcers not to announce the services in
    /// `selection`. The file is written even if `selection` is empty, because it also tells the
    /// announcers that a rollout turn is running.
    pub(crate) fn withhold(&mut self, selection: Selection) -> io::Result<()> {
        let withheld = &mut self.recovery.withheld;
        match &withheld.lease {
            Some(lease) => lease.change(selection.clone())?,
            None => {
                withheld.lease = Some(Withholding::begin(
                    &self.client,
                    &self.plan.name,
                    selection.clone(),
                )?)
            }
        }

        withheld.selection = selection;
        Ok(())
    }

    pub(crate) fn release_services(&mut self) {
        self.recovery.withheld = Withheld::default();
    }

    /// Allows the hook's services to be announced again. Does nothing if the hook has a `services`
    /// list and a change is unfinished, because services with unverified files must get no traffic.
    pub(crate) fn release_unless_pending(&mut self) {
        if !self.record.is_command_pending || self.recovery.withheld.selection.names.is_empty() {
            self.release_services();
        }
    }

    /// Takes over the lease file when the hook restarts. That file keeps the hook's services
    /// unannounced.
    ///
    /// Rewrites the file if the services must still wait for an unfinished change. Otherwise
    /// removes any leftover file, if the hook uses `rollout`.
    pub(crate) fn inherit_lease(&mut self) {
        if self.plan.withholds() && self.record.is_command_pending {
            // The change is unfinished, so keep clients away until the files are verified.
            let selection = Selection {
                keys: Vec::new(),
                names: self.plan.list_affected_services().unwrap_or_default(),
            };
            if let Err(error) = self.withhold(selection) {
                self.log(&format!("warning: cannot withhold the services: {error}"));
            }
        } else if self.plan.at_once.is_some() {
            withhold::release(&self.client, &self.plan.name);
        }
    }

    /// Stops renewing the lease file, but does not remove it.
    ///
    /// The file keeps the hook's services unannounced until its TTL expires. This gives a restarted
    /// hook time to take over the file.
    pub(crate) fn abandon_lease(&mut self) {
        if let Some(lease) = self.recovery.withheld.lease.take() {
            lease.abandon();
        }
    }
}
