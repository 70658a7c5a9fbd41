//! The check of `doctor` for certificates: those of members, of a worker or standby, and of the command itself.

use std::time::Duration;

use jiff::Timestamp;

use super::finding::{Finding, Level, finding};
use super::metrics::Metrics;
use super::survey::Answered;
use crate::client::Request;
use crate::ctl::session::Session;
use crate::net::explain::{EXPIRED, REJECTED_AS_EXPIRED};
use crate::plural::counted;

/// The name of the check.
pub(super) const CHECK: &str = "certificates";

/// The timeout for the metrics of the endpoint.
const TIMEOUT: Duration = Duration::from_secs(10);

const MEMBER_ADVICE: &str = "renew it, then on one member at a time: systemctl restart etcd";

/// Checks the certificates that this host presents, which no member reports. It needs no cluster.
pub(super) async fn check_own(session: &Session) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(expiry) = session.tls().expiry() {
        let [time, now] =
            [expiry.time, Timestamp::now()].map(|time| time.as_duration().as_secs_f64());
        findings.extend(rate(time, now).map(|(level, when)| {
            let text = format!(
                "this host: the client certificate in {} {when}",
                expiry.file.display()
            );
            finding(level, CHECK, text, "renew it, and replace the file")
        }));
    }
    findings.extend(check_endpoint(session).await);
    findings
}

/// Checks the certificates of the server that the command is connected to, unless that is a member.
async fn check_endpoint(session: &Session) -> Option<Finding> {
    let request = Request {
        timeout: Some(TIMEOUT),
        ..Request::page("/metrics")
    };
    let response = match session.client.peek(&request).await {
        Ok(response) => response,
        Err(error) => {
            let text = format!("cannot check those of the endpoint: {error}");
            return Some(finding(Level::Warning, CHECK, text, "run doctor again"));
        }
    };
    let metrics = Metrics::parse(&String::from_utf8_lossy(&response.body));
    let (level, text) =
        check_ports(&metrics).filter(|_| metrics.number("oxetcd_member_info").is_none())?;
    let text = format!("the worker or standby at {}: {text}", response.member);
    let advice = "renew it (for a worker's peer port: /etc/credstore/etcd.peer-cert), then there: systemctl restart etcd";
    Some(finding(level, CHECK, text, advice))
}

/// Checks the certificate of a member, by its metrics, or by the handshake that has kept them from us.
pub(super) fn check_member(one: &Answered) -> Option<Finding> {
    let (level, text) = match &one.answer {
        Ok(report) => check_ports(&report.metrics)?,
        Err(absence) => {
            let cause = absence.to_string();
            let (date, _) = cause.split_once(EXPIRED)?.1.split_once(';')?;
            (
                Level::Problem,
                format!("its certificate has expired, on{date}"),
            )
        }
    };
    Some(finding(
        level,
        CHECK,
        format!("{}: {text}", one.member.name),
        MEMBER_ADVICE,
    ))
}

/// Returns whether a member has not responded because its certificate or ours has expired.
pub(super) fn is_cause(one: &Answered) -> bool {
    one.answer.as_ref().is_err_and(|absence| {
        let cause = absence.to_string();
        cause.contains(EXPIRED) || cause.contains(REJECTED_AS_EXPIRED)
    })
}

/// Checks the certificate of a server that expires first, by that server's clock.
fn check_ports(metrics: &Metrics) -> Option<(Level, String)> {
    let expiries = metrics.all("oxetcd_certificate_expiry_timestamp_seconds");
    let first = expiries.min_by(|one, other| one.number.total_cmp(&other.number))?;
    let (level, when) = rate(
        first.number,
        metrics.number_or_0("oxetcd_clock_timestamp_seconds"),
    )?;
    Some((
        level,
        format!("the certificate of the {} port {when}", first.label("port")),
    ))
}

/// Rates and describes an expiry within 30 days. Times are in seconds since 1970.
fn rate(expiry: f64, now: f64) -> Option<(Level, String)> {
    const DAY: f64 = 86_400.0;
    let days = (expiry - now) / DAY;
    let level = if days < 7.0 {
        Level::Problem
    } else {
        Level::Warning
    };
    let when = match days {
        ..0.0 => String::from("has expired"),
        ..1.0 => String::from("expires within a day"),
        ..30.0 => format!("expires in {}", counted(days.round(), "day", "days")),
        _ => return None,
    };
    let date = Duration::try_from_secs_f64(expiry).ok();
    let date = date.and_then(|date| Timestamp::UNIX_EPOCH.checked_add(date).ok());
    Some((level, format!("{when}, on {}", date.unwrap_or_default())))
}
