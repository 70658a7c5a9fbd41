//! The check for certificates and CAs that expire.

use std::time::Duration;

use jiff::Timestamp;

use oxetcd_base::util::plural::counted;
use oxetcd_system::net::explain::Expired;

use super::answer::{Absence, MemberAnswer};
use super::finding::{Finding, Level, finding};
use super::metrics::Metrics;

/// The name of the check.
pub const CHECK: &str = "certificates";

const EXPIRED_CAS: &str = "oxetcd_expired_cas";

const MEMBER_ADVICE: &str = "renew it, then on one member at a time: systemctl restart etcd";

pub const CA_ADVICE: &str =
    "replace the CA (see docs/security/tls.md#replace-the-ca): most clients reject an expired one";

/// Checks the certificates of a member, by its metrics, or by the handshake that has kept them from us.
pub(super) fn check_member(one: &MemberAnswer) -> Vec<Finding> {
    let name = &one.name;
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
pub(super) fn is_cause(one: &MemberAnswer) -> bool {
    matches!(one.answer, Err(Absence::Expired(..)))
}

/// Checks the certificate and the CA of a server that expire first, by that server's clock.
pub fn check_ports(server: &str, metrics: &Metrics, advice: &str) -> Vec<Finding> {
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
pub fn rate_now(expiry: Timestamp) -> Option<(Level, String)> {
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
