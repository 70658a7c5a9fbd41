//! Finds secrets that a template or a copy writes to a file whose `mode` is world-readable.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_agent::hook::{fetch_marks, is_marked, is_public_pem};
use oxetcd_client::Client;
use oxetcd_fleet::history::{PlannedChange, WantedKeys};
use oxetcd_fleet::hook_keys::{HookGroup, to_hook_name};
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_template::watched::tree::clean;

use super::definitions::Definition;
use super::finding::{Finding, Place};
use super::hooks::{CheckedHook, to_host};
use super::keys::HookKeys;
use super::{Checker, Proposal};

const READABLE_BY_OTHERS: u32 = 0o004;

/// Finds the secrets that `hook` exposes with the present keys. Skips templates in local
/// files.
pub(crate) async fn find_exposed(client: &Client, name: &str, hook: Hook) -> Vec<Finding> {
    let wanted = WantedKeys {
        api: hook.api,
        ..WantedKeys::default()
    };
    let plan = PlannedChange::default();

    let mut checker = Checker::new(client, Proposal::without_groups(&wanted, &plan));
    checker
        .check_present_modes(name, Definition::from_hook(hook), &[])
        .await;
    checker.findings
}

/// Finds the secrets that the hooks of `group` expose with the present keys.
pub(crate) async fn find_exposed_in_group(client: &Client, group: &HookGroup) -> Vec<Finding> {
    let wanted = WantedKeys {
        api: group.api,
        ..WantedKeys::default()
    };
    let plan = PlannedChange::default();

    let mut by_key: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for host in group.hosts.iter().filter(|host| host.is_trusted) {
        for key in &host.hook_keys {
            by_key.entry(key).or_default().push(&host.name);
        }
    }

    let mut checker = Checker::new(client, Proposal::without_groups(&wanted, &plan));
    for (key, hosts) in by_key {
        if let Some(value) = checker.read_value(&group.prefix, key).await
            && let Ok(definition) = Definition::parse(group.api, key, &value)
        {
            checker
                .check_present_modes(to_hook_name(key), definition, &hosts)
                .await;
        }
    }
    checker.findings
}

impl Checker<'_> {
    /// Warns of each world-readable file to which the change brings a secret.
    pub(super) async fn check_modes(&mut self, hook: &CheckedHook, keys: &HookKeys) {
        for (template, sources) in self.list_new_sources(hook, keys) {
            if let Some((finding, secret)) = self
                .find_exposure(hook, template.index, &sources, keys)
                .await
            {
                self.add(finding.at(hook.locate_line(template, None)).at(secret));
            }
        }

        for copy in hook.list_copies() {
            let mut sources = BTreeSet::from_iter(keys.list_copied(&copy.source));
            if sources.is_empty() {
                sources.insert(&copy.source.key);
            }
            sources.retain(|key| hook.is_changed || self.is_changed(key));

            if let Some(index) = copy.index
                && let Some((finding, secret)) =
                    self.find_exposure(hook, index, &sources, keys).await
            {
                self.add(finding.at(secret));
            }
        }
    }

    /// Finds out which known keys of the hook are secret, with one request for each key that it watches.
    async fn learn_secrecy(&mut self, hook: &CheckedHook, keys: &HookKeys) {
        for subject in &hook.subjects {
            let known = keys.values.keys().filter(|key| subject.has_key(key));
            let unasked = Vec::from_iter(known.filter(|key| !self.secrecy.contains_key(*key)));
            if unasked.is_empty() {
                continue;
            }

            let find_unmarked = |marks: &BTreeSet<String>| {
                let key = unasked.iter().find(|key| !is_marked(&clean(key), marks))?;
                Some(String::clone(key))
            };
            let marks = Box::pin(fetch_marks(self.client, subject, find_unmarked))
                .await
                .ok();
            for key in unasked {
                let is_secret = marks.as_ref().map(|marks| is_marked(&clean(key), marks));
                self.secrecy.insert(key.clone(), is_secret);
            }
        }
    }

    pub(super) async fn counts_as_secret(&mut self, key: &str, value: &[u8]) -> bool {
        // The inline template of a local hook has no key.
        !key.is_empty() && self.is_secret(key, value).await == Some(true)
    }

    async fn check_present_modes(&mut self, name: &str, definition: Definition, hosts: &[&str]) {
        let hosts = hosts.iter().map(|name| to_host(name, None));
        if let Some(mut hook) =
            CheckedHook::from_definition(name, definition.into(), hosts.collect())
        {
            let keys = self.read_inputs(&mut hook).await;
            self.check_modes(&hook, &keys).await;
        }
    }

    /// Returns a warning and the place of the secret, if the item `index` exposes one of `sources`.
    async fn find_exposure(
        &mut self,
        hook: &CheckedHook,
        index: usize,
        sources: &BTreeSet<&str>,
        keys: &HookKeys,
    ) -> Option<(Finding, Place)> {
        let settings = &hook.definition.as_ref()?.hook;
        let templates = settings
            .templates
            .iter()
            .map(|item| (&item.dest, item.mode));
        let paths = settings.paths.iter().map(|item| (&item.dest, item.mode));
        let (dest, mode) = templates.chain(paths).nth(index)?;

        // Without a `mode`, the host itself keeps a secret from other users.
        if mode? & READABLE_BY_OTHERS == 0 {
            return None;
        }

        if sources.len() > 1 {
            self.learn_secrecy(hook, keys).await;
        }
        for &key in sources {
            let value = keys.values.get(key).map_or(&[][..], Vec::as_slice);
            if is_public_pem(value) || !self.counts_as_secret(key, value).await {
                continue;
            }

            let text = format!(
                "{} gets the secret {key}, and is world-readable; set `mode: \"0600\"`, or \"0640\" with an `owner`",
                dest.display()
            );
            let finding = Finding::warning(text)
                .at(hook.locate_setting(Some(index), "mode"))
                .with_origin(&hook.describe());
            return Some((finding, Place::new(key, None)));
        }
        None
    }
}
