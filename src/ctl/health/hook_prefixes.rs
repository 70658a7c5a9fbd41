//! The check of `doctor` that neither guests nor workers can write the hooks that hosts take from keys.

use super::finding::{Finding, Level, finding};
use crate::ctl::rollout::explain::to_line;
use crate::ctl::session::Session;
use crate::fleet::hook_keys::{HookGroup, SOURCE_NAME};
use crate::util::plural::counted;

/// Names the prefixes of hooks that the wrong callers may write. A fleet without `hooks-from` gives no finding.
pub(super) async fn diagnose(session: &Session) -> Vec<Finding> {
    match session.client.fetch_hook_groups().await {
        Ok(groups) => groups.iter().flat_map(check_writers).collect(),
        Err(error) => {
            let text = "the permissions for hooks in keys were not checked";
            vec![finding(
                Level::Warning,
                SOURCE_NAME,
                text,
                error.to_string(),
            )]
        }
    }
}

fn check_writers(group: &HookGroup) -> Vec<Finding> {
    let prefix = group.api.label(&group.prefix);
    let hosts = counted(group.hosts.len(), "host", "hosts");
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
    findings
}
