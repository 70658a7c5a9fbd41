//! Checks the hook definitions that a change adds, edits or removes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use oxetcd_base::api::Api;
use oxetcd_base::util::plural::join_names;
use oxetcd_base::util::user_file;
use oxetcd_base::yaml::lines::find_scalar_line;
use oxetcd_base::yaml::node::Node;
use oxetcd_base::yaml::read::read_first;
use oxetcd_fleet::history::KeyDiff;
use oxetcd_fleet::hook_keys::{GroupHost, HookGroup, hide_details, to_hook_name};
use oxetcd_hookfile::leftovers::find_announced_service;
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::key_hook::{KeyHookError, parse_key_hook};
use oxetcd_hookfile::schema::path_item::find_item_node;
use oxetcd_hookfile::unit_calls::list_called_units;
use oxetcd_template::watched::tree::is_within;

use super::Checker;
use super::finding::{Finding, Place, Severity};

/// A changed key that some hosts load as a hook definition.
pub(crate) struct HookChange<'a> {
    pub(crate) key: String,
    pub(crate) diff: &'a KeyDiff,
    /// The hosts that use this definition.
    pub(crate) hosts: Vec<&'a GroupHost>,
    /// The hosts on which a local hook of the same name overrides it.
    pub(crate) shadowed: Vec<&'a GroupHost>,
    pub(crate) dropped: DroppedPaths,
    /// The new definition, unless it is removed or invalid.
    pub(super) definition: Option<Arc<Definition>>,
}

/// The paths that a changed or removed hook no longer names, and that no other hook takes over.
#[derive(Default)]
pub(crate) struct DroppedPaths {
    /// The paths, which are left out if the hook is secret.
    pub(crate) paths: Vec<PathBuf>,
    /// Whether the hosts remove those that the hook has created.
    pub(crate) are_pruned: bool,
}

/// A valid hook in a key, with the positions of its settings.
pub(super) struct Definition {
    pub(super) key: String,
    pub(super) hook: Hook,
    pub(super) text: String,
    mapping: Option<Node>,
}

impl Definition {
    pub(super) fn parse(api: Api, key: &str, value: &[u8]) -> Result<Self, KeyHookError> {
        let hook = parse_key_hook(api, key, value)?;
        let text = user_file::decode(value).map_err(|_| KeyHookError::NotText)?;

        Ok(Self {
            key: key.to_owned(),
            hook,
            mapping: read_first(&text).ok().map(|(mapping, _)| mapping),
            text,
        })
    }

    /// Wraps a hook whose text is not at hand, so that its findings have no lines.
    pub(super) fn from_hook(hook: Hook) -> Self {
        let key = hook.source.as_ref().map(|source| source.key.clone());
        Self {
            key: key.unwrap_or_default(),
            hook,
            text: String::new(),
            mapping: None,
        }
    }

    /// Returns the place of a setting of the hook, or of its item with the index `template`. The
    /// templates come before the other items.
    pub(super) fn locate(&self, template: Option<usize>, setting: &str) -> Place {
        let node = self.find_setting(template, setting);
        Place::new(&self.key, node.map(|node| node.position.line))
    }

    /// Returns the place of a line of an `inline` template.
    pub(super) fn locate_inline(&self, template: usize, line: Option<usize>) -> Place {
        let node = self.find_setting(Some(template), "inline");
        let line = node.map(|node| find_scalar_line(&self.text, node.position, line));
        Place::new(&self.key, line)
    }

    fn find_setting(&self, template: Option<usize>, setting: &str) -> Option<&Node> {
        let hook = self.mapping.as_ref()?;
        let mapping = match template {
            Some(index) => find_item_node(hook, index)?,
            None => hook,
        };
        mapping.get(setting)
    }
}

impl<'a> HookChange<'a> {
    /// Returns whether the change removes the hook, or has a valid definition of it.
    pub(crate) fn is_valid(&self) -> bool {
        self.diff.after.is_none() || self.definition.is_some()
    }

    fn find(groups: &'a [HookGroup], diff: &'a KeyDiff) -> Option<Self> {
        let key = diff.key.to_text().into_owned();
        let groups = groups.iter().filter(|group| group.has_key(&key));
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
        Some(Self {
            key,
            diff,
            hosts,
            shadowed,
            dropped: DroppedPaths::default(),
            definition: None,
        })
    }
}

impl<'a> Checker<'a> {
    /// Checks each changed hook without its templates, and returns the changed hooks.
    pub(super) fn check_definitions(&mut self) -> Vec<HookChange<'a>> {
        let proposal = self.proposal;
        for group in proposal.groups {
            if !group.trusts_caller && self.wanted.keys().any(|key| group.has_key(key)) {
                let text = format!(
                    "hosts refuse the hooks that this caller writes below {}: that needs access control and credentials",
                    group.prefix
                );
                self.add(Finding::warning(text).at(Place::new(&group.prefix, None)));
            }
        }

        let mut changes = Vec::new();
        for diff in &proposal.plan.keys {
            let Some(mut change) = HookChange::find(proposal.groups, diff) else {
                continue;
            };
            match diff.after.as_deref() {
                Some(value) => change.definition = self.check_definition(&change, value),
                None => self.check_removal(&change),
            }
            changes.push(change);
        }

        self.find_dropped_paths(&mut changes);
        self.check_leftovers();

        let services = list_new_services(&changes);
        for change in &changes {
            self.check_services(change, &services);
        }
        changes
    }

    /// Refuses the settings that hosts would refuse, and warns of those that are probably mistakes.
    pub(super) fn check_settings(&mut self, definition: &Definition) {
        let (refusal, severity) = if self.wanted.contains_key(definition.key.as_str()) {
            (Severity::Error, Severity::Warning)
        } else {
            (Severity::Existing, Severity::Existing)
        };

        let refusals = definition.hook.list_refusals().into_iter();
        let warnings = definition.hook.list_setting_warnings().into_iter();
        let advice = definition.hook.list_advice().into_iter();
        let rated = warnings
            .map(|warning| (severity, warning))
            .chain(refusals.map(|mistake| (refusal, mistake)))
            .chain(advice.map(|warning| (Severity::Existing, warning)));

        for (severity, warning) in rated {
            let text = format!("{}: {}", definition.key, warning.text);
            let place = definition.locate(warning.template, warning.setting);
            self.add(Finding::new(severity, text).at(place));
        }
    }

    fn check_definition(
        &mut self,
        change: &HookChange<'_>,
        value: &[u8],
    ) -> Option<Arc<Definition>> {
        let error = match Definition::parse(self.proposal.wanted.api, &change.key, value) {
            Ok(definition) => {
                self.check_settings(&definition);
                self.check_name(change);
                self.check_schema(change, &definition);
                self.check_minimum(change, &definition);
                return Some(Arc::new(definition));
            }
            Err(error) => error,
        };

        let mut reason = error.to_string();
        if self.proposal.hides_values {
            reason = hide_details(&reason);
        }

        let mut hosts = change.hosts.iter().chain(&change.shadowed);
        let severity = to_severity(hosts.any(|host| host.is_trusted));
        let text = format!("{}: invalid hook: {reason}", change.key);
        let place = Place::new(&change.key, error.line());
        self.add(Finding::new(severity, text).at(place));
        None
    }

    fn check_removal(&mut self, change: &HookChange<'_>) {
        let Some(file) = &change.diff.other_file else {
            return;
        };

        let text = format!(
            "this removes the hook {} of {file}, because a file owns all keys below its prefixes; \
             keep these hooks in one file, or give each file its own directory below the hosts' prefix",
            change.key
        );
        self.add(Finding::warning(text).at(Place::new(&change.key, None)));
    }

    /// Checks that no host would get two hooks with the same name.
    fn check_name(&mut self, change: &HookChange<'_>) {
        let proposal = self.proposal;
        let wanted = proposal.wanted;
        let name = to_hook_name(&change.key);
        let has_same_name = |key: &&String| **key != change.key && to_hook_name(key) == name;
        let is_outside_file =
            |key: &&String| !wanted.prefixes.iter().any(|prefix| is_within(key, prefix));
        let in_file = Vec::from_iter(wanted.keys.iter().map(|(key, _)| key).filter(has_same_name));
        let hosts = BTreeSet::from_iter(change.hosts.iter().map(|host| host.name.as_str()));

        for group in proposal.groups {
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
                let Some(other) = others.find(|key| group.has_key(key)) else {
                    continue;
                };

                let text = format!(
                    "{}: duplicate hook: {} also takes {name} from {other}; rename one of them",
                    change.key, host.name
                );
                let place = Place::new(&change.key, None);
                self.add(Finding::new(to_severity(host.is_trusted), text).at(place));
                if host.is_trusted {
                    return;
                }
            }
        }
    }

    /// Warns of each name in `services` that matches no announcer of a host.
    fn check_services(&mut self, change: &HookChange<'_>, added: &BTreeSet<(&str, &str)>) {
        let Some(definition) = &change.definition else {
            return;
        };

        for name in definition.hook.list_expected_services() {
            let service = name.trim_end_matches(".service");
            // A unit without an announcer is valid too, but hosts do not report their units.
            // `min-healthy` counts only announcements.
            if controls_unit(&definition.hook, service) && definition.hook.min_healthy.is_none() {
                continue;
            }

            let mut hosts = Vec::new();
            let mut known: BTreeSet<&str> = BTreeSet::new();
            for host in change.hosts.iter().filter(|host| host.is_trusted) {
                if let Some(announced) = &host.service_names
                    && !announced.iter().any(|other| other == service)
                    && !added.contains(&(host.name.as_str(), service))
                {
                    hosts.push(host.name.as_str());
                    known.extend(announced.iter().map(String::as_str));
                }
            }
            if hosts.is_empty() {
                continue;
            }

            let mut text = format!(
                "{}: `services` names {name}, which matches no announcer on {}, so a turn withdraws nothing for it; \
                 correct the name, or announce the service",
                change.key,
                join_names(hosts)
            );
            if !known.is_empty() {
                text += &format!(" (announced there: {})", Vec::from_iter(known).join(", "));
            }
            self.add(Finding::warning(text).at(definition.locate(None, "services")));
        }
    }
}

/// Lists the host and the name of each service whose unit or announcer a changed hook writes.
fn list_new_services<'c>(changes: &'c [HookChange<'_>]) -> BTreeSet<(&'c str, &'c str)> {
    let mut services = BTreeSet::new();
    for change in changes {
        let definitions = change.definition.iter();
        for dest in definitions.flat_map(|definition| definition.hook.list_dests()) {
            let file = dest.file_name().and_then(|name| name.to_str());
            let unit = file.and_then(|name| name.strip_suffix(".service"));
            if let Some(service) = unit.or(find_announced_service(dest)) {
                services.extend(
                    change
                        .hosts
                        .iter()
                        .map(|host| (host.name.as_str(), service)),
                );
            }
        }
    }
    services
}

/// Returns whether the hook's command passes the unit `name` to `systemctl` or `service`.
fn controls_unit(hook: &Hook, name: &str) -> bool {
    let units = list_called_units(&hook.words.join(" "), |_| true);
    units.iter().any(|unit| unit == name)
}

/// Returns the severity of a hook that a host would reject. Only a trusted host causes a refusal,
/// because otherwise anyone could block changes by posing as a host.
pub(super) fn to_severity(is_trusted: bool) -> Severity {
    if is_trusted {
        Severity::Error
    } else {
        Severity::Existing
    }
}
