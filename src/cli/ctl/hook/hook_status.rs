//! `etcdctl hook status`: prints the status of this host's hooks, from their status files.

use std::io::ErrorKind;
use std::path::Path;

use clap::Command;
use serde_json::{Value, json};

use oxetcd_agent::backups::BackupStatus;
use oxetcd_agent::hook::status::{self, HookStatus, Statuses};

use crate::terminal::table;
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

/// Prints the status of each hook that has a status file in the state `directory`.
pub(crate) fn run(global: &GlobalOptions, directory: &Path) -> Result<(), Exit> {
    let (hooks, backup) = read(directory)?;
    let now = status::now();
    let mut text = to_table(&hooks, now);
    if let Some(backup) = &backup {
        text += &format!("\nbackups: {backup}\n");
    }
    let json = to_json(&hooks, backup, now);
    global.output.print_report(&text, &json)
}

/// Reads the hook statuses in the state `directory`. Also returns the backup status, if it exists and is readable.
pub(crate) fn read(directory: &Path) -> Result<(Statuses, Option<BackupStatus>), Exit> {
    let backup = BackupStatus::read().ok().flatten();
    match status::read_all(directory) {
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

    let notices = status::list_notices(hooks);
    if !notices.is_empty() {
        text += &format!("\nwarning: {}\n", notices.join("\nwarning: "));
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
