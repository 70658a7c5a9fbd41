//! The response of `/v2/fleet/services`. States are strings, so that older clients can show new ones.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use crate::report::Level;

pub const SERVICES_PATH: &str = "/v2/fleet/services";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceView {
    pub services: Vec<ListedService>,
    /// The most severe finding comes first.
    pub findings: Vec<Finding>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedService {
    pub name: String,
    pub site: Option<String>,
    pub state: String,
    pub level: Level,
    pub healthy: usize,
    /// The number of instances that should be healthy. It is 0 if the service has only files.
    pub expected: usize,
    /// The last change that all reporting hosts have applied.
    pub applied: Option<Version>,
    pub hosts: Vec<ServiceHost>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceHost {
    pub name: String,
    pub state: String,
    /// The word that people see instead of `state`, such as `rolled back` for a host that has `failed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    pub level: Level,
    /// Whether the check `primary` passes on this host.
    #[serde(default, rename = "isPrimary", skip_serializing_if = "Not::not")]
    pub is_primary: bool,
}

/// A change in the history, with its abbreviated commit if it is the apply of a site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    pub change: u64,
    pub commit: Option<String>,
}

/// A fault, or a change in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The services that it concerns. If the view has several sites, each is written as `SITE.NAME`.
    pub services: Vec<String>,
    pub level: Level,
    pub text: String,
    /// The output of the failed step, if the caller may read it.
    pub output: Option<String>,
    /// The most useful command comes first.
    pub advice: Vec<Advice>,
    /// Whether the finding limits what a successful change proves, so that `apply` prints it too.
    #[serde(default, rename = "isCaveat", skip_serializing_if = "Not::not")]
    pub is_caveat: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advice {
    /// The words before the command, such as "to take the change back".
    pub purpose: String,
    pub command: String,
}

impl Advice {
    /// The command that applies a site. It has a placeholder, because only a client knows the path.
    pub const APPLY: &str = "etcdctl apply DIR";
}

impl ServiceHost {
    /// The state of a reporting host whose instance is stopped or unhealthy outside a turn.
    pub const DOWN: &str = "down";
    pub const UNCONFIRMED: &str = "unconfirmed";

    /// Returns the word for the host's state in any text for people.
    pub fn name_state(&self) -> &str {
        self.label.as_deref().unwrap_or(&self.state)
    }
}

impl Version {
    pub fn describe(&self) -> String {
        match &self.commit {
            Some(commit) => format!("change {} (commit {commit})", self.change),
            None => format!("change {}", self.change),
        }
    }
}
