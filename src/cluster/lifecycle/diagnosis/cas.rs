//! The check for managed TLS: who lacks a CA while the secret is replaced, or a role, and whose certificate ends.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::access::ROOT;

use super::answer::MemberAnswer;
use super::expiry;
use super::finding::{Finding, Level, finding};
use crate::membership::enrolment::{HostList, ListedHost, ListedToken, TokenState};

const CHECK: &str = "managed TLS";

/// The enrolled hosts and the names of the roles; none if the caller may not list them, or the reason for a failure.
pub type Enrolments = Result<Option<(HostList, Vec<String>)>, ListingError>;

#[derive(Debug, thiserror::Error)]
#[error("cannot list the hosts: {0}")]
pub struct ListingError(pub String);

/// Returns whether a member has a CA of managed TLS.
pub fn is_in_use(answers: &[MemberAnswer]) -> bool {
    list_cas(answers).iter().any(|(_, cas)| !cas.is_empty())
}

/// Returns the name and the CAs of each member that has answered.
fn list_cas(answers: &[MemberAnswer]) -> Vec<(&str, BTreeSet<&str>)> {
    let members = answers.iter().filter_map(|one| {
        let cas = one.answer.as_ref().ok()?.metrics.all("oxetcd_ca_info");
        let cas: BTreeSet<&str> = cas
            .map(|ca| ca.label("id"))
            .filter(|id| !id.is_empty())
            .collect();
        Some((one.name.as_str(), cas))
    });
    members.collect()
}

/// Compares the CAs of the members and of the enrolled hosts, in a cluster with managed TLS.
pub fn diagnose(
    answers: &[MemberAnswer],
    lacks_access_control: bool,
    enrolments: Enrolments,
) -> Vec<Finding> {
    let members = list_cas(answers);
    let all: BTreeSet<&str> = members.iter().flat_map(|(_, cas)| cas).copied().collect();
    let mut findings = Vec::new();

    // A member without managed TLS may have disabled it.
    if lacks_access_control {
        let text = "access control is disabled, so members with -tls managed serve no host, and the others serve everybody";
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

    let (list, roles) = match enrolments {
        Ok(Some(lists)) => lists,
        // As on a worker.
        Ok(None) => {
            let text = "all members have every CA; only root can check the enrolled hosts";
            if findings.is_empty() {
                findings.push(finding(Level::Ok, CHECK, text, ""));
            }
            findings.extend(check_counted_expiries(answers));
            return findings;
        }
        Err(error) => {
            let text = error.to_string();
            findings.push(finding(
                Level::Warning,
                CHECK,
                text,
                "run doctor as root on a member",
            ));
            return findings;
        }
    };

    let mut hosts = list.hosts;
    hosts.retain(|host| !host.revoked);
    let expiries = Vec::from_iter(hosts.iter().filter_map(check_expiry));
    hosts.retain(|host| !host.expired);

    let (mut locked_out, mut behind) = (Vec::new(), Vec::new());
    for host in &hosts {
        match host
            .cas
            .iter()
            .filter(|ca| all.contains(ca.as_str()))
            .count()
        {
            count if count == 0 || host.lacks_ca => locked_out.push(host.name.as_str()),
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

    let undelivered = hosts.iter().filter(|host| {
        all.len() > 1
            && host
                .undelivered_cas
                .iter()
                .any(|ca| all.contains(ca.as_str()))
    });
    report(
        Level::Warning,
        undelivered.map(|host| host.name.as_str()).collect(),
        "clients that have not connected with their renewed files",
        "before you put the new secret first, give each its new etcd.ca and etcd.cert, and let it connect",
    );

    let trusting = hosts.iter().filter(|host| {
        let has_dropped_ca = host.cas.iter().any(|ca| list.dropped_cas.contains(ca));
        has_dropped_ca && !locked_out.contains(&host.name.as_str())
    });
    report(
        Level::Warning,
        trusting.map(|host| host.name.as_str()).collect(),
        "hosts that still trust a dropped secret",
        "start these workers; for other clients, repeat etcdctl host add and give them the new etcd.ca",
    );

    report(
        Level::Problem,
        locked_out,
        "hosts that are locked out, since they have no current CA",
        "give workers a new token, and repeat etcdctl host add for other clients; or run etcdctl host forget",
    );

    let missing = hosts.iter().map(|host| &host.role);
    let missing = missing.filter(|role| *role != ROOT && !roles.contains(role));
    for role in missing.collect::<BTreeSet<_>>() {
        let hosts = hosts.iter().filter(|host| host.role == *role);
        report(
            Level::Problem,
            hosts.map(|host| host.name.as_str()).collect(),
            &format!("hosts without rights, since their role {role} does not exist"),
            "run etcdctl role add and role grant, or etcdctl host forget",
        );
    }

    if findings.is_empty() {
        let text = format!(
            "all members and enrolled hosts ({}) have every CA ({})",
            hosts.len(),
            all.len()
        );
        findings.push(finding(Level::Ok, CHECK, text, ""));
    }
    findings.extend(expiries);
    findings.extend(check_tokens(&hosts, &list.tokens));
    findings
}

/// Warns of the workers that have shown no valid join token since the secret was replaced.
fn check_tokens(hosts: &[ListedHost], tokens: &[ListedToken]) -> Option<Finding> {
    let states: BTreeMap<_, _> = tokens
        .iter()
        .map(|token| (&token.id, token.state))
        .collect();
    let is_outdated = |host: &&ListedHost| {
        let shown = host.token.iter().chain(&host.later_tokens);
        let shown = Vec::from_iter(shown.filter_map(|id| states.get(id)));
        let has_superseded = shown
            .iter()
            .any(|state| matches!(state, TokenState::Superseded));
        has_superseded && !shown.iter().any(|state| matches!(state, TokenState::Valid))
    };

    let names = Vec::from_iter(
        hosts
            .iter()
            .filter(is_outdated)
            .map(|host| host.name.as_str()),
    );
    if names.is_empty() {
        return None;
    }
    let text = format!(
        "workers whose join token is superseded, since its secret was dropped: {}",
        names.join(", ")
    );
    let advice = "their keys stay valid, but a reinstalled host cannot enrol with that token: give them new user-data, or a new token";
    Some(finding(Level::Warning, CHECK, text, advice))
}

/// Rates the expiry of a client like that of any other certificate.
fn check_expiry(host: &ListedHost) -> Option<Finding> {
    let (level, when) = expiry::rate_now(host.expiry?)?;
    let name = &host.name;
    let text = format!("the certificate of the client {name} {when}");
    let advice = format!(
        "renew it with etcdctl host add {name} --ttl DURATION; if it is no longer needed, run etcdctl host forget {name}"
    );
    Some(finding(level, expiry::CHECK, text, advice))
}

/// Finds an expiry in the members' metrics, for a caller that may not list the clients.
fn check_counted_expiries(answers: &[MemberAnswer]) -> Option<Finding> {
    let reports = answers.iter().flat_map(|member| &member.answer);
    let mut failing = reports.flat_map(|report| report.metrics.all("oxetcd_hosts_failing"));
    failing.find(|value| value.label("check") == "certificate" && value.number > 0.0)?;

    let text = "the certificate of an enrolled client has expired, or expires within 7 days";
    let advice = "run doctor as root on a member, which names the client";
    Some(finding(Level::Problem, expiry::CHECK, text, advice))
}
