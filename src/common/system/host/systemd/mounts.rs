//! Mounts the file systems of a data directory before its service starts.
//!
//! `RequiresMountsFor=` needs the path in the unit, but an option may come from many other places, and the path may be a
//! symbolic link. So the packaged units first run their program as root with `-mount-data UNIT`. The sandbox of the
//! service is set up afterwards, and thus on the mounted directory.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use super::{UnitFiles, check_credentials};
use crate::config::sources::env::{self, Variables};
use crate::host::{Failure, stderr};

/// The number of symbolic links that the kernel follows in one path.
const LINKS_MAX: usize = 40;

/// A function that returns the paths that a program needs, from its arguments and variables.
type ListPaths = fn(Vec<OsString>, &Variables) -> Vec<PathBuf>;

/// If the command line is `-mount-data UNIT`, mounts what that unit's start needs and returns the exit code.
pub fn mount_data_if_requested(list_paths: ListPaths) -> Option<ExitCode> {
    let unit = find_requested_unit("-mount-data")?;

    // The service checks its credentials too, but only root can read every drop-in.
    match mount_data(&unit, list_paths).and_then(|()| check_credentials()) {
        Ok(()) => Some(ExitCode::SUCCESS),
        Err(failure) => {
            stderr::line(format_args!("{unit} does not start: {failure}"));
            Some(ExitCode::from(failure.exit_status()))
        }
    }
}

/// Returns the unit, if the command line is `FLAG UNIT`.
pub(super) fn find_requested_unit(flag: &str) -> Option<String> {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    match arguments.as_slice() {
        [given, unit] if given == flag => Some(unit.to_string_lossy().into_owned()),
        _ => None,
    }
}

/// Returns the arguments in the unit's `ExecStart=`.
pub(super) fn list_arguments(unit: &str) -> Vec<OsString> {
    let start = UnitFiles::read(unit).and_then(|files| files.resolve(&BTreeMap::new()));
    let command = start.map(|start| start.command).unwrap_or_default();
    command.into_iter().skip(1).map(OsString::from).collect()
}

fn mount_data(unit: &str, list_paths: ListPaths) -> Result<(), Failure> {
    let (arguments, variables) = (list_arguments(unit), env::current());

    // Look again after each mount, because it may hold a link or a configuration file that leads to another one.
    let mut started = BTreeSet::new();
    loop {
        let paths = list_paths(arguments.clone(), &variables);
        let traversed = paths.iter().flat_map(|path| list_traversed(path));
        let mut missing = list_unmounted(&traversed.collect())?.into_iter();
        // A mount whose condition is false stays inactive after its start.
        let Some(mount) = missing.find(|mount| !started.contains(mount)) else {
            return Ok(());
        };

        stderr::line(format_args!("waiting for {mount}, which holds the data"));
        run_systemctl(Command::new("systemctl").args(["start", "--", &mount])).map_err(|_| {
            format!(
                "its data is on {mount}, which has not started. See systemctl status {mount}; if the data is not \
                 there, remove that mount from /etc/fstab or mask it"
            )
        })?;
        started.insert(mount);
    }
}

/// Returns each path that the kernel visits on its way to `path`, except the root and symbolic links. They need not exist.
fn list_traversed(path: &Path) -> Vec<PathBuf> {
    let to_stack = |path: &Path| -> Vec<OsString> { path.iter().rev().map(Into::into).collect() };
    let mut pending = to_stack(&std::path::absolute(path).unwrap_or_default());
    let mut current = PathBuf::new();
    let mut traversed = Vec::new();
    let mut links = 0;

    while let Some(part) = pending.pop() {
        if part == ".." {
            current.pop();
            continue;
        }

        current.push(part);
        match fs::read_link(&current) {
            Ok(target) if links < LINKS_MAX => {
                links += 1;
                current.pop();
                pending.extend(to_stack(&target));
            }
            Ok(_) | Err(_) => traversed.push(current.components().collect::<PathBuf>()),
        }
    }

    traversed.retain(|visited| visited.parent().is_some());
    traversed
}

/// Asks systemd for the mount units at these paths that are configured and not active, the outermost first.
fn list_unmounted(paths: &BTreeSet<PathBuf>) -> Result<Vec<String>, Failure> {
    if paths.is_empty() {
        return Ok(Vec::new());
    }

    // systemctl takes an absolute path for the name of its mount unit.
    let mut show = Command::new("systemctl");
    show.args(["show", "--property=Id,LoadState,ActiveState,FragmentPath"]);
    let shown = run_systemctl(show.args(paths))
        .map_err(|why| format!("cannot ask systemd for the mounts of its data: {why}"))?;
    Ok(shown.split("\n\n").filter_map(find_unmounted).collect())
}

/// Returns the name of the unit with these properties, if it is a mount that is configured and not active.
fn find_unmounted(properties: &str) -> Option<String> {
    let pairs = properties.lines().filter_map(|line| line.split_once('='));
    let properties: BTreeMap<&str, &str> = pairs.collect();
    let get = |name: &str| properties.get(name).copied().unwrap_or_default();

    // A line of /etc/fstab has a generated unit file. A mount that was made by hand has none.
    let is_configured = !get("FragmentPath").is_empty() && get("LoadState") != "masked";
    let is_missing = get("Id").ends_with(".mount") && get("ActiveState") != "active";
    (is_configured && is_missing).then(|| get("Id").to_owned())
}

/// Runs a command and returns its output. Its errors go to the journal.
fn run_systemctl(command: &mut Command) -> io::Result<String> {
    let output = command.stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        let reason = format!("systemctl ended with {}", output.status);
        return Err(io::Error::other(reason));
    }
    Ok(String::from_utf8_lossy_owned(output.stdout))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn links_are_followed_to_directories_that_do_not_exist_yet() {
        let temporary = tempfile::tempdir().expect("a directory");
        let root = temporary.path().canonicalize().expect("a path");
        fs::create_dir(root.join("lib")).expect("created");
        symlink("../disk/./etcd", root.join("lib/relative")).expect("linked");
        symlink(root.join("disk"), root.join("absolute")).expect("linked");
        symlink("loop", root.join("loop")).expect("linked");

        for (path, wanted) in [
            ("lib/relative/n1", "disk disk/etcd disk/etcd/n1 lib"),
            ("absolute/etcd/", "disk disk/etcd"),
            ("loop", "loop"),
        ] {
            let traversed = BTreeSet::from_iter(list_traversed(&root.join(path)));
            let below = traversed
                .iter()
                .filter_map(|visited| visited.strip_prefix(&root).ok()?.to_str());
            assert_eq!(Vec::from_iter(below).join(" ").trim(), wanted, "{path}");
        }
    }
}
