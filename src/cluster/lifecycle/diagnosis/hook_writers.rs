//! The check for hooks in keys that the wrong callers may write.

use oxetcd_base::util::plural::counted;
use oxetcd_fleet::hook_keys::{HookGroup, SOURCE_NAME};
use oxetcd_fleet::report::is_control;

use super::finding::{Finding, Level, finding};

/// Names the guests, workers and clients that may write below the prefix of `group`.
pub fn check_writers(group: &HookGroup) -> Vec<Finding> {
    let prefix = group.api.label(&group.prefix);
    let hosts = counted(group.hosts.len(), "host", "hosts");
    let to_line = |text: &str| text.replace(is_control, " ");
    let problem = |text: &str, advice: &str| {
        finding(Level::Problem, SOURCE_NAME, to_line(text), to_line(advice))
    };
    let mut findings = Vec::new();

    if group.is_open_to_guests {
        findings.push(problem(
            &format!("guests may write below {prefix}, which holds the hooks of {hosts}"),
            "enable access control, and revoke that permission of the role guest: see etcdctl role get guest",
        ));
    }
    for role in &group.worker_roles {
        findings.push(problem(
            &format!("workers with the role {role} may write below {prefix}, and so can become root on {hosts}"),
            &format!("revoke that permission, since hosts only read their hooks: see etcdctl role get {role}"),
        ));
    }
    for role in &group.client_roles {
        findings.push(problem(
            &format!("the client with the role {role} may write below {prefix}, and so can remove the hooks of {hosts}"),
            &format!("revoke that permission, or move the hooks: see etcdctl role get {role}"),
        ));
    }
    findings
}
