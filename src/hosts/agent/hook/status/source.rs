//! The status of `hooks-from` (which loads hook definitions from keys) and of the hooks that it loads.

use std::path::Path;

use oxetcd_fleet::hook_keys::{HookSource, Rejection};
use oxetcd_fleet::report::Item;
use oxetcd_hookfile::schema::directory::HookDirectory;
use oxetcd_hookfile::schema::opt_in::{is_below, read_opt_in};

use super::{Condition, HookStatus};

/// Lists the problems in loading hooks from keys (`hooks-from`): any general error, such as a
/// failed read, and a message for each rejected hook definition.
pub fn list_source_problems(source: &HookSource) -> Vec<String> {
    let rejections = source
        .rejected
        .iter()
        .map(|hook| format!("{}: {}", source.api.label(&hook.key), hook.explain()));
    list_faults(source).cloned().chain(rejections).collect()
}

fn list_faults(source: &HookSource) -> impl Iterator<Item = &String> {
    let of_site = source.site.as_ref().and_then(|site| site.fault.as_ref());
    source.fault.iter().chain(of_site)
}

impl HookStatus {
    /// Returns whether this status reports a failure to load hook definitions from keys
    /// (`hooks-from`). A definition that a local hook overrides is not a failure.
    pub fn is_failing_source(&self) -> bool {
        self.hooks_from.as_ref().is_some_and(|source| {
            list_faults(source).next().is_some()
                || source
                    .rejected
                    .iter()
                    .any(|hook| hook.kind != Rejection::Shadowed)
        })
    }

    /// Returns whether the hook is paused because its definition in the cluster has changed and the new version is unusable.
    pub fn is_suspended(&self) -> bool {
        self.is_outdated && self.source_obstacle.is_some()
    }

    /// Describes any problem with hook definitions that are stored in keys.
    pub(super) fn describe_source(&self) -> Option<String> {
        if self.is_suspended() {
            let obstacle = self.source_obstacle.as_ref()?;
            return Some(format!(
                "keeps its files until {} is usable ({obstacle})",
                self.source.as_ref()?
            ));
        }

        // List the problems in loading hook definitions from keys. Only the special status entry
        // named `hooks-from` records them.
        let problems = list_source_problems(self.hooks_from.as_ref()?);
        if problems.is_empty() {
            return None;
        }
        Some(problems.join("; "))
    }

    /// Returns whether the hook is still configured in `directory`.
    ///
    /// A local hook must have its file there. If the hook is stored in a key, that key must be
    /// below a prefix listed in the `hooks-from` file.
    pub(super) fn is_configured(&self, directory: &Path, name: &str) -> bool {
        if self.source.is_none() && self.hooks_from.is_none() {
            return HookDirectory::has_file(directory, name);
        }

        match (read_opt_in(directory), &self.source) {
            (Ok(None), _) => false,
            (Ok(Some(opt_in)), Some(label)) => opt_in
                .list_origins()
                .flat_map(|origin| origin.list_labels())
                .any(|prefix| is_below(label, &prefix)),
            (Ok(Some(_)), None) | (Err(_), _) => true,
        }
    }

    /// Builds the host report's entry for `hooks-from`, which loads hook definitions from keys.
    ///
    /// `source` is the result of the last load. `plain` is a generic status entry, used if the
    /// loader is stopped, paused or disconnected.
    pub(super) fn to_source_item(&self, mut source: HookSource, plain: Item) -> Item {
        let condition = self.condition();
        if condition == Condition::NotRunning {
            source.fault = Some(String::from("the hook service is not running"));
            if let Some(site) = &mut source.site {
                site.fault.clone_from(&source.fault);
            }
        }

        let is_active =
            !matches!(condition, Condition::NotRunning | Condition::Held) && !self.is_cut_off;
        if is_active {
            return source.into_item();
        }
        Item {
            hooks_from: Some(source),
            ..plain
        }
    }
}
