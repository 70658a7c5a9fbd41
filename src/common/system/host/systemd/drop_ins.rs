//! Whether the environment of this process agrees with the files of its unit.
//!
//! etcd-cloudinit may write a drop-in while the service is starting. A member must not found or join a cluster
//! under the wrong name because of that. Whatever is not understood counts as agreement, since a false difference
//! would restart the service for ever.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::environment::{self, Environment};
use crate::config::sources::protection;
use crate::host::Failure;
use crate::host::cgroups::ControlGroups;
use crate::host::procfs::SELF;

/// The directories of unit files and drop-ins, the highest priority first: systemd.unit(5).
pub(super) const UNIT_PATHS: [&str; 13] = [
    "etc/systemd/system.control",
    "run/systemd/system.control",
    "run/systemd/transient",
    "run/systemd/generator.early",
    "etc/systemd/system",
    "etc/systemd/system.attached",
    "run/systemd/system",
    "run/systemd/system.attached",
    "run/systemd/generator",
    "usr/local/lib/systemd/system",
    "lib/systemd/system",
    "usr/lib/systemd/system",
    "run/systemd/generator.late",
];

/// The vendor unit directories, into which packages install their units.
const PACKAGE_PATHS: [&str; 2] = ["lib/systemd/system", "usr/lib/systemd/system"];

/// The prefix of the variables to compare.
const PREFIX: &str = "ETCD_";

/// Check that the `ETCD_*` variables of this process are those in the files of its unit. Variables that the
/// files do not decide are not compared, and a process that systemd did not start has nothing to compare.
///
/// # Errors
///
/// [`Failure::Environment`]: a variable differs; the service manager must reload the files and restart the
/// service.
pub fn check_environment() -> Result<(), Failure> {
    let Some(unit) = own_unit() else {
        return Ok(());
    };
    let root = Path::new("/");
    let mut expected = read_unit(root, &unit);
    exclude_files(root, &mut expected);
    match find_difference(&expected, |name| std::env::var(name).ok()) {
        None => Ok(()),
        Some(name) => Err(Failure::Environment(format!(
            "{name} in the files of {unit} differs from the environment of this process (run systemctl \
             daemon-reload and restart the service)"
        ))),
    }
}

/// Checks that systemd has skipped no security option in the files of this unit.
///
/// # Errors
///
/// [`Failure::Options`]: the line of such an option is no plain assignment.
pub fn check_environment_files() -> Result<(), Failure> {
    own_unit().map_or(Ok(()), |unit| {
        check_skipped(&unit, &|name| std::env::var_os(name).is_some())
    })
}

/// Does the same for any unit. `is_set` tells which variables it has.
pub(super) fn check_skipped(unit: &str, is_set: &dyn Fn(&str) -> bool) -> Result<(), Failure> {
    let root = Path::new("/");
    check_skipped_in(
        &find_files(root, unit).0,
        &read_unit(root, unit).files,
        is_set,
    )
}

/// Does the same for these files.
pub(super) fn check_skipped_in(
    unit_files: &[PathBuf],
    environment_files: &[String],
    is_set: &dyn Fn(&str) -> bool,
) -> Result<(), Failure> {
    let refuse = |path: &Path, (line, name): (usize, &str), advice: &str| {
        let place = format!("{}:{line}", path.display());
        Failure::Options(format!(
            "{place}: systemd has not set {name}, and a security option is never ignored; write {advice}"
        ))
    };
    for path in unit_files {
        let text = fs::read_to_string(path).unwrap_or_default();
        if let Some(found) = environment::find_skipped(&text, is_set) {
            return Err(refuse(
                path,
                found,
                "Environment=NAME=VALUE below [Service]",
            ));
        }
    }
    for path in environment_files {
        let text = fs::read_to_string(path).unwrap_or_default();
        if let Some(found) = protection::find_skipped(&text, is_set) {
            let advice = "NAME=VALUE on a line of its own, without export";
            return Err(refuse(Path::new(&path), found, advice));
        }
    }
    Ok(())
}

/// The `ETCD_*` variables whose values in the files of this unit differ from those that this process was started with;
/// none if systemd did not start it.
pub fn list_changed_variables() -> Vec<String> {
    let Some(unit) = own_unit() else {
        return Vec::new();
    };
    let root = Path::new("/");
    let expected = read_unit(root, &unit);
    if expected.is_opaque {
        return Vec::new();
    }
    let mut values = expected.variables.clone();
    for path in &expected.files {
        // Files that this process cannot read decide nothing.
        match fs::read_to_string(root.join(path.trim_start_matches('/'))) {
            Ok(text) => values.extend(oxetcd_base::util::environment_file::parse(&text)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(_) => return Vec::new(),
        }
    }
    let own = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let own: BTreeMap<String, String> = own.collect();
    let mut names: Vec<&String> = values.keys().chain(own.keys()).collect();
    names.sort();
    names.dedup();
    names.retain(|name| {
        name.starts_with(PREFIX)
            && !expected.undecided.contains(*name)
            && values.get(*name) != own.get(*name)
    });
    names.into_iter().cloned().collect()
}

/// The first variable whose value differs from the files.
fn find_difference(expected: &Environment, own: impl Fn(&str) -> Option<String>) -> Option<&str> {
    if expected.is_opaque {
        return None;
    }
    expected
        .variables
        .iter()
        .filter(|(name, _)| name.starts_with(PREFIX) && !expected.undecided.contains(*name))
        .find(|(name, value)| own(name).as_ref() != Some(value))
        .map(|(name, _)| name.as_str())
}

/// Returns whether a packaged unit has drop-ins of its own name, or a file or a mask that replaces it.
pub fn is_customized(unit: &str) -> bool {
    UNIT_PATHS.iter().any(|path| {
        let folder = Path::new("/").join(path);
        let is_replaced = !PACKAGE_PATHS.contains(path) && folder.join(unit).exists();
        is_replaced || folder.join(format!("{unit}.d")).exists()
    })
}

/// The service of this process, if systemd started it.
pub(super) fn own_unit() -> Option<String> {
    std::env::var_os("INVOCATION_ID")?;
    ControlGroups::read(SELF).find_service().map(String::from)
}

/// Reads the unit file and the drop-ins below `root`.
pub(super) fn read_unit(root: &Path, unit: &str) -> Environment {
    let (files, mut is_opaque) = find_files(root, unit);
    let texts: Vec<String> = files
        .iter()
        .filter_map(|path| fs::read_to_string(path).ok())
        .collect();
    // A drop-in with a secret may be readable only by root.
    is_opaque |= texts.len() < files.len();
    // %H is left undecided: it is the host name at the last daemon-reload, which may have changed since.
    let specifier = |letter| read_specifier(root, unit, letter);
    let mut environment = environment::read(texts.iter().map(String::as_str), specifier);
    environment.is_opaque |= is_opaque;
    environment
}

/// Returns the value of a specifier that does not change while the host runs.
pub(super) fn read_specifier(root: &Path, unit: &str, letter: char) -> Option<String> {
    match letter {
        'm' => Some(
            fs::read_to_string(root.join("etc/machine-id"))
                .ok()?
                .trim()
                .to_owned(),
        ),
        'n' => Some(unit.to_owned()),
        'N' => unit.strip_suffix(".service").map(str::to_owned),
        'p' if !unit.contains('@') => read_specifier(root, unit, 'N'),
        _ => None,
    }
}

/// Returns the unit file and its drop-ins in the order in which systemd reads them: drop-ins sorted by name, and of
/// files with the same name the first one. Also returns whether systemd may read others.
pub(super) fn find_files(root: &Path, unit: &str) -> (Vec<PathBuf>, bool) {
    let folders = UNIT_PATHS.map(|path| root.join(path));
    let main = folders
        .iter()
        .map(|folder| folder.join(unit))
        .find(|path| path.exists());
    // An instance has no file of its own name.
    let mut is_opaque = main.is_none();
    let mut drop_ins = BTreeMap::new();
    for name in &list_names(&folders, unit) {
        for folder in &folders {
            let entries = fs::read_dir(folder.join(format!("{name}.d")));
            is_opaque |= entries
                .as_ref()
                .is_err_and(|error| error.kind() != std::io::ErrorKind::NotFound);
            for entry in entries.into_iter().flatten().flatten() {
                let file = entry.file_name().to_string_lossy().into_owned();
                if file.ends_with(".conf") && !file.starts_with('.') {
                    let (owner, _) = drop_ins.entry(file).or_insert((name.clone(), entry.path()));
                    // The precedence among the names of a unit is not modelled.
                    is_opaque |= owner != name;
                }
            }
        }
    }
    let drop_ins = drop_ins.into_values().map(|(_, path)| path);
    (main.into_iter().chain(drop_ins).collect(), is_opaque)
}

/// Lists the names whose drop-ins apply to a unit: its own, its aliases, their prefixes up to a dash, and its type.
fn list_names(folders: &[PathBuf], unit: &str) -> Vec<String> {
    let entries = folders.iter().flat_map(fs::read_dir).flatten().flatten();
    let aliases = entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_symlink()))
        .filter(|entry| {
            let targets = [fs::read_link(entry.path()), fs::canonicalize(entry.path())];
            targets
                .iter()
                .flatten()
                .any(|target| target.ends_with(unit))
        })
        .filter_map(|entry| entry.file_name().into_string().ok());
    let mut names = Vec::new();
    for name in std::iter::once(unit.to_owned()).chain(aliases) {
        names.push(name.clone());
        names.extend(
            name.rmatch_indices('-')
                .map(|(at, _)| format!("{}.service", &name[..=at])),
        );
    }
    names.push(String::from("service"));
    names
}

/// Exclude the variables that environment files set. If one cannot be read, exclude all.
fn exclude_files(root: &Path, expected: &mut Environment) {
    for path in &expected.files {
        let path = root.join(path.trim_start_matches('/'));
        match fs::read_to_string(&path) {
            Ok(text) => {
                let names = oxetcd_base::util::environment_file::parse(&text).into_keys();
                expected.undecided.extend(names);
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(_) => expected.is_opaque = true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(root: &Path, path: &str, text: &str) {
        let path = root.join(path);
        fs::create_dir_all(path.parent().expect("a folder")).expect("made");
        fs::write(path, text).expect("written");
    }

    fn stale(root: &Path, own: &[(&str, &str)]) -> Option<String> {
        let mut expected = read_unit(root, "etcd.service");
        exclude_files(root, &mut expected);
        let own = |name: &str| {
            let found = own.iter().find(|(one, _)| *one == name);
            found.map(|(_, value)| String::from(*value))
        };
        find_difference(&expected, own).map(str::to_owned)
    }

    #[test]
    fn a_drop_in_written_later_is_detected() {
        let folder = tempfile::tempdir().expect("a folder");
        let root = folder.path();
        put(root, "etc/machine-id", "0123\n");
        put(
            root,
            "usr/lib/systemd/system/etcd.service",
            "[Service]\nEnvironment=ETCD_NAME=%m OTHER=x\nEnvironmentFile=-/etc/default/etcd\n",
        );
        let own = [("ETCD_NAME", "0123")];
        assert_eq!(stale(root, &own), None);
        assert_eq!(stale(root, &[]), Some(String::from("ETCD_NAME")));

        let drop_in = "run/systemd/system/etcd.service.d/20-cloudinit.conf";
        put(
            root,
            drop_in,
            "[Service]\nEnvironment=\"ETCD_NAME=n1\"\nEnvironment=ETCD_ADDR=10.0.0.1:4001\n",
        );
        assert_eq!(stale(root, &own), Some(String::from("ETCD_ADDR")));
        let own = [
            ("ETCD_NAME", "n1"),
            ("ETCD_ADDR", "10.0.0.1:4001"),
            ("ETCD_PEERS", "x"),
        ];
        assert_eq!(stale(root, &own), None);

        // A file in /etc overrides it.
        put(
            root,
            "etc/systemd/system/etcd.service.d/20-cloudinit.conf",
            "[Service]\n",
        );
        assert_eq!(stale(root, &own), Some(String::from("ETCD_NAME")));
        put(root, "etc/default/etcd", "ETCD_NAME=n1\n");
        assert_eq!(stale(root, &own), None);
    }
}
