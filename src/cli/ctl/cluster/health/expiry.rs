//! The check of `doctor` for the certificates that no member reports: those of a worker or standby, and of the command itself.

use std::time::Duration;

use oxetcd_client::Request;
use oxetcd_lifecycle::diagnosis::expiry::{CA_ADVICE, CHECK, check_ports, rate_now};
use oxetcd_lifecycle::diagnosis::finding::{Finding, Level, finding};
use oxetcd_lifecycle::diagnosis::metrics::Metrics;

use crate::frame::session::Session;

/// The timeout for the metrics of the endpoint.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Checks the certificates that this host presents, which no member reports. It needs no cluster.
pub(super) async fn check_own(session: &Session) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(expiry) = session.tls().expiry()
        && let Some((level, when)) = rate_now(expiry.time)
    {
        let text = format!(
            "this host: the client certificate in {} {when}",
            expiry.file.display()
        );
        findings.push(finding(
            level,
            CHECK,
            text,
            "renew it, and replace the file",
        ));
    }
    findings.extend(check_endpoint(session).await);
    if let Some(expiry) = session.tls().read_ca_expiry()
        && let Some((_, when)) = rate_now(expiry.time)
    {
        let text = format!("this host: the CA in {} {when}", expiry.file.display());
        findings.push(finding(Level::Warning, CHECK, text, CA_ADVICE));
    }
    findings
}

/// Checks the certificates of the server that the command is connected to, unless that is a member.
async fn check_endpoint(session: &Session) -> Vec<Finding> {
    let request = Request {
        timeout: Some(TIMEOUT),
        ..Request::page("/metrics")
    };
    let response = match session.client.peek(&request).await {
        Ok(response) => response,
        Err(error) => {
            let text = format!("cannot check those of the endpoint: {error}");
            return vec![finding(Level::Warning, CHECK, text, "run doctor again")];
        }
    };
    let metrics = Metrics::parse(&String::from_utf8_lossy(&response.body));
    if metrics.number("oxetcd_member_info").is_some() {
        return Vec::new();
    }
    let server = format!("the worker or standby at {}", response.member);
    let advice = "renew it (for a worker's peer port: /etc/credstore/etcd.peer-cert), then there: systemctl restart etcd";
    check_ports(&server, &metrics, advice)
}
