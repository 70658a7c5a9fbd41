//! Recognizes every file whose settings reach systemd's manager.

use oxetcd_base::util::unit_file::list_lines;

use super::unit_file::find_unit_type;

const QUADLET_TYPES: [&str; 8] = [
    "artifact",
    "build",
    "container",
    "image",
    "kube",
    "network",
    "pod",
    "volume",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnitKind {
    /// A unit or a drop-in of the system or of a user, or the manager's own configuration.
    Systemd,
    /// An input of Podman's generator, which copies it into a world-readable unit.
    Quadlet,
}

impl UnitKind {
    pub(crate) fn of(dest: &str, text: &str) -> Option<Self> {
        let unit = to_unit_name(dest);
        if dest.contains("/containers/systemd/") {
            let suffix = unit.rsplit('.').next()?;
            return QUADLET_TYPES.contains(&suffix).then_some(Self::Quadlet);
        }

        // A unit may be anywhere, because a link can bring it into one of systemd's directories.
        let is_header = |line: &str| matches!(line.trim(), "[Unit]" | "[Service]");
        let in_systemd = dest.contains("/systemd/");
        let is_unit = find_unit_type(unit).is_some() && (in_systemd || text.lines().any(is_header));
        let is_manager = in_systemd && matches!(unit, "system.conf" | "user.conf");
        (is_unit || is_manager).then_some(Self::Systemd)
    }

    /// Returns the first line of `text` that other users can read, and that `other` does not have in its place.
    pub(crate) fn find_public_difference(self, text: &str, other: &str) -> Option<usize> {
        let lines = self.list_public_lines(text);
        let others = self.list_public_lines(other);

        let pairs = lines.iter().zip(&others);
        let common = pairs.take_while(|(left, right)| left.1 == right.1).count();
        let (number, _) = lines.get(common).or(others.get(common))?;
        Some(*number)
    }

    fn list_public_lines(self, text: &str) -> Vec<(usize, String)> {
        let mut lines: Vec<_> = match self {
            Self::Systemd => list_lines(text)
                .into_iter()
                .map(|line| (line.number, line.text))
                .collect(),
            Self::Quadlet => (1..).zip(text.lines().map(str::to_owned)).collect(),
        };

        // An encrypted credential is meant to be in a unit, because only its host can decrypt it.
        lines.retain(|(_, line)| {
            !line.trim().is_empty() && !line.trim_start().starts_with("SetCredentialEncrypted")
        });
        lines
    }
}

/// Returns the name of the file, or of the file that a drop-in extends.
pub(super) fn to_unit_name(dest: &str) -> &str {
    let mut parts = dest.rsplit('/');
    let name = parts.next().unwrap_or_default();
    match parts.next().and_then(|parent| parent.strip_suffix(".d")) {
        Some(extended) if name.ends_with(".conf") => extended,
        Some(_) | None => name,
    }
}

#[cfg(test)]
mod tests {
    use super::UnitKind;

    #[test]
    fn units_are_told_from_files_with_similar_names() {
        for dest in [
            "/etc/systemd/system/a.socket",
            "/etc/systemd/system/service.d/a.conf",
            "/home/a/.config/systemd/user/a.service.d/a.conf",
            "/etc/systemd/system.conf.d/a.conf",
        ] {
            assert_eq!(UnitKind::of(dest, ""), Some(UnitKind::Systemd), "{dest}");
        }
        assert!(UnitKind::of("/opt/a.service", "[Service]\n").is_some());
        assert_eq!(
            UnitKind::of("/etc/containers/systemd/users/a.container.d/a.conf", ""),
            Some(UnitKind::Quadlet)
        );

        for dest in [
            "/etc/systemd/system/a.service.d/a.env",
            "/etc/systemd/network/wg0.network",
            "/etc/containers/systemd/a.env",
            "/etc/avahi/services/a.service",
        ] {
            assert_eq!(UnitKind::of(dest, ""), None, "{dest}");
        }
    }
}
