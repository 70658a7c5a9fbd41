//! Keeps a hook's services from being announced until `verify` passes, even if the hook needs
//! several attempts.

use std::io;

use super::apply::{Attempt, Withheld};
use crate::agent::announce::withhold::{self, Selection, Withholding};

impl Attempt {
    /// Sets which services must not be announced. Even an empty selection has an effect: it tells
    /// announcers that a turn is running.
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

    /// Lets the services be announced again between attempts. Does nothing if services named in the
    /// hook's `services` setting are withheld and the command has yet to succeed, so that clients
    /// do not reach a service with unverified files.
    pub(crate) fn release_unless_pending(&mut self) {
        if !self.record.is_command_pending || self.recovery.withheld.selection.names.is_empty() {
            self.release_services();
        }
    }

    /// Handles the lease with which the hook's previous process may have kept services from being
    /// announced. Keeps them unannounced if the hook's command is still pending, and otherwise
    /// releases the lease.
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

    /// Leaves behind the lease file that keeps the services from being announced. They then stay
    /// unannounced until the hook's next process takes over.
    pub(crate) fn abandon_lease(&mut self) {
        if let Some(lease) = self.recovery.withheld.lease.take() {
            lease.abandon();
        }
    }
}
