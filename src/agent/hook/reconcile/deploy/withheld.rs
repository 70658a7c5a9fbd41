//! Keeps a hook's services from being announced, across attempts, until `verify` passes.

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

    /// Lets the services be announced again between attempts. Those named in the hook's `services`
    /// stay withheld while the command is pending, so that clients do not reach a service with
    /// unverified files.
    pub(crate) fn release_unless_pending(&mut self) {
        if !self.record.is_command_pending || self.recovery.withheld.selection.names.is_empty() {
            self.release_services();
        }
    }

    /// Takes over or releases the services that the hook's previous process may have left withheld.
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

    /// Drops the lease without releasing it, so that the services stay withheld until the hook's next process takes over.
    pub(crate) fn abandon_lease(&mut self) {
        if let Some(lease) = self.recovery.withheld.lease.take() {
            lease.abandon();
        }
    }
}
