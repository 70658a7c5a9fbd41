//! The check for holders of the reboot lock that may never release it.

use oxetcd_fleet::report::view::{FleetView, Presence, RebootHolder, format_age};

use super::finding::{Finding, Level, finding};

/// The seconds of silence after which a holder is not just rebooting.
const REBOOT_SECONDS_MAX: u64 = 15 * 60;

/// Names the holders that do not report.
pub fn diagnose(view: &FleetView) -> Vec<Finding> {
    let holders = view.reboot_holders.iter();
    holders.filter_map(|holder| check(view, holder)).collect()
}

fn check(view: &FleetView, holder: &RebootHolder) -> Option<Finding> {
    let host = holder.host.as_ref().and_then(|name| view.host(name));
    let (level, state) = match host.map(|host| (host.state, host.seen)) {
        Some((Presence::Reporting | Presence::Unknown, _)) => return None,
        Some((Presence::Revoked, _)) => (Level::Problem, "is revoked".to_owned()),
        Some((Presence::Silent, Some(seconds))) => {
            let level = if seconds < REBOOT_SECONDS_MAX {
                Level::Warning
            } else {
                Level::Problem
            };
            (
                level,
                format!("has been silent for {}", format_age(seconds)),
            )
        }
        Some((Presence::Silent, None)) => (Level::Warning, "is silent".to_owned()),
        None => (Level::Warning, "is unknown to the cluster".to_owned()),
    };
    let name = holder
        .host
        .as_ref()
        .unwrap_or(&holder.machine_id)
        .escape_debug();
    let group = (holder.group.as_ref())
        .map_or_default(|group| format!(" of the group {}", group.escape_debug()));
    let text = format!("{name} holds the reboot lock{group}, and {state}");
    let advice =
        format!("other reboots wait for it; if it does not come back: etcdctl host forget {name}");
    Some(finding(level, "reboot lock", text, advice))
}
