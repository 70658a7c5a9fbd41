//! Keeps a hook that somebody tries out from replacing what the hooks of this host have set up.

use std::path::Path;
use std::process::Command;

use clap::ArgMatches;

use oxetcd_hookfile::schema::directory::HookDirectory;
use oxetcd_hookfile::schema::stored::read_key_hooks;
use oxetcd_system::host::stderr;

use super::directory;
use crate::Exit;
use crate::frame::hook_directories::{STATE_DIRECTORY, find_hook_directory};

/// Checks that no hook from another `--dir` would use the state of this host's hook of the same name. It would count as
/// an edit of that hook, and prune its files.
pub(super) fn check_own_state(
    matches: &ArgMatches,
    names: &[String],
    state: &Path,
) -> Result<(), Exit> {
    // A unit of the operator has chosen its state directory too.
    let is_chosen = matches.contains_id("state-dir") || std::env::var_os("INVOCATION_ID").is_some();
    let (own, of_host) = (directory(matches), &find_hook_directory());
    if is_chosen || state != Path::new(STATE_DIRECTORY) || is_same_file(own, of_host) {
        return Ok(());
    }

    let key_hooks = read_key_hooks(of_host, state).unwrap_or_default();
    let is_taken = |name: &&String| {
        let file = format!("{name}.yaml");
        let has_other_file = HookDirectory::has_file(of_host, name)
            && !is_same_file(&own.join(&file), &of_host.join(&file));
        has_other_file || key_hooks.contains_key(*name)
    };

    match names.iter().find(is_taken) {
        Some(name) => Err(Exit::usage(format!(
            "this host has another hook {name}, whose state and files the one in {} would replace: give it a --state-dir \
             of its own, or --state-dir {STATE_DIRECTORY} to replace them",
            own.display()
        ))),
        None => Ok(()),
    }
}

/// Checks that the example hook `name`, which writes `dest` and restarts its namesake, disturbs nothing if it is put into `directory`.
pub(super) fn check_example(directory: &Path, name: &str, dest: &Path) -> Result<(), Exit> {
    if !is_same_file(directory, &find_hook_directory()) {
        return Ok(());
    }

    // A site's service supersedes a local file, but any other hook from a key yields to it.
    let key_hooks = read_key_hooks(directory, Path::new(STATE_DIRECTORY)).unwrap_or_default();
    let unit = format!("{name}.service");
    let loss = if key_hooks.get(name).is_some_and(|hook| hook.site.is_none()) {
        format!("replace the hook {name} that this host takes from a key")
    } else if dest.exists() && !key_hooks.contains_key(name) {
        format!("overwrite {}", dest.display())
    } else if is_active(&unit) && !key_hooks.contains_key(name) {
        format!("restart {unit}")
    } else {
        return Ok(());
    };

    if is_service_running() {
        return Err(Exit::usage(format!(
            "hook new: etcd-hooks would run the example at once, and {loss}: write it elsewhere with --dir, edit it, and \
             then move it to {}",
            directory.display()
        )));
    }
    stderr::line(format_args!(
        "warning: edit the example before you start etcd-hooks, because it would {loss}"
    ));
    Ok(())
}

/// Returns whether a hook that is put into `directory` would run at once.
pub(super) fn is_live(directory: &Path) -> bool {
    is_same_file(directory, &find_hook_directory()) && is_service_running()
}

fn is_service_running() -> bool {
    is_active("etcd-hooks.service")
}

fn is_active(unit: &str) -> bool {
    let output = Command::new("systemctl")
        .args(["is-active", "--", unit])
        .output();
    output.is_ok_and(|output| output.status.success())
}

fn is_same_file(first: &Path, second: &Path) -> bool {
    let resolved = first.canonicalize().ok().zip(second.canonicalize().ok());
    first == second || resolved.is_some_and(|(first, second)| first == second)
}
