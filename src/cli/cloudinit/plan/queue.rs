//! Chooses the systemctl commands to run after all files are written.

use std::collections::BTreeSet;

use super::announce::find_announced;
use super::step::{Autostart, Command, Notify, Plan, Service};
use crate::check::Verb;

/// The inputs for choosing systemctl commands: which files this run has changed, and the current state of the units.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// The names of the units whose files this run has changed. A running unit among them is
    /// restarted instead of started.
    pub changed: BTreeSet<String>,
    /// Whether `systemctl daemon-reload` is needed, because a unit file, a drop-in or a
    /// systemd-networkd file has changed.
    pub reload: bool,
    /// Whether systemd-networkd has to be restarted, because one of its configuration files has
    /// changed.
    pub network: bool,
    /// Units that are running or starting.
    pub active: BTreeSet<String>,
    /// Units that systemd reports as enabled. They are enabled again only if their files changed.
    pub enabled: BTreeSet<String>,
    /// Units that have an `[Install]` section, but are not enabled.
    pub disabled: BTreeSet<String>,
    /// Units that have no `[Install]` section, and that no link starts at boot.
    pub uninstallable: BTreeSet<String>,
    /// The systemctl commands that earlier runs of `etcd-cloudinit` have queued since boot, as
    /// `(verb, unit)`.
    pub queued: BTreeSet<(String, String)>,
}

impl Changes {
    /// Returns whether a changed file configures `unit`: one of its own, or one that it shares, as with its template.
    fn affects(&self, unit: &str) -> bool {
        let is_shared = |name: &String| {
            split_shared(name)
                .is_some_and(|(prefix, suffix)| unit.starts_with(prefix) && unit.ends_with(suffix))
        };
        self.changed.contains(unit) || self.changed.iter().any(is_shared)
    }

    /// Records which unit or daemon must be reloaded or restarted because a file has changed.
    pub fn record(&mut self, notify: &Notify) {
        match notify {
            Notify::Nothing => {}
            Notify::Reload => self.reload = true,
            Notify::UnitFile(unit) => {
                self.reload = true;
                self.changed.insert(unit.clone());
            }
            Notify::Service(unit) => {
                self.changed.insert(unit.clone());
            }
            Notify::Networkd => {
                self.reload = true;
                self.network = true;
            }
        }
    }
}

/// Returns the pattern of the units that share the files of `name`, if it is a template or a prefix.
pub(crate) fn to_pattern(name: &str) -> Option<String> {
    split_shared(name).map(|(prefix, suffix)| format!("{prefix}*{suffix}"))
}

/// Splits a template such as `pool@.service`, or a prefix such as `app-.service`, before its suffix.
fn split_shared(name: &str) -> Option<(&str, &str)> {
    let (prefix, suffix) = name.split_at(name.rfind('.')?);
    // `-.mount` is an ordinary unit.
    (prefix.ends_with(['@', '-']) && prefix != "-").then_some((prefix, suffix))
}

/// The systemctl commands to run once the plan's files are written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Remaining {
    /// The commands in the order in which to run them: units are enabled and systemd is reloaded
    /// before any unit is started or stopped.
    pub commands: Vec<Command>,
    /// The unit commands, such as `start`, that the plan asks for. They are recorded so that a
    /// later run in the same boot need not repeat them.
    ///
    /// Each entry is `((verb, unit), index)`. The index points into `commands`, or is `None` if an
    /// earlier run already issued the command.
    pub queued: Vec<((String, String), Option<usize>)>,
}

impl Remaining {
    /// Returns the `(verb, unit)` pairs of the systemctl commands that were issued successfully
    /// since boot. `failed` holds indices into `commands`.
    pub(crate) fn queued_except(&self, failed: &BTreeSet<usize>) -> BTreeSet<(String, String)> {
        let succeeded =
            |command: &Option<usize>| command.is_none_or(|index| !failed.contains(&index));
        let queued = self.queued.iter().filter(|(_, command)| succeeded(command));
        queued.map(|(entry, _)| entry.clone()).collect()
    }
}

/// Returns the systemctl commands that enable, start, stop and restart units, in order. A command
/// that an earlier run has issued is repeated only if the unit's files changed.
pub(crate) fn remaining_commands(plan: &Plan, changes: &Changes) -> Remaining {
    let mut commands = Vec::new();
    for enable in &plan.enables {
        if changes.enabled.contains(&enable.unit) && !changes.affects(&enable.unit) {
            continue;
        }
        commands.push(to_enable_command(&enable.unit, enable.runtime));
    }
    for Autostart { unit, is_daemon } in &plan.autostarts {
        if changes.disabled.contains(unit) {
            commands.push(to_enable_command(unit, false));
        } else if *is_daemon && changes.uninstallable.contains(unit) {
            let words = ["systemctl", "add-wants", "--no-reload", "multi-user.target"];
            commands.push(unit_command(words, unit));
        }
    }

    if changes.reload || !commands.is_empty() {
        commands.push(Command::new(["systemctl", "daemon-reload"]));
    }
    if changes.network {
        let unit = "systemd-networkd.service";
        commands.push(unit_command(["systemctl", "restart", "--no-block"], unit));
    }

    let mut queued = Vec::new();
    for service in &plan.services {
        let mut index = None;
        if let Some(verb) = choose_verb(service, changes) {
            // An announcer starts only beside its service.
            if let Some(announced) = find_announced(&service.unit)
                && matches!(verb, Verb::Start | Verb::Restart)
            {
                commands.push(unit_command(
                    ["systemctl", "start", "--no-block"],
                    announced,
                ));
            }

            // Use `--no-block`. Waiting could deadlock, because systemd starts the units only after
            // this program has finished.
            let words = ["systemctl", verb.systemctl_word(), "--no-block"];
            index = Some(commands.len());
            commands.push(unit_command(words, &service.unit));
        }
        let entry = |verb: Verb| (String::from(verb.word()), service.unit.clone());
        queued.extend(service.verb.map(|verb| (entry(verb), index)));
    }

    Remaining { commands, queued }
}

/// Returns the systemctl command that a unit needs in this run, if any. A running unit whose files
/// changed is restarted instead of started.
fn choose_verb(service: &Service, changes: &Changes) -> Option<Verb> {
    let changed = changes.affects(&service.unit);
    let is_active = changes.active.contains(&service.unit);
    match service.verb {
        Some(Verb::Start) if changed && is_active => Some(Verb::Restart),
        Some(verb) => {
            let earlier = (String::from(verb.word()), service.unit.clone());
            (changed || !changes.queued.contains(&earlier)).then_some(verb)
        }
        None => (changed && is_active).then_some(Verb::TryRestart),
    }
}

fn to_enable_command(unit: &str, is_runtime: bool) -> Command {
    let runtime = is_runtime.then_some("--runtime");
    let flags = ["systemctl", "enable", "--force", "--no-reload"];
    unit_command(flags.into_iter().chain(runtime), unit)
}

/// Builds a command for `unit`, inserting `--` if the name begins with a dash, as `-.mount` does.
fn unit_command<'w>(words: impl IntoIterator<Item = &'w str>, unit: &'w str) -> Command {
    let guard = unit.starts_with('-').then_some("--");
    Command::new(words.into_iter().chain(guard).chain([unit]))
}

#[cfg(test)]
mod tests {
    use super::super::step::Enable;
    use super::*;

    fn quoted(plan: &Plan, changes: &Changes) -> Vec<String> {
        let remaining = remaining_commands(plan, changes);
        let commands = remaining.commands.iter();
        commands.map(|command| command.words.join(" ")).collect()
    }

    fn plan() -> Plan {
        let service = |unit: &str, verb| Service {
            unit: String::from(unit),
            verb,
        };
        Plan {
            steps: Vec::new(),
            autostarts: Vec::new(),
            enables: vec![Enable {
                unit: String::from("a.service"),
                runtime: true,
            }],
            services: vec![
                service("a.service", Some(Verb::Start)),
                service("-.mount", Some(Verb::ReloadOrTryRestart)),
                service("etcd.service", None),
            ],
        }
    }

    fn set(units: &[&str]) -> BTreeSet<String> {
        units.iter().map(|unit| String::from(*unit)).collect()
    }

    #[test]
    fn the_first_run_queues_all_after_one_reload() {
        assert_eq!(
            quoted(&plan(), &Changes::default()),
            [
                "systemctl enable --force --no-reload --runtime a.service",
                "systemctl daemon-reload",
                "systemctl start --no-block a.service",
                "systemctl try-reload-or-restart --no-block -- -.mount",
            ]
        );
    }

    #[test]
    fn a_one_time_job_is_not_started_at_boot() {
        let autostarts = [
            ("installable.service", false),
            ("enabled.service", true),
            ("daemon.service", true),
            ("job.service", false),
        ];
        let plan = Plan {
            autostarts: Vec::from(autostarts.map(|(unit, is_daemon)| Autostart {
                unit: String::from(unit),
                is_daemon,
            })),
            ..Plan::default()
        };
        let changes = Changes {
            disabled: set(&["installable.service"]),
            uninstallable: set(&["daemon.service", "job.service"]),
            ..Changes::default()
        };
        assert_eq!(
            quoted(&plan, &changes),
            [
                "systemctl enable --force --no-reload installable.service",
                "systemctl add-wants --no-reload multi-user.target daemon.service",
                "systemctl daemon-reload",
            ]
        );
    }

    #[test]
    fn the_second_run_queues_nothing() {
        let queued =
            remaining_commands(&plan(), &Changes::default()).queued_except(&BTreeSet::new());
        let changes = Changes {
            queued,
            enabled: set(&["a.service"]),
            active: set(&["a.service", "etcd.service"]),
            ..Changes::default()
        };
        assert_eq!(quoted(&plan(), &changes), [""; 0]);
    }

    #[test]
    fn a_failed_command_is_repeated_by_the_next_run() {
        let (plan, first) = (plan(), remaining_commands(&plan(), &Changes::default()));
        let start = first.commands.iter().position(|command| {
            let word = |word: &str| command.words.iter().any(|one| one == word);
            word("start") && word("a.service")
        });
        let failed = BTreeSet::from([start.expect("it is started")]);
        let changes = Changes {
            queued: first.queued_except(&failed),
            enabled: set(&["a.service"]),
            ..Changes::default()
        };
        assert_eq!(
            quoted(&plan, &changes),
            ["systemctl start --no-block a.service"]
        );
        // The other one stays recorded when this one fails again.
        let second = remaining_commands(&plan, &changes).queued_except(&BTreeSet::from([0]));
        assert_eq!(second, changes.queued);
        assert_eq!(second.len(), 1);
    }

    #[test]
    fn a_shared_file_affects_each_of_its_units() {
        let changes = Changes {
            changed: set(&["pool@.service", "app-.service", "-.mount"]),
            ..Changes::default()
        };
        for unit in [
            "pool@1.service",
            "pool@a.b.service",
            "app-web.service",
            "-.mount",
        ] {
            assert!(changes.affects(unit), "{unit}");
        }
        for unit in [
            "pool.service",
            "pool@1.socket",
            "spool@1.service",
            "app.service",
            "-a.mount",
        ] {
            assert!(!changes.affects(unit), "{unit}");
        }
    }

    #[test]
    fn a_running_unit_is_restarted_only_if_it_changed() {
        let queued =
            remaining_commands(&plan(), &Changes::default()).queued_except(&BTreeSet::new());
        let changes = Changes {
            queued,
            reload: true,
            network: true,
            changed: set(&["a.service", "etcd.service"]),
            enabled: set(&["a.service"]),
            active: set(&["a.service", "etcd.service"]),
            ..Changes::default()
        };
        assert_eq!(
            quoted(&plan(), &changes),
            [
                "systemctl enable --force --no-reload --runtime a.service",
                "systemctl daemon-reload",
                "systemctl restart --no-block systemd-networkd.service",
                "systemctl restart --no-block a.service",
                "systemctl try-restart --no-block etcd.service",
            ]
        );
    }
}
