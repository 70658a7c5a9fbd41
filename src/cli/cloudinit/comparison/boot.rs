//! Compares the host's next boot with and without a plan.
//!
//! etcd's options last only until then. So a plan that replaces the kept document, or the host name that it uses, can
//! leave etcd running now, and keep it from starting later.

use std::fs;
use std::io;
use std::path::Path;

use oxetcd_system::host::systemd::PACKAGED_UNIT;

use super::preview::Preview;
use super::{Comparison, Loss};
use crate::boot_document::BootDocument;
use crate::merge::HostState;
use crate::origins::Origin;
use crate::paths::{self, DOCUMENT, HOSTNAME};
use crate::plan::Step;
use crate::prepare::Outcome;

impl Comparison<'_> {
    /// Returns whether the next boot may differ from the state right after the plan. After a join, it does not.
    pub(super) fn changes_boot(&self) -> bool {
        let is_read_at_boot = |step: &Step| {
            matches!(step, Step::Hostname(_)) || step.writes(DOCUMENT) || step.writes(HOSTNAME)
        };
        !self.is_join && self.plan.steps.iter().any(is_read_at_boot)
    }

    pub(super) fn compare_boots(&self) -> io::Result<Vec<Loss>> {
        let preview = Preview::new(self.root)?;
        if !self.boot(&preview)? {
            return Ok(Vec::new());
        }

        let mut is_accepted = true;
        let losses = self.compare(&preview, |preview| {
            preview.apply(self.plan)?;
            is_accepted = self.boot(preview)?;
            Ok(())
        })?;

        let had_document = BootDocument::read(self.root).is_present();
        match (is_accepted, had_document) {
            (true, _) => Ok(losses),
            (false, true) => Ok(vec![Loss::InvalidBootDocument]),
            // A first document may wait for an address that this host does not have yet.
            (false, false) => Ok(Vec::new()),
        }
    }

    /// Changes `preview` as a boot would. Returns whether that boot accepts its document.
    fn boot(&self, preview: &Preview) -> io::Result<bool> {
        preview.remove(&paths::variables(PACKAGED_UNIT))?;

        let read_file = |path: &str| fs::read_to_string(preview.locate(Path::new(path))).ok();
        let written_name = read_file(HOSTNAME).and_then(|text| HostState::parse_line(&text));
        let host = HostState {
            hostname: written_name.or_else(|| self.host.hostname.clone()),
            ..self.host.clone()
        };
        let mut origins = self.origins.clone();
        origins.current = Origin::Boot;

        let document = BootDocument::read(preview.root());
        if !document.is_present() {
            return Ok(true);
        }
        let Some(prepared) = document.prepare(host, self.boot_addresses, &origins, &read_file)
        else {
            return Ok(false);
        };
        if let Outcome::Plan(plan) = &prepared.outcome {
            preview.apply(plan)?;
        }
        Ok(true)
    }
}
