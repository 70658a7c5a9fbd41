//! Warns of the units that outlast a site's services.

use std::collections::BTreeMap;

use super::report::ChangeReport;
use crate::ctl::Exit;
use crate::ctl::rollout::explain::{RESPONSE_TIMEOUT, to_line};
use crate::ctl::rollout::print_progress;
use crate::ctl::session::Session;
use crate::fleet::rollout::HookResult;
use crate::fleet::rollout::advice::quote;
use crate::fleet::site::layout;

/// Warns of the units that still run on the hosts where a change has retired their services.
pub(super) async fn report_running_units(
    session: &Session,
    results: &[HookResult],
    report: &mut ChangeReport,
) -> Result<(), Exit> {
    // A retirement is the only effect that is reported under the key of the hook itself.
    let mut retired = Vec::new();
    for result in results.iter().filter(|result| result.changed == Some(true)) {
        if let Some((site, service)) = layout::parse_hook_key(&result.group.key) {
            retired.push((site, service, result.host.as_str()));
        }
    }
    let Some(&(site, _, _)) = retired.first() else {
        return Ok(());
    };

    let request = session.client.fetch_site_status(site);
    let Ok(Ok(status)) = tokio::time::timeout(RESPONSE_TIMEOUT, request).await else {
        let warning =
            "etcdctl: warning: cannot check whether the units of the removed services still run";
        print_progress(session, warning);
        return Ok(());
    };

    let mut running = BTreeMap::<&str, Vec<&str>>::new();
    for (_, service, name) in retired {
        let host = status.hosts.get(name);
        if let Some(unit) = host.and_then(|host| host.running_units.get(service)) {
            running.entry(unit).or_default().push(name);
        }
    }

    for (unit, hosts) in &mut running {
        hosts.sort_unstable();
        hosts.dedup();
        let warning = format!(
            "etcdctl: warning: {unit} still runs on {}, because the site did not create that unit; to stop it there: systemctl disable --now {}",
            hosts.join(", "),
            quote(unit)
        );
        print_progress(session, &to_line(&warning));
    }
    report.add("runningUnits", "", serde_json::json!(running))
}
