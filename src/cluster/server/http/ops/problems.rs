//! `/mod/dashboard/problems`: the problems that `etcdctl doctor` finds, as this member sees them.

use futures_util::future::join_all;

use oxetcd_base::access::{Need, Principal};
use oxetcd_base::cluster::{Member, peer_address};
use oxetcd_base::metrics::Format;
use oxetcd_fleet::report::view::Presence;
use oxetcd_lifecycle::diagnosis::answer::{Absence, MemberAnswer, Report, SPLIT_ADVICE};
use oxetcd_lifecycle::diagnosis::finding::{Finding, Level, finding};
use oxetcd_lifecycle::diagnosis::hook_writers::check_writers;
use oxetcd_lifecycle::diagnosis::metrics::Metrics;
use oxetcd_lifecycle::diagnosis::{cas, hosts, members, reboot_lock};
use oxetcd_lifecycle::membership::status::request_status;

use super::metrics::sample_member;
use super::monitoring::MonitoringRoute;
use super::relay;
use super::status::measure_read;
use crate::http::ApiState;
use crate::http::reply::{self, Reply};
use crate::http::v2::hosts::list_known;

/// Lists the problems. Anyone gets those of the members, whose metrics are public. Those of the hosts need the
/// permission to read their reports.
pub(crate) async fn list(api: &ApiState, caller: &Principal) -> Reply {
    let mut members = Vec::from_iter(api.service.applied().store.members().cloned());
    members.sort_by(|first, second| first.name.cmp(&second.name));
    let mut answers = join_all(members.iter().map(|member| ask(api, member))).await;
    mark_dropped_secrets(api, &members, &mut answers).await;

    let mut findings = diagnose_members(api, &answers).await;
    let may_read_reports = {
        let rules = api.service.rules();
        !rules.enabled || rules.allows(caller, Need::ChangeCluster, "")
    };
    if may_read_reports {
        let lacks_quorum = members::lacks_quorum(&findings);
        findings.extend(diagnose_hosts(api, caller, &answers, lacks_quorum).await);
    }

    findings.retain(|found| found.level == Level::Problem);
    reply::json_line(&findings)
}

/// Marks the members that run with only a dropped secret, which would otherwise seem to be down.
async fn mark_dropped_secrets(api: &ApiState, members: &[Member], answers: &mut [MemberAnswer]) {
    let is_suspect = |member: &MemberAnswer| !cas::is_in_use(std::slice::from_ref(member));
    if !api.service.has_managed_tls() || !answers.iter().any(is_suspect) {
        return;
    }

    let secrets = api.administration.ask_for_secrets(None).await;
    for (member, answered) in members.iter().zip(answers) {
        let id = member.id.to_string();
        let mut listed = secrets.members.iter();
        if listed.any(|listed| listed.id == id && listed.has_only_dropped()) {
            answered.answer = Err(Absence::DroppedSecret);
        }
    }
}

async fn diagnose_members(api: &ApiState, answers: &[MemberAnswer]) -> Vec<Finding> {
    let is_incomplete = answers.iter().any(|member| member.answer.is_err());
    let has_quorum = is_incomplete && measure_read(api).await.is_some();

    let mut findings = Vec::new();
    for MemberAnswer { name, answer } in answers {
        if let Ok(report) = answer
            && let Some(text) = report.describe_foreign_peers(name)
        {
            findings.push(finding(Level::Problem, "cluster id", text, SPLIT_ADVICE));
        }
    }
    findings.extend(members::diagnose(answers, Vec::new(), has_quorum));
    findings
}

async fn diagnose_hosts(
    api: &ApiState,
    caller: &Principal,
    answers: &[MemberAnswer],
    lacks_quorum: bool,
) -> Vec<Finding> {
    let reports = &api.administration.reports;
    let mut view = reports.gather_view().await;
    view.reboot_holders = api.service.list_reboot_holders(&view);

    let mut findings = Vec::new();
    if cas::is_in_use(answers) {
        let enrolments = Ok(Some((list_known(api), api.service.list_roles())));
        let lacks_access_control = !api.service.rules().enabled;
        findings.extend(cas::diagnose(answers, lacks_access_control, enrolments));
    }
    for host in view
        .hosts
        .iter()
        .filter(|host| host.state != Presence::Revoked)
    {
        for problem in hosts::list_own_problems(host, answers, lacks_quorum) {
            findings.push(hosts::to_finding(host, problem));
        }
    }
    findings.extend(reboot_lock::diagnose(&view));
    for group in api.service.list_hook_groups(caller, reports, None) {
        findings.extend(check_writers(&group));
    }
    findings
}

async fn ask(api: &ApiState, member: &Member) -> MemberAnswer {
    let answer = if member.id == api.member.id {
        Ok(to_report(
            &sample_member(api).await.encode(Format::Prometheus),
        ))
    } else {
        ask_peer(api, member).await
    };
    MemberAnswer {
        name: member.name.clone(),
        answer,
    }
}

async fn ask_peer(api: &ApiState, member: &Member) -> Result<Report, Absence> {
    let tls = &api.member.tls;
    let url = &member.peer_url;
    let to_absence = |cause: String| {
        let address = peer_address(url).ok();
        let expired = address.and_then(|address| tls.failures.last_expiry(&address));
        Absence::new(format!("{url}: {cause}"), expired)
    };

    let fetched = relay::fetch(api, member, MonitoringRoute::Metrics).await;
    let response = fetched.map_err(|error| to_absence(error.to_string()))?;
    if response.status.is_success() {
        return Ok(to_report(&String::from_utf8_lossy(&response.body)));
    }

    // A member whose client port alone has TLS serves no metrics at its peer port.
    let status = request_status(tls, url).await;
    let status = status.map_err(|error| to_absence(error.to_string()))?;
    if status.id != member.id.to_string() {
        let text = format!("{url} is member {} of another cluster", status.id);
        return Err(Absence::Foreign(text));
    }
    Ok(Report::from_status(&status))
}

fn to_report(metrics: &str) -> Report {
    Report {
        metrics: Metrics::parse(metrics),
        ..Report::default()
    }
}
