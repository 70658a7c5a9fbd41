//! Finds the names in a hook's `services` that match nothing on this host, or the wrong unit.
//!
//! Such a name is probably a mistake, so it is unknown which service the command restarts. The hook
//! then tells the cluster that a turn may affect any service of the host. Otherwise a typo would
//! switch off the rule that keeps the last healthy instance up.

use std::collections::BTreeSet;

use jiff::Timestamp;

use oxetcd_client::Client;
use oxetcd_client::report::read_own_report;
use oxetcd_fleet::report::Item;
use oxetcd_hookfile::unit_calls::list_called_units;

use crate::hook::plan::state::StatePlan;
use crate::services::{is_incomplete, is_named, warn_of_unknown_names};

/// The result of comparing a hook's `services` with the units and announcers of this host.
#[derive(Default)]
pub(super) struct ServiceNames {
    /// The names that have matched once. They stay valid while a turn stops their announcers.
    matched: BTreeSet<String>,
    /// A warning for each name that matches nothing, or the wrong unit.
    pub(crate) warnings: Vec<String>,
}

impl ServiceNames {
    /// Compares the names that have not matched yet. Returns whether the warnings have changed.
    pub(crate) async fn check(&mut self, plan: &StatePlan, client: &Client) -> bool {
        let mut names = plan.list_expected_services();
        names.retain(|name| !self.matched.contains(name));

        let mut warnings = Vec::new();
        if !names.is_empty() {
            // Keep the last result while the announcers are unknown. A host without any has no
            // instance to protect.
            let Ok(report) = read_own_report(client).await else {
                return false;
            };
            let announcers = &report.items.services;
            if announcers.is_empty() || is_incomplete(&report, Timestamp::now()) {
                return false;
            }

            let words = Vec::from_iter(plan.spec.words.iter().filter_map(|word| word.to_str()));
            let command = words.join(" ");
            let services = plan.named_services();
            let other_units = list_other_stopped_units(&command, services);

            for name in names {
                let found = warn_of_unknown_names(std::slice::from_ref(&name), announcers).await;
                let has_announcer = announcers.iter().any(|item| is_named(item, &name));

                // Keep checking a unit without an announcer if the command stops other units,
                // because their announcers may start later.
                if !found.is_empty() {
                    warnings.extend(found);
                } else if has_announcer || other_units.is_empty() {
                    self.matched.insert(name);
                } else if let Some(unit) = find_unprotected(&other_units, services, announcers) {
                    warnings.push(format!(
                        "`services` names {name}, which has no announcer, but the command may stop the announced {unit}, \
                         so a turn counts as affecting all services; add {unit} to `services`"
                    ));
                }
            }
        }

        let has_changed = warnings != self.warnings;
        self.warnings = warnings;
        has_changed
    }
}

/// Lists the units outside `services` that `command` may stop or restart with `systemctl` or `service`.
fn list_other_stopped_units(command: &str, services: &[String]) -> Vec<String> {
    let mut units = list_called_units(command, may_stop);
    units.retain(|unit| {
        !services
            .iter()
            .any(|name| name.trim_end_matches(".service") == unit)
    });
    units
}

/// Returns whether `verb` may stop a unit. `reload-or-restart` and `force-reload` restart a unit that
/// cannot reload.
fn may_stop(verb: &str) -> bool {
    verb.ends_with("restart") || matches!(verb, "stop" | "force-reload")
}

/// Returns one of `units` that has an announcer which no name in `services` matches.
fn find_unprotected<'a>(
    units: &'a [String],
    services: &[String],
    announcers: &[Item],
) -> Option<&'a str> {
    announcers
        .iter()
        .filter(|item| !services.iter().any(|name| is_named(item, name)))
        .find_map(|item| {
            units
                .iter()
                .map(String::as_str)
                .find(|unit| is_named(item, unit))
        })
}

#[cfg(test)]
mod tests {
    use oxetcd_fleet::report::{ANNOUNCED, Level};

    use super::*;

    #[test]
    fn a_name_is_wrong_only_if_the_command_stops_another_announced_unit() {
        let announcers = [Item::new("/services/web/w1", ANNOUNCED, Level::Ok)];

        for (services, command, expected) in [
            ("cron", "systemctl restart web", Some("web")),
            (
                "cron",
                "a; /bin/systemctl stop -q cron 'web.service'",
                Some("web"),
            ),
            ("cron", "systemctl restart cron && echo web", None),
            ("cron", "systemctl restart cron rsyslog", None),
            ("cron", "systemctl reload web", None),
            ("cron", "systemctl reload-or-restart web", Some("web")),
            ("cron", "systemctl try-reload-or-restart web", Some("web")),
            ("cron", "service web restart", Some("web")),
            ("cron", "sudo /usr/sbin/service web stop", Some("web")),
            ("cron", "service web reload; service cron restart", None),
            ("cron", "systemctl --user restart web", None),
            ("cron", "/opt/deploy", None),
            ("cron web.service", "systemctl restart cron web", None),
        ] {
            let services = Vec::from_iter(services.split(' ').map(String::from));
            let units = list_other_stopped_units(command, &services);
            assert_eq!(
                find_unprotected(&units, &services, &announcers),
                expected,
                "{command}"
            );
        }
    }
}
