//! The checks of `doctor` on this host: its hooks and its scheduled backups.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::Path;

use oxetcd_agent::backups::BackupStatus;
use oxetcd_agent::hook::list_leftovers;
use oxetcd_agent::hook::status::{self, Condition, HookStatus};
use oxetcd_fleet::rollout::advice::format_command;

use super::finding::{Finding, Level, finding};
use super::rollouts::RolloutSurvey;

/// Checks the hooks with this state directory, and the backups. What the host does not use has no finding.
pub(super) fn diagnose(state: &Path, rollouts: &RolloutSurvey) -> impl Iterator<Item = Finding> {
    let checks = [("hooks", hooks(state, rollouts)), ("backups", backups())];
    checks
        .into_iter()
        .filter_map(|(check, result)| match result {
            Ok(found) => found.map(|(level, text, advice)| {
                let advice = if level == Level::Ok {
                    String::new()
                } else {
                    advice
                };
                finding(level, check, format!("this host: {text}"), advice)
            }),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => {
                let text = format!("this host: cannot read their status: {error}");
                Some(finding(Level::Warning, check, text, "run doctor as root"))
            }
        })
}

/// Reports the template warnings and drifted files of this host, except those among the findings about all `hosts`.
pub(super) fn diagnose_notices(state: &Path, hosts: &[Finding]) -> Vec<Finding> {
    // A host without `hooks-from` has no status that could name the files of a removed hook.
    let leftovers = list_leftovers(state);
    let mut notices = status::list_notices(&status::read_all(state).unwrap_or_default());
    notices.retain(|notice| !leftovers.iter().any(|leftover| notice.ends_with(leftover)));
    notices.extend(leftovers);
    notices.retain(|notice| !hosts.iter().any(|known| known.text.ends_with(notice)));

    let to_finding = |notice| finding(Level::Warning, "hooks", format!("this host: {notice}"), "");
    notices.into_iter().map(to_finding).collect()
}

type Checked = io::Result<Option<(Level, String, String)>>;

fn hooks(state: &Path, rollouts: &RolloutSurvey) -> Checked {
    let mut hooks = status::read_all(state)?;
    hooks.retain(|name, hook| !rollouts.explains(name, hook));
    let rated: Vec<_> = hooks.values().map(rate).collect();
    let level = rated.iter().map(|(level, _)| *level).max();
    let remedies: BTreeSet<&str> = rated.into_iter().filter_map(|(_, remedy)| remedy).collect();
    let mut advice =
        Vec::from_iter(["see etcdctl hook status"].into_iter().chain(remedies)).join("; ");
    for (name, hook) in &hooks {
        if hook.condition() == Condition::RolledBack {
            advice += "\nto try the same keys again: ";
            advice += &format_command("hook retry", &[name.as_str()], &[]);
        }
    }
    Ok(level.map(|level| (level, status::summarize(&hooks, status::now()), advice)))
}

/// Returns the severity of a hook's condition, and the remedy if its status does not name one.
fn rate(hook: &HookStatus) -> (Level, Option<&'static str>) {
    let (level, remedy) = match hook.condition() {
        Condition::Waiting if hook.is_starting(status::now()) => (
            Level::Warning,
            "a hook has just started: check again in a few seconds",
        ),
        Condition::Waiting => (
            Level::Problem,
            "endpoints, certificates and user of the hooks are set in /etc/etcd/client.conf",
        ),
        Condition::Failing | Condition::Stopped => (
            Level::Problem,
            "the output of a failing hook is in journalctl -u etcd-hooks",
        ),
        Condition::RolledBack => (
            Level::Problem,
            "undo the change or correct the keys of a hook that has rolled back",
        ),
        Condition::Halted => (
            Level::Warning,
            "a change has failed on another host: see etcdctl rollout status",
        ),
        Condition::Held => return (Level::Problem, None),
        Condition::Queued => return (Level::Ok, None),
        Condition::NotRunning if hook.is_dead() => (
            Level::Problem,
            "the process of a hook has died: see journalctl -u etcd-hooks, then systemctl start etcd-hooks",
        ),
        Condition::NotRunning => (
            Level::Warning,
            "start the hooks with systemctl start etcd-hooks",
        ),
        Condition::Partial => (
            Level::Warning,
            "let their user read all their keys with etcdctl role grant",
        ),
        Condition::Running | Condition::UpToDate
            if hook.elsewhere.is_some() || hook.unwatched.is_some() =>
        {
            return (Level::Warning, None);
        }
        Condition::Running | Condition::UpToDate => return (Level::Ok, None),
    };
    (level, Some(remedy))
}

fn backups() -> Checked {
    let advice = "see journalctl -u etcd-backup, then: systemctl start etcd-backup";
    Ok(BackupStatus::read()?.map(|status| {
        let is_bad = status.failure.is_some() || status.is_overdue;
        let level = if is_bad { Level::Problem } else { Level::Ok };
        (level, status.to_string(), advice.to_owned())
    }))
}
