//! The choice of the rollouts that a command is about.

use clap::ArgMatches;

use super::explain::{describe, to_line};
use crate::api::Api;
use crate::ctl::{Exit, args};
use crate::fleet::rollout::{ListedRollout, Overview};

/// The rollouts that a command is about.
pub(super) enum RolloutSelection {
    /// Those that a command line names.
    Named {
        key: Option<String>,
        api: Option<Api>,
        hook: Option<String>,
    },
    /// Those with a key at, above or below one of the prefixes.
    Overlapping { api: Api, prefixes: Vec<String> },
}

impl RolloutSelection {
    pub(super) fn read(matches: &ArgMatches) -> Self {
        let key = args::text(matches, "key");
        // As tables show a v3 key.
        let labelled = key.and_then(|key| key.strip_prefix("v3:"));
        let api = args::text(matches, "api").and_then(Api::from_name);
        Self::Named {
            key: labelled.or(key).map(str::to_owned),
            api: api.or(labelled.map(|_| Api::V3)),
            hook: args::text(matches, "hook").map(str::to_owned),
        }
    }

    /// Returns whether it also selects hooks without `rollout`, which only the coordinator knows.
    pub(super) fn has_all_hooks(&self, overview: &Overview) -> bool {
        overview.has_coordinator && matches!(self, Self::Overlapping { .. })
    }

    pub(super) fn is_all(&self) -> bool {
        matches!(
            self,
            Self::Named {
                key: None,
                api: None,
                hook: None
            }
        )
    }

    /// Returns the key of the command line, as a keyspace spells it.
    pub(super) fn to_key(&self, api: Api) -> Option<String> {
        match self {
            Self::Named { key, .. } => api.to_key(key.as_deref()?),
            Self::Overlapping { .. } => None,
        }
    }

    /// Lists the keys that the caller has named.
    pub(super) fn list_prefixes(&self) -> Vec<(Api, String)> {
        match self {
            Self::Named { .. } => {
                let apis = [Api::V2, Api::V3].into_iter();
                apis.filter_map(|api| Some((api, self.to_key(api)?)))
                    .collect()
            }
            Self::Overlapping { api, prefixes } => prefixes
                .iter()
                .map(|prefix| (*api, prefix.clone()))
                .collect(),
        }
    }

    /// Keeps the selected rollouts. Fails if a key is named that has none, so that a typing error is no success.
    pub(super) fn filter(&self, mut overview: Overview) -> Result<Overview, Exit> {
        overview
            .rollouts
            .retain(|rollout| self.has_keys_of(rollout));
        let elsewhere = overview
            .rollouts
            .first()
            .map(|rollout| rollout.group.clone());
        let (api, named) = match self {
            Self::Named { api, key, .. } => (*api, key.clone()),
            Self::Overlapping { api, prefixes } => (Some(*api), Some(prefixes.join(" or "))),
        };
        (overview.rollouts).retain(|rollout| api.is_none_or(|api| api == rollout.group.api));
        if self.has_all_hooks(&overview) {
            return Ok(overview);
        }

        let Some(key) = named.filter(|_| overview.rollouts.is_empty()) else {
            return Ok(overview);
        };
        let cause = match elsewhere {
            Some(group) => format!(
                "; {} follows the other keyspace, {}",
                describe(&group),
                group.api.name()
            ),
            None => ", or this user may not read the key".to_owned(),
        };
        Err(Exit::refused(format!(
            "no such hook with rollout is registered for the key {}{cause}: see etcdctl rollout status",
            to_line(&key)
        )))
    }

    /// Returns whether a rollout is selected, apart from its keyspace.
    fn has_keys_of(&self, rollout: &ListedRollout) -> bool {
        let group = &rollout.group;
        match self {
            Self::Named { key, hook, .. } => {
                let is_followed = |key: String| key == group.key || rollout.keys.contains(&key);
                hook.as_ref().is_none_or(|hook| *hook == group.hook)
                    && (key.is_none() || self.to_key(group.api).is_some_and(is_followed))
            }
            Self::Overlapping { prefixes, .. } => {
                prefixes.iter().any(|prefix| rollout.overlaps(prefix))
            }
        }
    }
}
