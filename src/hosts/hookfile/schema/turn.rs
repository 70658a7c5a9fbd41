//! Parses the settings that coordinate a hook with other hosts, such as which services it withdraws
//! during its turn in a rollout. This module does no I/O.

use std::time::Duration;

use oxetcd_base::yaml::node::Node;
use oxetcd_fleet::rollout::MinHealthy;
use oxetcd_template::quote::is_name;

use super::field::{Expected, as_count, as_name, as_str, expected, list, list_values, require};
use super::unit_action::UnitAction;

/// The maximum number of names in `services`, and the maximum length of each name. The cluster enforces the same limits.
const SERVICES_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 255;

/// The maximum number of hooks in `after`.
const AFTER_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TurnSettings {
    /// The setting `reload` or `restart`. With it, the hook's `words` hold the closest single command.
    pub unit_action: Option<UnitAction>,
    /// The sorted names of the services that the hook affects. `None` means all services of the host.
    pub services: Option<Vec<String>>,
    pub withdraws: bool,
    pub verify_timeout: Option<Duration>,
    pub may_follow: bool,
    pub show_output: ShowOutput,
}

/// The `show-output` setting: which users may read the output of this hook's failed commands
/// through the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ShowOutput {
    #[default]
    Root,
    Readers,
    Nobody,
}

impl Default for TurnSettings {
    fn default() -> Self {
        Self {
            unit_action: None,
            services: None,
            withdraws: true,
            verify_timeout: None,
            may_follow: true,
            show_output: ShowOutput::default(),
        }
    }
}

impl TurnSettings {
    /// Returns warnings about settings that have no effect in this hook. `delays_facts` says that it
    /// takes turns for expiring keys, and `awaits_service` that it has `verify` or takes turns.
    pub fn list_warnings(&self, delays_facts: bool, awaits_service: bool) -> Vec<&'static str> {
        let mut warnings = Vec::new();

        if !self.withdraws && self.services.as_ref().is_none_or(Vec::is_empty) {
            warnings.push("`withdraw` has no effect, because only the services that `services` names are withdrawn");
        }
        if self.verify_timeout.is_some() && !awaits_service {
            warnings.push("`verify-timeout` has no effect without `verify` or `rollout`; `timeout` limits the command");
        }
        if !self.may_follow && delays_facts {
            warnings.push(
                "`follower` has no effect, because a hook that takes turns for expiring keys is never a subscriber",
            );
        }
        warnings
    }
}

/// Parses a hook's `services` setting: a list of unit or service names.
pub(super) fn services(node: &Node) -> Result<Vec<String>, Expected> {
    const NAME: &str =
        "the name of a unit, or the NAME in /services/NAME, such as web (no key or pattern)";

    let items = list(node, "a list of names such as [web], or [] for none")?;
    if items.len() > SERVICES_MAX {
        return expected("at most 64 names", node);
    }

    let is_forbidden =
        |letter: char| letter.is_whitespace() || letter.is_control() || "/*?,{".contains(letter);
    let mut names = Vec::new();
    for item in items {
        let name = as_name(item)
            .filter(|name| name.len() <= NAME_BYTES_MAX && !name.contains(is_forbidden));
        names.push(require(name, NAME, item)?.to_owned());
    }

    // Sort the names, so that their order does not change the hook's digest.
    names.sort();
    names.dedup();
    Ok(names)
}

/// Parses the `after` setting, which is the name of a hook or a list of names. Sorts the names.
pub(super) fn after(node: &Node) -> Result<Vec<String>, Expected> {
    const NAME: &str = "the name of a hook such as tls, not its key or its file";

    let items = list_values(node);
    if items.len() > AFTER_MAX {
        return expected("at most 16 names", node);
    }

    let mut names = Vec::new();
    for item in items {
        let name = as_name(item).filter(|name| is_name(name) && name.len() <= NAME_BYTES_MAX);
        names.push(require(name, NAME, item)?.to_owned());
    }

    names.sort();
    names.dedup();
    Ok(names)
}

pub(super) fn min_healthy(node: &Node) -> Result<MinHealthy, Expected> {
    if as_str(node) == Some("majority") {
        return Ok(MinHealthy::Majority);
    }
    let count = as_count::<u32>(node).filter(|count| *count > 0);
    require(count, "majority, or a number of instances, 1 or more", node).map(MinHealthy::Count)
}

pub(super) fn show_output(node: &Node) -> Result<ShowOutput, Expected> {
    match as_str(node) {
        Some("root") => Ok(ShowOutput::Root),
        Some("readers") => Ok(ShowOutput::Readers),
        Some("none") => Ok(ShowOutput::Nobody),
        _ => expected("root, readers or none", node),
    }
}
