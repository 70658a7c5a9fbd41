//! Finds adopted files that are private on a host but not in the site, or the reverse.

use std::collections::BTreeMap;
use std::path::Path;

use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::report::KeptMode;

use super::binding;
use super::model::PlanInput;
use super::version::{Fault, SiteVersion};
use crate::{Check, Diagnostic};

/// Returns a warning for each mode that hosts have kept, unless the compiled site now sets one.
pub fn warn_of_kept_modes(input: &PlanInput<'_>) -> Vec<Diagnostic> {
    let hosts = &input.status.hosts;
    if hosts.values().all(|host| host.kept_modes.is_empty()) {
        return Vec::new();
    }

    let bound = binding::bind(input, &binding::read_stored(input));
    let site = SiteVersion::parse(&input.compiled.keys, &bound, input.status);
    let mut found: BTreeMap<(String, &KeptMode), Vec<&str>> = BTreeMap::new();
    for service in site.services.values() {
        for (name, target) in &service.hosts {
            let Some((host, hook)) = hosts.get(name).zip(service.find_hook(target)) else {
                continue;
            };

            for kept in &host.kept_modes {
                let default = hook.find_default_mode(Path::new(&kept.path));
                if default.is_some_and(|default| KeptMode::contradicts(kept.mode, default)) {
                    let source = service.find_source(&kept.path);
                    let key = source.map_or_else(|| service.hook_key(), |(key, _)| key.clone());
                    let names = found.entry((key, kept)).or_default();
                    names.push(name.as_str());
                }
            }
        }
    }

    let warnings = found.into_iter().map(|((key, kept), names)| {
        Fault::new(&key, &describe(kept, &join_names(names)))
            .with_check(Check::KeptMode)
            .locate(input.compiled)
    });
    warnings
        .filter(|warning| !input.compiled.policy.allows(warning))
        .collect()
}

fn describe(kept: &KeptMode, hosts: &str) -> String {
    let KeptMode { path, mode, owner } = kept;
    let risk = if kept.is_world_readable() {
        "so all users can read its secret"
    } else {
        "but the site would create it readable by all on a new host"
    };

    let private = mode & !0o007;
    format!(
        "{path} has mode {mode:04o} on {hosts}, {risk}; add to `files` in service.yaml: {path}: {{owner: \"{owner}\", mode: \"{private:04o}\"}}"
    )
}
