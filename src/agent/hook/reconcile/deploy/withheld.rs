//! Keeps a hook's services from being announced until `verify` passes, even if the hook needs
//! several attempts.

use std::io;

use super::apply::{Attempt, Withheld};
use crate::agent::announce::withhold::{self, Selection, Withholding};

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

    /// Allows the hook's services to be announced again, unless they must wait for an unfinished
    /// change.
    pub(crate) fn release_unless_pending(&mut self) {
        // `names` holds the services from the hook's `services` setting. While the command is
        // pending, their files are unverified, so they must get no traffic.
        if !self.record.is_command_pending || self.recovery.withheld.selection.names.is_empty() {
            self.release_services();
        }
    }

    /// After the hook restarts, takes over or releases the file that tells announcers not to
    /// announce the hook's services.
    pub(crate) fn inherit_lease(&mut self) {
        if self.plan.withholds() && self.record.is_command_pending {
            // The change is unfinished, so keep clients away until the files are verified.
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

    /// Stops renewing the file that tells announcers to keep the services withdrawn, but does not
    /// delete it. If the hook restarts before the file expires, the hook can resume renewing it.
    pub(crate) fn abandon_lease(&mut self) {
        if let Some(lease) = self.recovery.withheld.lease.take() {
            lease.abandon();
        }
    }
}
