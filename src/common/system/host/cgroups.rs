//! The control groups of a process, and the systemd unit that they show.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use procfs_core::{FromRead, ProcessCGroup, ProcessCGroups};

/// The directory at which the hierarchies are mounted.
pub(super) const MOUNT: &str = "/sys/fs/cgroup";

/// The group of a process in each hierarchy. Version 2 has one hierarchy, which names no controller.
pub struct ControlGroups(pub(super) Vec<ProcessCGroup>);

impl ControlGroups {
    /// Reads the groups of a process. There are none if the process is gone, or `/proc` is missing.
    pub fn read(process: impl Display) -> Self {
        let groups = ProcessCGroups::from_file(format!("/proc/{process}/cgroup"));
        Self(groups.map(|groups| groups.0).unwrap_or_default())
    }

    /// Returns the service that the process runs in, which may be a user's.
    pub fn find_service(&self) -> Option<&str> {
        self.list_service_groups().find_map(to_name)
    }

    /// Returns the service of the system's manager that the process runs in.
    pub fn find_system_service(&self) -> Option<&str> {
        self.list_service_groups()
            .filter(|group| !group.pathname.contains("/user@"))
            .find_map(to_name)
    }

    /// Returns the file that lists all processes of the process's service.
    pub fn find_member_list(&self) -> Option<PathBuf> {
        let mut lists = self.list_service_groups().map(|group| {
            let hierarchy = if group.controllers.is_empty() {
                ""
            } else {
                "/systemd"
            };
            PathBuf::from(format!("{MOUNT}{hierarchy}{}/cgroup.procs", group.pathname))
        });
        lists.find(|list| list.exists())
    }

    /// Returns whether the process runs in `unit`, or in a group below it.
    pub fn is_within(&self, unit: &str) -> bool {
        let mut names = self.0.iter().flat_map(|group| group.pathname.split('/'));
        names.any(|name| name == unit)
    }

    /// Lists the groups that are services, in the hierarchies by which systemd tracks processes.
    fn list_service_groups(&self) -> impl Iterator<Item = &ProcessCGroup> {
        self.0.iter().filter(|group| {
            let is_of_systemd =
                group.controllers.is_empty() || group.controllers == ["name=systemd"];
            is_of_systemd && group.pathname.ends_with(".service")
        })
    }

    #[cfg(test)]
    pub(super) fn parse(text: &str) -> Self {
        Self(ProcessCGroups::from_read(text.as_bytes()).expect(text).0)
    }
}

fn to_name(group: &ProcessCGroup) -> Option<&str> {
    Path::new(&group.pathname).file_name()?.to_str()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_service_is_that_of_the_hierarchy_of_systemd() {
        for (text, service) in [
            ("0::/system.slice/etcd.service\n", Some("etcd.service")),
            (
                "0::/system.slice/a.slice/a@web.service\n",
                Some("a@web.service"),
            ),
            (
                "12:pids:/x.service\n1:name=systemd:/system.slice/etcd.service\n",
                Some("etcd.service"),
            ),
            ("0::/user.slice/user-0.slice/session-1.scope\n", None),
            ("0::/\n", None),
            ("", None),
        ] {
            let groups = ControlGroups::parse(text);
            assert_eq!(groups.find_service(), service, "{text}");
            assert_eq!(groups.find_system_service(), service, "{text}");
        }
    }

    #[test]
    fn a_service_of_a_user_is_no_system_service() {
        let groups = ControlGroups::parse("0::/user.slice/user@1000.service/app.slice/a.service\n");
        assert_eq!(groups.find_service(), Some("a.service"));
        assert_eq!(groups.find_system_service(), None);
        assert!(groups.is_within("user@1000.service") && !groups.is_within("1000.service"));
    }
}
