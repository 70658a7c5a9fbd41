//! Selects the writable local file systems from the kernel's tables. This module does no I/O.

use std::path::{Component, Path, PathBuf};

use oxetcd_system::host::procfs::MountInfo;

/// The usual local types, and those that the kernel does not list as needing a block device.
const LOCAL_TYPES: [&str; 6] = ["btrfs", "ext4", "jffs2", "ubifs", "xfs", "zfs"];

/// The types that have a block device, but depend on other hosts.
const CLUSTER_TYPES: [&str; 2] = ["gfs2", "ocfs2"];

/// The types without a disk of their own through which a path can lead without asking a server.
const VIRTUAL_TYPES: [&str; 4] = ["autofs", "overlay", "ramfs", "tmpfs"];

/// The number of links that Linux follows in one path.
const LINKS_MAX: usize = 40;

#[derive(Clone)]
pub(super) struct FileSystem {
    /// The device's number, as `MAJOR:MINOR`.
    pub(super) device: String,
    /// The paths at which it is mounted. There is at least one.
    pub(super) mount_points: Vec<PathBuf>,
    /// Whether it holds a path that the hook is known to use.
    pub(super) is_used: bool,
    /// Whether its first mount point holds a path that nobody unmounts. It is then used too.
    pub(super) is_permanent: bool,
}

/// One line of `/proc/self/mountinfo`: proc(5).
struct Mount {
    device: String,
    path: PathBuf,
    kind: String,
    /// Whether the file system is writable, even if a sandbox has made this mount of it read-only.
    is_writable: bool,
}

/// Lists each file system once. `types` is the text of `/proc/filesystems`, and `read_link` returns
/// the target of a path that is a symbolic link.
pub(super) fn select_local(
    mountinfo: &str,
    types: &str,
    permanent: &[PathBuf],
    used: &[PathBuf],
    read_link: impl Fn(&Path) -> Option<PathBuf>,
) -> Vec<FileSystem> {
    let mounts = Vec::from_iter(mountinfo.lines().filter_map(Mount::parse));
    let (local, mut remote): (Vec<_>, Vec<_>) =
        mounts.iter().partition(|mount| mount.is_local(types));
    remote.retain(|mount| !mount.is_root() && !VIRTUAL_TYPES.contains(&mount.kind.as_str()));

    // Read no link for which the kernel would ask a server, or mount something.
    let read_local_link = |path: &Path| {
        let is_automounted = find_mount(&mounts, path).is_some_and(|mount| mount.kind == "autofs");
        if is_automounted || is_below(path, &remote) {
            return None;
        }
        read_link(path)
    };

    // Count the directory of each path too, because the hook may write a link there.
    let find_holder = |path: &Path| find_mount(&mounts, &resolve(path, read_local_link));
    let paths = permanent
        .iter()
        .chain(used)
        .flat_map(|path| path.ancestors().take(2));
    let used_devices = Vec::from_iter(paths.filter_map(find_holder).map(|mount| &mount.device));
    let permanent_mounts = Vec::from_iter(permanent.iter().filter_map(|path| find_holder(path)));

    let mut selected: Vec<FileSystem> = Vec::new();
    for mount in local {
        // Even opening a path below a stuck network mount would block.
        if !mount.is_writable || is_below(&mount.path, &remote) {
            continue;
        }

        let is_permanent = permanent_mounts
            .iter()
            .any(|other| std::ptr::eq(*other, mount));
        match selected
            .iter_mut()
            .find(|known| known.device == mount.device)
        {
            // Open the permanent mount, because a bind mount of the same device may be unmounted.
            Some(known) if is_permanent && !known.is_permanent => {
                known.mount_points.insert(0, mount.path.clone());
                known.is_permanent = true;
            }
            Some(known) => known.mount_points.push(mount.path.clone()),
            None => selected.push(FileSystem {
                device: mount.device.clone(),
                mount_points: vec![mount.path.clone()],
                is_used: used_devices.contains(&&mount.device),
                is_permanent,
            }),
        }
    }
    selected
}

/// Follows the links in an absolute path, whose end need not exist.
fn resolve(path: &Path, read_link: impl Fn(&Path) -> Option<PathBuf>) -> PathBuf {
    let (mut resolved, mut rest) = (PathBuf::new(), path.to_owned());
    let mut links = 0;

    while let Some(first) = rest.components().next() {
        if first == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(first);
        }
        rest = rest.components().skip(1).collect();

        if links < LINKS_MAX
            && let Some(target) = read_link(&resolved)
        {
            links += 1;
            resolved.pop();
            rest = target.join(rest);
        }
    }
    resolved
}

fn is_below(path: &Path, mounts: &[&Mount]) -> bool {
    mounts.iter().any(|above| path.starts_with(&above.path))
}

fn find_mount<'m>(mounts: &'m [Mount], path: &Path) -> Option<&'m Mount> {
    let above = mounts.iter().filter(|mount| path.starts_with(&mount.path));
    above.max_by_key(|mount| mount.path.as_os_str().len())
}

impl Mount {
    fn parse(line: &str) -> Option<Self> {
        let mount = MountInfo::from_line(line).ok()?;
        // The parser leaves the kernel's escapes in the path.
        let path = mount
            .mount_point
            .to_str()?
            .replace(r"\040", " ")
            .replace(r"\011", "\t")
            .replace(r"\012", "\n")
            .replace(r"\134", r"\");

        Some(Self {
            device: mount.majmin,
            path: PathBuf::from(path),
            kind: mount.fs_type,
            is_writable: mount.super_options.contains_key("rw"),
        })
    }

    fn is_root(&self) -> bool {
        self.path == Path::new("/")
    }

    fn is_local(&self, types: &str) -> bool {
        // The disk beneath any other overlay, such as a container's, has a mount of its own.
        if self.kind == "overlay" {
            return self.is_root();
        }

        let has_block_device = types
            .lines()
            .any(|line| line.strip_prefix('\t') == Some(&self.kind));
        let has_own_disk = has_block_device && !CLUSTER_TYPES.contains(&self.kind.as_str());
        has_own_disk || LOCAL_TYPES.contains(&self.kind.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_writable_disk_is_selected_once_unless_a_server_is_in_the_way() {
        let mountinfo = r"1 0 8:1 / / rw shared:1 - ext4 /dev/sda1 rw
2 1 8:1 /usr /usr ro - ext4 /dev/sda1 rw
3 1 8:2 / /boot ro - vfat /dev/sda2 rw
4 1 0:30 / /srv/my\040data rw - zfs tank/data rw
5 1 0:31 / /net rw - nfs4 server:/ rw
6 5 8:3 / /net/disk rw - xfs /dev/sda3 rw
7 1 0:32 / /run rw - tmpfs tmpfs rw
8 7 8:4 / /run/media rw - xfs /dev/sda4 rw
9 1 7:0 / /snap ro - squashfs /dev/loop0 ro
10 1 0:33 / /ssh rw - fuse.sshfs server: rw
11 1 8:5 / /shared rw - gfs2 /dev/sda5 rw";
        let types = "\text4\n\tvfat\n\tsquashfs\n\tgfs2\nnodev\tnfs4\nnodev\tzfs\n";

        let selected = select_local(mountinfo, types, &[], &["/srv/my data/a".into()], |_| None);
        let found = selected
            .iter()
            .map(|disk| (disk.mount_points[0].clone(), disk.is_used));
        let expected = [
            ("/", false),
            ("/boot", false),
            ("/srv/my data", true),
            ("/run/media", false),
        ];
        assert_eq!(
            Vec::from_iter(found),
            expected.map(|(path, is_used)| (PathBuf::from(path), is_used))
        );
    }

    #[test]
    fn only_the_mount_of_a_permanent_path_is_permanent() {
        let mountinfo = "1 2 8:1 /data /srv rw - ext4 /dev/sda1 rw
2 0 8:1 / / rw - ext4 /dev/sda1 rw
3 2 8:2 / /opt rw - ext4 /dev/sda2 rw";

        let selected = select_local(mountinfo, "", &["/usr".into()], &["/opt".into()], |_| None);
        let found = selected.iter().map(|disk| {
            (
                disk.mount_points[0].to_str(),
                disk.is_used,
                disk.is_permanent,
            )
        });
        assert_eq!(
            Vec::from_iter(found),
            [(Some("/"), true, true), (Some("/opt"), true, false)]
        );
    }

    #[test]
    fn a_disk_is_used_through_links() {
        let mountinfo = "1 0 8:1 / / rw - ext4 /dev/sda1 rw
2 1 8:2 / /data rw - ext4 /dev/sda2 rw
3 1 0:31 / /net rw - nfs4 server:/ rw
4 1 0:32 / /auto rw - autofs systemd-1 rw";
        let read_link = |path: &Path| {
            let needs_server = path.starts_with("/net") || path.starts_with("/auto");
            assert!(!needs_server, "{}", path.display());

            let target = match path.to_str()? {
                "/absolute" => "/data/opt",
                "/var/relative" => "./../absolute",
                "/data/back" => "/etc",
                "/remote" => "/net/opt",
                "/automounted" => "/auto/opt",
                "/loop" => "loop",
                _ => return None,
            };
            Some(PathBuf::from(target))
        };

        for (path, uses_data) in [
            ("/absolute", true),
            ("/var/relative/new/file", true),
            ("/data/back", true),
            ("/data/back/a/b", false),
            ("/remote/file", false),
            ("/automounted/file", false),
            ("/loop/file", false),
        ] {
            let selected = select_local(mountinfo, "", &[], &[path.into()], read_link);
            assert_eq!(selected[1].is_used, uses_data, "{path}");
        }
    }
}
