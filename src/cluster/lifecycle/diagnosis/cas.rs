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
        let advice = "run etcdctl auth enable";
        findings.push(finding(Level::Problem, CHECK, text, advice));
    }

    let behind = members.iter().filter(|(_, cas)| *cas != all);
    findings.extend(report_names(
        Level::Warning,
        behind.map(|(name, _)| *name),
        "members that lack a secret of the others, or -tls managed",
        "give all members the same secrets, and restart or reload them",
    ));

    match enrolments {
        Ok(Some((list, roles))) => check_enrolments(list, &roles, &all, &mut findings),
        // As on a worker.
        Ok(None) => {
            if findings.is_empty() {
                let text = "all members have every CA; only root can check the enrolled hosts";
                findings.push(finding(Level::Ok, CHECK, text, ""));
            }
            findings.extend(check_counted_expiries(answers));
        }
        Err(error) => {
            let advice = "run doctor as root on a member";
            findings.push(finding(Level::Warning, CHECK, error.to_string(), advice));
        }
    }
    findings
}

/// Adds the findings about the enrolled hosts to those about the members, whose CAs are `all`.
fn check_enrolments(
    list: HostList,
    roles: &[String],
    all: &BTreeSet<&str>,
    findings: &mut Vec<Finding>,
) {
    let mut hosts = list.hosts;
    hosts.retain(|host| !host.revoked);
    let expiries = Vec::from_iter(hosts.iter().filter_map(check_expiry));
    hosts.retain(|host| !host.expired);

    findings.extend(check_host_cas(&hosts, all, &list.dropped_cas));
    findings.extend(check_roles(&hosts, roles));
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
}

/// Finds the hosts that lack one of the members' CAs, or still trust a dropped CA.
fn check_host_cas(hosts: &[ListedHost], all: &BTreeSet<&str>, dropped: &[String]) -> Vec<Finding> {
    let count_current = |cas: &[String]| cas.iter().filter(|ca| all.contains(ca.as_str())).count();
    let (locked_out, admitted): (Vec<&ListedHost>, Vec<&ListedHost>) = hosts
        .iter()
        .partition(|host| host.lacks_ca || count_current(&host.cas) == 0);

    let behind = admitted
        .iter()
        .filter(|host| count_current(&host.cas) < all.len());
    let undelivered = hosts
        .iter()
        .filter(|host| all.len() > 1 && count_current(&host.undelivered_cas) > 0);
    let trusting = admitted
        .iter()
        .filter(|host| host.cas.iter().any(|ca| dropped.contains(ca)));

    let findings = [
        report_names(
            Level::Warning,
            behind.map(|host| host.name.as_str()),
            "hosts that lack the new CA",
            "before you drop the old secret, start these workers, and repeat etcdctl host add for other clients",
        ),
        report_names(
            Level::Warning,
            undelivered.map(|host| host.name.as_str()),
            "clients that have not connected with their renewed files",
            "before you put the new secret first, give each its new etcd.ca and etcd.cert, and let it connect",
        ),
        report_names(
            Level::Warning,
            trusting.map(|host| host.name.as_str()),
            "hosts that still trust a dropped secret",
            "start these workers; for other clients, repeat etcdctl host add and give them the new etcd.ca",
        ),
        report_names(
            Level::Problem,
            locked_out.iter().map(|host| host.name.as_str()),
            "hosts that are locked out, since they have no current CA",
            "give workers a new token, and repeat etcdctl host add for other clients; or run etcdctl host forget",
        ),
    ];
    findings.into_iter().flatten().collect()
}

/// Finds the hosts whose role does not exist.
fn check_roles(hosts: &[ListedHost], roles: &[String]) -> Vec<Finding> {
    let named = hosts.iter().map(|host| &host.role);
    let missing = BTreeSet::from_iter(named.filter(|role| *role != ROOT && !roles.contains(role)));

    let mut findings = Vec::new();
    for role in missing {
        let holders = hosts.iter().filter(|host| host.role == *role);
        findings.extend(report_names(
            Level::Problem,
            holders.map(|host| host.name.as_str()),
            &format!("hosts without rights, since their role {role} does not exist"),
            "run etcdctl role add and role grant, or etcdctl host forget",
        ));
    }
    findings
}

/// Creates a finding that lists `names` after `what`, unless there are no names.
fn report_names<'n>(
    level: Level,
    names: impl Iterator<Item = &'n str>,
    what: &str,
    advice: &str,
) -> Option<Finding> {
    let names = Vec::from_iter(names);
    if names.is_empty() {
        return None;
    }

    let text = format!("{what}: {}", names.join(", "));
    Some(finding(level, CHECK, text, advice))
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

    report_names(
        Level::Warning,
        hosts
            .iter()
            .filter(is_outdated)
            .map(|host| host.name.as_str()),
        "workers whose join token is superseded, since its secret was dropped",
        "their keys stay valid, but a reinstalled host cannot enrol with that token: give them new user-data, or a new token",
    )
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
