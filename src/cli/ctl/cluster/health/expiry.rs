//! The check of `doctor` for certificates: those of members, of a worker or standby, and of the command itself, and their CAs.

use std::time::Duration;

use jiff::Timestamp;

use oxetcd_base::util::plural::counted;
use oxetcd_client::Request;
use oxetcd_system::net::explain::Expired;

use super::finding::{Finding, Level, finding};
use super::metrics::Metrics;
use super::survey::{Absence, Answered};
use crate::frame::session::Session;

/// The name of the check.
pub(super) const CHECK: &str = "certificates";

/// The timeout for the metrics of the endpoint.
const TIMEOUT: Duration = Duration::from_secs(10);

const EXPIRED_CAS: &str = "oxetcd_expired_cas";

const MEMBER_ADVICE: &str = "renew it, then on one member at a time: systemctl restart etcd";

const CA_ADVICE: &str =
    "replace the CA (see docs/reference/certificates.md): most clients reject an expired one";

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

/// Checks the certificates of a member, by its metrics, or by the handshake that has kept them from us.
pub(super) fn check_member(one: &Answered) -> Vec<Finding> {
    let name = &one.member.name;
    match &one.answer {
        Ok(report) => check_ports(name, &report.metrics, MEMBER_ADVICE),
        Err(Absence::Expired(_, Expired::Remote { date })) => {
            let text = format!("{name}: its certificate has expired, on {date}");
            vec![finding(Level::Problem, CHECK, text, MEMBER_ADVICE)]
        }
        Err(_) => Vec::new(),
    }
}

/// Returns whether a member has not responded because its certificate or ours has expired.
pub(super) fn is_cause(one: &Answered) -> bool {
    matches!(one.answer, Err(Absence::Expired(..)))
}

/// Checks the certificate and the CA of a server that expire first, by that server's clock.
fn check_ports(server: &str, metrics: &Metrics, advice: &str) -> Vec<Finding> {
    let now = metrics.number_or_0("oxetcd_clock_timestamp_seconds");
    // Only a member with etcd 3's options refuses the certificates of an expired CA.
    let is_refused = metrics
        .all(EXPIRED_CAS)
        .any(|one| one.label("certificates") == "refused");
    let kinds = [
        (
            "certificate",
            "oxetcd_certificate_expiry_timestamp_seconds",
            Level::Problem,
            advice,
        ),
        (
            "CA",
            "oxetcd_ca_expiry_timestamp_seconds",
            if is_refused {
                Level::Problem
            } else {
                Level::Warning
            },
            CA_ADVICE,
        ),
    ];
    let findings = kinds
        .into_iter()
        .filter_map(|(kind, metric, worst, advice)| {
            let expiries = metrics.all(metric);
            let first = expiries.min_by(|one, other| one.number.total_cmp(&other.number))?;
            let (level, when) = rate(first.number, now)?;
            let text = format!(
                "{server}: the {kind} of the {} port {when}",
                first.label("port")
            );
            Some(finding(level.min(worst), CHECK, text, advice))
        });
    let trusted = metrics
        .all(EXPIRED_CAS)
        .filter(|one| one.number > 0.0 && !is_refused);
    let trusted = trusted.map(|one| {
        let text = format!(
            "{server}: the {} port still accepts the certificates of an expired CA",
            one.label("port")
        );
        finding(
            Level::Warning,
            CHECK,
            text,
            "renew that CA, or remove it from the CA file; the server's log names it",
        )
    });
    findings.chain(trusted).collect()
}

/// Rates an expiry by the clock of this host.
pub(crate) fn rate_now(expiry: Timestamp) -> Option<(Level, String)> {
    let [end, now] = [expiry, Timestamp::now()].map(|time| time.as_duration().as_secs_f64());
    rate(end, now)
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
