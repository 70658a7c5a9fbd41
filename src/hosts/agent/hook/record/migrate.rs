//! Converts the state that earlier releases have left on a host.
//!
//! In the state of releases 0.5.0 and 0.6.0, a site's announcer is one of the hook's files. Later
//! releases up to 0.8.0 have kept it in the digest of an attempt, and in the list of owned paths.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::Value;

use oxetcd_base::access::site_layout::UNIT_DIRECTORY;
use oxetcd_hookfile::schema::announcer::HostLocation;
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::site::find_announcer;
use oxetcd_rollout::host::release::{InputDigests, Ledger};

use super::state_file::RenderRecord;
use crate::hook::plan::state::StatePlan;
use crate::saved_file;

/// The directory of the adapted copy that release 0.6.0 makes. systemd prefers it to the unit itself.
const COPY_DIRECTORY: &str = "/etc/systemd/system.control";

/// The file name prefix of the backups that releases up to 0.2.0 kept beside the rendered files.
const BACKUP_PREFIX: &str = ".etcd-old-";

/// Takes over the announcer that an older release has started, so that it needs no restart.
pub(crate) fn adopt_announcer(record: &mut RenderRecord) {
    let passed = record.parse_hook();
    let Some(started) = &mut record.site.announcer else {
        return;
    };
    let path = Path::new(UNIT_DIRECTORY).join(&started.name);
    if started.host.is_none() {
        started.host = read_location(&path);
    }

    let runs_written_file = record.files.remove(&path).as_ref() == Some(&started.digest);
    if runs_written_file
        && !record.is_command_pending
        && let Some(passed) = passed
        && let Some(announcer) = find_announcer(&passed)
    {
        started.digest = announcer.to_digest();
    }
}

fn read_location(unit: &Path) -> Option<HostLocation> {
    let text = fs::read_to_string(unit).ok()?;
    let find = |start: &str| text.lines().find_map(|line| line.strip_prefix(start));

    let key = find("Environment=ETCD_ANNOUNCE_KEY=")?;
    Some(HostLocation {
        name: key.rsplit('/').next()?.to_owned(),
        address: find("Environment=ETCD_HOST_ADDRESS=")?.to_owned(),
    })
}

/// Removes the adapted copy of `announcer`, and returns whether there was one.
pub(crate) fn remove_copy(announcer: &str) -> bool {
    fs::remove_file(Path::new(COPY_DIRECTORY).join(announcer)).is_ok()
}

/// Adds the announcer to the described `files` of an attempt, so that all releases compute the same digest.
pub(super) fn add_announcer_item(files: &mut Vec<String>, hook: &Hook) {
    if let Some(announcer) = find_announcer(hook) {
        let path = announcer.to_path();
        let item = format!("{} [420, 4294967295, 4294967295]", path.display());
        files.insert(hook.templates.len().min(files.len()), item);
    }
}

/// Takes the announcer out of the `paths` that a service's `file` lists.
pub(super) fn drop_announcer_path<T>(paths: &mut BTreeMap<PathBuf, T>, file: &Path) {
    let start = format!("{UNIT_DIRECTORY}/etcd-announce@");
    let end = format!(
        ".{}.service",
        file.file_stem().unwrap_or_default().display()
    );
    paths.retain(|path, _| {
        let path = path.to_string_lossy();
        !(path.starts_with(&start) && path.ends_with(&end))
    });
}

/// Takes a local hook's present file as the one that last passed, because release 0.9.0 has saved none.
pub(super) fn adopt_hook_file(record: &mut RenderRecord, plan: &StatePlan) {
    let lacks_definition = record.hook.is_none() && record.hook_file.is_none();
    if lacks_definition && plan.hook.source.is_none() && !record.has_never_passed() {
        record.hook_file = Some(plan.hook.text.0.to_string());
    }
}

/// Converts the mark by which release 0.9.0 says that the files may have untried expiring keys.
pub(super) fn convert_unsettled_facts(ledger: &mut Ledger) {
    let passed = ledger.passed.as_ref();
    ledger.has_untried_facts |= passed.is_some_and(|passed| passed.expiring == "unsettled");
}

/// Returns the expiring values that release 0.9.0 has saved in `NAME.release`, in base64, as far as
/// the files in place have them.
pub(super) fn read_facts_of_release(
    plan: &StatePlan,
    record: &RenderRecord,
) -> Option<BTreeMap<String, String>> {
    #[derive(Deserialize)]
    struct Saved {
        digests: InputDigests,
        expiring: BTreeMap<String, String>,
    }

    let passed = record.ledger.passed.as_ref()?;
    let saved: Saved = saved_file::peek(&plan.state.with_extension("release"))?;
    (saved.digests == *passed).then_some(saved.expiring)
}

/// Completes a `stored` origin of a release before 0.9.0. That has not recorded which keys are
/// permanent, so each of them may be.
pub(super) fn add_permanent_keys(stored: &mut Value) {
    if let Value::Object(fields) = stored
        && let Some(keys) = fields.get("keys").cloned()
    {
        fields.entry("permanent").or_insert(keys);
    }
}

/// Lists the backups that release 0.2.0 has left in `directory`, each with the path of its file. That
/// file may no longer be rendered.
pub(super) fn list_backups_in(directory: &Path) -> Vec<(PathBuf, PathBuf)> {
    let mut backups = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let name = name
            .to_str()
            .and_then(|name| name.strip_prefix(BACKUP_PREFIX));
        if let Some(name) = name.filter(|name| !["", ".", ".."].contains(name)) {
            backups.push((entry.path(), directory.join(name)));
        }
    }
    backups
}
