//! Determines the systemd units and announcers that cannot exist without a hook's files.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use oxetcd_base::util::unit_file::list_directives;
use oxetcd_hookfile::units::{
    SHARED_TYPES, UNIT_DIRECTORIES, UnitFile, is_shared_type, needs_daemon_reload,
};

use crate::systemd::{UnitState, reload_daemon};

/// The directory that exists only if systemd has booted the host.
const SYSTEMD_MARKER: &str = "/run/systemd/system";

/// The directory in which generators normally put their units.
const GENERATED_DIRECTORY: &str = "/run/systemd/generator";

const ANNOUNCER_DIRECTORIES: [&str; 2] = ["/etc/etcd/announce.d", "/etc/oxetcd/announce.d"];
pub(crate) const ANNOUNCER: &str = "etcd-announce@";

/// The types of units that are stopped, with the triggers of a service before the service.
const STOPPED_TYPES: [&str; 4] = ["timer", "path", "socket", "service"];

pub(crate) fn has_systemd() -> bool {
    Path::new(SYSTEMD_MARKER).exists()
}

/// Lists the units that cannot exist without the `pruned` files, in the order in which to stop them.
pub(crate) fn list_owned_units(is_service: bool, pruned: &[PathBuf]) -> Vec<String> {
    let is_alias = |file: &Path| {
        let target = file.read_link();
        target.is_ok_and(|target| target.file_name() != file.file_name())
    };
    let files = Vec::from_iter(pruned.iter().filter(|file| !is_alias(file)).cloned());

    let mut units = select_units(&files, Path::exists);
    units.retain(|unit| is_service || !is_shared_type(unit));
    if files.iter().any(|file| needs_daemon_reload(file)) {
        units.extend(list_generated_services(&files));
    }
    units
}

/// Lists the services that a generator has made from one of `sources`, such as a Quadlet file.
fn list_generated_services(sources: &[PathBuf]) -> BTreeSet<String> {
    let is_generated_from_sources = |name: &String| {
        let text = fs::read_to_string(Path::new(GENERATED_DIRECTORY).join(name));
        let mut directives = list_directives(&text.unwrap_or_default()).into_iter();
        directives.any(|found| found.name == "SourcePath" && sources.contains(&found.value.into()))
    };

    let entries = fs::read_dir(GENERATED_DIRECTORY)
        .into_iter()
        .flatten()
        .flatten();
    entries
        .filter_map(|entry| entry.file_name().into_string().ok())
        .filter(|name| name.ends_with(".service") && is_generated_from_sources(name))
        .collect()
}

fn select_units(pruned: &[PathBuf], exists: impl Fn(&Path) -> bool) -> Vec<String> {
    let mut units = Vec::new();
    for file in pruned {
        let Some((directory, name)) = file.to_str().and_then(|path| path.rsplit_once('/')) else {
            continue;
        };

        if ANNOUNCER_DIRECTORIES.contains(&directory)
            && let Some(service) = name.strip_suffix(".conf")
        {
            units.push((0, format!("{ANNOUNCER}{service}.service")));
        } else if UNIT_DIRECTORIES.contains(&directory)
            && let Some((_, kind)) = name.rsplit_once('.')
            && let Some(rank) = STOPPED_TYPES
                .iter()
                .chain(&SHARED_TYPES)
                .position(|stopped| *stopped == kind)
        {
            // A file that only overrides a package's unit has not created that unit.
            let stays = |place: &Path| !pruned.iter().any(|file| file == place) && exists(place);
            if !has_other_file(name, stays) {
                let rank = if name.starts_with(ANNOUNCER) {
                    0
                } else {
                    rank + 1
                };
                units.push((rank, name.to_owned()));
            }
        }
    }

    units.sort();
    units.into_iter().map(|(_, unit)| unit).collect()
}

/// Returns whether one of the `added` files creates `unit`, and does not merely override another file.
///
/// The state of `unit` cannot tell, because the files may be in place already for the hook's `check`.
pub(crate) fn is_created_by(
    unit: &UnitState,
    added: &BTreeSet<PathBuf>,
    exists: impl Fn(&Path) -> bool,
) -> bool {
    let mut files = added
        .iter()
        .filter_map(|path| UnitFile::parse_installed(path));
    let Some(file) = files.find(|file| !file.is_drop_in && file.configures(&unit.name)) else {
        return false;
    };

    let had_file =
        |name: &str| has_other_file(name, |place| !added.contains(place) && exists(place));
    !unit.is_running() && !had_file(&unit.name) && !had_file(&file.unit)
}

/// Returns whether `is_other` accepts one of the paths at which systemd looks for the file of `unit`.
fn has_other_file(unit: &str, is_other: impl Fn(&Path) -> bool) -> bool {
    let mut directories = UNIT_DIRECTORIES.iter();
    directories.any(|directory| is_other(&Path::new(directory).join(unit)))
}

/// Makes systemd forget the `pruned` unit files and drop-ins.
pub(crate) async fn unload_pruned(pruned: &BTreeSet<PathBuf>) {
    if pruned.iter().any(|file| needs_daemon_reload(file)) && has_systemd() {
        // Ignore a failure, because the hook's command may have more privileges, as with `sudo`.
        reload_daemon().await;
    }
}

/// Returns the service that is no longer announced once `unit` has stopped.
pub(crate) fn to_service(unit: &str) -> Option<&str> {
    unit.trim_start_matches(ANNOUNCER).strip_suffix(".service")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_file_of_a_unit_creates_it() {
        let exists =
            |path: &Path| path.starts_with("/usr/lib") && path.to_string_lossy().contains("ssh");

        for (name, state, added, expected) in [
            (
                "a.service",
                "inactive",
                "/etc/systemd/system/a.service",
                true,
            ),
            (
                "a@1.service",
                "inactive",
                "/etc/systemd/system/a@.service",
                true,
            ),
            (
                "a.service",
                "inactive",
                "/etc/containers/systemd/a.container",
                true,
            ),
            (
                "a.service",
                "active",
                "/etc/systemd/system/a.service",
                false,
            ),
            (
                "a.service",
                "inactive",
                "/etc/systemd/system/b.service",
                false,
            ),
            (
                "a.service",
                "inactive",
                "/etc/systemd/system/a.service.d/a.conf",
                false,
            ),
            (
                "ssh.service",
                "inactive",
                "/etc/systemd/system/ssh.service",
                false,
            ),
        ] {
            let unit = UnitState::parse(&format!("Id={name},ActiveState={state}"));
            let found = is_created_by(&unit, &BTreeSet::from([added.into()]), exists);
            assert_eq!(found, expected, "{name} {state} {added}");
        }
    }

    #[test]
    fn only_created_units_are_stopped_and_their_announcers_first() {
        let pruned = [
            "/etc/systemd/system/api.service",
            "/etc/systemd/system/api.timer",
            "/etc/etcd/announce.d/web.conf",
            "/etc/systemd/system/etcd-announce@site.api.service",
            "/etc/systemd/system/ssh.service",
            "/etc/systemd/system/nginx.service.d/limits.conf",
            "/etc/systemd/system/multi-user.target.wants/cron.service",
            "/etc/systemd/system/srv.mount",
            "/srv/examples/db.service",
        ];
        let exists = |path: &Path| path == Path::new("/usr/lib/systemd/system/ssh.service");

        assert_eq!(
            select_units(&pruned.map(PathBuf::from), exists),
            [
                "etcd-announce@site.api.service",
                "etcd-announce@web.service",
                "api.timer",
                "api.service",
                "srv.mount"
            ]
        );
    }
}
