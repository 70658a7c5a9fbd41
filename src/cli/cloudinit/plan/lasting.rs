//! Makes what a document given by hand sets up outlast a boot.
//!
//! A boot applies only its own document again. So the drop-ins that another document writes below `/run` get a copy
//! below `/etc`, and the units that it starts are enabled.

use std::collections::BTreeSet;

use oxetcd_base::util::unit_file::list_directives;
use oxetcd_hookfile::units::UNIT_DIRECTORIES;
use oxetcd_system::host::systemd::PACKAGED_UNIT;

use super::announce::{Announcements, announcer, to_wants_link};
use super::hooks::HOOKS_SERVICE;
use super::step::{Autostart, File, Notify, Plan, Step};
use crate::check::{Announcement, Checked, Unit, Verb};
use crate::document::Document;
use crate::origins::Item;
use crate::paths;

type ReadFile<'a> = &'a dyn Fn(&str) -> Option<String>;

impl Plan {
    /// Adds the steps for a document that was given by hand. `items` are those that it sets up.
    pub(crate) fn outlast_boot(
        &mut self,
        document: &Document,
        checked: &Checked,
        items: &BTreeSet<Item>,
        announcements: Option<&Announcements<'_>>,
        read_file: ReadFile<'_>,
    ) {
        // `runtime: true` and `enable: false` say that a unit is not meant for the next boot.
        let is_temporary = |name: &str| {
            let mut units = checked.units.iter();
            units.any(|unit| unit.name == name && unit.runtime)
                || document.disabled_units.iter().any(|unit| unit == name)
        };

        for item in items {
            if let Item::Announcer(name) = item {
                if let Some(all) = announcements
                    && let Some(announcement) = all.wanted.iter().find(|other| other.name == *name)
                {
                    self.keep_announcer(announcement, all.to_directory(), is_temporary, read_file);
                }
            } else if self.starts(HOOKS_SERVICE) && !is_temporary(HOOKS_SERVICE) {
                self.enable(HOOKS_SERVICE);
            }
        }

        // A host without the package runs this program from a unit of its own at each boot, as CoreOS did.
        if !has_package(read_file) {
            return;
        }
        let mut variables = Self::default();
        variables.add_environments(&checked.environments);
        for service in checked.environments.keys() {
            self.copy_variables(&variables, service, read_file);
        }
        for unit in &checked.units {
            if self.starts(&unit.name) && !is_temporary(&unit.name) {
                self.add_autostart(&unit.name, is_restarted(unit));
            }
        }
    }

    /// Removes the copies that the boot's document supersedes, because they would add their variables to its own.
    pub(crate) fn remove_superseded_copies(
        &mut self,
        checked: &Checked,
        items: &BTreeSet<Item>,
        read_file: ReadFile<'_>,
    ) {
        for service in checked.environments.keys() {
            self.remove_copies(service, read_file);
        }
        for item in items {
            if let Item::Announcer(name) = item {
                self.remove_kept_announcer(name, read_file);
            }
        }
    }

    /// Removes the copies of the announcers that the host loses.
    pub(crate) fn remove_obsolete_copies(
        &mut self,
        announcements: &Announcements<'_>,
        read_file: ReadFile<'_>,
    ) {
        for name in announcements.list_removed() {
            self.remove_kept_announcer(name, read_file);
        }
    }

    fn keep_announcer(
        &mut self,
        announcement: &Announcement,
        directory: &str,
        is_temporary: impl Fn(&str) -> bool,
        read_file: ReadFile<'_>,
    ) {
        let name = &announcement.name;
        let (unit, service) = (announcer(name), format!("{name}.service"));
        if is_temporary(&unit) || self.masks(&unit) {
            return;
        }

        // Plan the settings as for a new host, because the drop-in that stays below `/run` may have a password.
        let mut variables = Self::default();
        variables.write_settings(announcement, directory, &|_| None);
        self.copy_variables(&variables, &unit, read_file);
        self.enable(&unit);
        // This run starts the service with its announcer, which only follows the service after a boot.
        if self.starts(&unit) && !is_temporary(&service) {
            self.add_autostart(&service, true);
        }
    }

    fn remove_kept_announcer(&mut self, name: &str, read_file: ReadFile<'_>) {
        let unit = announcer(name);
        let is_enabled_by_document = self
            .enables
            .iter()
            .any(|enable| enable.unit == unit && !enable.runtime);

        // Without a copy, the link is the operator's.
        if read_file(&paths::kept_variables(&unit)).is_some() && !is_enabled_by_document {
            self.remove(to_wants_link("/etc", name), Notify::Reload);
        }
        self.remove_copies(&unit, read_file);
    }

    /// Copies from `source` the drop-in with the variables of `unit`, and the file with its secrets.
    fn copy_variables(&mut self, source: &Self, unit: &str, read_file: ReadFile<'_>) {
        let Some(drop_in) = source.find_write(&paths::variables(unit)) else {
            return;
        };
        let (secrets, kept_secrets) = (paths::secrets(unit), paths::kept_secrets(unit));
        let text = String::from_utf8_lossy(&drop_in.content).replace(
            &super::units::to_file_directive(&secrets),
            &super::units::to_file_directive(&kept_secrets),
        );

        if let Some(file) = source.find_write(&secrets) {
            self.steps.push(Step::Write(File {
                path: kept_secrets,
                notify: Notify::Nothing,
                ..file.clone()
            }));
            self.write(paths::kept_variables(unit), text, Notify::Reload);
        } else {
            self.write(paths::kept_variables(unit), text, Notify::Reload);
            self.remove_if_present(kept_secrets, read_file);
        }
    }

    fn remove_copies(&mut self, unit: &str, read_file: ReadFile<'_>) {
        self.remove_if_present(paths::kept_variables(unit), read_file);
        self.remove_if_present(paths::kept_secrets(unit), read_file);
    }

    fn remove_if_present(&mut self, path: String, read_file: ReadFile<'_>) {
        if read_file(&path).is_some() {
            self.remove(path, Notify::Reload);
        }
    }

    /// Returns whether the plan's last command for `unit` starts it.
    fn starts(&self, unit: &str) -> bool {
        let own = self.services.iter().filter(|service| service.unit == unit);
        let last = own.filter_map(|service| service.verb).next_back();
        last.is_some_and(Verb::is_start)
    }

    fn add_autostart(&mut self, unit: &str, is_daemon: bool) {
        let is_enabled = self.enables.iter().any(|enable| enable.unit == unit);
        let is_listed = self.autostarts.iter().any(|other| other.unit == unit);
        if !is_enabled && !is_listed {
            let unit = unit.to_owned();
            self.autostarts.push(Autostart { unit, is_daemon });
        }
    }

    /// Leaves the services with `Type=oneshot` out of the autostarts, because such a job may do harm if a boot repeats it.
    /// `drop_ins` are the paths of those that the host already has.
    pub(crate) fn skip_oneshot_autostarts(&mut self, drop_ins: &[String], read_file: ReadFile<'_>) {
        let mut autostarts = std::mem::take(&mut self.autostarts);
        autostarts.retain(|autostart| !self.is_oneshot(&autostart.unit, drop_ins, read_file));
        self.autostarts = autostarts;
    }

    /// Returns whether `unit` has `Type=oneshot` after this plan.
    fn is_oneshot(&self, unit: &str, drop_ins: &[String], read_file: ReadFile<'_>) -> bool {
        let template = unit
            .split_once('@')
            .map(|(name, _)| format!("{name}@.service"));
        let names = Vec::from_iter([unit].into_iter().chain(template.as_deref()));

        // Reads the unit file if `suffix` is empty, and otherwise a drop-in, from the place that takes precedence.
        let read = |suffix: &str| {
            let mut places = names.iter().flat_map(|name| {
                UNIT_DIRECTORIES.map(|directory| format!("{directory}/{name}{suffix}"))
            });
            places.find_map(|path| match self.find_write(&path) {
                Some(file) => Some(String::from_utf8_lossy(&file.content).into_owned()),
                None => read_file(&path),
            })
        };

        // systemd applies the unit file first, and then the drop-ins in the order of their names.
        let mut suffixes = BTreeSet::from([""]);
        let written = self.steps.iter().filter_map(|step| {
            let Step::Write(file) = step else {
                return None;
            };
            Some(&file.path)
        });
        for path in drop_ins.iter().chain(written) {
            if let Some(start) = path.rfind(".d/") {
                suffixes.insert(&path[start..]);
            }
        }

        let texts = Vec::from_iter(suffixes.into_iter().filter_map(read));
        let mut directives = texts.iter().flat_map(|text| list_directives(text));
        let last = directives.rfind(|directive| directive.name == "Type");
        last.is_some_and(|directive| directive.value == "oneshot")
    }
}

/// Returns whether the host has the packaged units, which apply only one document at boot.
pub(crate) fn has_package(read_file: ReadFile<'_>) -> bool {
    ["/usr/lib", "/lib"]
        .iter()
        .any(|top| read_file(&format!("{top}/systemd/system/{PACKAGED_UNIT}")).is_some())
}

/// Returns whether the unit's content has systemd restart it even after a success, which no one-time job does.
fn is_restarted(unit: &Unit) -> bool {
    let directives = list_directives(unit.content.as_deref().unwrap_or_default());
    let restart = directives
        .iter()
        .rfind(|directive| directive.name == "Restart");
    restart.is_some_and(|directive| directive.value == "always")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_oneshot_service_gets_no_autostart() {
        const ONESHOT: &str = "[Service]\nType=oneshot\n[Install]\nWantedBy=multi-user.target\n";
        const SIMPLE: &str = "[Service]\nType=simple\n";
        const DROP_IN: &str = "/run/systemd/system/tuned.service.d/b.conf";
        let read_file = |path: &str| {
            let is_present = ["/usr/lib/systemd/system/packaged.service", DROP_IN].contains(&path);
            is_present.then(|| ONESHOT.to_owned())
        };

        for (unit, file, text, autostarts) in [
            ("job.service", "job.service", SIMPLE, 1),
            ("job.service", "job.service", ONESHOT, 0),
            ("job.service", "job.service.d/a.conf", ONESHOT, 0),
            ("job@a.service", "job@.service", ONESHOT, 0),
            ("packaged.service", "other.service", SIMPLE, 0),
            ("packaged.service", "packaged.service.d/a.conf", SIMPLE, 1),
            ("tuned.service", "tuned.service", SIMPLE, 0),
            ("tuned.service", "tuned.service.d/a.conf", SIMPLE, 0),
            ("tuned.service", "tuned.service.d/b.conf", SIMPLE, 1),
            ("tuned.service", "tuned.service.d/c.conf", SIMPLE, 1),
        ] {
            let mut plan = Plan::default();
            plan.write(format!("/etc/systemd/system/{file}"), text, Notify::Nothing);
            plan.add_autostart(unit, false);
            plan.skip_oneshot_autostarts(&[DROP_IN.to_owned()], &read_file);
            assert_eq!(plan.autostarts.len(), autostarts, "{unit}, {file}");
        }
    }
}
