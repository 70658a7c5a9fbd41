//! Checks at the end of an apply that the site's services run.
//!
//! The outcome of a change covers only the services that the change has touched.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::sleep;

use oxetcd_fleet::report::Level;
use oxetcd_fleet::rollout::advice::{format_command, format_host_command};
use oxetcd_fleet::services::view::{ServiceHost, ServiceView};

use crate::Exit;
use crate::change::ChangeReport;
use crate::rollout::explain::to_line;
use crate::rollout::{POLL_INTERVAL, WaitDeadline, print_progress};
use crate::session::Session;

/// The time that an instance gets to return, as after a boot or in a rebuilt cluster.
const GRACE: Duration = Duration::from_secs(30);

/// The time that an unconfirmed instance gets to turn out healthy or down. It covers two checks.
const DOUBT_GRACE: Duration = Duration::from_secs(10);

/// The time that a host's report may lag behind its turn. It applies even if `--timeout` is over.
const REPORT_DELAY: Duration = Duration::from_secs(2);

/// Fails if an instance stays down on a host that is neither silent nor drained, and warns of the
/// other faults. `remaining` is what is left of `--timeout`.
pub(super) async fn check_instances(
    session: &Session,
    site: &str,
    remaining: Option<Duration>,
    report: &mut ChangeReport,
) -> Result<(), Exit> {
    let grace = remaining.unwrap_or(GRACE).clamp(REPORT_DELAY, GRACE);
    let view = wait_for_instances(session, site, grace).await?;

    let warnings = list_warnings(&view);
    for warning in &warnings {
        print_progress(session, &to_line(&format!("etcdctl: warning: {warning}")));
    }
    report.add("healthWarnings", "", serde_json::json!(warnings))?;

    let down = list_down(&view);
    if down.is_empty() {
        return Ok(());
    }
    Err(Exit::incomplete(explain_down(&down)))
}

fn explain_down(down: &[(&str, &str)]) -> String {
    // Omit the cause, because the output of a health check may quote a secret.
    let mut lines = vec![
        format!("the site is applied, but {}", describe_down(down)),
        "nothing was undone; etcdctl status with the site's path shows the cause".to_owned(),
    ];

    // Name every service, because a balancer may be down only for lack of backends.
    let services = BTreeSet::from_iter(down.iter().map(|(service, _)| *service));
    for &service in &services {
        let command = format_command("restart", &[service], &[]);
        lines.push(format!(
            "to restart {service}, one host at a time: {command}"
        ));
    }

    // For the same reason, suggest no drain if that could hit the wrong host.
    if let Some(&(_, host)) = down.first()
        && (services.len() == 1 || down.iter().all(|(_, other)| *other == host))
    {
        let command = format_host_command("drain", host);
        lines.push(format!(
            "to take {host} out of service and skip it: {command}"
        ));
    }

    Vec::from_iter(lines.iter().map(|line| to_line(line))).join("\n")
}

/// Returns the first view in which no instance is down or unconfirmed, or else the view when the time is over.
async fn wait_for_instances(
    session: &Session,
    site: &str,
    grace: Duration,
) -> Result<ServiceView, Exit> {
    let deadline = WaitDeadline::new(Some(grace));
    let mut has_printed = false;

    loop {
        let read = || session.client.fetch_service_view(site);
        let view = deadline.retry(session, read).await.map_err(|error| {
            Exit::incomplete(format!(
                "the site is applied, but the health of its services cannot be read: {error}"
            ))
        })?;
        let down = list_down(&view);
        let remaining = deadline.remaining();
        let elapsed = grace.saturating_sub(remaining);
        let is_in_doubt = elapsed < DOUBT_GRACE && has_unconfirmed(&view);
        if (down.is_empty() && !is_in_doubt) || remaining.is_zero() {
            return Ok(view);
        }

        if !has_printed && !down.is_empty() && elapsed > REPORT_DELAY {
            let line = format!(
                "{}; waiting up to {} s",
                describe_down(&down),
                remaining.as_secs()
            );
            print_progress(session, &to_line(&line));
            has_printed = true;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Lists the service and the host of each instance that is down.
fn list_down(view: &ServiceView) -> Vec<(&str, &str)> {
    let mut down = Vec::new();
    for service in &view.services {
        let hosts = service
            .hosts
            .iter()
            .filter(|host| host.state == ServiceHost::DOWN);
        down.extend(hosts.map(|host| (service.name.as_str(), host.name.as_str())));
    }
    down
}

fn has_unconfirmed(view: &ServiceView) -> bool {
    let mut hosts = view.services.iter().flat_map(|service| &service.hosts);
    hosts.any(|host| host.state == ServiceHost::UNCONFIRMED)
}

fn describe_down(down: &[(&str, &str)]) -> String {
    let parts = down
        .iter()
        .map(|(service, host)| format!("{service} is down on {host}"));
    Vec::from_iter(parts).join(", ")
}

/// Describes the hosts that are left out, or have another problem than an instance that is down.
fn list_warnings(view: &ServiceView) -> Vec<String> {
    let mut faults = BTreeMap::<_, Vec<&str>>::new();
    for service in &view.services {
        for ServiceHost { name, state, level } in &service.hosts {
            if *level != Level::Ok && state != ServiceHost::DOWN {
                faults.entry((name, state)).or_default().push(&service.name);
            }
        }
    }

    let warnings = faults.iter().map(|((host, state), services)| {
        format!("not confirmed on {host} ({state}): {}", services.join(", "))
    });
    warnings.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_backends_are_not_blamed_on_their_balancer() {
        let text = explain_down(&[("edge", "h4"), ("shop", "h2"), ("shop", "h3")]);
        assert_eq!(text.matches("etcdctl restart shop").count(), 1, "{text}");
        assert!(!text.contains("drain"), "{text}");

        let text = explain_down(&[("blog", "h2"), ("shop", "h2")]);
        assert!(text.ends_with("etcdctl host drain h2"), "{text}");
    }

    #[test]
    fn each_host_in_doubt_gets_a_warning() {
        let hosts = [
            ("h1", "healthy", Level::Ok),
            ("h2", "down", Level::Problem),
            ("h3", "silent", Level::Problem),
            ("h4", "rebooting", Level::Warning),
            ("h5", "unconfirmed", Level::Warning),
        ];
        let hosts = hosts.map(|(name, state, level)| serde_json::json!({"name": name, "state": state, "level": level}));
        let view = serde_json::json!({
            "services": [{"name": "shop", "state": "degraded", "level": "problem", "healthy": 1, "expected": 5, "hosts": hosts}],
            "findings": [],
        });
        let view: ServiceView = serde_json::from_value(view).expect("a view");

        assert!(has_unconfirmed(&view));
        assert_eq!(list_down(&view), [("shop", "h2")]);
        assert_eq!(
            list_warnings(&view),
            [
                "not confirmed on h3 (silent): shop",
                "not confirmed on h4 (rebooting): shop",
                "not confirmed on h5 (unconfirmed): shop",
            ]
        );
    }
}
