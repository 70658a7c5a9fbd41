//! Finds a line of a service's unit that is certain to prevent its start on this host.
//!
//! Whatever is in doubt counts as valid, because a false refusal would block a correct change.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use oxetcd_base::util::unit_file::{Directive, list_directives};

use super::drop_ins::{UNIT_PATHS, find_files};

/// The prefixes of directives that run or await something else first, skip the start, or alter the service's file system.
const OPAQUE_DIRECTIVES: [&str; 18] = [
    "After",
    "Alias",
    "Also",
    "Bind",
    "Condition",
    "ExecCondition",
    "ExecStartPre",
    "ExecStop",
    "Extension",
    "Mount",
    "OnFailure",
    "PAMName",
    "Requires",
    "Root",
    "Sockets",
    "TemporaryFileSystem",
    "Upholds",
    "Wants",
];

/// The common dependencies that create neither files nor users for a service.
const PASSIVE_TARGETS: [&str; 4] = [
    "network-online.target",
    "network.target",
    "nss-lookup.target",
    "syslog.target",
];

/// The directories that are volatile, or that a sandbox may hide from this process.
const OPAQUE_DIRECTORIES: [&str; 10] = [
    "/dev",
    "/home",
    "/lib/modules",
    "/proc",
    "/root",
    "/run",
    "/sys",
    "/tmp",
    "/usr/lib/modules",
    "/var/tmp",
];

/// The directives for which systemd creates directories, and where it does so.
const CREATED_DIRECTORIES: [(&str, &str); 4] = [
    ("CacheDirectory", "/var/cache"),
    ("ConfigurationDirectory", "/etc"),
    ("LogsDirectory", "/var/log"),
    ("StateDirectory", "/var/lib"),
];

/// The exit status of `getent` for an unknown name.
const NAME_NOT_FOUND: i32 = 2;

/// A line that prevents the start. The message omits its value, which may be secret.
#[derive(Debug, thiserror::Error)]
#[error("{file}:{line}: the unit cannot start, because {name:?} names {problem}")]
pub struct UnitFault {
    file: PathBuf,
    line: usize,
    name: String,
    problem: &'static str,
}

/// Returns whether the text of a unit file or drop-in names something that the host lacks now.
pub fn has_unmet_need(text: &str) -> bool {
    list_directives(text)
        .iter()
        .any(|directive| find_problem(Path::new("/"), directive, &[]).is_some())
}

/// Returns the first fault of `unit` that is in one of the `changed` files.
pub fn find_unit_fault(root: &Path, unit: &str, changed: &[PathBuf]) -> Option<UnitFault> {
    let directives = read_effective(root, unit)?;
    let list_values = |name: &str| {
        let named = directives
            .iter()
            .filter(|(_, directive)| directive.name == name);
        Vec::from_iter(named.map(|(_, directive)| directive.value.clone()))
    };

    // One command may prepare for the next, and a prefix such as `-` or `+` alters what fails.
    let commands = list_values("ExecStart");
    let has_plain_command = commands.len() == 1
        && commands[0].starts_with(|first: char| first == '/' || first.is_ascii_alphanumeric());
    let has_opaque_directive = directives.iter().any(|(_, directive)| is_opaque(directive));
    if !has_plain_command || has_opaque_directive || has_linked_dependency(root, unit) {
        return None;
    }

    let mut skipped = list_mount_points(root);
    skipped.extend(OPAQUE_DIRECTORIES.map(PathBuf::from));
    for (name, parent) in CREATED_DIRECTORIES {
        if !list_values(name).is_empty() {
            skipped.push(PathBuf::from(parent));
        }
    }
    let may_allocate_user = !list_values("DynamicUser").is_empty();

    for (file, directive) in directives {
        let is_allocated = may_allocate_user && matches!(directive.name.as_str(), "User" | "Group");
        if changed.contains(&file)
            && !is_allocated
            && let Some(problem) = find_problem(root, &directive, &skipped)
        {
            return Some(UnitFault {
                file,
                line: directive.line,
                name: directive.name,
                problem,
            });
        }
    }
    None
}

/// Reads the directives of a unit and its drop-ins, without the checked ones that a later line overrides.
fn read_effective(root: &Path, unit: &str) -> Option<Vec<(PathBuf, Directive)>> {
    // An instance or an alias also has the drop-ins of another name.
    let (files, may_have_others) = find_files(root, unit);
    if may_have_others || unit.contains('@') || files.first()?.is_symlink() {
        return None;
    }

    let mut effective: Vec<(PathBuf, Directive)> = Vec::new();
    for file in files {
        for directive in list_directives(&fs::read_to_string(&file).ok()?) {
            let overrides = match directive.name.as_str() {
                "User" | "Group" | "WorkingDirectory" => true,
                "ExecStart" | "EnvironmentFile" => directive.value.is_empty(),
                _ => false,
            };
            if overrides {
                effective.retain(|(_, earlier)| earlier.name != directive.name);
            }
            if !directive.value.is_empty() {
                effective.push((file.clone(), directive));
            }
        }
    }
    Some(effective)
}

fn is_opaque(directive: &Directive) -> bool {
    let mut words = directive.value.split_ascii_whitespace();
    let is_passive = words.all(|unit| PASSIVE_TARGETS.contains(&unit));
    !is_passive
        && OPAQUE_DIRECTIVES
            .iter()
            .any(|prefix| directive.name.starts_with(prefix))
}

/// Returns whether a link makes `unit` start anything but an announcer.
fn has_linked_dependency(root: &Path, unit: &str) -> bool {
    ["wants", "requires", "upholds"]
        .iter()
        .flat_map(|kind| list_entries(root, &format!("{unit}.{kind}")))
        .any(|name| !name.starts_with("etcd-announce@"))
}

/// Lists the directories at which the start of a service may mount something.
fn list_mount_points(root: &Path) -> Vec<PathBuf> {
    let table = fs::read_to_string(root.join("etc/fstab")).unwrap_or_default();
    let listed = table
        .lines()
        .filter_map(|line| line.split_whitespace().nth(1));
    let mut points = Vec::from_iter(listed.map(PathBuf::from));

    for name in list_entries(root, "") {
        if let Some(escaped) = name.strip_suffix(".mount") {
            points.push(Path::new("/").join(escaped.replace('-', "/").replace("\\x2d", "-")));
        }
    }
    points.retain(|point| point.parent().is_some());
    points
}

/// Lists the names in `subdirectory` of all unit directories.
fn list_entries(root: &Path, subdirectory: &str) -> Vec<String> {
    let directories = UNIT_PATHS.map(|path| root.join(path).join(subdirectory));
    let entries = directories
        .iter()
        .flat_map(fs::read_dir)
        .flatten()
        .flatten();
    entries
        .filter_map(|entry| entry.file_name().into_string().ok())
        .collect()
}

/// Describes what `directive` names, if that is unusable. Paths below `skipped` count as usable.
fn find_problem(root: &Path, directive: &Directive, skipped: &[PathBuf]) -> Option<&'static str> {
    let is_program = directive.name == "ExecStart";
    let value = if is_program {
        directive.value.split_ascii_whitespace().next()?
    } else {
        directive.value.as_str()
    };

    // Leave specifiers, variables, wildcards, quotes and escapes to systemd.
    let is_literal = |letter: char| letter.is_ascii_alphanumeric() || "/._-".contains(letter);
    if directive.section != "Service" || !value.chars().all(is_literal) || value.contains("..") {
        return None;
    }

    match directive.name.as_str() {
        "User" if is_unknown("passwd", value) => Some("an unknown user"),
        "Group" if is_unknown("group", value) => Some("an unknown group"),
        "ExecStart" | "EnvironmentFile" | "WorkingDirectory" => {
            match resolve(root, value, skipped)?.metadata() {
                Err(error) if error.kind() == ErrorKind::NotFound => Some("a missing path"),
                Ok(found) if is_program && (found.is_dir() || (found.mode() & 0o111) == 0) => {
                    Some("no executable file")
                }
                Ok(_) | Err(_) => None,
            }
        }
        _ => None,
    }
}

/// Follows the links of an absolute path. Returns `None` if the service may find something else there.
fn resolve(root: &Path, value: &str, skipped: &[PathBuf]) -> Option<PathBuf> {
    let mut resolved = root.to_path_buf();
    for component in value.strip_prefix('/')?.split('/') {
        resolved.push(component);
        if resolved.is_symlink() {
            resolved = resolved.canonicalize().ok()?;
        }

        // `InaccessiblePaths=` covers a path with an empty one of mode 0.
        let is_hidden = resolved
            .metadata()
            .is_ok_and(|found| (found.mode() & 0o555) == 0);
        let absolute = Path::new("/").join(resolved.strip_prefix(root).ok()?);
        let is_skipped =
            |parent: &PathBuf| absolute.starts_with(parent) || Path::new(value).starts_with(parent);
        if is_hidden || skipped.iter().any(is_skipped) {
            return None;
        }
    }
    Some(resolved)
}

/// Returns whether the host has no user or group of this name.
fn is_unknown(database: &str, name: &str) -> bool {
    // systemd needs no entry for a number or for these names.
    let is_name = name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_');
    if !is_name || matches!(name, "root" | "nobody" | "nogroup") {
        return false;
    }

    // Ask `getent`, because a static program cannot load NSS modules.
    let lookup = Command::new("getent").args([database, name]).output();
    lookup.is_ok_and(|output| output.status.code() == Some(NAME_NOT_FOUND))
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNIT: &str = "etc/systemd/system/web.service";
    const DROP_IN: &str = "run/systemd/system/web.service.d/local.conf";

    /// Returns the faulty line of a changed unit with these `lines`, beside the unchanged files `others`.
    fn find_line(lines: &str, others: &[(&str, &str)]) -> Option<usize> {
        let root = tempfile::tempdir().expect("a directory");
        let write = |name: &str, text: &str| {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
            fs::write(path, text).expect("a file");
        };
        write(UNIT, &format!("[Service]\n{lines}\n"));
        for &(name, text) in others {
            write(name, text);
        }

        find_unit_fault(root.path(), "web.service", &[root.path().join(UNIT)])
            .map(|fault| fault.line)
    }

    #[test]
    fn a_certain_failure_has_its_line() {
        for lines in [
            "# A comment\nExecStart=/opt/web \\\n  --port $PORT",
            "\nExecStart=/opt/text",
            "\nExecStart=/opt/web\n[Unit]\nAfter=syslog.target network.target",
            "ExecStart=web\nUser=no-such-user",
            "ExecStart=web\nGroup=no-such-group",
            "ExecStart=web\nEnvironmentFile=/etc/web\nEnvironmentFile=/opt/text",
            "ExecStart=web\nWorkingDirectory=/srv/web\n[Unit]\nWants=network-online.target",
        ] {
            assert_eq!(find_line(lines, &[("opt/text", "")]), Some(3), "{lines}");
        }
    }

    #[test]
    fn a_doubtful_line_is_accepted() {
        for lines in [
            "ExecStart=-/opt/web\nWorkingDirectory=/srv/web",
            "ExecStart=/opt/%N",
            "ExecStart=/run/web",
            "ExecStart=/opt/web\nExecStartPre=install-web",
            "ExecStart=/opt/web\nRootDirectory=/srv",
            "ExecStart=/opt/web\n[Unit]\nRequires=install.service",
            "ExecStart=/opt/web\n[Unit]\nAfter=network.target cloud-final.service",
            "ExecStart=install-web\nExecStart=/opt/web",
            "ExecStart=web\nUser=no-such-user\nDynamicUser=yes",
            "ExecStart=web\nUser=54321",
            "ExecStart=web\nEnvironmentFile=-/etc/web\nEnvironmentFile=/etc/*.env",
            "ExecStart=web\nWorkingDirectory=/var/lib/web\nStateDirectory=web",
        ] {
            assert_eq!(find_line(lines, &[]), None, "{lines}");
        }
    }

    #[test]
    fn another_file_may_make_a_unit_valid() {
        for other in [
            (DROP_IN, "[Service]\nExecStart=\nExecStart=web"),
            (DROP_IN, "[Service]\nBindPaths=/srv:/opt"),
            ("etc/systemd/system/web.service.wants/install.service", ""),
            ("etc/systemd/system/opt.mount", ""),
            ("etc/fstab", "/dev/vdb /opt ext4 noauto"),
        ] {
            assert_eq!(find_line("ExecStart=/opt/web", &[other]), None, "{other:?}");
        }
    }
}
