//! Runs the checks of `diff` and `apply`, and prints each finding with the user's file and line.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use oxetcd_fleet::history::PlannedChange;
use oxetcd_system::host::stderr;

use super::file::LoadedKeys;
use super::hook_keys::report_hooks;
use super::review::{Finding, Proposal, Severity, fetch_reported, review};
use super::unused_hooks::UnusedHooks;
use crate::Exit;
use crate::frame::session::Session;
use crate::frame::terminal::diff::to_safe_line;
use crate::wait::change::report::ChangeReport;

/// The maximum wait for the warnings of hooks that have just started.
const WARNINGS_TIMEOUT: Duration = Duration::from_secs(3);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A change that has passed the checks.
pub(super) struct CheckedChange {
    pub(super) plan: PlannedChange,
    /// The keys from which the new and the edited hooks render files.
    pub(super) watched: Vec<String>,
    pub(super) unused: UnusedHooks,
    pub(crate) warnings: ShownWarnings,
}

/// The texts of the findings so far, kept to avoid repeating them.
#[derive(Default)]
pub(crate) struct ShownWarnings {
    texts: BTreeSet<String>,
    /// Whether the change edits hooks, whose warnings may arrive after its result.
    has_hook_changes: bool,
}

/// Compares a keys file with the cluster, and checks the difference.
///
/// # Errors
///
/// A request fails, or the change has an error or, with `--strict`, a warning.
pub(super) async fn check_change(
    session: &Session,
    keys: &mut LoadedKeys<'_>,
    report: &mut ChangeReport,
) -> Result<CheckedChange, Exit> {
    let (plan, groups) = keys.plan(session, report).await?;
    let keys = &*keys;
    let proposal = Proposal {
        wanted: &keys.wanted,
        plan: &plan,
        groups: &groups,
        is_secret: keys.is_secret(),
        hides_values: keys.hides_values() || plan.is_secret,
    };

    // Keep the bodies out of `--debug`, because hooks also read secrets that are not in this file.
    let session = &session.with_secrecy(true);
    let reviewed = Box::pin(review(&session.client, proposal)).await?;
    report_hooks(&reviewed.hooks, report)?;
    let has_hook_changes = !reviewed.hooks.is_empty();
    let watched = reviewed.watched;
    let mut findings = reviewed.findings;
    let unused = UnusedHooks::find(session, &keys.wanted, &plan, report).await?;

    let mut warnings = ShownWarnings {
        texts: BTreeSet::new(),
        has_hook_changes,
    };
    findings.retain(|finding| warnings.insert(finding));
    report_findings(&findings, keys, report)?;

    let has_warnings = findings
        .iter()
        .any(|finding| finding.severity == Severity::Warning)
        || keys.has_warnings(&plan)
        || !unused.is_empty();
    if keys.is_strict() && has_warnings {
        return Err(Exit::refused(
            "--strict refuses a change with warnings; nothing was changed",
        ));
    }

    Ok(CheckedChange {
        plan,
        watched,
        unused,
        warnings,
    })
}

impl ShownWarnings {
    /// Records a finding, and returns whether it is new.
    fn insert(&mut self, finding: &Finding) -> bool {
        // A host reports the warnings about a hook's settings too, without the hook's key in front.
        let is_repeated = finding.severity == Severity::Existing
            && self
                .texts
                .iter()
                .any(|shown| shown.ends_with(&finding.text));
        !is_repeated && self.texts.insert(finding.text.clone())
    }

    /// Prints any new warnings that hosts have reported. Call this after the change is applied,
    /// because only its host can check a local template.
    pub(super) async fn print_new(mut self, session: &Session, keys: &LoadedKeys<'_>) {
        if self.has_hook_changes {
            let _ = timeout(WARNINGS_TIMEOUT, Box::pin(wait_for_warnings(session))).await;
        }

        // Ignore errors, because a failure to fetch warnings must not change the exit status.
        let findings = Box::pin(fetch_reported(&session.client, &keys.wanted)).await;
        for finding in findings.unwrap_or_default() {
            if self.insert(&finding) {
                print_warning(&finding, keys);
            }
        }
    }
}

/// Waits for the hosts' reports, which can arrive later than the result of a rollout.
async fn wait_for_warnings(session: &Session) {
    while let Ok(hooks) = session.client.fetch_rendering_hooks().await
        && hooks
            .iter()
            .flat_map(|hook| &hook.hosts)
            .any(|host| host.is_pending)
    {
        sleep(POLL_INTERVAL).await;
    }
}

/// Prints the warnings and the notes, and fails with the errors.
fn report_findings(
    findings: &[Finding],
    keys: &LoadedKeys<'_>,
    report: &mut ChangeReport,
) -> Result<(), Exit> {
    if findings.is_empty() {
        return Ok(());
    }
    let json = findings.iter().map(|finding| to_json(finding, keys));
    report.add_json("findings", json.collect());

    let mut errors = Vec::new();
    for finding in findings {
        if finding.severity != Severity::Error {
            print_warning(finding, keys);
            continue;
        }
        errors.push(match locate(finding, keys) {
            Some((file, line)) => format!("{file}:{line}: {}", describe(finding)),
            None => describe(finding),
        });
    }

    if errors.is_empty() {
        return Ok(());
    }
    Err(Exit::refused(format!(
        "{}; nothing was changed",
        errors.join("\n")
    )))
}

/// Prints a finding in the format of compilers, which editors and CI systems recognize.
fn print_warning(finding: &Finding, keys: &LoadedKeys<'_>) {
    let place = match locate(finding, keys) {
        Some((file, line)) => format!("{file}:{line}"),
        None => "etcdctl".to_owned(),
    };
    let severity = finding.severity.name();
    stderr::line(format_args!("{place}: {severity}: {}", describe(finding)));
}

fn to_json(finding: &Finding, keys: &LoadedKeys<'_>) -> Value {
    let (file, line) = locate(finding, keys).unzip();
    json!({
        "severity": finding.severity.name(),
        "message": describe(finding),
        "file": file,
        "line": line,
    })
}

/// Returns the file and the line of the first of the finding's places that the keys file has.
fn locate(finding: &Finding, keys: &LoadedKeys<'_>) -> Option<(String, usize)> {
    let mut places = finding.places.iter();
    let (path, line) = places.find_map(|place| keys.find_source(&place.key, place.line))?;
    Some((to_safe_line(path.as_os_str().as_encoded_bytes()), line))
}

fn describe(finding: &Finding) -> String {
    let mut text = finding.text.clone();
    if let Some(origin) = &finding.origin {
        text += &format!(" ({origin})");
    }
    to_safe_line(text.as_bytes())
}
