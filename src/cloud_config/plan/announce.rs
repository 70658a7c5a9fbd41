//! The instances of `etcd-announce@.service` that a document sets up.
//!
//! All their files are in `/run`, like the options of etcd: after a boot, the address of the last one is not announced.

use std::collections::BTreeSet;

use super::step::{Enable, Notify, Plan, Step};
use crate::cloud_config::check::{Announcement, Unit, Verb};
use crate::cloud_config::paths::{self, ANNOUNCE_RECORD};
use crate::cloud_config::quote;

/// The announcements of a document, and those of the host.
pub(crate) struct Announcements<'a> {
    pub(crate) wanted: &'a [Announcement],
    /// The names of the services that earlier runs announced.
    pub(crate) earlier: &'a BTreeSet<String>,
}

impl Plan {
    /// Sets up the wanted announcers, and removes the others of earlier runs. `units` are those of the document.
    ///
    /// The record lists each announcer before its files are written and until they are removed.
    pub(super) fn add_announcements(&mut self, announcements: &Announcements<'_>, units: &[Unit]) {
        let Announcements { wanted, earlier } = announcements;
        let is_wanted = |name: &String| wanted.iter().any(|one| one.name == *name);
        for name in earlier.iter().filter(|name| !is_wanted(name)) {
            self.remove_announcer(name, units);
        }
        let path = String::from(ANNOUNCE_RECORD);
        if !wanted.is_empty() {
            let names: String = wanted.iter().map(|one| one.name.clone() + "\n").collect();
            self.write(path, names.into_bytes(), Notify::Nothing);
        } else if !earlier.is_empty() {
            let notify = Notify::Nothing;
            self.steps.push(Step::Remove { path, notify });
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
        self.write(paths::variables(&unit), text.into_bytes(), notify);
        let service = format!("{name}.service");
        if units.iter().any(|one| one.mask && one.name == unit) {
            return;
        }
        if !self.enables.iter().any(|one| one.unit == unit) {
            self.enables.push(Enable {
                unit: unit.clone(),
                runtime: true,
            });
        }
        // Starting the announcer starts the service.
        let is_kept_off =
            |one: &Unit| one.name == service && (one.mask || one.verb == Some(Verb::Stop));
        let verb = (!units.iter().any(is_kept_off)).then_some(Verb::Start);
        self.services
            .retain(|one| one.unit != unit || one.verb.is_some());
        self.queue_unless_listed(unit, verb);
    }

    fn remove_announcer(&mut self, name: &str, units: &[Unit]) {
        let unit = announcer(name);
        let mut files = vec![paths::variables(&unit)];
        if !units.iter().any(|one| one.enable && one.name == unit) {
            files.push(format!("/run/systemd/system/{name}.service.wants/{unit}"));
        }
        for path in files {
            let notify = Notify::UnitFile(unit.clone());
            self.steps.push(Step::Remove { path, notify });
        }
        self.queue_unless_listed(unit, Some(Verb::Stop));
    }
}

fn announcer(name: &str) -> String {
    format!("etcd-announce@{name}.service")
}
