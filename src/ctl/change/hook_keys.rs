//! Validates the hooks defined in a keys file, and reports which hosts will run them.
//!
//! This module runs no hook, and reads no local file or environment variable.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::report::ChangeReport;
use crate::agent::hook::{is_within, parse_key_hook};
use crate::api::Api;
use crate::ctl::Exit;
use crate::ctl::hook::ChangedHooks;
use crate::ctl::rollout::explain::to_line;
use crate::ctl::session::Session;
use crate::fleet::history::{KeyDiff, PlannedChange, WantedKeys};
use crate::fleet::hook_keys::{GroupHost, HookGroup, hide_details, is_hook_key, to_hook_name};
use crate::fleet::report::inputs::{RenderingHook, RenderingHost};
use crate::host::stderr;

/// The maximum number of host names in one line of text output. JSON output lists all hosts.
const NAMED_MAX: usize = 20;

/// The key prefixes, within one keyspace, from which hosts load hook definitions.
pub(super) struct HookGroups(Vec<HookGroup>);

/// A changed key that some hosts load as a hook definition.
struct HookChange<'a> {
    key: String,
    diff: &'a KeyDiff,
    /// The hosts that use this definition. Excludes hosts on which a local hook of the same name
    /// overrides it.
    hosts: Vec<&'a GroupHost>,
    shadowed: Vec<&'a GroupHost>,
}

impl HookGroups {
    pub(super) async fn fetch(session: &Session, api: Api) -> Result<Self, Exit> {
        let mut groups = session.client.fetch_hook_groups().await?;
        groups.retain(|group| group.api == api);
        Ok(Self(groups))
    }

    /// Lists the prefixes below which the keys file defines hooks that hosts will trust. Hosts
    /// trust a hook only if its author is authenticated, access control is on, and the cluster
    /// version is at least 6.
    pub(super) fn list_trusted_prefixes(&self, wanted: &WantedKeys) -> Vec<String> {
        self.list_used(wanted)
            .filter(|group| group.trusts_caller)
            .map(|group| group.prefix.clone())
            .collect()
    }

    /// Validates each changed hook, and lists in `report` the hosts that will run it. Returns the
    /// hooks, so that their templates can be checked.
    ///
    /// # Errors
    ///
    /// Fails if a changed hook is invalid, or if a host would get two hooks with the same name.
    pub(super) fn check(
        &self,
        wanted: &WantedKeys,
        plan: &PlannedChange,
        hides_values: bool,
        report: &mut ChangeReport,
    ) -> Result<ChangedHooks, Exit> {
        for group in self.list_used(wanted).filter(|group| !group.trusts_caller) {
            warn(&format!(
                "hosts refuse the hooks that this caller writes below {}: that needs access control, credentials and cluster version 6",
                group.prefix
            ));
        }

        let changes = Vec::from_iter(plan.keys.iter().filter_map(|diff| self.find_change(diff)));
        let mut changed = ChangedHooks::default();
        let mut errors = Vec::new();

        for change in &changes {
            let parsed = change.add_to(&mut changed, wanted.api, hides_values);
            let Err(error) = parsed.and_then(|()| self.check_name(change, wanted)) else {
                continue;
            };

            let error = to_line(&format!("{}: {error}", change.key));
            let affects_trusted_host = change
                .hosts
                .iter()
                .chain(&change.shadowed)
                .any(|host| host.is_trusted);
            // Reject the change only if it affects a trusted host: one that is authenticated and
            // allowed to read the hook's prefix. Otherwise anyone could block changes by posing as
            // a host that loads these hooks.
            if affects_trusted_host {
                errors.push(error);
            } else {
                warn(&error);
            }
        }

        if !errors.is_empty() {
            return Err(Exit::refused(format!(
                "{}; nothing was changed",
                errors.join("\n")
            )));
        }

        if !changes.is_empty() {
            let text = String::from_iter(changes.iter().map(HookChange::format));
            report.add(
                "hooks",
                &text,
                changes.iter().map(HookChange::to_json).collect(),
            )?;
        }
        Ok(changed)
    }

    /// Lists the key prefixes below which `wanted` contains a hook definition. Each item also names
    /// the hosts that load hooks from that prefix.
    fn list_used(&self, wanted: &WantedKeys) -> impl Iterator<Item = &HookGroup> {
        let groups = self.0.iter();
        groups.filter(|group| wanted.keys.iter().any(|(key, _)| has_key(group, key)))
    }

    fn find_change<'a>(&'a self, diff: &'a KeyDiff) -> Option<HookChange<'a>> {
        let key = diff.key.to_text().into_owned();
        let groups = self.0.iter().filter(|group| has_key(group, &key));
        let by_name: BTreeMap<&String, &GroupHost> = groups
            .flat_map(|group| &group.hosts)
            .map(|host| (&host.name, host))
            .collect();
        if by_name.is_empty() {
            return None;
        }

        let name = to_hook_name(&key);
        let (shadowed, hosts) = by_name
            .into_values()
            .partition(|host| host.local_hooks.iter().any(|local| local == name));
        Some(HookChange {
            key,
            diff,
            hosts,
            shadowed,
        })
    }

    /// Fails if the change would give a trusted (authenticated) host two hooks with the same name.
    /// For an untrusted host it only warns, so that a forged host report cannot block the change.
    fn check_name(&self, change: &HookChange<'_>, wanted: &WantedKeys) -> Result<(), String> {
        if change.diff.after.is_none() {
            return Ok(());
        }

        let name = to_hook_name(&change.key);
        let has_same_name = |key: &&String| **key != change.key && to_hook_name(key) == name;
        let is_outside_file =
            |key: &&String| !wanted.prefixes.iter().any(|prefix| is_within(key, prefix));
        let in_file = Vec::from_iter(wanted.keys.iter().map(|(key, _)| key).filter(has_same_name));
        let hosts = BTreeSet::from_iter(list_names(&change.hosts));

        for group in &self.0 {
            for host in group
                .hosts
                .iter()
                .filter(|host| hosts.contains(host.name.as_str()))
            {
                let staying = host
                    .hook_keys
                    .iter()
                    .filter(has_same_name)
                    .filter(is_outside_file);
                let mut others = in_file.iter().copied().chain(staying);
                let Some(other) = others.find(|key| has_key(group, key)) else {
                    continue;
                };

                let error = format!(
                    "duplicate hook: {} also takes {name} from {other}; rename one of them",
                    host.name
                );
                if host.is_trusted {
                    return Err(error);
                }
                warn(&format!("{}: {error}", change.key));
            }
        }
        Ok(())
    }
}

impl HookChange<'_> {
    /// Records this hook's new definition or deletion in `changed`, which is later used to check
    /// templates. Fails if the new definition is invalid.
    fn add_to(
        &self,
        changed: &mut ChangedHooks,
        api: Api,
        hides_values: bool,
    ) -> Result<(), String> {
        let name = to_hook_name(&self.key);
        // Exclude this hook's old definition, which the hosts still report, when `diff` and `apply`
        // check templates.
        for host in &self.hosts {
            changed
                .replaced
                .insert((name.to_owned(), host.name.clone()));
        }

        let Some(text) = &self.diff.after else {
            return Ok(());
        };
        let hook = parse_key_hook(api, &self.key, text).map_err(|error| {
            let error = error.to_string();
            let reason = if hides_values {
                hide_details(&error)
            } else {
                error
            };
            format!("invalid hook: {reason}")
        })?;

        if !hides_values {
            for warning in hook.list_warnings() {
                warn(&format!("{}: {warning}", self.key));
            }
        }
        for name in hook.list_expected_services() {
            self.warn_of_unknown_service(&name);
        }

        let trusted = self.hosts.iter().filter(|host| host.is_trusted);
        let hosts = trusted.map(|host| RenderingHost {
            name: host.name.clone(),
            address: host.address.clone(),
            warnings: Vec::new(),
        });
        if let Some(inputs) = hook.to_template_inputs() {
            changed.new.push(RenderingHook {
                name: name.to_owned(),
                inputs,
                hosts: hosts.collect(),
            });
        }
        Ok(())
    }

    /// Warns if a name in the hook's `services` matches no announcer on hosts that have announcers.
    fn warn_of_unknown_service(&self, name: &str) {
        let wanted = name.strip_suffix(".service").unwrap_or(name);
        let mut hosts = self.hosts.clone();
        hosts.retain(|host| {
            !host.service_names.is_empty()
                && !host.service_names.iter().any(|known| known == wanted)
        });
        if hosts.is_empty() {
            return;
        }

        let known = hosts.iter().flat_map(|host| &host.service_names);
        let known = Vec::from_iter(BTreeSet::from_iter(known.map(String::as_str)));
        warn(&format!(
            "{}: `services` names {name}, which matches no announcer on {}, so a turn withdraws nothing for it; \
             correct the name, or announce the service (announced there: {})",
            self.key,
            join_names(&hosts),
            known.join(", ")
        ));
    }

    fn format(&self) -> String {
        let key = &self.key;
        let hosts = join_names(&self.hosts);
        let mut lines = vec![match self.diff.after {
            Some(_) => format!("hook {key} will run on {hosts}"),
            None => {
                format!("hook {key} will be removed from {hosts}; its files and its service stay")
            }
        }];

        if !self.shadowed.is_empty() {
            let hosts = join_names(&self.shadowed);
            lines.push(format!(
                "warning: {key} is shadowed by a local hook on {hosts}"
            ));
        }

        let mut by_fault: BTreeMap<&String, Vec<&GroupHost>> = BTreeMap::new();
        for host in &self.hosts {
            if let Some(fault) = &host.fault {
                by_fault.entry(fault).or_default().push(host);
            }
        }
        for (fault, hosts) in by_fault {
            lines.push(format!(
                "warning: {key} cannot reach {} now: {fault}",
                join_names(&hosts)
            ));
        }
        lines.iter().map(|line| to_line(line) + "\n").collect()
    }

    fn to_json(&self) -> Value {
        json!({
            "key": self.key,
            "hosts": list_names(&self.hosts),
            "shadowedOn": list_names(&self.shadowed),
        })
    }
}

/// Returns whether the hosts of `group` load `key` as a hook definition.
fn has_key(group: &HookGroup, key: &str) -> bool {
    is_hook_key(group.api, &group.prefix, key)
}

fn list_names<'a>(hosts: &[&'a GroupHost]) -> Vec<&'a str> {
    hosts.iter().map(|host| host.name.as_str()).collect()
}

fn join_names(hosts: &[&GroupHost]) -> String {
    let names = list_names(hosts);
    match names.len() {
        0 => "no host".to_owned(),
        1..=NAMED_MAX => names.join(", "),
        count => format!(
            "{} and {} more",
            names[..NAMED_MAX].join(", "),
            count - NAMED_MAX
        ),
    }
}

fn warn(text: &str) {
    stderr::line(format_args!("warning: {}", to_line(text)));
}
