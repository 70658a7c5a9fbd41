//! Keeps a hook's services from being announced until `verify` passes, even if the hook needs
//! several attempts.

use std::io;

use super::apply::{Attempt, Withheld};
use crate::agent::announce::withhold::{self, Selection, Withholding};

impl Attempt {
    /// Tells this host's announcers, through a lease file, which services they must not announce.
    /// Writes the file even if `selection` is empty, because announcers also learn from it that a
    /// rollout turn is running.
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

    /// Allows announcers to announce the services that the hook withdrew for a change.
    ///
    /// Does nothing if the services are named in the hook's `services` setting, and the hook's
    /// command is still pending. This keeps clients away from a service whose files are unverified.
    pub(crate) fn release_unless_pending(&mut self) {
        if !self.record.is_command_pending || self.recovery.withheld.selection.names.is_empty() {
            self.release_services();
        }
    }

    /// Takes over or releases any lease file that the hook left behind before it restarted. The
    /// file tells announcers not to announce the hook's services.
    ///
    /// Takes the lease over if the hook's command is still pending, and the hook is configured to
    /// withdraw its services during a change. This keeps clients away from a service whose files
    /// are unverified.
    pub(crate) fn inherit_lease(&mut self) {
        if self.plan.withholds() && self.record.is_command_pending {
            let selection = Selection {
                keys: Vec::new(),
                names: self.plan.named_services().to_vec(),
            };
            if let Err(error) = self.withhold(selection) {
                self.log(&format!("warning: cannot withhold the services: {error}"));
            }
        } else if self.plan.at_once.is_some() {
            withhold::release(&self.client, &self.plan.name);
        }
    }

    /// Stops renewing the lease file that keeps the services unannounced, but does not delete it.
    /// After a restart, the hook can take the lease over if it has not expired.
    pub(crate) fn abandon_lease(&mut self) {
        if let Some(lease) = self.recovery.withheld.lease.take() {
            lease.abandon();
        }
    }
}
