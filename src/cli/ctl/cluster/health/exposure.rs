//! The check of `doctor` for ports that serve anyone at a public address.

use oxetcd_client::Request;
use oxetcd_lifecycle::diagnosis::finding::{Finding, Level, finding};
use oxetcd_lifecycle::diagnosis::metrics::Metrics;

use super::survey::{Survey, TIMEOUT};
use crate::frame::session::Session;

const ADVICE: &str = "set bind-addr, peer-bind-addr and metrics-addr to private addresses, or turn on access control; \
                      journalctl -u etcd -p warning has the addresses";

/// Checks the ports of the members, and those of this host if it is a worker or a standby.
pub(super) async fn diagnose(session: &Session, survey: &Survey) -> Vec<Finding> {
    let members = survey.members.iter().filter_map(|answered| {
        let report = answered.answer.as_ref().ok()?;
        check(&answered.member.name, &report.metrics)
    });
    let mut findings: Vec<Finding> = members.collect();

    if let Some(own) = read_own_metrics(session).await
        && own.number("oxetcd_member_info").is_none()
    {
        findings.extend(check("this host", &own));
    }
    findings
}

/// Returns the metrics of the daemon on this host, if the session uses its socket.
async fn read_own_metrics(session: &Session) -> Option<Metrics> {
    if !session.client.is_local() {
        return None;
    }

    let request = Request::page("/metrics");
    let response = tokio::time::timeout(TIMEOUT, session.client.peek(&request)).await;
    let response = response.ok()?.ok()?;
    Some(Metrics::parse(&String::from_utf8_lossy(&response.body)))
}

fn check(host: &str, metrics: &Metrics) -> Option<Finding> {
    let exposed = metrics
        .all("oxetcd_exposed_addresses")
        .filter(|value| value.number > 0.0);
    let ports: Vec<&str> = exposed.map(|value| value.label("port")).collect();
    if ports.is_empty() {
        return None;
    }

    let ports = ports.join(", ");
    let text = format!("{host}: ports are open to anyone at a public address: {ports}");
    Some(finding(Level::Warning, "public address", text, ADVICE))
}
