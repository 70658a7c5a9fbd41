//! The check of `doctor` for what all hosts report.

use oxetcd_base::util::plural::counted;
use oxetcd_client::FleetError;
use oxetcd_client::report::read_own_report_with_hooks;
use oxetcd_fleet::report::view::{Check, FleetView, Host, Presence, Role};
use oxetcd_fleet::report::{self, Report};
use oxetcd_fleet::rollout::advice::format_host_command;
use oxetcd_lifecycle::diagnosis::answer::MemberAnswer;
use oxetcd_lifecycle::diagnosis::finding::{Finding, Level, finding};
use oxetcd_lifecycle::diagnosis::hosts::{CHECK, list_own_problems, to_finding};
use oxetcd_lifecycle::diagnosis::reboot_lock;

use super::rollouts::{HaltDetails, RolloutSurvey};
use super::{failing_hooks, hook_prefixes};
use crate::frame::session::Session;

/// The number of findings that are listed, the worst first; a last one counts the others.
const FINDINGS_MAX: usize = 20;

/// Names the problems of all hosts. A cluster of etcd gives no finding.
pub(super) async fn diagnose(
    session: &Session,
    answers: &[MemberAnswer],
    rollouts: &RolloutSurvey,
    details: HaltDetails,
    lacks_quorum: bool,
) -> Vec<Finding> {
    let mut reports = answers.iter().filter_map(|one| one.answer.as_ref().ok());
    let has_reports = reports.any(|one| one.metrics.all("oxetcd_hosts").next().is_some());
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
    let failing = if matches!(details, HaltDetails::Shown) {
        failing_hooks::list(session, &hosts).await
    } else {
        Vec::new()
    };

    let mut findings = Vec::new();
    for host in &hosts {
        let problems = list_own_problems(host, answers, lacks_quorum);
        findings.extend(problems.into_iter().map(|problem| {
            let mut found = to_finding(host, problem);
            if problem.check == Check::Silent && !host.role.is_member() && !unreached.is_empty() {
                let others = unreached.join(", ");
                found.advice = format!(
                    "it may report to {others}, whose reports {member} lacks; else {}",
                    found.advice
                );
            }

            let quoted = failing.iter().find(|hook| {
                hook.host.name == host.name
                    && problem
                        .text
                        .starts_with(&format!("hook {}:", hook.item.name))
            });
            if let Some(hook) = quoted {
                found.advice = [&hook.output[..], &[found.advice]].concat().join("\n");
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
