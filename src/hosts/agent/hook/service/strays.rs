//! Warns of processes that commands leave behind. They stay in the control group of the hook service,
//! so systemd kills them with it, and nothing starts them again.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::sleep;

use oxetcd_base::util::tick::wait_for_tick;
use oxetcd_system::host::cgroups::ControlGroups;
use oxetcd_system::host::procfs::{SELF, find_parent, read_stat};
use oxetcd_system::host::systemd::sandbox::is_service;

use crate::hook::status::notify::Notify;
use crate::hook::status::{HookStatus, StrayProcess};

/// The time that a process may outlive its command without a warning.
const GRACE: Duration = Duration::from_secs(2);

/// The interval at which the known processes are looked for again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Looks for such processes after commands have ended. Never returns.
pub(super) async fn watch_strays(notify: &Notify) {
    let Some(members) = find_member_list() else {
        return std::future::pending().await;
    };

    // The hook of each process.
    let mut owners: BTreeMap<u32, String> = BTreeMap::new();
    loop {
        tokio::select! {
            () = notify.wait_for_ended_command() => sleep(GRACE).await,
            () = wait_for_tick(RECHECK_INTERVAL), if !owners.is_empty() => {}
        }

        let recent = notify.take_ended_commands();
        let mut affected = BTreeSet::from_iter(owners.values().chain(&recent).cloned());
        let orphans = list_orphans(&members);
        owners.retain(|id, _| orphans.contains(id));

        for id in orphans {
            // A daemon may overwrite its environment, to show a title in `ps`.
            let owner = read_hook_name(id).or_else(|| recent.first().cloned());
            if let Some(owner) = owner.filter(|owner| recent.contains(owner)) {
                affected.insert(owners.entry(id).or_insert(owner).clone());
            }
        }

        for hook in affected {
            let id = owners.iter().find(|(_, owner)| **owner == hook);
            report(notify, &hook, id.and_then(|(id, _)| describe(*id)));
        }
    }
}

fn report(notify: &Notify, hook: &str, stray: Option<StrayProcess>) {
    // Only a success of the command shows that a killed process is no longer missing.
    let has_changed = |status: &HookStatus| {
        let was_killed = status
            .stray_process
            .as_ref()
            .is_some_and(|known| known.was_killed);
        let is_still_missing = was_killed && stray.is_none() && status.successes == 0;
        status.stray_process != stray && !is_still_missing
    };
    if !notify.holds(hook, has_changed) {
        return;
    }

    if let Some(stray) = &stray {
        notify.log(Some(hook), &format!("warning: {stray}"));
    }
    notify.update(hook, |status| status.stray_process = stray);
}

/// Returns the file that lists the processes of this process's unit, or `None` outside a service.
pub(super) fn find_member_list() -> Option<PathBuf> {
    if !is_service() {
        return None;
    }

    ControlGroups::read(SELF).find_member_list()
}

/// Lists the processes in `members` whose parent has ended, except this one and its wrappers.
fn list_orphans(members: &Path) -> BTreeSet<u32> {
    let text = fs::read_to_string(members).unwrap_or_default();
    let all = BTreeSet::from_iter(text.lines().filter_map(|line| line.parse::<u32>().ok()));

    let parent_of = |id: &u32| find_parent(*id);
    let own = Vec::from_iter(std::iter::successors(Some(std::process::id()), parent_of));
    let is_orphan = |id: &&u32| parent_of(id).is_some_and(|parent| !all.contains(&parent));
    let others = all.iter().filter(|id| !own.contains(id));
    others.filter(is_orphan).copied().collect()
}

fn read_hook_name(process: u32) -> Option<String> {
    let environment = fs::read(format!("/proc/{process}/environ")).ok()?;
    let mut variables = environment.split(|byte| *byte == 0);
    let name = variables.find_map(|variable| variable.strip_prefix(b"ETCD_HOOK_NAME="))?;
    Some(String::from_utf8_lossy(name).into_owned())
}

fn describe(process: u32) -> Option<StrayProcess> {
    Some(StrayProcess {
        program: read_stat(process)?.comm,
        was_killed: false,
    })
}
