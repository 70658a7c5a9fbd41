//! Finds the hook files that never run, because a service replaces the local hook of its name.

use std::collections::BTreeMap;

use serde_json::json;

use oxetcd_base::access::site_layout as layout;
use oxetcd_fleet::history::ByteString;
use oxetcd_fleet::site::Assignments;

use super::Check;
use crate::compile::resolve::Resolved;
use crate::diagnostic::Diagnostic;
use crate::service::paths::Content;

/// A hook file that a host gets together with the service of the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HiddenHook {
    /// The name of both the hook and the service that hides it.
    name: String,
    /// The service that has the file.
    owner: String,
    target: String,
    file: String,
    line: usize,
}

pub(crate) fn find(services: &BTreeMap<&str, Resolved<'_>>) -> Vec<HiddenHook> {
    let mut hidden = Vec::new();
    for (name, namesake) in services {
        let dest = to_hook_path(name);

        for (owner, resolved) in services {
            let Some(path) = resolved.service.paths.get(&dest) else {
                continue;
            };
            if matches!(path.content, Content::Absent | Content::Directory) {
                continue;
            }

            let mut targets = resolved.targets.keys();
            if let Some(target) = targets.find(|target| namesake.targets.contains_key(*target)) {
                hidden.push(HiddenHook {
                    name: (*name).to_owned(),
                    owner: (*owner).to_owned(),
                    target: target.clone(),
                    file: path.file.clone(),
                    line: path.line,
                });
            }
        }
    }
    hidden
}

impl HiddenHook {
    /// Returns whether the stored `keys` and `assignments` of `site` already hide this hook on a host.
    pub(crate) fn is_stored(
        &self,
        site: &str,
        keys: &BTreeMap<String, ByteString>,
        assignments: &Assignments,
    ) -> bool {
        let quoted_path = json!(to_hook_path(&self.name)).to_string();
        let owner_hook = keys.get(&layout::hook_key(site, &self.owner));
        let has_file = owner_hook.is_some_and(|hook| hook.to_text().contains(&quoted_path));

        let mut targets = assignments.targets.values();
        let share_host = targets.any(|target| {
            target.services.contains(&self.name) && target.services.contains(&self.owner)
        });
        has_file && share_host
    }

    pub(crate) fn to_diagnostic(&self, is_applied: bool) -> Diagnostic {
        let check = if is_applied {
            Check::AppliedHiddenHook
        } else {
            Check::HiddenHook
        };

        let Self { name, target, .. } = self;
        let message = format!(
            "this hook never runs on {target}, because the service {name} replaces the hook of its name; \
             rename the file, as to {name}-hook.yaml"
        );
        Diagnostic::new(check, &self.file, self.line, message)
    }
}

fn to_hook_path(name: &str) -> String {
    format!("/etc/etcd/hooks.d/{name}.yaml")
}
