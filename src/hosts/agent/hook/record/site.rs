//! The part of the state file that only a site's services and the unit planner use.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use oxetcd_hookfile::schema::announcer::{Announcer, HostLocation};
use oxetcd_rollout::host::contact::ContactPath;

/// The endpoints of instances, by service and then by host. No service has an empty list.
pub(crate) type BackendLists = BTreeMap<String, BTreeMap<String, String>>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SiteRecord {
    /// The host's address, so that a rollback can probe the service without the local daemon.
    pub(crate) address: Option<String>,
    /// The store index of the last change that did more than run checks, or 0.
    pub(crate) acted_at: u64,
    pub(crate) announcer: Option<AnnouncerUnit>,
    /// The files of the hand-written announcers that `absent` has stopped.
    pub(crate) stopped_announcers: BTreeSet<PathBuf>,
    /// The instances with which all files are rendered. Only following changes them.
    pub(crate) backends: BackendLists,
    /// The cluster in which all of `backends` were announced.
    pub(crate) cluster: Option<String>,
    /// The digest of `NAME.inputs`, if the last good files list instances.
    pub(crate) inputs: Option<String>,
    /// Whether the service has yet to load the instances that its files list.
    pub(crate) owes_reload: bool,
    /// The state of the unit before the service's first change, to which an undo must return.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unit_before: Option<UnitBaseline>,
    /// Whether the unit is known to have been stopped and disabled before the service's first change.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) was_unit_off: bool,
    /// The units that edits have added to the service, and how to return each to its earlier state.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) reversals: BTreeMap<String, UnitReversal>,
    /// The packages that the hook has begun to install, and with which the service has not passed.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) new_packages: BTreeSet<String>,
    /// The paths that have changed since the units last passed with their files.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) changed_paths: BTreeSet<PathBuf>,
    /// The connections with the cluster that worked before the pending change, or that an earlier
    /// change has left closed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) contact: Vec<ContactPath>,
    /// Whether the instance may still run a change that is being undone, and so must stay unannounced.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_failed_undo: bool,
    /// The units that ran before the pending change, and that nothing else would start again.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) running_units: BTreeSet<String>,
    /// The units of `restart` or `reload` that the pending change creates, and so must enable and start.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) created_units: BTreeSet<String>,
    /// Whether only `changed_paths` call for the pending command, and all of them ask for a reload.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) needs_only_reload: bool,
    /// The digest of the start commands with which the service has passed under its former name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) inherited_start_commands: Option<String>,
}

/// The action that returns a unit to the state in which a switch has found it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum UnitReversal {
    /// Stops and disables the unit.
    Disable,
    Stop,
    Restart,
    Reload,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum UnitBaseline {
    Stopped,
    /// The unit was active, but is not known to have passed the service's health check.
    Running,
    Healthy,
}

/// The announcer that a hook has started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AnnouncerUnit {
    pub(crate) name: String,
    /// The digest of its settings. It is empty while a turn must start the announcer.
    pub(crate) digest: String,
    /// The host as it is announced. A stored record may lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) host: Option<HostLocation>,
}

impl SiteRecord {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether the hook has started exactly `announcer`, or none if that is `None`.
    pub(crate) fn has_started(&self, announcer: Option<&Announcer>) -> bool {
        let started = self.announcer.as_ref().map(|started| &started.digest);
        started == announcer.map(Announcer::to_digest).as_ref()
    }

    /// Returns one of `services` of which this host has never seen an instance.
    pub(crate) fn find_unseen<'s>(&self, services: &'s [String]) -> Option<&'s String> {
        services
            .iter()
            .find(|service| !self.backends.contains_key(*service))
    }

    /// Keeps only what an undo of the present `units` needs, once a change or a rollback has passed.
    pub(crate) fn forget_other_switches(&mut self, units: &[String]) {
        self.reversals.retain(|unit, _| units.contains(unit));
    }

    /// Returns the name of the started announcer, unless `wanted` takes its place.
    pub(crate) fn find_obsolete_announcer(&self, wanted: Option<&Announcer>) -> Option<String> {
        let started = &self.announcer.as_ref()?.name;
        let is_obsolete = wanted.is_none_or(|wanted| wanted.name != *started);
        is_obsolete.then(|| started.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_read_and_written_whole() {
        let stored = r#"{"address":"10.0.0.4","acted_at":7,"announcer":{"name":"etcd-announce@p.edge.service","digest":"ab","host":{"name":"h4","address":"10.0.0.4"}},"stopped_announcers":["/etc/etcd/announce.d/edge.conf"],"backends":{"shop":{"h2":"10.0.0.2:8000"}},"cluster":"ef","inputs":"cd","owes_reload":true,"unit_before":"healthy","was_unit_off":true,"reversals":{"nginx.service":"disable"},"new_packages":["nginx"],"changed_paths":["/etc/a"],"contact":[{"inbound":"client"},{"outbound":"peer"}],"has_failed_undo":true,"running_units":["a.socket"],"created_units":["b.service"],"needs_only_reload":true,"inherited_start_commands":"ab"}"#;
        let record: SiteRecord = serde_json::from_str(stored).expect("a record");
        assert_eq!(serde_json::to_string(&record).expect("JSON"), stored);

        let services = ["shop", "api"].map(String::from);
        assert_eq!(record.find_unseen(&services), Some(&services[1]));
    }
}
