//! Finds the names in a hook's `services` that match nothing on this host.
//!
//! Such a name is probably misspelled, so it is unknown which service the command restarts. The hook
//! then tells the cluster that a turn may affect any service of the host. Otherwise a typo would
//! switch off the rule that keeps the last healthy instance up.

use std::collections::BTreeSet;

use jiff::Timestamp;

use super::plan::StatePlan;
use crate::agent::services::{is_incomplete, warn_of_unknown_names};
use crate::client::Client;
use crate::client::report::read_own_report;

/// The result of comparing a hook's `services` with the units and announcers of this host.
#[derive(Default)]
pub(super) struct ServiceNames {
    /// The names that have matched once. They stay valid while a turn stops their announcers.
    matched: BTreeSet<String>,
    /// A warning for each name that matches nothing.
    pub(super) warnings: Vec<String>,
}

impl ServiceNames {
    /// Compares the names that have not matched yet. Returns whether the warnings have changed.
    pub(super) async fn check(&mut self, plan: &StatePlan, client: &Client) -> bool {
        let mut names = plan.list_expected_services();
        names.retain(|name| !self.matched.contains(name));

        let mut warnings = Vec::new();
        if !names.is_empty() {
            // Keep the last result while the announcers are unknown. A host without any has no
            // instance to protect.
            let Ok(report) = read_own_report(client).await else {
                return false;
            };
            let announcers = &report.items.services;
            if announcers.is_empty() || is_incomplete(&report, Timestamp::now()) {
                return false;
            }

            for name in names {
                let found = warn_of_unknown_names(std::slice::from_ref(&name), announcers).await;
                if found.is_empty() {
                    self.matched.insert(name);
                }
                warnings.extend(found);
            }
        }

        let has_changed = warnings != self.warnings;
        self.warnings = warnings;
        has_changed
    }
}
