//! Waits for the instances of a site after an apply or an undo, and describes those that stay down.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use oxetcd_fleet::rollout::advice::{format_command, format_host_command};
use oxetcd_fleet::services::view::{ListedService, ServiceHost, ServiceView};

use crate::Exit;
use crate::rollout::explain::{RESPONSE_TIMEOUT, to_line};
use crate::rollout::{POLL_INTERVAL, WaitDeadline, print_progress};
use crate::session::Session;

/// The time that an instance gets to return, as after a boot or in a rebuilt cluster.
const GRACE: Duration = Duration::from_secs(30);

/// The time that an unconfirmed instance gets to turn out healthy or down. It covers two checks.
const DOUBT_GRACE: Duration = Duration::from_secs(10);

/// The time that a host's report may lag behind its turn. It applies even if `--timeout` is over.
const REPORT_DELAY: Duration = Duration::from_secs(2);

/// The instances whose fate the outcome of a change does not tell: those that were not down before it,
/// of the services that it does not touch.
pub(crate) struct Bystanders {
    site: String,
    /// The service and the host of each instance.
    instances: BTreeSet<(String, String)>,
}

impl Bystanders {
    /// Lists the bystanders of a change to `touched`. Call this before the change is written.
    pub(crate) async fn find(session: &Session, site: &str, touched: &BTreeSet<&str>) -> Self {
        // Continue without a view, because it only adds to the report of a change.
        let reading = timeout(RESPONSE_TIMEOUT, session.client.fetch_service_view(site)).await;
        let view = reading.ok().and_then(Result::ok).unwrap_or_default();

        let mut instances = BTreeSet::new();
        for service in view.services {
            for host in service.hosts {
                if host.state != ServiceHost::DOWN && !touched.contains(service.name.as_str()) {
                    instances.insert((service.name.clone(), host.name));
                }
            }
        }
        Self {
            site: site.to_owned(),
            instances,
        }
    }

    /// Describes the bystanders that stay down, and how to start them, if there are any.
    pub(crate) async fn explain_losses(
        &self,
        session: &Session,
        remaining: Option<Duration>,
    ) -> Option<String> {
        if self.instances.is_empty() {
            return None;
        }
        let is_bystander = |service: &str, host: &str| {
            let instance = (service.to_owned(), host.to_owned());
            self.instances.contains(&instance)
        };

        let waiting = wait_for_instances(session, &self.site, remaining, is_bystander);
        let view = waiting.await.ok()?;
        let down = list_down(&view);
        if down.is_empty() {
            return None;
        }

        let lines = [
            format!("since the change, {}", describe_down(&down)),
            "etcdctl status with the site's path shows the cause".to_owned(),
        ];
        Some(add_advice(lines.into(), &down))
    }
}

/// Returns `lines` with the commands that deal with the instances in `down`.
pub(crate) fn add_advice(mut lines: Vec<String>, down: &[(&str, &str)]) -> String {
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
/// The view has only the instances whose service and host `is_selected` accepts.
pub(crate) async fn wait_for_instances(
    session: &Session,
    site: &str,
    remaining: Option<Duration>,
    is_selected: impl Fn(&str, &str) -> bool,
) -> Result<ServiceView, Exit> {
    let grace = remaining.unwrap_or(GRACE).clamp(REPORT_DELAY, GRACE);
    let deadline = WaitDeadline::new(Some(grace));
    let mut has_printed = false;

    loop {
        let read = || session.client.fetch_service_view(site);
        let mut view = deadline.retry(session, read).await.map_err(|error| {
            Exit::incomplete(format!(
                "the site is applied, but the health of its services cannot be read: {error}"
            ))
        })?;
        for ListedService { name, hosts, .. } in &mut view.services {
            hosts.retain(|host| is_selected(name, &host.name));
        }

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
pub(crate) fn list_down(view: &ServiceView) -> Vec<(&str, &str)> {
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

pub(crate) fn has_unconfirmed(view: &ServiceView) -> bool {
    let mut hosts = view.services.iter().flat_map(|service| &service.hosts);
    hosts.any(|host| host.state == ServiceHost::UNCONFIRMED)
}

pub(crate) fn describe_down(down: &[(&str, &str)]) -> String {
    let parts = down
        .iter()
        .map(|(service, host)| format!("{service} is down on {host}"));
    Vec::from_iter(parts).join(", ")
}
