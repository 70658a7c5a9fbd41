//! Holds back a site's service while a leaving service still listens on its port.

use oxetcd_hookfile::schema::file::{Hook, KeySource};
use oxetcd_hookfile::schema::site::SiteSettings;

use super::Service;
use super::set::LoadedHook;
use crate::hook::plan::HookPlan;
use crate::hook::state_hook::run::to_progress;

impl Service {
    /// Returns the name of a leaving service that has the port of the hook `name`.
    pub(super) fn find_port_user(&self, name: &str, hook: &Hook) -> Option<String> {
        let wanted = hook.site.as_ref()?;
        let departed = self.key_hooks.list_departed();

        for (other, leaving) in departed.iter().chain(self.removals.list_pending()) {
            if other != name
                && leaving
                    .site
                    .as_ref()
                    .is_some_and(|old| has_conflict(old, wanted))
            {
                return Some(other.clone());
            }
        }
        None
    }

    pub(super) fn has_freed_port(&self) -> bool {
        let mut waiting = self.awaiting_port.iter();
        waiting.any(|(name, hook)| self.find_port_user(name, hook).is_none())
    }

    /// Reports the hook as queued, so that the outcome of its change waits for it. An earlier
    /// version keeps running and reporting meanwhile.
    pub(super) fn await_port(&mut self, name: &str, LoadedHook { hook, plan }: LoadedHook) {
        if !self.running.contains_key(name) {
            let user = self.find_port_user(name, &hook).unwrap_or_default();
            self.notify.update(name, |status| {
                status.key = plan.subject().label();
                status.directory = std::path::absolute(&self.set.directory).ok();
                status.source = hook.source.as_ref().map(KeySource::label);
                status.queued = Some(format!(
                    "its port is in use until {user} has left this host"
                ));
                if let HookPlan::State(plan) = &plan {
                    status.progress = Some(to_progress(plan));
                }
            });
            self.notify.mark_started(name);
        }
        self.awaiting_port.insert(name.to_owned(), hook);
    }
}

/// Returns whether two services need one port. A renamed service keeps its unit, and takes it over.
fn has_conflict(old: &SiteSettings, new: &SiteSettings) -> bool {
    new.port.is_some() && new.port == old.port && new.unit() != old.unit()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_unit_on_the_same_port_conflicts() {
        let to_settings = |unit: &str, port| SiteSettings {
            units: vec![unit.to_owned()],
            port,
            ..SiteSettings::default()
        };

        for (old_port, unit, port, expected) in [
            (Some(80), "b", Some(80), true),
            (Some(80), "a", Some(80), false),
            (Some(80), "b", Some(81), false),
            (None, "b", None, false),
        ] {
            let old = to_settings("a", old_port);
            assert_eq!(has_conflict(&old, &to_settings(unit, port)), expected);
        }
    }
}
