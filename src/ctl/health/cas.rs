//! The check of `doctor` for managed TLS: who lacks a CA while the secret is replaced.

use std::collections::BTreeSet;

use super::finding::{Finding, Level, finding};
use super::survey::Survey;
use crate::ctl::security::host;
use crate::ctl::session::Session;

const CHECK: &str = "managed TLS";

/// Compares the CAs of the members and of the enrolled hosts. Without managed TLS there is no finding.
pub(super) async fn diagnose(session: &Session, survey: &Survey) -> Vec<Finding> {
    let members = survey.members.iter().filter_map(|one| {
        let cas = one.answer.as_ref().ok()?.metrics.all("oxetcd_ca_info");
        let cas: BTreeSet<&str> = cas
            .map(|ca| ca.label("id"))
            .filter(|id| !id.is_empty())
            .collect();
        Some((one.member.name.as_str(), cas))
    });
    let members: Vec<_> = members.collect();
    let all: BTreeSet<&str> = members.iter().flat_map(|(_, cas)| cas).copied().collect();
    if all.is_empty() {
        return Vec::new();
    }
    let mut findings = Vec::new();
    // A member without managed TLS may have disabled it.
    if matches!(host::has_access_control(session).await, Ok(false)) {
        let text =
            "access control is disabled, so every host and every caller of a worker has all keys";
        findings.push(finding(
            Level::Problem,
            CHECK,
            text,
            "run etcdctl auth enable",
        ));
    }
    let mut report = |level, names: Vec<&str>, what: &str, advice| {
        if !names.is_empty() {
            findings.push(finding(
                level,
                CHECK,
                format!("{what}: {}", names.join(", ")),
                advice,
            ));
        }
    };
    let behind = members.iter().filter(|(_, cas)| *cas != all);
    report(
        Level::Warning,
        behind.map(|(name, _)| *name).collect(),
        "members that lack a secret of the others, or -tls managed",
        "give all members the same secrets, and restart or reload them",
    );
    let mut hosts = match host::list(session).await {
        Ok(list) => list.hosts,
        Err(error) => {
            let text = format!("cannot list the hosts: {}", error.reason());
            findings.push(finding(
                Level::Warning,
                CHECK,
                text,
                "run doctor as root on a member",
            ));
            return findings;
        }
    };
    hosts.retain(|host| !host.revoked);
    let (mut locked_out, mut behind) = (Vec::new(), Vec::new());
    for host in &hosts {
        match host
            .cas
            .iter()
            .filter(|ca| all.contains(ca.as_str()))
            .count()
        {
            0 => locked_out.push(host.name.as_str()),
            count if count < all.len() => behind.push(host.name.as_str()),
            _ => {}
        }
    }
    report(
        Level::Warning,
        behind,
        "hosts that lack the new CA",
        "before you drop the old secret, start these workers, and repeat etcdctl host add for other clients",
    );
    report(
        Level::Problem,
        locked_out,
        "hosts that are locked out, since they have no current CA",
        "give workers a new token, and repeat etcdctl host add for other clients; or run etcdctl host forget",
    );
    if findings.is_empty() {
        let text = format!(
            "all members and enrolled hosts ({}) have every CA ({})",
            hosts.len(),
            all.len()
        );
        findings.push(finding(Level::Good, CHECK, text, ""));
    }
    findings
}
