//! The checks of `doctor` on this host: its hooks and its scheduled backups.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::Path;

use oxetcd_agent::backups::BackupStatus;
use oxetcd_agent::hook::list_leftovers;
use oxetcd_agent::hook::status::{self, Condition, HookStatus, Statuses};
use oxetcd_fleet::report::rate_notice;
use oxetcd_fleet::rollout::advice::format_command;
use oxetcd_lifecycle::diagnosis::finding::{Finding, Level, finding};

use super::rollouts::{HaltDetails, RolloutSurvey};
use crate::hook::status::{list_idle_files, quote_output, read_existing};

/// Checks the hooks with this state directory, and the backups. What the host does not use has no finding.
/// `hosts` has the findings about all hosts, which are not repeated.
pub(super) async fn diagnose(
    state: &Path,
    rollouts: &RolloutSurvey,
    hosts: &[Finding],
    details: HaltDetails,
) -> Vec<Finding> {
    let mut statuses = read_existing(state);
    if let Ok(statuses) = &mut statuses {
        Box::pin(status::refresh_units(statuses)).await;
    }

    let notices = match &statuses {
        Ok(statuses) => diagnose_notices(state, statuses, hosts),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            diagnose_notices(state, &Statuses::new(), hosts)
        }
        Err(_) => Vec::new(),
    };
    let checked = statuses.map(|mut statuses| {
        // Do not rate the hooks that a halt explains, because the halt has its own finding.
        let halted = statuses.extract_if(.., |name, hook| rollouts.explains(name, hook));
        let halted = halted.count();

        let (level, mut text, mut advice) = hooks(&statuses)?;
        if halted > 0 {
            text += &format!(", {halted} in a halted rollout");
        }
        if matches!(details, HaltDetails::Shown) {
            advice += &quote_failures(state, &statuses, hosts);
        }
        Some((level, text, advice))
    });
    let checks = [("hooks", checked), ("backups", backups())];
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
        .chain(notices)
        .collect()
}

/// Reports the warnings of this host's hooks, and its idle hook files, except those among the findings about all `hosts`.
fn diagnose_notices(state: &Path, hooks: &Statuses, hosts: &[Finding]) -> Vec<Finding> {
    // A host without `hooks-from` has no status that could name the files of a removed hook.
    let leftovers = list_leftovers(state);
    let mut notices = status::list_notices(hooks);
    notices.retain(|notice| !leftovers.iter().any(|leftover| notice.ends_with(leftover)));
    notices.extend(leftovers);
    notices.retain(|notice| !hosts.iter().any(|known| known.text.ends_with(notice)));

    for (name, hook) in hooks {
        let is_new = |doubt: &String| !hosts.iter().any(|known| known.text.contains(doubt));
        let doubts = hook.list_doubts().into_iter().filter(is_new);
        notices.extend(doubts.map(|doubt| format!("hook {name}: {doubt}")));
    }
    notices.extend(list_idle_files(state, hooks));

    let to_finding = |notice: String| {
        finding(
            rate_notice(&notice),
            "hooks",
            format!("this host: {notice}"),
            "",
        )
    };
    notices.into_iter().map(to_finding).collect()
}

/// The level, the finding and the advice of a check, or `None` if there is nothing to check.
type Checked = Option<(Level, String, String)>;

/// Returns the output of each failing hook, unless the findings about all `hosts` have it.
fn quote_failures(state: &Path, hooks: &Statuses, hosts: &[Finding]) -> String {
    let mut text = String::new();
    for failure in hooks
        .keys()
        .filter_map(|name| status::read_failure(state, name))
    {
        let output = Vec::from_iter(quote_output(&failure)).join("\n");
        if !output.is_empty() && !hosts.iter().any(|known| known.advice.contains(&output)) {
            text += &format!("\nthe output of {}:\n{output}", failure.hook);
        }
    }
    text
}

fn hooks(hooks: &Statuses) -> Checked {
    let rated: Vec<_> = hooks.values().map(rate).collect();
    let level = rated.iter().map(|(level, _)| *level).max();
    let remedies: BTreeSet<&str> = rated.into_iter().filter_map(|(_, remedy)| remedy).collect();
    let mut advice =
        Vec::from_iter(["see etcdctl hook status"].into_iter().chain(remedies)).join("; ");
    for (name, hook) in hooks {
        if hook.condition() == Condition::RolledBack || hook.failing_keys > 0 && !hook.stopped {
            advice += "\nto try the same keys again: ";
            advice += &format_command("hook retry", &[name.as_str()], &[]);
        }
    }
    level.map(|level| (level, status::summarize(hooks, status::now()), advice))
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
        Condition::Unresponsive => (
            Level::Problem,
            "the hook service hangs or is frozen: see systemctl status etcd-hooks, then systemctl restart etcd-hooks",
        ),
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
        Condition::Running | Condition::UpToDate if !hook.list_doubts().is_empty() => {
            return (Level::Warning, None);
        }
        Condition::Running | Condition::UpToDate => return (Level::Ok, None),
    };
    (level, Some(remedy))
}

fn backups() -> io::Result<Checked> {
    let advice = "see journalctl -u etcd-backup, then: systemctl start etcd-backup";
    Ok(BackupStatus::read()?.map(|status| {
        let is_bad = status.failure.is_some() || status.is_overdue;
        let level = if is_bad { Level::Problem } else { Level::Ok };
        (level, status.to_string(), advice.to_owned())
    }))
}
