//! Lists the keys in which hooks' templates are stored, so that `etcdctl apply` can check a change
//! to a template before writing it. The information has two sources:
//!
//! - The hosts' status reports, which cover every hook.
//! - The replicated rollout records, which cover only hooks with `rollout`. Unlike reports, they
//!   identify a trusted sender and survive a restart.

use std::collections::BTreeMap;

use oxetcd_base::access::Principal;
use oxetcd_base::api::Api;
use oxetcd_fleet::report::inputs::{RenderingHook, RenderingHost, TemplateInputs, UncheckedHook};
use oxetcd_fleet::report::view::{Host, Presence};
use oxetcd_fleet::report::{Item, TemplateUse};
use oxetcd_fleet::rollout::StepTrust;
use oxetcd_fleet::rollout::progress::UNREPORTED;
use oxetcd_lifecycle::membership::reports::Reports;
use oxetcd_store::Store;

use crate::service::Service;
use crate::service::rollouts::rollout_rights::{
    may_follow, may_read_all, may_read_value, select_trusted,
};

/// The maximum total length, in bytes, of the template key names that a hook lists in one rollout
/// request.
const STEP_BYTES_MAX: usize = 4096;

/// Truncates `labels`, the template keys that a hook lists in a rollout request, to fit in
/// `STEP_BYTES_MAX`. Refusing the request instead would keep a hook with many templates out of its
/// rollout.
pub(in crate::service) fn bound_source_keys(labels: &mut Vec<String>) {
    let mut bytes = 0;
    labels.retain(|label| {
        bytes += label.len() + 1;
        bytes <= STEP_BYTES_MAX
    });
}

impl Service {
    /// Lists the keys that hooks use as templates. For each key, names one hook that uses it, and
    /// that hook's host. Omits keys that the caller is not allowed to read.
    ///
    /// With access control on, trusts only reports from an authenticated host or root. A false
    /// report that a key is a template could make `etcdctl apply` refuse a change.
    pub(crate) fn list_template_uses(
        &self,
        caller: &Principal,
        hosts: &[Host],
    ) -> Vec<TemplateUse> {
        let store = self.applied().store.clone();

        let mut uses = BTreeMap::new();
        for (host, hook) in self.list_trusted_hooks(&store, hosts) {
            for label in &hook.source_keys {
                uses.entry(label.as_str())
                    .or_insert((&hook.name, &host.name));
            }
        }

        for group in store.records().list_rollouts() {
            for (host, hook) in store.records().list_hooks(group) {
                if !store.access().enabled || hook.trust == StepTrust::Proven {
                    for label in hook.source_keys {
                        uses.entry(label.as_str()).or_insert((&group.hook, host));
                    }
                }
            }
        }

        let uses = uses.into_iter().filter_map(|(label, (hook, host))| {
            let (api, key) = label
                .strip_prefix("v3:")
                .map_or((Api::V2, label), |key| (Api::V3, key));
            may_read_value(&store, caller, api, key).then(|| TemplateUse {
                api,
                key: key.to_owned(),
                hook: hook.clone(),
                host: host.clone(),
            })
        });
        uses.collect()
    }

    /// Lists the hooks that render templates, according to the hosts' reports. A hook is listed
    /// only if `caller` may read at least one of its keys.
    ///
    /// Ignores untrusted reports: those of revoked hosts and, with access control on, those of
    /// hosts that are neither members nor enrolled.
    pub(crate) fn list_rendering_hooks(
        &self,
        caller: &Principal,
        hosts: &[Host],
    ) -> Vec<RenderingHook> {
        let store = self.applied().store.clone();

        let mut groups: BTreeMap<(&String, &TemplateInputs), Vec<RenderingHost>> = BTreeMap::new();
        for (host, hook) in self.list_trusted_hooks(&store, hosts) {
            let Some(inputs) = &hook.inputs else {
                continue;
            };
            groups
                .entry((&hook.name, inputs))
                .or_default()
                .push(RenderingHost {
                    name: host.name.clone(),
                    address: host.address.clone(),
                    warnings: hook.notices.warnings.clone(),
                    is_pending: hook.notices.is_pending && host.state == Presence::Reporting,
                });
        }

        let mut hooks = Vec::new();
        for ((name, inputs), mut hosts) in groups {
            if may_see(&store, caller, inputs) {
                hide_unreadable_names(&store, caller, inputs, &mut hosts);
                hooks.push(RenderingHook {
                    name: name.clone(),
                    inputs: inputs.clone(),
                    hosts,
                });
            }
        }
        hooks
    }

    /// Lists the hooks that [`Service::list_rendering_hooks`] lacks because of incomplete reports.
    pub(crate) fn list_unchecked_hooks(
        &self,
        caller: &Principal,
        reports: &Reports,
    ) -> Vec<UncheckedHook> {
        let store = self.applied().store.clone();
        let may_see_hosts = !store.access().enabled || !matches!(caller, Principal::Anonymous);

        let mut unchecked = Vec::new();
        for (heard, _) in select_trusted(&store, &reports.list_heard()) {
            let report = &heard.report;
            if report.items.omitted > 0 && may_see_hosts {
                unchecked.push(UncheckedHook {
                    host: report.name.clone(),
                    hook: UNREPORTED.to_owned(),
                    scope: None,
                });
            }

            for hook in report.items.list_lacking_inputs() {
                if let Some(scope) = hook.progress.as_ref().map(|progress| &progress.scope)
                    && scope
                        .keys
                        .iter()
                        .any(|key| may_follow(&store, caller, scope.api, key))
                {
                    unchecked.push(UncheckedHook {
                        host: report.name.clone(),
                        hook: hook.name.clone(),
                        scope: Some(scope.clone()),
                    });
                }
            }
        }
        unchecked
    }

    fn list_trusted_hooks<'a>(
        &self,
        store: &Store,
        hosts: &'a [Host],
    ) -> Vec<(&'a Host, &'a Item)> {
        let mut hooks = Vec::new();
        for host in hosts {
            let is_proven = !store.access().enabled || self.is_proved_name(&host.name);
            if is_proven && host.state != Presence::Revoked {
                hooks.extend(host.items.hooks.iter().map(|hook| (host, hook)));
            }
        }
        hooks
    }
}

/// Returns whether the caller may read at least one of a hook's watched keys, template keys or
/// variable keys.
fn may_see(store: &Store, caller: &Principal, inputs: &TemplateInputs) -> bool {
    let templates = inputs.templates.iter().map(|template| &template.key);
    let mut keys = inputs.keys.iter().chain(&inputs.vars).chain(templates);
    keys.any(|key| may_follow(store, caller, inputs.api, key))
}

/// Removes the template warnings in `hosts` that could reveal key names that `caller` is not
/// allowed to read.
///
/// For example, if the hook watches all of `/app` and `caller` can read only a part, every warning
/// that mentions `/app` is removed.
fn hide_unreadable_names(
    store: &Store,
    caller: &Principal,
    inputs: &TemplateInputs,
    hosts: &mut [RenderingHost],
) {
    for key in &inputs.keys {
        if may_read_all(store, caller, (inputs.api, key), inputs.is_recursive) {
            continue;
        }
        for host in &mut *hosts {
            host.warnings
                .retain(|warning| !warning.contains(key.as_str()));
        }
    }
}
