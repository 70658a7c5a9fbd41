//! Finds adopted files and directories that are private on a host but not in the site, or the reverse.

use std::collections::BTreeMap;
use std::path::Path;

use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::report::KeptMode;
use oxetcd_hookfile::schema::file::Hook;

use super::binding;
use super::model::PlanInput;
use super::version::{Fault, SiteVersion};
use crate::{Check, Diagnostic};

/// The permission bits of users who are neither the owner nor in the group.
const OTHERS: u32 = 0o007;

/// Returns a warning for each mode that hosts have kept, unless the compiled site now sets one.
pub fn warn_of_kept_modes(input: &PlanInput<'_>) -> Vec<Diagnostic> {
    let hosts = &input.status.hosts;
    if hosts.values().all(|host| host.kept_modes.is_empty()) {
        return Vec::new();
    }

    let bound = binding::bind(input, &binding::read_stored(input));
    let site = SiteVersion::parse(&input.compiled.keys, &bound, input.status);
    let mut found: BTreeMap<(String, &KeptMode, bool), Vec<&str>> = BTreeMap::new();
    for service in site.services.values() {
        for (name, target) in &service.hosts {
            let Some((host, hook)) = hosts.get(name).zip(service.find_hook(target)) else {
                continue;
            };

            for kept in &host.kept_modes {
                let path = Path::new(&kept.path);
                let default = hook.find_default_mode(path);
                let is_directory =
                    hides_default_file(hook, path) && !is_named_on(&site, name, path);
                if is_directory
                    || default.is_some_and(|default| KeptMode::contradicts(kept.mode, default))
                {
                    let source = service.find_source(&kept.path);
                    let key = source.map_or_else(|| service.hook_key(), |(key, _)| key.clone());
                    let names = found.entry((key, kept, is_directory)).or_default();
                    names.push(name.as_str());
                }
            }
        }
    }

    let warnings = found.into_iter().map(|((key, kept, is_directory), names)| {
        Fault::new(&key, &describe(kept, is_directory, &join_names(names)))
            .with_check(Check::KeptMode)
            .locate(input.compiled)
    });
    warnings
        .filter(|warning| !input.compiled.policy.allows(warning))
        .collect()
}

/// Returns whether `hook` has a file below `directory` that a new host would create world-readable.
fn hides_default_file(hook: &Hook, directory: &Path) -> bool {
    let mut defaults = hook.site.iter().flat_map(|site| &site.default_modes);
    defaults.any(|(dest, mode)| {
        dest != directory && dest.starts_with(directory) && (mode & OTHERS) != 0
    })
}

/// Returns whether any service of `host` has an entry for `path` in its `files`.
fn is_named_on(site: &SiteVersion, host: &str, path: &Path) -> bool {
    site.services.values().any(|service| {
        let hook = service
            .hosts
            .get(host)
            .and_then(|target| service.find_hook(target));
        hook.is_some_and(|hook| hook.find_path_item(path).is_some())
    })
}

fn describe(kept: &KeptMode, is_directory: bool, hosts: &str) -> String {
    let KeptMode { path, mode, owner } = kept;
    let risk = if kept.is_world_readable() && !is_directory {
        "so all users can read its secret"
    } else {
        "but the site would create it readable by all on a new host"
    };

    let kind = if is_directory {
        "directory: true, "
    } else {
        ""
    };
    let private = mode & !OTHERS;
    format!(
        "{path} has mode {mode:04o} on {hosts}, {risk}; add to `files` in service.yaml: {path}: {{{kind}owner: \"{owner}\", mode: \"{private:04o}\"}}"
    )
}
