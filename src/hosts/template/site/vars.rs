//! The variables of one service for all of its hosts, and the other inputs of its templates.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::value::{Layer, VarValue};
use crate::engine::RenderError;

const FORMAT: u32 = 1;

/// The content of a service's `vars` key. A target is a host's name, or `@ROLE`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteVars {
    pub format: u32,
    pub defaults: Layer,
    /// The variables of groups and hosts.
    pub layers: Vec<Layer>,
    pub overrides: Layer,
    /// The names of the service's secrets, whose values are in other keys.
    pub secrets: BTreeSet<String>,
    pub targets: BTreeMap<String, TargetVars>,
    /// The groups with their named hosts, in the order in which templates see them.
    pub groups: Vec<(String, Vec<String>)>,
    /// The keys of `hostvars`, in their order.
    pub hosts: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetVars {
    /// The positions in `SiteVars::layers`, with the lowest precedence first.
    pub layers: Vec<usize>,
    pub group_names: Vec<String>,
}

/// The site's part of a rendering job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteInput {
    pub vars_key: String,
    pub target: String,
    /// The key of each secret, by name.
    pub secret_keys: BTreeMap<String, String>,
    /// The instances of each service that templates may pass to `backends`.
    pub backends: BTreeMap<String, Vec<Backend>>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Backend {
    /// The name of the instance's host.
    pub name: String,
    pub endpoint: String,
}

/// The inputs that a template may need on any host, directly or through variables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Uses {
    /// Every name that is looked up, even if it may be a local variable or a function.
    pub words: BTreeSet<String>,
    /// The names that are read, and that the reading template never assigns.
    pub reads: BTreeSet<String>,
    /// The names that a template assigns, such as loop variables, macros and their arguments.
    pub locals: BTreeSet<String>,
    pub secrets: BTreeSet<String>,
    pub backends: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct EvaluateError {
    pub target: String,
    /// The position of the failed value among those that were evaluated.
    pub value: usize,
    /// The variable whose own value has failed. The message names it too.
    pub variable: Option<String>,
    pub message: String,
}

/// Returns whether `name` is a built-in variable that no source can replace.
pub fn is_reserved(name: &str) -> bool {
    matches!(
        name,
        "group_names" | "groups" | "hostvars" | "inventory_hostname" | "inventory_hostname_short"
    )
}

impl Default for SiteVars {
    fn default() -> Self {
        Self {
            format: FORMAT,
            defaults: Layer::new(),
            layers: Vec::new(),
            overrides: Layer::new(),
            secrets: BTreeSet::new(),
            targets: BTreeMap::new(),
            groups: Vec::new(),
            hosts: Vec::new(),
        }
    }
}

impl SiteVars {
    pub fn from_json(json: &[u8]) -> Result<Self, RenderError> {
        match serde_json::from_slice::<Self>(json) {
            Ok(vars) if vars.is_valid() => Ok(vars),
            Ok(_) | Err(_) => Err(RenderError::new(String::from(
                "the service's variables: they are damaged, nested too deeply, or of a later release; \
                 apply the site with this host's release",
            ))),
        }
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("all mappings have texts as keys")
    }

    fn is_valid(&self) -> bool {
        let mut used = self.targets.values().flat_map(|target| &target.layers);
        self.format == FORMAT && used.all(|position| *position < self.layers.len())
    }

    /// Returns the value that the service has on `target`, unless a secret replaces it.
    pub fn find(&self, target: &str, name: &str) -> Option<&VarValue> {
        self.overrides
            .get(name)
            .or_else(|| self.find_in_inventory(target, name))
            .or_else(|| self.defaults.get(name))
    }

    /// Returns the value that `target` has from its groups or its own files.
    pub(crate) fn find_in_inventory(&self, target: &str, name: &str) -> Option<&VarValue> {
        let layers = self.list_layers(target);
        layers.into_iter().rev().find_map(|layer| layer.get(name))
    }

    pub fn list_layers(&self, target: &str) -> Vec<&Layer> {
        let Some(target) = self.targets.get(target) else {
            return Vec::new();
        };
        let positions = target.layers.iter();
        positions
            .filter_map(|position| self.layers.get(*position))
            .collect()
    }

    /// Lists the values that `name` may have on some host.
    pub fn list_definitions(&self, name: &str) -> Vec<&VarValue> {
        if let Some(value) = self.overrides.get(name) {
            return vec![value];
        }
        let layers = self.layers.iter().chain([&self.defaults]);
        layers.filter_map(|layer| layer.get(name)).collect()
    }

    /// Drops whatever templates with these `words` cannot read on `targets`, so that an edit
    /// elsewhere in the site leaves the service's keys alone.
    pub fn retain_reachable(&mut self, words: &BTreeSet<String>, targets: &[String]) {
        self.defaults.retain(|name, _| words.contains(name));
        self.overrides.retain(|name, _| words.contains(name));
        if words.contains("hostvars") {
            return;
        }

        self.hosts.clear();
        if !words.contains("groups") {
            self.groups.clear();
        }
        self.targets.retain(|name, _| targets.contains(name));

        let mut layers = std::mem::take(&mut self.layers);
        for layer in &mut layers {
            layer.retain(|name, _| words.contains(name));
        }

        let mut new_positions = BTreeMap::new();
        for target in self.targets.values_mut() {
            if !words.contains("group_names") {
                target.group_names.clear();
            }

            target
                .layers
                .retain(|position| !layers[*position].is_empty());
            for position in &mut target.layers {
                let old = *position;
                *position = *new_positions.entry(old).or_insert_with(|| {
                    self.layers.push(layers[old].clone());
                    self.layers.len() - 1
                });
            }
        }
    }
}

/// Returns the backend that `host` announces, or `None` if `value` is not `ADDRESS:PORT`.
///
/// A worker writes that value, so it must not be able to add text to a balancer's configuration.
pub fn to_backend(host: &str, value: &str) -> Option<Backend> {
    let is_plain = |text: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        !text.is_empty() && text.bytes().all(is_allowed)
    };
    let (address, port) = value.rsplit_once(':')?;

    let has_port = is_plain(port) && port.parse::<u16>().is_ok_and(|port| port > 0);
    let has_address = is_plain(address) || value.parse::<std::net::SocketAddrV6>().is_ok();
    if !has_port || !has_address || !is_plain(host) {
        return None;
    }
    Some(Backend {
        name: host.to_owned(),
        endpoint: value.to_owned(),
    })
}
