//! Compares the host right after a plan with the host after its next boot.
//!
//! A boot clears `/run`, and applies the kept document again. So it can undo a part of the plan. A plan that replaces the
//! kept document, or the host name that it uses, can also leave etcd running now, and keep it from starting later.

use std::fs;
use std::io;
use std::path::Path;

use oxetcd_system::host::systemd::PACKAGED_UNIT;

use super::preview::Preview;
use super::{Comparison, Loss};
use crate::boot_document::BootDocument;
use crate::hook_record;
use crate::merge::HostState;
use crate::origins::{Origin, Origins};
use crate::paths::{self, DOCUMENT, FLANNEL_OPTIONS, HOOK_RECORD, HOSTNAME};
use crate::plan::{Plan, Step, has_package};
use crate::prepare::Outcome;

impl Comparison<'_> {
    /// Lists what the next boot takes from the host in `preview`, which has the plan applied. `changes_etcd` says whether
    /// the plan has changed how etcd starts.
    pub(super) fn compare_with_boot(
        &self,
        preview: &Preview,
        changes_etcd: bool,
    ) -> io::Result<Vec<Loss>> {
        let Some(boot_plan) = self.plan_boot(preview) else {
            return self.judge_refused_boot();
        };

        let undone = self.list_undone(&boot_plan);
        if !undone.is_empty() || !changes_etcd && !self.changes_boot() {
            return Ok(undone);
        }

        let losses = self.compare(preview, |preview| {
            clear_runtime_drop_ins(preview)?;
            preview.apply(&boot_plan)
        })?;
        let at_boot = losses.into_iter().map(Box::new).map(Loss::AtBoot);
        Ok(at_boot.collect())
    }

    /// Returns whether the plan changes the kept document, or the host name that it may use.
    fn changes_boot(&self) -> bool {
        let is_read_at_boot = |step: &Step| {
            matches!(step, Step::Hostname(_)) || step.writes(DOCUMENT) || step.writes(HOSTNAME)
        };
        self.plan.steps.iter().any(is_read_at_boot)
    }

    /// Blames the plan for a boot that refuses its document, if that boot would succeed without the plan.
    fn judge_refused_boot(&self) -> io::Result<Vec<Loss>> {
        // A first document may wait for an address that this host does not have yet.
        let had_document = BootDocument::read(self.root).is_present();
        if had_document && self.plan_boot(&Preview::new(self.root)?).is_some() {
            return Ok(vec![Loss::InvalidBootDocument]);
        }
        Ok(Vec::new())
    }

    /// Lists the files of the plan that the boot would replace, or fail to bring back.
    fn list_undone(&self, boot_plan: &Plan) -> Vec<Loss> {
        // The kept document is meant to give other files when the host's addresses change.
        if self.is_boot_document {
            return Vec::new();
        }

        let read_file = |path: &str| fs::read_to_string(paths::below(self.root, path)).ok();
        let mut losses = Vec::new();
        for step in &self.plan.steps {
            let Step::Write(file) = step else {
                continue;
            };

            match boot_plan.find_write(&file.path) {
                Some(later) if later.content != file.content && !paths::is_record(&file.path) => {
                    losses.push(Loss::Undone(file.path.clone()));
                }
                None if file.path == FLANNEL_OPTIONS && has_package(&read_file) => {
                    losses.push(Loss::FlannelOptions);
                }
                Some(_) | None => {}
            }
        }
        losses
    }

    /// Returns the plan of the boot of the host in `preview`, or `None` if that boot refuses its document.
    fn plan_boot(&self, preview: &Preview) -> Option<Plan> {
        let document = BootDocument::read(preview.root());
        if !document.is_present() {
            return Some(Plan::default());
        }

        let read_file = |path: &str| fs::read_to_string(preview.locate(Path::new(path))).ok();
        let mut host = self.host.clone();
        let written_name = read_file(HOSTNAME).and_then(|text| HostState::parse_line(&text));
        host.hostname = written_name.or(host.hostname);
        host.hooks.recorded = hook_record::parse(&read_file(HOOK_RECORD).unwrap_or_default());
        for name in host.hooks.recorded.keys() {
            if let Some(text) = read_file(&paths::hook(name)) {
                host.hooks.files.insert(name.clone(), Some(text));
            }
        }

        let origins = Origins::new(Origin::Boot, self.origin_record, None);
        let prepared = document.prepare(host, self.boot_addresses, &origins, &read_file)?;
        match prepared.outcome {
            Outcome::Plan(plan) => Some(plan),
            Outcome::Nothing => Some(Plan::default()),
        }
    }
}

/// Removes the drop-ins that etcd has below `/run`, as a boot does.
fn clear_runtime_drop_ins(preview: &Preview) -> io::Result<()> {
    let directory = format!("/run/systemd/system/{PACKAGED_UNIT}.d");
    let entries = fs::read_dir(preview.locate(Path::new(&directory)));
    let names = Vec::from_iter(entries.into_iter().flatten().flatten());

    for name in names.iter().map(fs::DirEntry::file_name) {
        preview.remove(&format!("{directory}/{}", name.to_string_lossy()))?;
    }
    Ok(())
}
