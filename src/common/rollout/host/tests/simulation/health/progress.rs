//! The progress of the hooks in the reports of their hosts.

use oxetcd_fleet::hook_source::HookSource;
use oxetcd_fleet::rollout::presence::SILENCE;
use oxetcd_fleet::rollout::{Group, HookProgress, KeyScope};

use super::edits::HOOKS_PREFIX;
use super::keys::DEFINITION_KEY;
use super::{Defect, World};
use crate::coordinator::ReportedHook;

impl World {
    /// Lists the progress of a host's hooks, without their keys. The last entry may be the hook
    /// without `rollout`, or the loader of hooks from keys.
    pub(super) fn list_progress(&self, host: usize) -> Vec<HookProgress> {
        let host = &self.hosts[host];

        let mut list = Vec::from_iter(
            self.hooks[host.hooks.clone()]
                .iter()
                .map(|hook| hook.reported.clone()),
        );
        if let Some(hook) = &host.plain_hook {
            match self.defect {
                Some(Defect::HidesPlainHooks) => {}
                Some(Defect::FreezesProgress) => list.push(HookProgress::default()),
                Some(_) | None => list.push(hook.reported.clone()),
            }
        }
        if self.deployments[0].is_from_key {
            list.push(HookProgress {
                applied: self.hooks[host.hooks.start].loader.index,
                ..HookProgress::default()
            });
        }
        list
    }

    pub(super) fn receive_progress(&mut self, host: usize, mut list: Vec<HookProgress>) {
        let host = &mut self.hosts[host];
        let reports = &mut self.cluster.hook_reports.hosts;
        if host.received_progress == list && reports.contains_key(&host.name) {
            return;
        }
        host.received_progress.clone_from(&list);

        let report = reports.entry(host.name.clone()).or_default();
        let first = &self.deployments[0];
        if first.is_from_key
            && let Some(loader) = list.pop()
        {
            report.is_source_trusted = true;
            report.source = Some(HookSource {
                api: first.group.api,
                prefixes: vec![HOOKS_PREFIX.to_owned()],
                index: loader.applied,
                ..HookSource::default()
            });
            report
                .hook_keys
                .insert(first.group.hook.clone(), first.name_key(DEFINITION_KEY));
        }

        for (number, mut progress) in list.into_iter().enumerate() {
            let group = match self.deployments.get(number) {
                Some(deployment) => deployment.group.clone(),
                None => Group {
                    hook: "plain".to_owned(),
                    ..self.deployments[0].group.clone()
                },
            };
            progress.has_rollout = number < self.deployments.len();
            progress.scope = KeyScope {
                api: group.api,
                keys: self
                    .deployments
                    .get(number)
                    .unwrap_or(first)
                    .list_watched_keys(),
                recursive: true,
            };
            report.hooks.insert(
                group,
                ReportedHook {
                    progress,
                    is_trusted: true,
                },
            );
        }
    }

    /// Marks the reports that are old or may be missing, as a member does.
    pub(super) fn rate_reports(&mut self) {
        let cluster = &mut self.cluster;
        let has_listened = u128::from(self.now - cluster.quorum_at) >= SILENCE.as_millis();

        cluster.hook_reports.is_incomplete =
            !has_listened && cluster.reports.len() < self.hosts.len();
        for (name, report) in &mut cluster.hook_reports.hosts {
            report.is_silent = has_listened && cluster.reports[name].age >= SILENCE;
        }
    }
}
