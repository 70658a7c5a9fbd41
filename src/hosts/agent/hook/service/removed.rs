//! Stops the hooks that are no longer defined, and hands them over to `removal`.

use std::sync::Arc;

use oxetcd_client::Client;
use oxetcd_client::report::Publisher;
use oxetcd_fleet::hook_keys::SOURCE_NAME;
use oxetcd_hookfile::schema::directory::HookDirectory;
use oxetcd_hookfile::schema::file::Hook;

use super::Service;
use super::removal::Presence;
use super::set::LoadedHooks;
use crate::hook::plan::HookPlan;
use crate::hook::record::claim::declare;
use crate::hook::status::{self, Statuses};

/// Declares the paths of all defined hooks, so that no hook prunes a file that moves to another.
pub(super) fn declare_paths(hooks: &LoadedHooks) {
    let plans = hooks
        .values()
        .flatten()
        .filter_map(|hook| match &hook.plan {
            HookPlan::State(plan) => Some(&**plan),
            HookPlan::Events(_) => None,
        });
    declare(&Vec::from_iter(plans));
}

/// Reports the hooks whose files were removed while `etcd-hooks.service` was not running, so that
/// rollouts stop waiting for them. A process for named hooks sends no complete list, and releases
/// before 0.8.0 ignore that list.
pub(super) async fn report_removed(earlier: &Statuses, client: &Arc<Client>) {
    let mut hooks = earlier.clone();
    hooks.retain(|name, hook| hook.is_removed(name));

    if !hooks.is_empty() {
        let publisher = Publisher::start(client);
        publisher.set(status::to_items(&hooks));
        publisher.finish().await;
    }
}

impl Service {
    /// Returns whether `hook` must wait to start, because a removed hook that writes one of the
    /// same files is still stopping. This happens when a hook that is defined in a key is renamed.
    pub(super) fn awaits_files(&self, hook: &Hook) -> bool {
        let mut busy = self
            .running
            .values()
            .filter(|running| running.is_removed && running.hook.source.is_some())
            .flat_map(|running| running.hook.list_dests());

        hook.source.is_some() && busy.any(|old| hook.has_dest(old))
    }

    /// Stops the hooks that are no longer defined by a file or a key.
    pub(super) fn stop_removed(&mut self) {
        let exists = |name: &str| {
            HookDirectory::has_file(&self.set.directory, name)
                || self.key_hooks.find_label(name).is_some()
        };

        self.running.retain(|name, running| {
            if running.is_removed || exists(name) {
                return true;
            }

            let text = match &running.hook.source {
                Some(source) => format!("{} was removed; stopping it", source.label()),
                None => String::from("its file was removed; stopped"),
            };
            self.notify.log(Some(name), &text);

            running.stop(None);
            running.is_removed = true;
            running.next = None;
            if running.has_ended {
                self.ended.push(name.clone());
            }
            !running.has_ended
        });

        for name in self.refused.extract_if(.., |name| !exists(name)) {
            self.ended.push(name);
        }
    }

    /// Begins the removal of each hook that is no longer defined and has stopped.
    pub(super) fn advance_removals(&mut self) {
        // A process for named hooks does not know whether another hook takes over the files.
        if self.set.names.is_none() {
            self.end_earlier_hooks();
            self.begin_removals();
        }

        for name in std::mem::take(&mut self.ended) {
            let has_successor = self.running.contains_key(&name)
                || self.refused.contains(&name)
                || self.awaiting_port.contains_key(&name);
            if !has_successor && !self.removals.is_pending(&name) {
                self.removals.end(&name);
            }
        }
        if !self.removals.is_idle() {
            self.share_hooks();
        }
    }

    /// Treats each hook that was removed while no process ran it like one that has just stopped.
    fn end_earlier_hooks(&mut self) {
        let directory = std::path::absolute(&self.set.directory).ok();
        let earlier = self.earlier.extract_if(.., |name, status| {
            let is_of_keys = name == SOURCE_NAME || self.key_hooks.find_label(name).is_some();
            status.directory == directory && !is_of_keys && status.is_removed(name)
        });
        self.ended.extend(earlier.map(|(name, _)| name));
    }

    fn begin_removals(&mut self) {
        let has_forgotten = self.key_hooks.forget_ended(
            |name, is_of_site| {
                // While a next version waits, `hook` is that version rather than the running one.
                self.running.get(name).is_some_and(|running| {
                    running.next.is_some()
                        || running.is_removed
                        || running.hook.site.is_some() == is_of_site
                })
            },
            |name, hook, departure| self.removals.add_key_hook(name, hook, departure),
        );
        if has_forgotten {
            self.leaving.notify_one();
        }

        self.removals.resume(|name| {
            self.running.contains_key(name)
                || HookDirectory::has_file(&self.set.directory, name)
                || self.key_hooks.find_label(name).is_some()
        });
    }

    /// Tells the removals about the hooks for which they may have to wait.
    fn share_hooks(&self) {
        let mut unusable = self
            .key_hooks
            .list_unusable(|name| self.refused.contains(name));
        match (&mut unusable, HookDirectory::open(&self.set.directory)) {
            (Some(unusable), Ok(files)) if !self.has_deferred_start => {
                for name in files.names() {
                    if self.refused.contains(name) || files.read(name).is_err() {
                        let text = std::fs::read(files.path().join(format!("{name}.yaml")));
                        let text = String::from_utf8_lossy(&text.unwrap_or_default()).into_owned();
                        unusable.push((name.clone(), text));
                    }
                }
            }
            _ => unusable = None,
        }

        let running = self.running.iter().map(|(name, running)| {
            let presence = if running.is_removed {
                Presence::Leaving
            } else if running.next.is_some() {
                Presence::Switching
            } else {
                Presence::Running
            };
            (name, &running.hook, presence)
        });
        self.removals.observe(running, unusable);
    }
}
