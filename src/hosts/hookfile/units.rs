//! Relates a hook's paths to systemd's units, as far as their names tell. Hosts and plans both use this.

use std::path::Path;

use crate::schema::file::Hook;

/// The directories from which systemd reads the system's units, with the highest precedence first.
pub const UNIT_DIRECTORIES: [&str; 5] = [
    "/etc/systemd/system",
    "/run/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];

/// The directories from which Podman's generator makes the system's units: podman-systemd.unit(5).
const QUADLET_DIRECTORIES: [&str; 3] = [
    "/etc/containers/systemd",
    "/run/containers/systemd",
    "/usr/share/containers/systemd",
];

/// The files of systemd's own generators.
const GENERATOR_INPUTS: [&str; 3] = ["/etc/crypttab", "/etc/fstab", "/etc/init.d"];

pub const UNIT_TYPES: [&str; 9] = [
    "automount",
    "mount",
    "path",
    "service",
    "slice",
    "socket",
    "swap",
    "target",
    "timer",
];

/// The types of units whose stop can affect other services. Only a site removes them, in this order.
pub const SHARED_TYPES: [&str; 3] = ["target", "mount", "automount"];

/// A file from which systemd or a generator reads the settings of a unit.
#[derive(Debug, PartialEq, Eq)]
pub struct UnitFile {
    /// The name of the unit, or of a template such as `app@.service`.
    pub unit: String,
    pub is_drop_in: bool,
}

impl UnitFile {
    /// Recognizes a unit file or a drop-in in any directory, because a link can bring it to systemd.
    pub fn parse(path: &Path) -> Option<Self> {
        let is_drop_in = path.extension()? == "conf";
        let name = if is_drop_in {
            path.parent()?.file_name()?.to_str()?.strip_suffix(".d")?
        } else {
            path.file_name()?.to_str()?
        };

        // The directory `service.d` has the drop-ins of all services.
        let (stem, kind) = match name.rsplit_once('.') {
            Some(parts) => parts,
            None if is_drop_in => ("", name),
            None => return None,
        };
        let unit = match kind {
            _ if !is_below(path, &QUADLET_DIRECTORIES) && UNIT_TYPES.contains(&kind) => {
                name.to_owned()
            }
            _ if !is_below(path, &QUADLET_DIRECTORIES) => return None,
            "container" | "kube" => format!("{stem}.service"),
            "artifact" | "build" | "image" | "network" | "pod" | "volume" => {
                format!("{stem}-{kind}.service")
            }
            _ => return None,
        };
        Some(Self { unit, is_drop_in })
    }

    /// Recognizes only a file in a directory that systemd or Podman's generator reads for the system.
    pub fn parse_installed(path: &Path) -> Option<Self> {
        let is_for_user = path.starts_with("/etc/containers/systemd/users");
        if !needs_daemon_reload(path) || is_for_user {
            return None;
        }

        // A link in a directory such as `multi-user.target.wants` only enables its unit.
        let directory = path.parent()?.extension().unwrap_or_default();
        if directory == "wants" || directory == "requires" {
            return None;
        }
        Self::parse(path)
    }

    /// Returns whether the file belongs to `unit`, to its template, or to a group of units that includes it.
    pub fn configures(&self, unit: &str) -> bool {
        let (stem, kind) = self.unit.rsplit_once('.').unwrap_or(("", &self.unit));
        let is_of_kind = unit.rsplit('.').next() == Some(kind);
        self.unit == unit || self.is_for_several() && is_of_kind && unit.starts_with(stem)
    }

    /// Returns whether the file is a template, or a drop-in for a prefix such as `app-` or for a whole type.
    pub fn is_for_several(&self) -> bool {
        match self.unit.rsplit_once('.') {
            Some((stem, _)) => stem.ends_with('@') || self.is_drop_in && stem.ends_with('-'),
            None => true,
        }
    }
}

pub fn is_shared_type(unit: &str) -> bool {
    unit.rsplit_once('.')
        .is_some_and(|(_, kind)| SHARED_TYPES.contains(&kind))
}

/// Returns whether systemd notices a change of `path` only at a `daemon-reload`.
pub fn needs_daemon_reload(path: &Path) -> bool {
    is_below(path, &UNIT_DIRECTORIES)
        || is_below(path, &QUADLET_DIRECTORIES)
        || is_below(path, &GENERATOR_INPUTS)
}

/// Returns whether a change of `path` needs only a reload, by the settings of a site's service.
/// A path that leaves the service keeps the setting that it had in `old`.
pub fn asks_for_reload(old: Option<&Hook>, new: &Hook, path: &Path) -> bool {
    let version = if new.has_dest(path) { Some(new) } else { old };
    let site = version.and_then(|hook| hook.site.as_ref());

    !new.turn.withdraws || site.is_some_and(|site| site.reloading_paths.contains(path))
}

fn is_below(path: &Path, directories: &[&str]) -> bool {
    directories
        .iter()
        .any(|directory| path.starts_with(directory))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_name_their_unit() {
        for (path, expected) in [
            ("/etc/systemd/system/a.v2.timer", Some("a.v2.timer")),
            (
                "/run/systemd/system/a@1.socket.d/x.conf",
                Some("a@1.socket"),
            ),
            ("/etc/containers/systemd/a.container", Some("a.service")),
            ("/etc/containers/systemd/a.kube.d/x.conf", Some("a.service")),
            ("/etc/containers/systemd/b/a.pod", Some("a-pod.service")),
            ("/etc/containers/systemd/users/a.container", None),
            ("/etc/containers/systemd/a.env", None),
            ("/etc/systemd/system/a.target.wants/b.service", None),
            ("/etc/systemd/system/a.service.d/a.env", None),
            ("/etc/avahi/services/a.service", None),
            ("/etc/nginx/conf.d/web.conf", None),
        ] {
            let found = UnitFile::parse_installed(Path::new(path)).map(|file| file.unit);
            assert_eq!(found.as_deref(), expected, "{path}");
        }
    }

    #[test]
    fn a_drop_in_may_configure_a_prefix_or_a_type() {
        for directory in ["a-.service.d", "service.d"] {
            let path = Path::new(UNIT_DIRECTORIES[0])
                .join(directory)
                .join("x.conf");
            let file = UnitFile::parse_installed(&path).expect("a drop-in");
            assert!(file.configures("a-b.service") && !file.configures("a-b.timer"));
            assert_eq!(file.configures("ab.service"), directory == "service.d");
        }
    }

    #[test]
    fn a_template_configures_only_its_instances() {
        let template = UnitFile::parse(Path::new("/opt/a@.service")).expect("a unit");
        assert!(template.configures("a@1.2.service"));
        for other in ["a.service", "a@1.socket", "ab@1.service"] {
            assert!(!template.configures(other), "{other}");
        }
    }
}
