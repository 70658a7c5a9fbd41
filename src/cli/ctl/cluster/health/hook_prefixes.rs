//! The checks of `doctor` for hooks in keys: who may write them, and whether they expose a secret.

use oxetcd_base::util::plural::counted;
use oxetcd_fleet::hook_keys::{HookGroup, SOURCE_NAME};

use super::finding::{Finding, Level, finding};
use crate::change::review::find_exposed_in_group;
use crate::frame::session::Session;
use crate::wait::explain::to_line;

/// Names the prefixes of hooks that the wrong callers may write. A fleet without `hooks-from` gives no finding.
pub(super) async fn diagnose(session: &Session) -> Vec<Finding> {
    match session.client.fetch_hook_groups().await {
        Ok(groups) => {
            let mut findings = Vec::new();
            for group in &groups {
                findings.extend(check_writers(group));
                findings.extend(check_secrets(session, group).await);
            }
            findings
        }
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

async fn check_secrets(session: &Session, group: &HookGroup) -> Vec<Finding> {
    // Keep the bodies out of `--debug`, because this reads the hooks' keys.
    let client = session.with_secrecy(true).client;

    let mut findings = Vec::new();
    for exposed in Box::pin(find_exposed_in_group(&client, group)).await {
        let text = format!("{}: {}", exposed.origin.unwrap_or_default(), exposed.text);
        findings.push(finding(Level::Warning, SOURCE_NAME, to_line(&text), ""));
    }
    findings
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
    for role in &group.client_roles {
        findings.push(problem(
            &format!("the client with the role {role} may write below {prefix}, and so can become root on {hosts}"),
            &format!("revoke that permission, or move the hooks: see etcdctl role get {role}"),
        ));
    }
    findings
}
