//! Plans one instance of `etcd-announce@.service` for each item of `coreos.announce`.
//!
//! The announcers' files are written to `/run`, like etcd's options. `/run` is cleared at boot, so
//! the boot's document never announces an address from the previous boot.

use std::collections::BTreeSet;

use oxetcd_hookfile::announce_settings::variable;
use oxetcd_hookfile::schema::locations::{SEPARATE_DIRECTORY, SHARED_DIRECTORY};

use super::step::{Enable, Notify, Plan};
use super::units::{has_password, to_drop_in, to_file_directive};
use crate::check::{Announcement, Unit, Verb};
use crate::paths::{self, ANNOUNCE_RECORD};

pub(crate) struct Announcements<'a> {
    pub(crate) wanted: &'a [Announcement],
    /// The names of the services for which earlier runs of `etcd-cloudinit` set up an announcer.
    pub(crate) earlier: &'a BTreeSet<String>,
    /// The names in `earlier` that stay, because another document has set them up.
    pub(crate) kept: &'a BTreeSet<String>,
    /// Whether the operator's settings are in `/etc/oxetcd`.
    pub(crate) has_separate_directory: bool,
    pub(crate) read_file: &'a dyn Fn(&str) -> Option<String>,
}

impl Announcements<'_> {
    /// Lists the services whose announcers are removed.
    pub(crate) fn list_removed(&self) -> impl Iterator<Item = &String> {
        let is_wanted = |name: &String| self.wanted.iter().any(|item| item.name == *name);
        let dropped = self.earlier.difference(self.kept);
        dropped.filter(move |name| !is_wanted(name))
    }

    /// Returns the directory whose `announce.d` has the operator's settings.
    pub(super) fn to_directory(&self) -> &'static str {
        if self.has_separate_directory {
            SEPARATE_DIRECTORY
        } else {
            SHARED_DIRECTORY
        }
    }
}

impl Plan {
    /// Sets up the requested `etcd-announce@` units and removes obsolete ones. `units` are the
    /// items of `coreos.units`.
    pub(super) fn add_announcements(&mut self, announcements: &Announcements<'_>, units: &[Unit]) {
        let Announcements {
            wanted,
            earlier,
            kept,
            read_file,
            ..
        } = announcements;
        for name in announcements.list_removed() {
            self.remove_announcer(name, units);
        }

        // Record the announcers' names, so that a later run can remove them. Do this between the
        // removals and the additions, so that an interrupted run leaves no unrecorded files.
        let path = String::from(ANNOUNCE_RECORD);
        let mut names = Vec::from_iter(wanted.iter().map(|item| &item.name).chain(*kept));
        if !kept.is_empty() {
            // Sort the announcers of several documents, so that each document writes the same record.
            names.sort();
        }
        if !names.is_empty() {
            let lines: String = names.iter().map(|name| format!("{name}\n")).collect();
            self.write(path, lines, Notify::Nothing);
        } else if !earlier.is_empty() {
            self.remove(path, Notify::Nothing);
        }

        for announcement in *wanted {
            self.write_settings(announcement, announcements.to_directory(), read_file);
            self.queue_announcer(&announcement.name, units);
        }
    }

    /// Writes the variables of an announcer. Its commands go into a private file, because they often have a password.
    pub(super) fn write_settings(
        &mut self,
        Announcement { name, variables }: &Announcement,
        directory: &str,
        read_file: &dyn Fn(&str) -> Option<String>,
    ) {
        let unit = announcer(name);
        let path = paths::variables(&unit);

        // Leave a drop-in that already has these settings, because a restart would withdraw the service.
        let mut text = to_drop_in(variables);
        if read_file(&path).as_ref() != Some(&text) {
            let commands = ["check", "primary"].map(variable);
            let is_private = |name: &str, value: &str| {
                commands.iter().any(|command| command == name) || has_password(name, value)
            };
            text = self.write_secrets(&unit, variables, is_private);
        }

        // Name the operator's file again, because the last file takes precedence.
        if self.find_write(&paths::secrets(&unit)).is_some() {
            text += &to_file_directive(&format!("-{directory}/announce.d/%i.conf"));
        }
        self.write(path, text, Notify::UnitFile(unit));
    }

    fn queue_announcer(&mut self, name: &str, units: &[Unit]) {
        let unit = announcer(name);
        let service = format!("{name}.service");
        if units
            .iter()
            .any(|listed| listed.mask && listed.name == unit)
        {
            return;
        }
        if !self.enables.iter().any(|enable| enable.unit == unit) {
            self.enables.push(Enable {
                unit: unit.clone(),
                runtime: true,
            });
        }

        // Do not start the announcer of a masked or stopped service, because that would start the service too.
        let is_kept_off = |listed: &Unit| {
            listed.name == service && (listed.mask || listed.verb == Some(Verb::Stop))
        };
        let verb = (!units.iter().any(is_kept_off)).then_some(Verb::Start);
        self.services
            .retain(|queued| queued.unit != unit || queued.verb.is_some());
        self.queue_unless_listed(unit, verb);
    }

    fn remove_announcer(&mut self, name: &str, units: &[Unit]) {
        let unit = announcer(name);
        let mut files = vec![paths::variables(&unit), paths::secrets(&unit)];
        if !units
            .iter()
            .any(|listed| listed.enable && listed.name == unit)
        {
            files.push(to_wants_link("/run", name));
        }

        for path in files {
            self.remove(path, Notify::UnitFile(unit.clone()));
        }
        self.queue_unless_listed(unit, Some(Verb::Stop));
    }
}

/// Returns the link by which a service starts its announcer. `top` is `/etc` or `/run`.
pub(super) fn to_wants_link(top: &str, name: &str) -> String {
    format!(
        "{top}/systemd/system/{name}.service.wants/{}",
        announcer(name)
    )
}

pub(crate) fn announcer(name: &str) -> String {
    format!("etcd-announce@{name}.service")
}

/// Returns the service that `unit` announces, if it is an announcer.
pub(super) fn find_announced(unit: &str) -> Option<&str> {
    unit.strip_prefix("etcd-announce@")
}
