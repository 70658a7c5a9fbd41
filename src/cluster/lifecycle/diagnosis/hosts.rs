//! The check for the problems that hosts report.

use oxetcd_fleet::report::view::{Check, Host, Presence, Problem};
use oxetcd_fleet::rollout::advice::format_host_command;

use super::answer::MemberAnswer;
use super::finding::{Finding, finding};

/// The name of the check.
pub const CHECK: &str = "hosts";

/// Lists the problems of a host, except those that the checks of the members name or explain.
pub fn list_own_problems<'h>(
    host: &'h Host,
    answers: &[MemberAnswer],
    lacks_quorum: bool,
) -> Vec<&'h Problem> {
    let is_down = answers
        .iter()
        .any(|member| member.name == host.name && member.answer.is_err());
    let is_named = |problem: &Problem| {
        problem.check == Check::Certificate && host.role.is_member()
            || problem.check == Check::Silent && is_down
            || lacks_quorum && needs_quorum(problem.check)
    };
    Vec::from_iter(host.problems.iter().filter(|problem| !is_named(problem)))
}

/// Returns whether a lost quorum makes this check fail on every host.
fn needs_quorum(check: Check) -> bool {
    matches!(
        check,
        Check::Silent | Check::Hook | Check::Service | Check::Lock | Check::Rollout
    )
}

/// Returns a problem of a host with its remedy.
pub fn to_finding(host: &Host, problem: &Problem) -> Finding {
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
        Check::Peers => format!(
            "list the present members in that name or discovery URL, or correct peers on {name} and in the user-data of new hosts"
        ),
        Check::Report if host.state == Presence::Unknown => format!("upgrade {name}"),
        Check::Lock | Check::Report => format!("see {}", format_host_command("show", name)),
    };

    let text = format!("{name}: {}", problem.text);
    finding(problem.level, CHECK, text, advice)
}
