//! `etcdctl hook status`: prints the status of this host's hooks, from their status files.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::Path;

use clap::Command;
use serde_json::{Value, json};

use oxetcd_agent::backups::BackupStatus;
use oxetcd_agent::hook::status::{self, HookStatus, Statuses};
use oxetcd_fleet::report::is_control;
use oxetcd_fleet::rollout::advice::quote;
use oxetcd_hookfile::schema::misplaced;

use crate::frame::hook_directories::{DIRECTORY, STATE_DIRECTORY};
use crate::frame::session;
use crate::frame::terminal::table;
use crate::{Exit, GlobalOptions};

pub(crate) fn command() -> Command {
    Command::new("status")
        .about("Print the status of the hooks of this host, with the causes of failures.")
        .long_about(
            "Print the status of the hooks of this host, with the causes of failures. The first line is the summary that \
             systemctl status shows. With -o json, times are Unix timestamps.",
        )
        .after_help("Example: etcdctl hook status -o json")
}

/// Prints the status of each hook that has a status file in the state `directory`, and names the
/// hook files that have none.
pub(crate) fn run(global: &GlobalOptions, directory: &Path) -> Result<(), Exit> {
    let (mut hooks, backup) = read(directory).map_err(|mut exit| {
        for warning in list_idle_files(directory, &Statuses::new()) {
            exit.message += &format!("\nwarning: {warning}");
        }
        exit
    })?;
    session::block_on::<Exit>(None, async {
        status::refresh_units(&mut hooks).await;
        Ok(())
    })?;
    let idle_files = list_idle_files(directory, &hooks);

    let now = status::now();
    let mut text = to_table(&hooks, now);
    let warnings = [status::list_notices(&hooks), idle_files.clone()].concat();
    if !warnings.is_empty() {
        text += &format!("\nwarning: {}\n", warnings.join("\nwarning: "));
    }
    if let Some(backup) = &backup {
        text += &format!("\nbackups: {backup}\n");
    }

    let mut json = to_json(&hooks, backup, now);
    if !idle_files.is_empty() {
        json["warnings"] = json!(idle_files);
    }
    global.output.print_report(&text, &json)
}

/// Reads the statuses in the state `directory`, except those of hooks that no longer exist.
pub(crate) fn read_existing(directory: &Path) -> io::Result<Statuses> {
    let mut hooks = status::read_all(directory)?;
    hooks.retain(|name, hook| !hook.is_removed(name));
    Ok(hooks)
}

/// Returns a warning for each hook file that nothing runs. Looks in the directories of the running
/// `hooks`, and in the host's directory if `state` is the host's.
pub(crate) fn list_idle_files(state: &Path, hooks: &Statuses) -> Vec<String> {
    let host_directory = Path::new(DIRECTORY);
    let running = hooks.values().filter(|hook| hook.process.is_some());
    let mut directories = BTreeSet::from_iter(running.filter_map(|hook| hook.directory.as_deref()));
    if state == Path::new(STATE_DIRECTORY) {
        directories.insert(host_directory);
    }

    let mut warnings = Vec::new();
    for directory in directories {
        let start = if directory == host_directory {
            warnings.extend(misplaced::list_beside(directory));
            String::from("systemctl enable --now etcd-hooks")
        } else {
            format!(
                "etcdctl hook run --all --dir {}",
                quote(&directory.to_string_lossy())
            )
        };
        warnings.extend(misplaced::list_inside(directory));
        warnings.extend(status::list_unstarted(directory, hooks, &start));
    }

    let to_line = |warning: String| warning.replace(is_control, " ");
    warnings.into_iter().map(to_line).collect()
}

/// Reads the hook statuses in the state `directory`. Also returns the backup status, if it exists and is readable.
pub(crate) fn read(directory: &Path) -> Result<(Statuses, Option<BackupStatus>), Exit> {
    let backup = BackupStatus::read().ok().flatten();
    match read_existing(directory) {
        Ok(hooks) => Ok((hooks, backup)),
        Err(error) if error.kind() == ErrorKind::NotFound && backup.is_some() => {
            Ok((Statuses::new(), backup))
        }
        Err(error) => Err(Exit::usage(format!(
            "cannot read {}: {error} (have the hooks run on this host?)",
            directory.display()
        ))),
    }
}

fn to_table(hooks: &Statuses, now: u64) -> String {
    if hooks.is_empty() {
        return String::from("no hook has run\n");
    }

    let row = |(name, hook): (&String, &HookStatus)| {
        let condition = String::from(hook.condition().name());
        [
            name.clone(),
            hook.key.clone(),
            table::or_dash(hook.index),
            condition,
            hook.detail(now),
        ]
    };
    let rows: Vec<_> = hooks.iter().map(row).collect();
    let table = table::aligned(["NAME", "KEY", "INDEX", "STATUS", "DETAIL"], &rows);
    let mut text = format!("{}\n\n{table}", status::summarize(hooks, now));

    for (name, hook) in hooks {
        if let Some(source) = &hook.source {
            text += &format!("\n{name} comes from {source}");
        }
    }
    if !text.ends_with('\n') {
        text.push('\n');
    }
    text
}

fn to_json(hooks: &Statuses, backup: Option<BackupStatus>, now: u64) -> Value {
    let hooks_json: serde_json::Map<_, _> = hooks
        .iter()
        .map(|(name, hook)| {
            let mut value = json!(hook);
            value["status"] = json!(hook.condition().name());
            (name.clone(), value)
        })
        .collect();

    let mut report = json!({ "summary": status::summarize(hooks, now), "hooks": hooks_json });
    if let Some(backup) = backup {
        report["backup"] = json!(backup);
    }
    report
}
