//! The response of `/v2/fleet/services`. States are strings, so that older clients can show new ones.

use serde::{Deserialize, Serialize};

use crate::fleet::report::Level;

pub(crate) const SERVICES_PATH: &str = "/v2/fleet/services";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ServiceView {
    pub(crate) services: Vec<ListedService>,
    /// The most severe finding comes first.
    pub(crate) findings: Vec<Finding>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ListedService {
    pub(crate) name: String,
    pub(crate) site: Option<String>,
    pub(crate) state: String,
    pub(crate) level: Level,
    pub(crate) healthy: usize,
    /// The number of instances that should be healthy. It is 0 if the service has only files.
    pub(crate) expected: usize,
    /// The last change that all reporting hosts have applied.
    pub(crate) applied: Option<Version>,
    pub(crate) hosts: Vec<ServiceHost>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ServiceHost {
    pub(crate) name: String,
    pub(crate) state: String,
    pub(crate) level: Level,
}

/// A change in the history, with its abbreviated commit if it is the apply of a site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Version {
    pub(crate) change: u64,
    pub(crate) commit: Option<String>,
}

/// A fault, or a change in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Finding {
    /// The services that it concerns. If the view has several sites, each is written as `SITE.NAME`.
    pub(crate) services: Vec<String>,
    pub(crate) level: Level,
    pub(crate) text: String,
    /// The output of the failed step, if the caller may read it.
    pub(crate) output: Option<String>,
    /// The most useful command comes first.
    pub(crate) advice: Vec<Advice>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Advice {
    /// The words before the command, such as "to take the change back".
    pub(crate) purpose: String,
    pub(crate) command: String,
}

impl Advice {
    /// The command that applies a site. It has a placeholder, because only a client knows the path.
    pub(crate) const APPLY: &str = "etcdctl apply DIR";
}

impl ServiceHost {
    /// The state of a reporting host whose instance is stopped or unhealthy outside a turn.
    pub(crate) const DOWN: &str = "down";
    pub(crate) const UNCONFIRMED: &str = "unconfirmed";
}

impl Version {
    pub(crate) fn describe(&self) -> String {
        match &self.commit {
            Some(commit) => format!("change {} (commit {commit})", self.change),
            None => format!("change {}", self.change),
        }
    }
}
