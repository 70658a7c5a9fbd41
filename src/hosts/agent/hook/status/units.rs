//! The units that a hook names, and whether they run. A unit that is down changes no state of the hook.

use serde::{Deserialize, Serialize};

use oxetcd_fleet::rollout::advice::quote;
use oxetcd_fleet::rollout::progress::DownUnit;
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::unit_action::to_unit_name;
use oxetcd_hookfile::unit_calls::list_called_units;

use super::Statuses;
use crate::systemd::{Activity, BusError, UnitState, UnitWatch};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HookUnits {
    /// The units in `reload` or `restart`, on which the hook has no effect unless they run.
    controlled: Vec<String>,
    /// The units of a site's service, in `services` or in the command. These count only if they fail,
    /// because the hook may stop them on purpose, and because a name may not be that of a unit.
    mentioned: Vec<String>,
    /// Whether the hook is a site's service, whose announcer reports the units to the cluster.
    is_of_site: bool,
}

impl HookUnits {
    pub(in crate::hook) fn of(hook: &Hook) -> Self {
        if hook.site.is_some() {
            return Self {
                mentioned: hook.site_units().to_vec(),
                is_of_site: true,
                ..Self::default()
            };
        }

        let action = hook.turn.unit_action.as_ref();
        let controlled = action.map_or_else(Vec::new, |action| action.units.clone());

        let command = hook.words.join(" ");
        let may_start = |verb: &str| verb.ends_with("start") || verb.ends_with("reload");
        let started = list_called_units(&command, may_start);
        let services = hook.turn.services.iter().flatten();
        let names = services.chain(&started).map(String::as_str);

        let mut mentioned = Vec::from_iter(names.filter_map(to_unit_name));
        mentioned.retain(|unit| !controlled.contains(unit));
        mentioned.sort();
        mentioned.dedup();

        Self {
            controlled,
            mentioned,
            is_of_site: false,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.controlled.is_empty() && self.mentioned.is_empty()
    }

    /// Returns whether only the hook service can tell the cluster about these units.
    pub(in crate::hook) fn need_watch(&self) -> bool {
        !self.is_empty() && !self.is_of_site
    }

    /// Returns a warning for each unit that is down.
    pub(in crate::hook) async fn list_down(
        &self,
        watch: &mut UnitWatch,
    ) -> Result<Vec<String>, BusError> {
        let mut warnings = Vec::new();
        for unit in &self.controlled {
            let state = watch.read(unit).await?;
            warnings.extend(describe_failure(&state).or_else(|| describe_absence(&state)));
        }
        for unit in &self.mentioned {
            let state = watch.read(unit).await?;
            warnings.extend(describe_failure(&state));
        }
        Ok(warnings)
    }

    /// Returns a unit of a hand-written hook that has crashed, or else one that is stopped.
    pub(in crate::hook) async fn find_down(&self) -> Option<DownUnit> {
        if self.is_of_site {
            return None;
        }

        let mut stopped = None;
        for name in self.controlled.iter().chain(&self.mentioned) {
            let state = UnitState::read(name).await.ok()?;
            let unit = DownUnit {
                name: name.clone(),
                has_crashed: describe_failure(&state).is_some(),
            };
            if unit.has_crashed {
                return Some(unit);
            }
            if self.controlled.contains(name) && describe_absence(&state).is_some() {
                stopped.get_or_insert(unit);
            }
        }
        stopped
    }
}

/// Asks systemd about the units of the running hooks. If it does not respond, the statuses keep what
/// the hook service has last seen.
pub async fn refresh_units(hooks: &mut Statuses) {
    let mut watch = UnitWatch::default();
    for hook in hooks.values_mut().filter(|hook| hook.process.is_some()) {
        match hook.units.list_down(&mut watch).await {
            Ok(warnings) => hook.down_units = warnings,
            Err(_) => return,
        }
    }
}

fn describe_failure(unit: &UnitState) -> Option<String> {
    // A unit in a crash loop is active most of the time.
    let is_looping = unit.restarts > 1 && unit.is_recovering() && !unit.is_stopped();

    let fault = if is_looping {
        String::from("has ended repeatedly, and systemd keeps restarting it")
    } else if unit.activity == Activity::Failed && !unit.is_turned_off() {
        format!("has failed ({})", unit.result)
    } else {
        return None;
    };
    let name = &unit.name;
    Some(format!("{name} {fault}; see journalctl -u {}", quote(name)))
}

fn describe_absence(unit: &UnitState) -> Option<String> {
    // A socket, a timer or a path starts its unit on demand, and the unit then reads the new files.
    if !unit.is_stopped() || !unit.triggered_by.is_empty() {
        return None;
    }
    Some(unit.describe_absence())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use oxetcd_hookfile::schema::file::parse;

    use super::*;

    #[test]
    fn a_hook_names_units_in_its_settings_and_in_its_command() {
        for (settings, controlled, mentioned) in [
            ("restart: [a, b.socket]", "a.service b.socket", ""),
            ("reload: a\nservices: [a, c]", "a.service", "c.service"),
            (
                "command: nginx -t && systemctl reload nginx",
                "",
                "nginx.service",
            ),
            ("command: [/usr/sbin/service, a, restart]", "", "a.service"),
            ("command: systemctl start \"job@$ETCD_WATCH_VALUE\"", "", ""),
            ("command: systemctl daemon-reload; systemctl stop a", "", ""),
        ] {
            let units = HookUnits::of(&parse(&format!("key: /a\n{settings}")).expect(settings));
            assert_eq!(units.controlled.join(" "), controlled, "{settings}");
            assert_eq!(units.mentioned.join(" "), mentioned, "{settings}");
        }
    }

    #[test]
    fn a_unit_is_down_unless_it_runs_or_starts_on_demand() {
        for (properties, expected) in [
            ("ActiveState=active", ""),
            ("ActiveState=activating", ""),
            ("ActiveState=inactive,TriggeredBy=a.socket", ""),
            ("ActiveState=failed,Result=exit-code", "failed (exit-code)"),
            (
                "ActiveState=activating,SubState=auto-restart,Result=signal",
                "failed (signal)",
            ),
            ("ActiveState=inactive", "is stopped"),
            ("ActiveState=inactive,Type=oneshot", "inactive oneshot"),
            (
                "ActiveState=inactive,LoadState=not-found",
                "no unit a.service",
            ),
        ] {
            let unit = UnitState::parse(&format!("Id=a.service,{properties}"));
            let warning = describe_failure(&unit).or_else(|| describe_absence(&unit));
            assert_eq!(warning.is_none(), expected.is_empty(), "{properties}");
            assert!(
                warning.unwrap_or_default().contains(expected),
                "{properties}"
            );
        }
    }

    #[test]
    fn an_active_unit_is_down_only_after_several_restarts() {
        for (restarts, is_down) in [(1, false), (2, true)] {
            let mut unit = UnitState::parse("Id=a.service,ActiveState=active");
            unit.restarts = restarts;
            // Any later time than the present counts as a recent start.
            unit.active_at = Duration::from_secs(u32::MAX.into());
            assert_eq!(describe_failure(&unit).is_some(), is_down);
        }
    }
}
