//! Warns of the units that outlast a site's services.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::access::site_layout as layout;
use oxetcd_fleet::rollout::HookResult;
use oxetcd_fleet::rollout::advice::quote;
use oxetcd_hookfile::units::is_shared_type;

use super::report::ChangeReport;
use crate::frame::session::Session;
use crate::wait::explain::RESPONSE_TIMEOUT;
use crate::wait::progress::print_warning;

/// Warns of the units that still run on the hosts where a change has retired their services.
///
/// An undo mentions only the units that the undone change is known to have started. Any other unit
/// may be one that the host has run all along, such as its SSH server.
pub(super) async fn report_running_units(
    session: &Session,
    results: &[HookResult],
    is_undo: bool,
    report: &mut ChangeReport,
) {
    // A retirement is the only effect that is reported under the key of the hook itself.
    let mut retired = Vec::new();
    for result in results.iter().filter(|result| result.changed == Some(true)) {
        if let Some((site, service)) = layout::parse_hook_key(&result.group.key) {
            retired.push((site, service, result.host.as_str()));
        }
    }
    let Some(&(site, _, _)) = retired.first() else {
        return;
    };

    let request = session.client.fetch_site_status(site);
    let Ok(Ok(status)) = tokio::time::timeout(RESPONSE_TIMEOUT, request).await else {
        let warning = "cannot check whether the units of the removed services still run";
        print_warning(session, warning);
        return;
    };

    let mut running = BTreeMap::<&str, BTreeSet<&str>>::new();
    let mut started = BTreeMap::<&str, BTreeSet<&str>>::new();
    for (_, service, name) in retired {
        if let Some(host) = status.hosts.get(name)
            && let Some(unit) = host.running_units.get(service)
        {
            running.entry(unit).or_default().insert(name);
            if host.started_by.contains(service) {
                started.entry(unit).or_default().insert(name);
            }
        }
    }

    for (unit, hosts) in if is_undo { &started } else { &running } {
        let hosts = Vec::from_iter(hosts.iter().copied()).join(", ");
        let cause = if is_undo {
            format!(
                "where the undone change has started it; to stop it there: systemctl disable --now {}",
                quote(unit)
            )
        } else if is_shared_type(unit) {
            String::from("because that unit is still in use, or the site did not create it")
        } else {
            String::from("because the site did not create that unit")
        };
        let warning = format!("{unit} still runs on {hosts}, {cause}");
        print_warning(session, &warning);
    }
    report.add_json("runningUnits", serde_json::json!(running));
}
