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

    /// Returns whether the selection includes hooks of any name.
    pub(super) fn has_all_hooks(&self) -> bool {
        !matches!(self, Self::Named { hook: Some(_), .. })
    }

    /// Returns whether `--hook` allows the hook of `group`.
    pub(super) fn has_hook(&self, group: &Group) -> bool {
        !matches!(self, Self::Named { hook: Some(hook), .. } if *hook != group.hook)
    }

    /// Returns whether the command line names `group` by its key, and allows its keyspace and its hook.
    pub(super) fn names(&self, group: &Group) -> bool {
        self.has_api(group.api)
            && self.has_hook(group)
            && self.to_key(group.api).is_some_and(|key| key == group.key)
    }

    fn has_api(&self, keyspace: Api) -> bool {
        match self {
            Self::Named { api, .. } => api.is_none_or(|api| api == keyspace),
            Self::Overlapping { api, .. } => *api == keyspace,
        }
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

    /// Keeps only the selected rollouts, of which there may be none.
    pub(super) fn retain(&self, mut overview: Overview) -> Overview {
        let rollouts = &mut overview.rollouts;
        rollouts.retain(|rollout| self.has_keys_of(rollout) && self.has_api(rollout.group.api));
        overview
    }

    /// Keeps only the selected rollouts. Fails if the user named a key that matches no rollout,
    /// because the key is probably mistyped.
    pub(crate) fn filter(&self, overview: Overview) -> Result<Overview, Exit> {
        let mut rollouts = overview.rollouts.iter();
        let elsewhere = rollouts.find(|rollout| self.has_keys_of(rollout));
        let elsewhere = elsewhere.map(|rollout| rollout.group.clone());

        let selected = self.retain(overview);
        let Self::Named { key: Some(key), .. } = self else {
            return Ok(selected);
        };
        if !selected.rollouts.is_empty() {
            return Ok(selected);
        }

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
            to_line(key)
        )))
    }

    /// Returns whether a rollout matches the selected keys and hook name, regardless of its keyspace.
    fn has_keys_of(&self, rollout: &ListedRollout) -> bool {
        let group = &rollout.group;
        match self {
            Self::Named { key, .. } => {
                let is_followed = |key: String| key == group.key || rollout.keys.contains(&key);
                self.has_hook(group)
                    && (key.is_none() || self.to_key(group.api).is_some_and(is_followed))
            }
            Self::Overlapping { prefixes, .. } => {
                prefixes.iter().any(|prefix| rollout.overlaps(prefix))
            }
        }
    }
}
