//! Finds the hook files that no process runs. They have no status that could say so.

use std::path::Path;

use oxetcd_fleet::hook_keys::SOURCE_NAME;
use oxetcd_hookfile::schema::directory::HookDirectory;
use oxetcd_hookfile::schema::opt_in::OPT_IN_FILE;

use super::Statuses;

/// Returns a warning for each hook in `directory` that has never started, or that cannot start.
/// `start` is the command that would run the hooks.
pub fn list_unstarted(directory: &Path, hooks: &Statuses, start: &str) -> Vec<String> {
    let describe = |name: &str, file: &str| {
        let path = directory.join(file);
        format!(
            "hook {name}: {} exists, but nothing runs it; use {start}",
            path.display()
        )
    };

    let files = HookDirectory::open(directory).map_err(|error| error.summarize());
    let read = |name: &str| match &files {
        Ok(files) => files.read(name).map_err(|error| error.summarize()),
        Err(cause) => Err(cause.clone()),
    };

    let mut warnings = Vec::new();
    for name in HookDirectory::list_names(directory).unwrap_or_default() {
        let status = hooks.get(&name);
        if status.is_some_and(|status| status.process.is_some()) {
            continue;
        }

        match read(&name) {
            Err(cause) => warnings.push(format!("hook {name}: cannot start: {cause}")),
            Ok(_) if status.is_none() => warnings.push(describe(&name, &format!("{name}.yaml"))),
            Ok(_) => {}
        }
    }

    if directory.join(OPT_IN_FILE).exists() && !hooks.contains_key(SOURCE_NAME) {
        warnings.push(describe(SOURCE_NAME, OPT_IN_FILE));
    }
    warnings
}
