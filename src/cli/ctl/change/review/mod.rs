//! Checks a change before it is written. `etcdctl diff` and `apply` print the findings.
//!
//! - `definitions` checks the hooks that are stored in keys.
//! - `order` checks their `after`.
//! - `support` and `owners` compare those hooks with their hosts, and with each other.
//! - `hooks` finds the hooks with templates that the change affects.
//! - `keys` reads their keys, as they would be after the change.
//! - `templates` compiles and renders their templates.
//! - `reads` finds the keys that a template names.
//! - `values`, `vars`, `copies` and `secrets` check the values that reach the files.
//! - `leftovers` names the files that hooks remove or leave behind.
//! - `rights` compares the hooks with the roles of their hosts.
//!
//! This module runs no command, reads no local file or environment variable, and prints nothing. A
//! finding names keys and lines but no value, and the caller maps it to the user's file.

mod copies;
mod definitions;
mod finding;
mod hooks;
mod keys;
mod leftovers;
mod order;
mod owners;
mod reads;
mod rights;
mod secrets;
mod support;
mod templates;
mod values;
mod vars;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use oxetcd_client::{Client, RecordError};
use oxetcd_fleet::history::{PlannedChange, WantedKeys};
use oxetcd_fleet::hook_keys::HookGroup;
use oxetcd_template::sandbox::Batch;
use oxetcd_template::watched::subject::Subject;
use oxetcd_template::watched::tree::Tree;

use hooks::ReportedHooks;

pub(crate) use definitions::HookChange;
pub(crate) use finding::{Finding, Severity};
pub(crate) use secrets::{find_exposed, find_exposed_in_group};

/// The time after which no further rendering is started.
const RENDERING_MAX: Duration = Duration::from_secs(30);

/// A change that has not been written yet.
#[derive(Clone, Copy)]
pub(crate) struct Proposal<'a> {
    pub(crate) wanted: &'a WantedKeys,
    pub(crate) plan: &'a PlannedChange,
    /// The prefixes in the change's keyspace from which hosts take hooks.
    pub(crate) groups: &'a [HookGroup],
    /// Whether the change marks all of its keys as secret.
    pub(crate) is_secret: bool,
    /// Whether findings must not quote the changed templates and hooks.
    pub(crate) hides_values: bool,
}

/// The result of checking a change.
pub(crate) struct Review<'a> {
    /// The findings, with the most severe first. Several hooks may cause the same one.
    pub(crate) findings: Vec<Finding>,
    pub(crate) hooks: Vec<HookChange<'a>>,
    /// The keys from which the new and the edited hooks render files.
    pub(crate) watched: Vec<String>,
}

/// The state that all checks share.
struct Checker<'a> {
    client: &'a Client,
    proposal: Proposal<'a>,
    /// All values of the proposal, including the unchanged ones.
    wanted: BTreeMap<&'a str, &'a [u8]>,
    /// The new value of each changed key, which is `None` for a removed key.
    changes: BTreeMap<&'a str, Option<&'a [u8]>>,
    deadline: Instant,
    /// The listings so far. `None` means that the request failed.
    listings: BTreeMap<Subject, Option<Tree>>,
    /// Whether the cluster has marked each key as secret. `None` means that the request failed.
    secrecy: BTreeMap<String, Option<bool>>,
    findings: Vec<Finding>,
}

/// Checks a change against the hooks that hosts run, or would run after it.
///
/// # Errors
///
/// The cluster does not list its hooks.
pub(crate) async fn review<'a>(
    client: &'a Client,
    proposal: Proposal<'a>,
) -> Result<Review<'a>, RecordError> {
    let mut checker = Checker::new(client, proposal);
    let changed = checker.check_definitions();
    checker.check_order(&changed);
    let reports = Box::pin(checker.fetch_reported_hooks()).await?;
    let mut hooks = checker.list_affected_hooks(&changed, reports).await;

    // Render for all hooks and hosts in one process.
    let _batch = Batch::default();
    for hook in &mut hooks {
        let mut keys = checker.read_inputs(hook).await;
        checker.check_values(hook, &keys).await;
        checker.check_copies(hook, &keys);
        checker.check_copied_paths(hook, &keys);
        checker.check_modes(hook, &keys).await;
        let has_valid_vars = checker.check_changed_vars(hook);
        let compiled = checker.compile_templates(hook, &keys).await;
        if has_valid_vars {
            checker.render_templates(hook, compiled, &mut keys).await;
        }
    }

    checker.check_ciphertext(&hooks);
    checker.check_unread_vars(&hooks);
    checker.check_owners(&changed).await;
    checker.check_rights(&changed, &hooks).await;

    checker.findings.sort_by_key(|finding| finding.severity);
    let edited = hooks.into_iter().filter(|hook| hook.is_changed);
    Ok(Review {
        findings: checker.findings,
        hooks: changed,
        watched: edited.flat_map(|hook| hook.inputs.keys).collect(),
    })
}

/// Fetches the warnings that hosts report about the hooks that watch `wanted`.
///
/// # Errors
///
/// The cluster does not list its hooks.
pub(crate) async fn fetch_reported(
    client: &Client,
    wanted: &WantedKeys,
) -> Result<Vec<Finding>, RecordError> {
    let plan = PlannedChange::default();
    let (groups, rendering) =
        tokio::try_join!(client.fetch_hook_groups(), client.fetch_rendering_hooks())?;
    let proposal = Proposal {
        groups: &groups,
        ..Proposal::without_groups(wanted, &plan)
    };

    let mut checker = Checker::new(client, proposal);
    let reports = ReportedHooks {
        rendering,
        ..ReportedHooks::default()
    };
    checker.list_affected_hooks(&[], reports).await;
    checker.check_leftovers();
    Ok(checker.findings)
}

impl<'a> Proposal<'a> {
    fn without_groups(wanted: &'a WantedKeys, plan: &'a PlannedChange) -> Self {
        Self {
            wanted,
            plan,
            groups: &[],
            is_secret: false,
            hides_values: false,
        }
    }
}

impl<'a> Checker<'a> {
    fn new(client: &'a Client, proposal: Proposal<'a>) -> Self {
        let wanted = proposal.wanted.keys.iter();
        let changes = proposal.plan.keys.iter().filter_map(|diff| {
            let key = str::from_utf8(&diff.key).ok()?;
            Some((key, diff.after.as_deref()))
        });

        Self {
            client,
            proposal,
            wanted: wanted
                .map(|(key, value)| (key.as_str(), &**value))
                .collect(),
            changes: changes.collect(),
            deadline: Instant::now() + RENDERING_MAX,
            listings: BTreeMap::new(),
            secrecy: BTreeMap::new(),
            findings: Vec::new(),
        }
    }

    fn is_changed(&self, key: &str) -> bool {
        self.changes.contains_key(key)
    }

    fn add(&mut self, finding: Finding) {
        self.findings.push(finding);
    }
}
