//! Keeps a hook's services from being announced, across attempts, until `verify` passes.

use std::io;

use super::apply::{Attempt, Withheld};
use crate::agent::announce::withhold::{self, Selection, Withholding};

impl Attempt {
    /// Replaces the withheld services. Even an empty selection tells announcers that a turn is running.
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

    /// Ends the lease between two attempts, unless it protects clients from files that have not passed.
    pub(crate) fn release_unless_pending(&mut self) {
        if !self.record.is_command_pending || self.recovery.withheld.selection.names.is_empty() {
            self.release_services();
        }
    }

    /// Continues or ends the lease that the previous process of this hook may have left.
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

    /// Leaves the lease to the next process of this hook.
    pub(crate) fn abandon_lease(&mut self) {
        if let Some(lease) = self.recovery.withheld.lease.take() {
            lease.abandon();
        }
    }
}
