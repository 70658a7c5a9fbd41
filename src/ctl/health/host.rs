//! The checks of `doctor` on this host: its hooks and its scheduled backups.

use std::io::{self, ErrorKind};
use std::path::Path;

use super::backups::BackupStatus;
use super::diagnosis::{Finding, Level, finding};
use crate::hook::status::{self, Condition};

/// Checks the hooks with this state directory, and the backups. What the host does not use has no finding.
pub(super) fn diagnose(state: &Path) -> impl Iterator<Item = Finding> {
    let checks = [("hooks", hooks(state)), ("backups", backups())];
    checks
        .into_iter()
        .filter_map(|(check, result)| match result {
            Ok(found) => found.map(|(level, text, advice)| {
                let advice = if level == Level::Good { "" } else { advice };
                finding(level, check, format!("this host: {text}"), advice)
            }),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => {
                let text = format!("this host: cannot read their status: {error}");
                Some(finding(Level::Warning, check, text, "run doctor as root"))
            }
        })
}

type Checked = io::Result<Option<(Level, String, &'static str)>>;

fn hooks(state: &Path) -> Checked {
    let hooks = status::read_all(state)?;
    let levels = hooks.values().map(|hook| match hook.condition() {
        Condition::Waiting | Condition::Failing | Condition::Stopped => Level::Problem,
        Condition::NotRunning | Condition::Partial => Level::Warning,
        Condition::Running | Condition::UpToDate if hook.elsewhere.is_some() => Level::Warning,
        Condition::Running | Condition::UpToDate => Level::Good,
    });
    let advice = "see etcdctl hook status; endpoints, certificates and user of the hooks are set in /etc/etcd/client.conf";
    Ok(levels
        .max()
        .map(|level| (level, status::summarize(&hooks, status::now()), advice)))
}

fn backups() -> Checked {
    let advice = "see journalctl -u etcd-backup, then: systemctl start etcd-backup";
    Ok(BackupStatus::read()?.map(|status| {
        let is_bad = status.failure.is_some() || status.is_overdue;
        let level = if is_bad { Level::Problem } else { Level::Good };
        (level, status.to_string(), advice)
    }))
}
