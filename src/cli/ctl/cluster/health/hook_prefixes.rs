//! The checks of `doctor` for hooks in keys: who may write them, and whether they expose a secret.

use oxetcd_fleet::hook_keys::{HookGroup, SOURCE_NAME};
use oxetcd_lifecycle::diagnosis::finding::{Finding, Level, finding};
use oxetcd_lifecycle::diagnosis::hook_writers::check_writers;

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
