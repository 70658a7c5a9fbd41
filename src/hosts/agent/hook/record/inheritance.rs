//! Carries over the state that a renamed hook has saved under its old name.

use std::fs;

use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::steps::has_new_start_command;

use super::claim::to_lock_path;
use super::error::StateError;
use super::lock_file;
use super::state_file::{RecordFile, RenderRecord};
use crate::hook::plan::state::StatePlan;
use crate::saved_file;

/// Marks a renamed hook's command as pending if it was still pending under the old name. Otherwise,
/// the hook could find its files up to date, skip the command, and leave the service down. Applies
/// only to a hook that is defined in a key.
///
/// Call this before `claim`, which overwrites the old name in the lock files.
pub(crate) fn inherit_pending_command(
    plan: &StatePlan,
    file: &RecordFile,
    record: &mut RenderRecord,
) -> Result<(), StateError> {
    if plan.hook.source.is_none()
        || find_predecessor(plan, |earlier| earlier.is_command_pending).is_none()
    {
        return Ok(());
    }

    // Save the flag now, so that it survives a crash. Once `claim` has overwritten the lock files,
    // a renamed hook can no longer find the record saved under its old name.
    record.is_command_pending = true;
    file.save(record).map_err(StateError::Write)
}

/// Lets a site's renamed service skip the `prepare` and the start commands that have passed under its
/// old name, and with them the restart. Call this before `claim`.
pub(crate) fn inherit_passed_commands(
    plan: &StatePlan,
    file: &RecordFile,
    record: &mut RenderRecord,
) -> Result<(), StateError> {
    if plan.hook.site.is_none() || !record.has_never_passed() {
        return Ok(());
    }
    let mut has_inherited = false;

    if record.preparation.is_empty()
        && let Some(command) = plan.digest_prepare()
        && let Some(former) = find_former(plan, |former| former.preparation.has_passed(&command))
    {
        record.preparation = former.preparation;
        has_inherited = true;
    }

    let has_run_start_commands = |former: &RenderRecord| {
        let passed = former.parse_hook();
        !has_new_start_command(passed.as_ref(), &plan.hook)
    };
    if plan.has_untried_start_commands(record)
        && find_former(plan, has_run_start_commands).is_some()
    {
        record.site.inherited_start_commands = Some(plan.digest_start_commands());
        has_inherited = true;
    }

    if has_inherited {
        file.save(record).map_err(StateError::Write)?;
    }
    Ok(())
}

/// Returns the record that a site's service had under its old name.
fn find_former(
    plan: &StatePlan,
    is_wanted: impl Fn(&RenderRecord) -> bool,
) -> Option<RenderRecord> {
    find_predecessor(plan, &is_wanted).or_else(|| find_by_unit(plan, &is_wanted))
}

/// Returns the record of a stopped hook that has last written one of this hook's files.
fn find_predecessor(
    plan: &StatePlan,
    is_wanted: impl Fn(&RenderRecord) -> bool,
) -> Option<RenderRecord> {
    for dest in plan.resolved_dests() {
        let path = to_lock_path(plan, &dest);
        let writer = fs::read_to_string(&path).unwrap_or_default();
        if writer.is_empty() || writer == plan.name {
            continue;
        }

        let record = RenderRecord::peek(&plan.state.with_file_name(format!("{writer}.rendered")));
        if is_wanted(&record) && lock_file::lock(&path).is_ok() {
            return Some(record);
        }
    }
    None
}

/// Returns the record of a site's service with the same unit. A renamed service may have no files.
fn find_by_unit(
    plan: &StatePlan,
    is_wanted: impl Fn(&RenderRecord) -> bool,
) -> Option<RenderRecord> {
    let unit = plan.hook.site_unit()?;
    let has_unit = |hook: Hook| hook.site_unit() == Some(unit);

    saved_file::list_alike(&plan.state)
        .map(|path| RenderRecord::peek(&path))
        .find(|record| is_wanted(record) && record.parse_hook().is_some_and(has_unit))
}
