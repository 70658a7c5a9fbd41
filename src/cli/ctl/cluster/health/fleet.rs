//! The check of `doctor` for what all hosts report.

use oxetcd_base::util::plural::counted;
use oxetcd_client::FleetError;
use oxetcd_client::report::read_own_report_with_hooks;
use oxetcd_fleet::report::view::{Check, FleetView, Host, Presence, Problem, Role};
use oxetcd_fleet::report::{self, Report};
use oxetcd_fleet::rollout::advice::format_host_command;

use super::finding::{Finding, Level, finding};
use super::rollouts::RolloutSurvey;
use super::survey::Survey;
use super::{hook_prefixes, reboot_lock};
use crate::frame::session::Session;

const CHECK: &str = "hosts";

/// The number of findings that are listed, the worst first; a last one counts the others.
const FINDINGS_MAX: usize = 20;

/// Names the problems of all hosts. A cluster of etcd gives no finding.
pub(super) async fn diagnose(
    session: &Session,
    survey: &Survey,
    rollouts: &RolloutSurvey,
) -> Vec<Finding> {
    let mut answers = (survey.members.iter()).filter_map(|one| one.answer.as_ref().ok());
    let has_reports = answers.any(|one| one.metrics.all("oxetcd_hosts").next().is_some());
    let view = match session.client.read_fleet().await {
        Ok(view) => view,
        Err(FleetError::Unsupported) if !has_reports => return Vec::new(),
        Err(error) => {
            if matches!(error, FleetError::Denied)
                && let Ok(own) = read_own_report_with_hooks(&session.client).await
                && own.role != report::Role::Member
            {
                return diagnose_own(&own);
            }
            let text = "the hooks, services and backups of other hosts were not checked";
            return vec![finding(Level::Warning, CHECK, text, error.to_string())];
        }
    };
    let holders = reboot_lock::diagnose(&view);
    let FleetView {
        member,
        unreached,
        mut hosts,
        ..
    } = view;
    hosts.retain(|host| host.state != Presence::Revoked);
    let mut has_halt = false;
    for host in &mut hosts {
        has_halt |= rollouts.remove_explained(host);
    }
    let mut findings = Vec::new();
    for host in &hosts {
        let is_down = |name: &str| {
            let mut members = survey.members.iter();
            members.any(|one| one.member.name == name && one.answer.is_err())
        };
        // The checks of the members name these.
        let is_named = |problem: &&Problem| {
            problem.check == Check::Certificate && host.role.is_member()
                || problem.check == Check::Silent && is_down(&host.name)
        };
        let problems = host.problems.iter().filter(|problem| !is_named(problem));
        findings.extend(problems.map(|problem| {
            let mut found = to_finding(host, problem);
            if problem.check == Check::Silent && !host.role.is_member() && !unreached.is_empty() {
                let others = unreached.join(", ");
                found.advice = format!(
                    "it may report to {others}, whose reports {member} lacks; else {}",
                    found.advice
                );
            }
            found
        }));
        findings.extend(host.drain.iter().map(|drain| {
            let text = format!("{}: drained: {}", host.name, drain.reason);
            let advice = format!(
                "when it is ready: {}",
                format_host_command("resume", &host.name)
            );
            finding(Level::Warning, CHECK, text, advice)
        }));
    }
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.level));
    if let Some(level) = findings.get(FINDINGS_MAX).map(|next| next.level) {
        let text = format!("and {} more", findings.len() - FINDINGS_MAX);
        findings.truncate(FINDINGS_MAX);
        findings.push(finding(level, CHECK, text, "see etcdctl host list"));
    }
    if findings.is_empty() && !has_halt {
        let count = hosts
            .iter()
            .filter(|host| host.state == Presence::Reporting)
            .count();
        let hosts = counted(count, "host reports", "hosts report");
        let text = format!("{hosts} no failing hook, service or backup");
        findings.push(finding(Level::Ok, CHECK, text, ""));
    }
    findings.extend(holders);

    if hosts
        .iter()
        .any(|host| host.items.find_hook_source().is_some())
    {
        findings.extend(hook_prefixes::diagnose(session).await);
    }
    findings
}

/// Checks the services and locks of a host whose root may not read the view. Its hooks and backups have their own checks.
fn diagnose_own(own: &Report) -> Vec<Finding> {
    let mut host = Host::new(&own.name, Role::Worker);
    host.items.services.clone_from(&own.items.services);
    host.items.locks.clone_from(&own.items.locks);
    let problems = host.list_faults();
    let mut findings = Vec::from_iter(problems.map(|problem| to_finding(&host, &problem)));
    if findings.is_empty() {
        let text =
            "this host reports no failing service; only root on a member can check the other hosts";
        findings.push(finding(Level::Ok, CHECK, text, ""));
    }
    findings
}

fn to_finding(host: &Host, problem: &Problem) -> Finding {
    let name = &host.name;
    let advice = match problem.check {
        Check::Silent if host.role.is_member() => {
            format!("check that the members reach the peer port of {name}")
        }
        Check::Silent => {
            format!(
                "on {name}: systemctl status etcd; if it is gone: {}",
                format_host_command("forget", name)
            )
        }
        Check::Hook => format!(
            "on {name}: etcdctl hook status, and journalctl -u etcd-hooks; from here: {}",
            format_host_command("show", name)
        ),
        Check::Service => format!("on {name}: systemctl status 'etcd-announce@*'"),
        Check::Backup => {
            format!("on {name}: journalctl -u etcd-backup, then systemctl start etcd-backup")
        }
        Check::Certificate => format!("renew it, then on {name}: systemctl restart etcd"),
        Check::Rollout => "see etcdctl rollout status".to_owned(),
        Check::Name => "give each host its own -name; a worker then needs a join token".to_owned(),
        Check::Enrolment => "correct that host, or stop its etcd".to_owned(),
        Check::Client => String::from(
            "stop that client, or enrol it: etcdctl host add, or for a site's client etcdctl site login --accept-client NAME",
        ),
        Check::Report if host.state == Presence::Unknown => format!("upgrade {name}"),
        Check::Lock | Check::Report => format!("see {}", format_host_command("show", name)),
    };
    let text = format!("{name}: {}", problem.text);
    finding(problem.level, CHECK, text, advice)
}
