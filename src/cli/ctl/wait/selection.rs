//! Selects the rollouts that a command acts on.

use clap::ArgMatches;

use oxetcd_base::api::Api;
use oxetcd_fleet::rollout::{Group, ListedRollout, Overview};

use super::explain::{describe, to_line};
use crate::Exit;
use crate::frame::args;

pub(crate) enum RolloutSelection {
    /// The rollouts that match the key, `--api` and `--hook` on the command line.
    Named {
        key: Option<String>,
        api: Option<Api>,
        hook: Option<String>,
    },
    /// The rollouts whose watched key is one of `prefixes`, or an ancestor or descendant of one.
    Overlapping { api: Api, prefixes: Vec<String> },
}

impl RolloutSelection {
    pub(crate) fn read(matches: &ArgMatches) -> Self {
        let key = args::text(matches, "key");
        // Accept `v3:<key>`, so that users can paste v3 keys as `etcdctl` prints them in tables.
        let labelled = key.and_then(|key| key.strip_prefix("v3:"));
        let api = args::text(matches, "api").and_then(Api::from_name);
        Self::Named {
            key: labelled.or(key).map(str::to_owned),
            api: api.or(labelled.map(|_| Api::V3)),
            hook: args::text(matches, "hook").map(str::to_owned),
        }
    }

    /// Selects a site's service if the key names one, as `SITE.SERVICE` or, in `current_site`, as `SERVICE`.
    pub(crate) fn resolve_service(self, current_site: Option<&str>, overview: &Overview) -> Self {
        let Self::Named {
            key: Some(name),
            hook: None,
            api: None,
        } = &self
        else {
            return self;
        };
        let Some((site, service)) = name
            .split_once('.')
            .or(current_site.zip(Some(name.as_str())))
        else {
            return self;
        };

        let group = Group::of_service(site, service);
        if !overview
            .rollouts
            .iter()
            .any(|rollout| rollout.group == group)
        {
            return self;
        }
        Self::Named {
            key: Some(group.key),
            api: Some(group.api),
            hook: Some(group.hook),
        }
    }

    /// Returns whether the selection also includes hooks without a `rollout` setting.
    pub(super) fn has_all_hooks(&self) -> bool {
        !matches!(self, Self::Named { hook: Some(_), .. })
    }

    pub(super) fn is_named(&self) -> bool {
        matches!(self, Self::Named { .. })
    }

    pub(crate) fn is_all(&self) -> bool {
        matches!(
            self,
            Self::Named {
                key: None,
                api: None,
                hook: None
            }
        )
    }

    /// Returns the key from the command line, normalized for the keyspace `api`.
    pub(crate) fn to_key(&self, api: Api) -> Option<String> {
        match self {
            Self::Named { key, .. } => api.to_key(key.as_deref()?),
            Self::Overlapping { .. } => None,
        }
    }

    /// Lists the keys or prefixes that the user has selected, each with its keyspace.
    pub(crate) fn list_prefixes(&self) -> Vec<(Api, String)> {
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

    /// Keeps only the selected rollouts. Fails if the user named a key that matches no rollout,
    /// because the key is probably mistyped.
    pub(crate) fn filter(&self, mut overview: Overview) -> Result<Overview, Exit> {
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
        overview
            .rollouts
            .retain(|rollout| api.is_none_or(|api| api == rollout.group.api));
        if !self.is_named() || !overview.rollouts.is_empty() {
            return Ok(overview);
        }

        let Some(key) = named else {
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

    /// Returns whether a rollout matches the selected keys and hook name, regardless of its keyspace.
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
