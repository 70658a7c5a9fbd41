//! Reports the instances of a site that stay down after an apply or an undo.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::timeout;

use oxetcd_fleet::report::Level;
use oxetcd_fleet::rollout::advice::{format_command, format_host_command};
use oxetcd_fleet::services::view::{ServiceHost, ServiceView};
use oxetcd_rollout::verdict::{AwaitedInstances, Job, list_down};

use super::report::ChangeReport;
use crate::frame::session::Session;
use crate::wait::deadline::WaitDeadline;
use crate::wait::explain::{RESPONSE_TIMEOUT, to_line};
use crate::wait::follow::AwaitedHooks;
use crate::wait::observer::{Observer, describe_down};
use crate::wait::progress::print_warning;

/// The instances whose fate the outcome of a change does not tell: those that were not down before it,
/// of the services that it does not touch.
pub(crate) struct Bystanders(AwaitedInstances);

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
        Self(AwaitedInstances {
            site: site.to_owned(),
            only: Some(instances),
        })
    }

    /// Describes the bystanders that stay down, and how to start them, if there are any.
    /// `remaining` is what is left of `--timeout`.
    pub(crate) async fn explain_losses(
        &self,
        session: &Session,
        hooks: &AwaitedHooks,
        remaining: Option<Duration>,
    ) -> Option<String> {
        if self.0.only.as_ref()?.is_empty() {
            return None;
        }

        let job = Job {
            instances: Some(self.0.clone()),
            ..Job::default()
        };
        let mut observer = Observer::new(session, hooks, None, job, WaitDeadline::new(remaining));
        observer.await_verdict().await.ok()?;

        let view = observer.seen.instances()?;
        let lines = vec![
            format!("since the change, {}", describe_down(view)?),
            "etcdctl status with the site's path shows the cause".to_owned(),
        ];
        Some(add_advice(lines, &list_down(view)))
    }
}

/// Warns of the hosts that are left out, or have another problem than an instance that is down.
/// Also prints the caveats of `view`.
pub(crate) fn report_doubts(session: &Session, view: &ServiceView, report: &mut ChangeReport) {
    let warnings = list_warnings(view);
    for warning in &warnings {
        print_warning(session, warning);
    }
    report.add_json("healthWarnings", serde_json::json!(warnings));
}

/// Explains that a site is in force, except for the instances that are down in `view`.
pub(super) fn explain_down(view: &ServiceView) -> String {
    // Omit the cause, because the output of a health check may quote a secret.
    let down = describe_down(view).unwrap_or_default();
    let lines = vec![
        format!("the site is applied, but {down}"),
        "nothing was undone; etcdctl status with the site's path shows the cause".to_owned(),
    ];
    add_advice(lines, &list_down(view))
}

/// Returns `lines` with the commands that deal with the instances in `down`.
fn add_advice(mut lines: Vec<String>, down: &[(&str, &str)]) -> String {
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
            "to skip {host}, although a last healthy instance keeps waiting for it: {command}"
        ));
    }

    Vec::from_iter(lines.iter().map(|line| to_line(line))).join("\n")
}

fn list_warnings(view: &ServiceView) -> Vec<String> {
    let mut faults = BTreeMap::<_, Vec<&str>>::new();
    for service in &view.services {
        for host in &service.hosts {
            if host.level != Level::Ok && host.state != ServiceHost::DOWN {
                let fault = (&host.name, host.name_state());
                faults.entry(fault).or_default().push(&service.name);
            }
        }
    }

    let warnings = faults.iter().map(|((host, state), services)| {
        format!("not confirmed on {host} ({state}): {}", services.join(", "))
    });
    let caveats = view.findings.iter().filter(|finding| finding.is_caveat);
    let caveats =
        caveats.map(|finding| format!("{}: {}", finding.services.join(", "), finding.text));
    warnings.chain(caveats).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_backends_are_not_blamed_on_their_balancer() {
        let text = add_advice(
            Vec::new(),
            &[("edge", "h4"), ("shop", "h2"), ("shop", "h3")],
        );
        assert_eq!(text.matches("etcdctl restart shop").count(), 1, "{text}");
        assert!(!text.contains("drain"), "{text}");

        let text = add_advice(Vec::new(), &[("blog", "h2"), ("shop", "h2")]);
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
