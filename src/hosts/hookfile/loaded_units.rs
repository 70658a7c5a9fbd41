//! Lists the units that a hook restarts or reloads, whether a setting or its command names them. This module
//! does no I/O.

use std::path::Path;
use std::time::Duration;

use crate::schema::file::Hook;
use crate::schema::unit_action::{OWN_UNIT, to_unit_name};
use crate::unit_calls::list_unit_calls;

/// The shortest time between two runs of a command that restarts a unit. systemd's default start limit allows
/// five starts in 10 s.
pub const RESTART_GAP: Duration = Duration::from_millis(2500);

/// A unit that a hook restarts or reloads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadedUnit {
    /// The full name of the unit. A command may also have a pattern of names.
    pub name: String,
    pub is_restarted: bool,
    /// Whether the call also starts the unit if it is down, which `reload` and `try-restart` do not.
    pub is_started: bool,
    /// Whether the command may also stop the unit on purpose.
    pub may_be_stopped: bool,
}

impl LoadedUnit {
    pub fn is_pattern(&self) -> bool {
        self.name.contains(['*', '?', '['])
    }
}

impl Hook {
    /// Lists the units of `restart`, of `reload` or of the command. A site declares its units instead.
    pub fn list_loaded_units(&self) -> Vec<LoadedUnit> {
        let Some(action) = &self.turn.unit_action else {
            return match self.site {
                Some(_) => Vec::new(),
                None => list_command_units(&self.words),
            };
        };

        let to_unit = |name: &String| LoadedUnit {
            name: name.clone(),
            is_restarted: !action.reloads,
            is_started: true,
            may_be_stopped: false,
        };
        action.units.iter().map(to_unit).collect()
    }

    /// Returns whether this is a state hook whose changes can restart a unit.
    pub fn restarts_units(&self) -> bool {
        let is_restarted = |unit: &LoadedUnit| {
            let mut dests = self.list_dests();
            unit.is_restarted || dests.any(|dest| is_ignored_at_reload(&unit.name, dest))
        };
        self.is_by_state() && self.list_loaded_units().iter().any(is_restarted)
    }
}

/// Returns the names of the units that a hook or a site's service restarts or reloads, without patterns.
pub fn list_named_units(hook: &Hook) -> Vec<String> {
    let mut units = hook.list_loaded_units();
    units.retain(|unit| !unit.is_pattern());

    let names = units.into_iter().map(|unit| unit.name);
    names.chain(hook.site_units().iter().cloned()).collect()
}

/// Returns whether `unit` is known not to read `path` at a reload. systemd cannot tell that.
pub fn is_ignored_at_reload(unit: &str, path: &Path) -> bool {
    // On SIGHUP, dnsmasq reads only its lists of hosts and servers: dnsmasq(8).
    let is_configuration =
        path.starts_with("/etc/dnsmasq.d") || path == Path::new("/etc/dnsmasq.conf");
    unit == "dnsmasq.service" && is_configuration
}

/// Returns whether a command restarts a unit whose name is no variable.
pub fn restarts_unit(command: &[String]) -> bool {
    let units = list_command_units(command);
    units.iter().any(|unit| unit.is_restarted)
}

/// Lists the units that a command restarts or reloads with `systemctl` or `service`, each once.
pub fn list_command_units(command: &[String]) -> Vec<LoadedUnit> {
    let mut units: Vec<LoadedUnit> = Vec::new();
    let mut stopped = Vec::new();

    for (verb, operand) in list_unit_calls(&command.join(" ")) {
        let name = to_unit_name(&operand).unwrap_or(operand);
        let (is_restarted, is_started) = match verb.as_str() {
            "restart" => (true, true),
            "start" if stopped.contains(&name) => (true, true),
            "try-restart" | "condrestart" => (true, false),
            "reload-or-restart" => (false, true),
            "reload" | "try-reload-or-restart" | "reload-or-try-restart" | "force-reload" => {
                (false, false)
            }
            "stop" | "disable" | "mask" => {
                stopped.push(name);
                continue;
            }
            _ => continue,
        };

        if let Some(known) = units.iter_mut().find(|unit| unit.name == name) {
            known.is_restarted |= is_restarted;
            known.is_started |= is_started;
        } else {
            units.push(LoadedUnit {
                name,
                is_restarted,
                is_started,
                may_be_stopped: false,
            });
        }
    }

    // The hook service cannot watch its own restart.
    units.retain(|unit| {
        unit.is_pattern() || to_unit_name(&unit.name).is_some_and(|name| name != OWN_UNIT)
    });
    for unit in &mut units {
        unit.may_be_stopped = stopped.contains(&unit.name);
    }
    units
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::file::parse;

    #[test]
    fn settings_and_commands_name_the_same_units() {
        for (action, names, restarts) in [
            ("restart: [a, b.timer]", "a.service b.timer", true),
            (
                "command: systemctl restart a b.timer",
                "a.service b.timer",
                true,
            ),
            ("command: [service, a, restart]", "a.service", true),
            ("command: systemctl try-restart a", "a.service", true),
            (
                "command: systemctl stop a; b; systemctl start a",
                "a.service",
                true,
            ),
            (
                "command: systemctl reload a || systemctl restart a",
                "a.service",
                true,
            ),
            ("command: systemctl restart 'a@*'", "", true),
            ("reload: a", "a.service", false),
            ("command: a -t && systemctl reload a", "a.service", false),
            ("command: systemctl reload-or-restart a", "a.service", false),
            ("command: systemctl start a; systemctl stop b", "", false),
            (
                "command: systemctl restart --no-block etcd-hooks",
                "",
                false,
            ),
            ("command: systemctl restart a@$NAME", "", false),
        ] {
            let hook = parse(&format!("key: /a\nonce: true\n{action}")).expect(action);
            assert_eq!(list_named_units(&hook).join(" "), names, "{action}");
            assert_eq!(hook.restarts_units(), restarts, "{action}");
            assert_eq!(hook.takes_turns(), restarts, "{action}");
        }
    }

    #[test]
    fn an_event_hook_takes_no_turns() {
        let hook = parse("key: /a\ncommand: systemctl restart a").expect("a hook");
        assert!(restarts_unit(&hook.words) && !hook.takes_turns());
    }

    #[test]
    fn a_reload_that_would_be_ignored_counts_as_a_restart() {
        for action in ["reload: dnsmasq", "command: systemctl reload dnsmasq"] {
            for (dest, restarts) in [("/etc/dnsmasq.d/a.conf", true), ("/etc/hosts", false)] {
                let text = format!("key: /a\nfiles: [{{dest: {dest}, inline: x}}]\n{action}");
                assert_eq!(
                    parse(&text).expect(&text).restarts_units(),
                    restarts,
                    "{text}"
                );
            }
        }
    }

    #[test]
    fn a_command_says_whether_its_unit_must_run() {
        for (command, is_started, may_be_stopped) in [
            ("systemctl restart a", true, false),
            ("systemctl reload a", false, false),
            (
                "if b; then systemctl restart a; else systemctl stop a; fi",
                true,
                true,
            ),
        ] {
            let units = list_command_units(&[command.to_owned()]);
            let found = Vec::from_iter(
                units
                    .iter()
                    .map(|unit| (unit.is_started, unit.may_be_stopped)),
            );
            assert_eq!(found, [(is_started, may_be_stopped)], "{command}");
        }
    }
}
