//! Publishes the status entry `hooks-from`.

use oxetcd_fleet::hook_keys::{HookPrefixes, HookSource, RejectedHook, Rejection, SOURCE_NAME};
use oxetcd_fleet::hook_source::{HOOK_SCHEMA, SiteSource};
use oxetcd_hookfile::schema::directory::HookDirectory;
use oxetcd_hookfile::schema::opt_in::OptIn;

use super::KeyHooks;
use super::loader::{Loader, NOT_APPLIED};
use crate::hook::record::refusal::StoredRefusal;
use crate::hook::service::removal::Remains;
use crate::hook::status::notify::Notify;
use crate::hook::status::{self, hold};

impl KeyHooks {
    /// Publishes the status of loading hooks from keys (`hooks-from`), and logs new problems.
    /// `is_settled` means that the running hooks match the loaded definitions.
    pub(in crate::hook) fn report(&self, notify: &Notify, is_settled: bool, remains: &Remains) {
        // Do not publish if a local hook is itself named `hooks-from`, because that would overwrite
        // the hook's status.
        if HookDirectory::has_file(&self.directory, SOURCE_NAME) {
            if let Some(error) = &self.opt_in_error {
                notify.log(None, error);
            }
            return;
        }
        if self.opt_in == OptIn::default() && self.opt_in_error.is_none() {
            return notify.remove(SOURCE_NAME);
        }

        let before = notify
            .update(SOURCE_NAME, |status| status.hooks_from.take())
            .unwrap_or_default();
        let source = self.to_source(&before, is_settled, remains);
        let origins = self.opt_in.clone().list_origins();
        let labels = Vec::from_iter(origins.flat_map(|origin| origin.list_labels()));

        let known = status::list_source_problems(&before);
        for problem in status::list_source_problems(&source) {
            if !known.contains(&problem) {
                notify.log(Some(SOURCE_NAME), &problem);
            }
        }

        notify.update(SOURCE_NAME, |status| {
            status.key = labels.join(",");
            status.directory = std::path::absolute(&self.directory).ok();
            status.started_at.get_or_insert_with(status::now);
            status.index = match (&self.prefixes.origin, &source.site) {
                (None, Some(site)) => self.site.snapshot.as_ref().map(|_| site.index),
                _ => self.prefixes.snapshot.as_ref().map(|_| source.index),
            };
            if before.site.is_none() && source.site.is_some() {
                status.refused_diff =
                    StoredRefusal::load(&self.site.file).map(|refusal| refusal.diff);
            }
            status.hooks_from = Some(source);
            status.notices.leftovers.clone_from(&remains.paths);
            status.notices.warnings.clone_from(&remains.warnings);
            status.notices.warnings.extend(self.list_site_warnings());

            match self.prefixes.find_outage().or(self.site.find_outage()) {
                Some(cause) => status.block(cause),
                None => status.unblock(),
            }
        });
        hold::report(
            self.prefixes.find_hold().as_ref(),
            SOURCE_NAME,
            &self.prefixes.file,
            notify,
        );
    }

    fn to_source(&self, before: &HookSource, is_settled: bool, remains: &Remains) -> HookSource {
        let to_index = |loader: &Loader, reported: u64| {
            if is_settled {
                loader.index
            } else {
                reported.min(loader.index)
            }
        };
        let site = self.opt_in.site.clone().map(|name| SiteSource {
            name,
            index: to_index(
                &self.site,
                before.site.as_ref().map_or(0, |site| site.index),
            ),
            fault: self.site.find_fault(),
            refused_diff: None,
            running_units: remains.running_units.clone(),
            started_by: remains.started_by.clone(),
        });

        let HookPrefixes { api, prefixes } = self.opt_in.prefixes.clone().unwrap_or_default();
        HookSource {
            schema: HOOK_SCHEMA,
            api,
            prefixes,
            index: to_index(&self.prefixes, before.index),
            fault: self
                .opt_in_error
                .clone()
                .or_else(|| self.prefixes.find_fault()),
            rejected: self.list_rejected(),
            site,
        }
    }

    fn list_rejected(&self) -> Vec<RejectedHook> {
        let mut rejected = self.prefixes.selection.rejected.clone();
        for (name, hook) in &self.prefixes.selection.hooks {
            if self.is_in_site(name) {
                rejected.retain(|known| known.key != hook.source.key);
                rejected.push(RejectedHook {
                    key: hook.source.key.clone(),
                    index: hook.modified,
                    kind: Rejection::Shadowed,
                    reason: format!("the site's service {name} supersedes it, so delete this key"),
                });
            }
        }

        rejected.extend_from_slice(&self.site.selection.rejected);
        rejected
    }

    fn list_site_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for name in self.site.selection.hooks.keys() {
            if HookDirectory::has_file(&self.directory, name) {
                warnings.push(format!(
                    "the site's service {name} supersedes {}; delete that file",
                    self.directory.join(format!("{name}.yaml")).display()
                ));
            }
        }

        for name in &self.site.selection.held {
            warnings.push(format!("the service {name} is kept: {NOT_APPLIED}"));
        }
        warnings
    }
}
