//! Turns a validated document into a plan: the files to write and the commands to run. This module does no I/O.

mod announce;
mod credentials;
mod edits;
mod environment;
mod files;
mod hooks;
mod lasting;
mod queue;
mod step;
mod units;
mod users;

use std::collections::{BTreeMap, BTreeSet};

pub(super) use announce::{Announcements, announcer};
pub(super) use credentials::to_digest;
pub(crate) use environment::merge_environment;
pub(super) use hooks::{keep_site, read_generated_opt_in};
pub(super) use lasting::has_package;
pub(crate) use queue::remaining_commands;
pub(super) use queue::to_pattern;
pub use queue::{Changes, Remaining};
pub use step::{Autostart, Command, Enable, File, Notify, Plan, Service, Step};

use super::accounts::Accounts;
use super::check::{Checked, list_new_groups};
use super::hook_record::HookFile;
use super::paths::HOOK_RECORD;

/// Plans the files and commands that apply a validated document.
pub fn plan(checked: &Checked, accounts: &Accounts) -> Plan {
    plan_with(checked, None, accounts, &BTreeMap::new(), &[])
}

/// Builds the plan that applies a validated document. If `announcements` is `None`, the host's
/// existing announcements are left alone.
pub(super) fn plan_with(
    checked: &Checked,
    announcements: Option<&Announcements<'_>>,
    accounts: &Accounts,
    recorded_hooks: &BTreeMap<String, String>,
    kept_hooks: &[HookFile],
) -> Plan {
    let mut plan = Plan::default();
    plan.steps
        .extend(checked.hostname.clone().map(Step::Hostname));
    for group in list_new_groups(&checked.users, accounts) {
        plan.steps
            .push(Step::Run(Command::new(["groupadd", &group])));
    }
    for user in &checked.users {
        plan.steps
            .extend(users::to_command(user, accounts).map(Step::Run));
    }
    let keys = checked.key_holders.iter().cloned();
    plan.steps.extend(keys.map(Step::Keys));

    plan.add_files(checked);
    for unit in &checked.units {
        plan.add_unit(unit);
    }
    plan.add_environments(&checked.environments);
    if !checked.flannel.is_empty() {
        plan.restart_if_changed(files::FLANNELD);
    }

    if let Some(hooks) = &checked.hooks {
        plan.add_hooks(hooks, recorded_hooks, kept_hooks);
    }
    if let Some(announcements) = announcements {
        plan.add_announcements(announcements, &checked.units);
    }

    keep_last_writes(&mut plan);
    plan
}

/// Keeps only the last write of each path, so that a repeated run does not change a file and then
/// change it back.
fn keep_last_writes(plan: &mut Plan) {
    let mut later: BTreeSet<String> = BTreeSet::new();
    let mut kept = Vec::new();
    for step in std::mem::take(&mut plan.steps).into_iter().rev() {
        match &step {
            Step::Write(file) => {
                // Keep both writes of the list of generated hooks. It is written before and after
                // the hook files, so that it stays complete if the run is interrupted.
                if file.path != HOOK_RECORD && !later.insert(file.path.clone()) {
                    continue;
                }
            }
            Step::Mask { path, .. } => {
                later.insert(path.clone());
            }
            Step::Hostname(_)
            | Step::Run(_)
            | Step::Keys(_)
            | Step::Remove { .. }
            | Step::Unmask { .. } => {}
        }
        kept.push(step);
    }

    kept.reverse();
    plan.steps = kept;
}
