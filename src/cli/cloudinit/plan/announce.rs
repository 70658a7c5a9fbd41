//! Plans one instance of `etcd-announce@.service` for each item of `coreos.announce`.
//!
//! The announcers' files are written to `/run`, like etcd's options. `/run` is cleared at boot, so
//! an address from the previous boot is never announced.

use std::collections::BTreeSet;

use super::step::{Enable, Notify, Plan};
use crate::check::{Announcement, Unit, Verb};
use crate::paths::{self, ANNOUNCE_RECORD};
use crate::quote;

pub(crate) struct Announcements<'a> {
    pub(crate) wanted: &'a [Announcement],
    /// The names of the services for which earlier runs of `etcd-cloudinit` set up an announcer.
    pub(crate) earlier: &'a BTreeSet<String>,
    /// The names in `earlier` that stay, because another document has set them up.
    pub(crate) kept: &'a BTreeSet<String>,
}

impl Announcements<'_> {
    /// Lists the services whose announcers are removed.
    pub(crate) fn list_removed(&self) -> impl Iterator<Item = &String> {
        let is_wanted = |name: &String| self.wanted.iter().any(|item| item.name == *name);
        let dropped = self.earlier.difference(self.kept);
        dropped.filter(move |name| !is_wanted(name))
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
            self.add_announcer(announcement, units);
        }
    }

    fn add_announcer(&mut self, Announcement { name, variables }: &Announcement, units: &[Unit]) {
        let unit = announcer(name);
        let mut text = String::from("[Service]\n");
        for (name, value) in variables {
            text.push_str(&quote::environment_line(name, value));
            text.push('\n');
        }
        let notify = Notify::UnitFile(unit.clone());
        self.write(paths::variables(&unit), text, notify);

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
        let mut files = vec![paths::variables(&unit)];
        if !units
            .iter()
            .any(|listed| listed.enable && listed.name == unit)
        {
            files.push(format!("/run/systemd/system/{name}.service.wants/{unit}"));
        }

        for path in files {
            self.remove(path, Notify::UnitFile(unit.clone()));
        }
        self.queue_unless_listed(unit, Some(Verb::Stop));
    }
}

fn announcer(name: &str) -> String {
    format!("etcd-announce@{name}.service")
}
