//! `etcdctl hook status`: prints the status of this host's hooks, from their status files.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::Path;

use clap::{ArgMatches, Command};
use serde_json::{Value, json};

use oxetcd_agent::backups::BackupStatus;
use oxetcd_agent::hook::status::{self, HookStatus, Statuses};
use oxetcd_fleet::report::{ListedFailure, is_control, name_state};
use oxetcd_fleet::rollout::advice::{format_command, quote};
use oxetcd_hookfile::schema::directory::HookDirectory;
use oxetcd_hookfile::schema::misplaced;

use super::files;
use crate::change::own_host::describe_unseen_host;
use crate::frame::args;
use crate::frame::hook_directories::{STATE_DIRECTORY, find_hook_directory};
use crate::frame::session::{self, Session};
use crate::frame::terminal::table;
use crate::{Exit, GlobalOptions};

pub(crate) fn command() -> Command {
    Command::new("status")
        .about("Print the status of the hooks of this host, with the causes of failures.")
        .long_about(
            "Print the status of the hooks of this host, with the causes of failures. The first line is the summary that \
             systemctl status shows. Root also sees the output of a failed command. With NAME, it prints only that hook, and lists \
             its files, each with the change that last wrote it. With -o json, times are Unix timestamps.",
        )
        .after_help("Examples:\n  etcdctl hook status -o json\n  etcdctl hook status web")
        .arg(args::positional("name", "NAME", "Name of the hook (default: all)."))
}

/// Prints the status of each hook that has a status file in the state `directory`, and names the
/// hook files that have none.
pub(crate) fn run(
    global: &GlobalOptions,
    matches: &ArgMatches,
    directory: &Path,
) -> Result<(), Exit> {
    let (mut hooks, mut backup) = read(directory).map_err(|mut exit| {
        for warning in list_idle_files(directory, &Statuses::new()) {
            exit.message += &format!("\nwarning: {warning}");
        }
        exit
    })?;
    let mut unseen = None;
    session::block_on::<Exit>(None, async {
        status::refresh_units(&mut hooks).await;
        if directory == Path::new(STATE_DIRECTORY) {
            let client = Session::new(global).client;
            unseen = Box::pin(describe_unseen_host(&client, &hooks)).await;
        }
        Ok(())
    })?;
    let mut host_warnings = list_idle_files(directory, &hooks);
    host_warnings.extend(unseen);

    let selected = args::text(matches, "name");
    if let Some(selected) = selected {
        hooks.retain(|name, _| name == selected);
        if hooks.is_empty() {
            return Err(Exit::usage(format!(
                "the hook {selected} has not run on this host; see etcdctl hook status"
            )));
        }
        host_warnings.clear();
        backup = None;
    }

    let now = status::now();
    let mut text = to_table(&hooks, now);
    let mut json = to_json(&hooks, backup.as_ref(), now);
    for (name, hook) in &hooks {
        if selected.is_some() {
            let (table, files) = files::describe(global, directory, name, hook);
            text += &table;
            json["hooks"][name]["files"] = files;
        }
        if let Some(failure) = status::read_failure(directory, name) {
            text += &format_failure(&failure, hook);
            json["hooks"][name]["failure"] = json!(failure);
        }
    }

    let warnings = [status::list_notices(&hooks), host_warnings.clone()].concat();
    if !warnings.is_empty() {
        text += &format!("\nwarning: {}\n", warnings.join("\nwarning: "));
    }
    if let Some(backup) = &backup {
        text += &format!("\nbackups: {backup}\n");
    }

    if !host_warnings.is_empty() {
        json["warnings"] = json!(host_warnings);
    }
    global.output.print_report(&text, &json)
}

fn format_failure(failure: &ListedFailure, hook: &HookStatus) -> String {
    let name = &failure.hook;
    let mut lines = vec![format!("{name} failed {}", failure.summarize())];
    lines.extend(quote_output(failure).map(|line| format!("  {line}")));
    if hook.failing_keys > 0 && !hook.stopped {
        let retry = format_command("hook retry", &[name.as_str()], &[]);
        lines.push(format!("  to try again now: {retry}"));
    }

    let lines = Vec::from_iter(lines.iter().map(|line| line.replace(is_control, " ")));
    format!("\n{}\n", lines.join("\n"))
}

/// Returns the lines of a failure's output, each marked as a quotation.
pub(crate) fn quote_output(failure: &ListedFailure) -> impl Iterator<Item = String> {
    let lines = failure.output.as_deref().unwrap_or_default().lines();
    lines.map(|line| format!("| {}", line.replace(is_control, " ")))
}

/// Reads the statuses in the state `directory`, except those of hooks that no longer exist.
pub(crate) fn read_existing(directory: &Path) -> io::Result<Statuses> {
    let mut hooks = status::read_all(directory)?;
    hooks.retain(|name, hook| !hook.is_removed(name));
    status::mark_unresponsive(&mut hooks);
    Ok(hooks)
}

/// Returns a warning for each hook file that nothing runs. Looks in the directories of the running
/// `hooks`, and in the host's directory if `state` is the host's.
pub(crate) fn list_idle_files(state: &Path, hooks: &Statuses) -> Vec<String> {
    let host_directory = find_hook_directory();
    let running = hooks.values().filter(|hook| hook.process.is_some());
    let mut directories = BTreeSet::from_iter(running.filter_map(|hook| hook.directory.as_deref()));
    if state == Path::new(STATE_DIRECTORY) {
        directories.insert(&host_directory);
    }

    let mut warnings = Vec::new();
    for directory in directories {
        // Running hooks outlast a change of the directory's owner, but would not start again.
        if hooks.values().any(|hook| hook.process.is_some())
            && let Err(error) = HookDirectory::open(directory)
            && error.is_of_foreign_directory()
        {
            warnings.push(format!("no hook will start again: {}", error.summarize()));
        }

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
        let condition = String::from(name_state(hook.condition().name()));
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

fn to_json(hooks: &Statuses, backup: Option<&BackupStatus>, now: u64) -> Value {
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
