//! Compares what hooks in keys read and announce with the roles of their hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use oxetcd_base::api::Api;
use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::hook_keys::{HostRight, KeyUse, to_hook_name};
use oxetcd_hookfile::leftovers::find_announced_service;
use oxetcd_hookfile::schema::settings::HOST;
use oxetcd_template::watched::tree::is_within;

use super::Checker;
use super::definitions::HookChange;
use super::finding::{Finding, Place, Severity};
use super::hooks::CheckedHook;

/// The rights that one hook needs on its hosts, each with the place that causes the need.
struct HookNeeds<'h> {
    name: &'h str,
    hosts: Vec<&'h str>,
    rights: Vec<(HostRight, Place)>,
}

impl Checker<'_> {
    /// Warns of each right that the change makes necessary, and that a host lacks.
    pub(super) async fn check_rights(&mut self, changes: &[HookChange<'_>], hooks: &[CheckedHook]) {
        let mut needs = Vec::from_iter(changes.iter().filter_map(list_hook_needs));
        needs.extend(
            hooks
                .iter()
                .filter_map(|hook| self.list_template_needs(hook)),
        );

        let rights = needs.iter().flat_map(|hook| &hook.rights);
        let rights = BTreeSet::from_iter(rights.map(|(right, _)| right.clone()));
        let denied = self.fetch_denied(&Vec::from_iter(rights)).await;

        for hook in needs {
            for (right, place) in hook.rights {
                let mut hosts = hook.hosts.clone();
                hosts.retain(|host| {
                    denied
                        .get(*host)
                        .is_some_and(|lacking| is_cause(&right, lacking))
                });
                if !hosts.is_empty() {
                    let text = describe(&right, hook.name, &join_names(hosts));
                    self.add(Finding::warning(text).at(place));
                }
            }
        }
    }

    fn list_template_needs<'h>(&self, hook: &'h CheckedHook) -> Option<HookNeeds<'h>> {
        let definition = hook.definition.as_ref()?;
        let to_read = |key: &str| HostRight::new(KeyUse::Read, hook.inputs.api, key);

        let mut rights = Vec::new();
        for template in &hook.templates {
            if !hook.is_changed && !self.is_changed(&template.key) {
                continue;
            }

            let index = Some(template.index);
            if hook.is_changed && !template.is_inline {
                rights.push((
                    to_read(&template.key),
                    definition.locate(index, "source-key"),
                ));
            }
            for (key, line) in template.reads.list_keys() {
                // The message names the key, which is a part of the template's text.
                if hook.watches(key) && !self.proposal.hides_values {
                    rights.push((to_read(key), hook.locate_line(template, Some(line))));
                }
            }
            if let (Some(file), Some(text)) = (hook.find_file(template), &template.text)
                && let Some(right) = find_announcement(&file.dest, text)
            {
                rights.push((right, definition.locate(index, "dest")));
            }
        }

        for copy in hook.list_copies() {
            let key = copy.source.key.as_str();
            if !hook.is_changed && !self.is_changed(key) {
                continue;
            }

            let usage = if copy.source.is_directory {
                KeyUse::Watch
            } else {
                KeyUse::Read
            };
            let right = HostRight::new(usage, hook.inputs.api, key);
            rights.push((right, definition.locate(copy.index, copy.setting())));

            let dest = copy
                .index
                .and_then(|index| definition.hook.list_dests().nth(index));
            if let (Some(dest), Some(value)) = (dest, self.wanted.get(key))
                && let Some(right) = find_announcement(dest, &String::from_utf8_lossy(value))
            {
                rights.push((right, definition.locate(copy.index, "dest")));
            }
        }

        Some(HookNeeds {
            name: &hook.name,
            hosts: hook.hosts.iter().map(|host| host.name.as_str()).collect(),
            rights,
        })
    }

    /// Returns those of `rights` that each host lacks.
    async fn fetch_denied(
        &mut self,
        rights: &[HostRight],
    ) -> BTreeMap<String, BTreeSet<HostRight>> {
        let mut denied: BTreeMap<String, BTreeSet<HostRight>> = BTreeMap::new();

        for batch in rights.chunks(HostRight::PER_REQUEST) {
            let groups = match self.client.fetch_host_rights(batch).await {
                Ok(groups) => groups,
                Err(error) => {
                    let text = format!("the rights of hosts were not checked: {error}");
                    self.add(Finding::warning(text));
                    return denied;
                }
            };

            for host in groups.into_iter().flat_map(|group| group.hosts) {
                let Some(lacking) = host.denied else {
                    let text = "the rights of hosts were not checked, which needs credentials";
                    self.add(Finding::new(Severity::Note, text.to_owned()));
                    return denied;
                };
                denied.entry(host.name).or_default().extend(lacking);
            }
        }
        denied
    }
}

fn list_hook_needs<'h>(change: &'h HookChange<'_>) -> Option<HookNeeds<'h>> {
    let definition = change.definition.as_ref()?;
    let hook = &definition.hook;

    let mut rights = Vec::new();
    for key in [&hook.key].into_iter().chain(&hook.more_keys) {
        let right = HostRight::new(KeyUse::Watch, hook.api, key);
        rights.push((right, definition.locate(None, "key")));
    }
    for key in &hook.files.vars {
        let right = HostRight::new(KeyUse::Read, hook.api, key.as_str());
        rights.push((right, definition.locate(None, "vars")));
    }

    Some(HookNeeds {
        name: to_hook_name(&change.key),
        hosts: change.hosts.iter().map(|host| host.name.as_str()).collect(),
        rights,
    })
}

/// Returns the right that `etcd-announce@.service` needs, if the file `dest` has its settings.
fn find_announcement(dest: &Path, text: &str) -> Option<HostRight> {
    let service = find_announced_service(dest)?;

    let overrides = ["ETCD_ANNOUNCE_KEY", "ETCD_ANNOUNCE_API", "ETCDCTL_"];
    if overrides
        .into_iter()
        .any(|variable| text.contains(variable))
    {
        return None;
    }
    let key = format!("/services/{service}/{HOST}");
    Some(HostRight::new(KeyUse::Write, Api::V2, &key))
}

/// Returns whether `right` is lacking, other than as a part of a watched key that is lacking too.
fn is_cause(right: &HostRight, lacking: &BTreeSet<HostRight>) -> bool {
    let includes_right = |other: &HostRight| {
        right.usage != KeyUse::Write
            && other != right
            && other.usage == KeyUse::Watch
            && is_within(&right.key, &other.key)
    };
    lacking.contains(right) && !lacking.iter().any(includes_right)
}

fn describe(right: &HostRight, hook: &str, hosts: &str) -> String {
    let key = &right.key;
    let (verb, user, access) = match right.usage {
        KeyUse::Watch | KeyUse::Read => ("read", "the hook", "--read"),
        KeyUse::Write => ("write", "the announcer of the hook", "--readwrite"),
    };
    let scope = match (right.api, right.usage == KeyUse::Watch) {
        (Api::V2, true) => format!("--path '{}/*'", key.trim_end_matches('/')),
        (Api::V2, false) => format!("--path '{key}'"),
        (Api::V3, true) => format!("--key '{}/' --prefix", key.trim_end_matches('/')),
        (Api::V3, false) => format!("--key '{key}'"),
    };

    format!(
        "{hosts} may not {verb} {key}, which {user} {hook} needs; correct the name, or grant it as in \
         etcdctl role grant ROLE {scope} {access}"
    )
}
