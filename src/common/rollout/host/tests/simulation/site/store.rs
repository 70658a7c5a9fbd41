//! The keys of the site, and their history.

use std::collections::BTreeMap;

use oxetcd_base::access::site_layout as layout;
use oxetcd_fleet::rollout::KeyScope;
use oxetcd_fleet::rollout::history::{ChangeHistory, KeyChange, UndoObjection, ValueChange};
use oxetcd_fleet::rollout::placement::{Placement, Reassignment};

use super::{DB, HOSTS, SERVICES, SITE, WEB, list_places};

pub(super) type SiteFile = [ServiceFile; SERVICES.len()];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ServiceFile {
    pub(super) value: u64,
    /// One bit for each host. A service without hosts has left the site.
    pub(super) hosts: u64,
}

/// One change in the history.
pub(super) struct Write {
    pub(super) change: KeyChange,
    pub(super) before: SiteFile,
    pub(super) after: SiteFile,
}

#[derive(Default)]
pub(super) struct Store {
    pub(super) writes: Vec<Write>,
}

impl ServiceFile {
    /// Returns the value that `host` should run, if it has the service.
    pub(super) fn value_on(self, host: usize) -> Option<u64> {
        (self.hosts & (1 << host) != 0).then_some(self.value)
    }

    pub(super) fn to_digest(self) -> String {
        format!("{}@{:03b}", self.value, self.hosts)
    }
}

impl Store {
    pub(super) fn file(&self) -> SiteFile {
        self.writes
            .last()
            .map(|last| last.after)
            .unwrap_or_default()
    }

    /// Returns the present index, which is also the ID of the next change.
    pub(super) fn index(&self) -> u64 {
        self.writes.len() as u64 + 1
    }

    /// Returns the ID of the new change, unless no key differs.
    pub(super) fn write(&mut self, after: SiteFile, mut change: KeyChange) -> Option<u64> {
        let id = self.index();
        let before = self.file();
        change.id = id;
        change.since = id;
        change.keys = compare(before, after);
        if change.keys.is_empty() {
            return None;
        }

        self.writes.push(Write {
            change,
            before,
            after,
        });
        Some(id)
    }

    pub(super) fn find(&self, id: u64) -> Option<&Write> {
        self.writes.iter().find(|write| write.change.id == id)
    }

    /// Lists the changes that the keys at `index` lack, oldest first.
    pub(super) fn list_after(&self, index: u64) -> &[Write] {
        let known = self
            .writes
            .partition_point(|write| write.change.since < index);
        &self.writes[known..]
    }

    /// Returns the present site without change `id`.
    pub(super) fn without(&self, id: u64) -> SiteFile {
        let Write { before, after, .. } = self.find(id).expect("a recorded change");
        let mut file = self.file();

        for service in [DB, WEB] {
            if before[service].value != after[service].value {
                file[service].value = before[service].value;
            }
            if before[service].hosts != after[service].hosts {
                file[service].hosts = before[service].hosts;
            }
        }
        file
    }
}

impl ChangeHistory for Store {
    fn list_changes(&self, after: u64) -> Box<dyn Iterator<Item = KeyChange> + '_> {
        let later = self.list_after(after + 1).iter().rev();
        Box::new(later.map(|write| write.change.clone()))
    }

    fn find_change(&self, id: u64) -> Option<KeyChange> {
        Some(self.find(id)?.change.clone())
    }

    fn has_untracked_change(&self, _: &KeyScope, _: u64) -> bool {
        false
    }

    fn list_unrecorded_keys(&self, _: &KeyScope, _: u64, _: u64) -> Vec<String> {
        Vec::new()
    }

    fn has_unrecorded_permanent_change(&self, _: &KeyScope, _: u64, _: u64) -> bool {
        false
    }

    fn may_have_dropped_removal(&self, _: &KeyScope, _: u64) -> bool {
        false
    }

    fn list_reassignments(&self, id: u64) -> Vec<Reassignment> {
        let write = self.find(id).expect("a recorded change");
        to_placement(write.before).list_reassignments(SITE, &to_placement(write.after))
    }

    fn check_undo(&self, id: u64) -> Result<(), UndoObjection> {
        let write = self.find(id).expect("a recorded change");
        let replaced = compare(write.after, self.file());
        if replaced
            .keys()
            .any(|key| write.change.keys.contains_key(key))
        {
            return Err(UndoObjection("its keys have changed since"));
        }
        Ok(())
    }
}

/// Returns whether a service fails with `value`.
pub(super) fn is_bad(value: u64) -> bool {
    value % 2 == 1
}

pub(super) fn to_placement(file: SiteFile) -> Placement {
    let mut placement = Placement {
        is_deliberate: true,
        ..Placement::default()
    };
    for (host, service) in list_places() {
        if file[service].value_on(host).is_some() {
            let hosts = placement.services.entry(SERVICES[service].to_owned());
            hosts.or_default().insert(HOSTS[host].to_owned());
        }
    }
    placement
}

/// Lists the keys in which two versions of the site differ.
pub(super) fn compare(before: SiteFile, after: SiteFile) -> BTreeMap<String, ValueChange> {
    let pairs = list_keys(before).into_iter().zip(list_keys(after));
    pairs
        .map(|((key, before), (_, after))| (key, ValueChange { before, after }))
        .filter(|(_, values)| values.before != values.after)
        .collect()
}

fn list_keys(file: SiteFile) -> Vec<(String, Option<u64>)> {
    let assignments = (file[DB].hosts << HOSTS.len()) | file[WEB].hosts;
    let mut keys = vec![(layout::assignments_key(SITE), Some(assignments))];

    for (name, ServiceFile { value, hosts }) in SERVICES.into_iter().zip(file) {
        let exists = hosts != 0;
        keys.push((layout::hook_key(SITE, name), exists.then_some(hosts)));
        keys.push((layout::vars_key(SITE, name), exists.then_some(value)));
    }
    keys
}
