//! `etcdctl hook metrics`: the status of the hooks for Prometheus.

use std::path::{Path, PathBuf};

use clap::{ArgMatches, Command};

use oxetcd_agent::backups::BackupStatus;
use oxetcd_agent::hook::status::{self, Condition, HookStatus, Statuses};
use oxetcd_base::metrics::{Format, HOOK_TABLE, Sample};
use oxetcd_system::host::atomic_file;

use crate::Exit;
use crate::frame::args;
use crate::frame::output_file::refuse_credential;
use crate::frame::terminal::output;

pub(crate) fn command() -> Command {
    Command::new("metrics")
        .about("Print the status of the hooks and backups of this host as metrics for Prometheus.")
        .long_about(
            "Print the status of the hooks and backups of this host as metrics for Prometheus, or write them to a file for the \
             textfile collector of its node exporter.",
        )
        .after_help("Example: etcdctl hook metrics /var/lib/prometheus/node-exporter/etcd-hooks.prom")
        .arg(
            args::file("File to replace (default: print to stdout)."),
        )
}

/// Prints the metrics of the hooks in the state `directory`, or writes them to a file.
pub(crate) fn run(matches: &ArgMatches, directory: &Path) -> Result<(), Exit> {
    let (hooks, backup) = super::status::read(directory)?;
    let text = encode(&hooks, backup, status::now());

    let Some(file) = matches.get_one::<PathBuf>("file") else {
        return Ok(output::print(&text)?);
    };
    refuse_credential(file)
        .and_then(|()| atomic_file::write_unsynced(file, text.as_bytes(), 0o644))
        .map_err(Exit::cannot("write", file.display()))
}

fn encode(hooks: &Statuses, backup: Option<BackupStatus>, now: u64) -> String {
    let mut sample = Sample::of(HOOK_TABLE);
    for (name, hook) in hooks {
        for (metric, value) in values(hook, now) {
            sample.set_for(metric, [name], value);
        }
    }

    if let Some(backup) = backup {
        sample.set("oxetcd_backup_failing", backup.failure.is_some().into());
        sample.set("oxetcd_backup_overdue", backup.is_overdue.into());
        sample.set(
            "oxetcd_backup_last_success_timestamp_seconds",
            backup.succeeded_at.unwrap_or(0),
        );
    }
    sample.encode(Format::Prometheus)
}

fn values(hook: &HookStatus, now: u64) -> [(&'static str, u64); 12] {
    let running = hook.running_since.filter(|_| hook.process.is_some());
    let is_held = hook.held.is_some() || hook.is_suspended();
    let is_failing = is_held
        || hook.is_unresponsive
        || hook.failing.is_some()
        || hook.is_failing_source()
        || hook.cut_off_by.is_some()
        || hook.rolled_back.is_some();

    [
        ("oxetcd_hook_up", hook.process.is_some().into()),
        ("oxetcd_hook_failing", is_failing.into()),
        ("oxetcd_hook_held", is_held.into()),
        ("oxetcd_hook_rolled_back", hook.rolled_back.is_some().into()),
        (
            "oxetcd_hook_waiting",
            (hook.condition() == Condition::Waiting).into(),
        ),
        (
            "oxetcd_hook_running_seconds",
            running.map_or(0, |since| now.saturating_sub(since)),
        ),
        ("oxetcd_hook_index", hook.index.unwrap_or(0)),
        (
            "oxetcd_hook_last_success_timestamp_seconds",
            hook.succeeded_at.unwrap_or(0),
        ),
        ("oxetcd_hook_successes_total", hook.successes),
        ("oxetcd_hook_failures_total", hook.failures),
        ("oxetcd_hook_failing_keys", hook.failing_keys as u64),
        ("oxetcd_hook_skips_total", hook.skips.count),
    ]
}

#[cfg(test)]
mod tests {
    use oxetcd_fleet::hook_keys::HookSource;

    use super::*;

    #[test]
    fn problems_of_hooks_from_keys_count_as_failing_or_held() {
        let source = |fault: Option<&str>| HookStatus {
            hooks_from: Some(HookSource {
                fault: fault.map(String::from),
                ..HookSource::default()
            }),
            ..HookStatus::default()
        };
        let outdated = |obstacle: Option<&str>| HookStatus {
            is_outdated: true,
            source_obstacle: obstacle.map(String::from),
            ..HookStatus::default()
        };

        for (hook, failing, held) in [
            (source(None), 0, 0),
            (source(Some("access denied")), 1, 0),
            (outdated(None), 0, 0),
            (outdated(Some("invalid hook")), 1, 1),
        ] {
            let values = values(&hook, 0);
            assert!(
                values.contains(&("oxetcd_hook_failing", failing)),
                "{hook:?}"
            );
            assert!(values.contains(&("oxetcd_hook_held", held)), "{hook:?}");
        }
    }

    #[test]
    fn each_hook_has_all_metrics() {
        let hook = HookStatus {
            index: Some(7),
            running_since: Some(60),
            successes: 2,
            succeeded_at: Some(50),
            process: Some((1, 1)),
            ..HookStatus::default()
        };
        let ended = HookStatus {
            process: None,
            ..hook.clone()
        };
        let hooks = Statuses::from([(String::from("a"), hook), (String::from("b"), ended)]);
        let text = encode(&hooks, None, 100);
        for line in [
            "oxetcd_hook_up{hook=\"a\"} 1\noxetcd_hook_up{hook=\"b\"} 0\n",
            "oxetcd_hook_running_seconds{hook=\"a\"} 40\noxetcd_hook_running_seconds{hook=\"b\"} 0\n",
            "# TYPE oxetcd_hook_successes_total counter\noxetcd_hook_successes_total{hook=\"a\"} 2\n",
            "oxetcd_hook_last_success_timestamp_seconds{hook=\"a\"} 50\n",
        ] {
            assert!(text.contains(line), "{line}\n{text}");
        }
        for metric in HOOK_TABLE.iter().filter(|metric| metric.labels == ["hook"]) {
            assert!(text.contains(&format!("\n{}{{", metric.name)), "{text}");
        }
    }
}
