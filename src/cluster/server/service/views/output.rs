//! Shows the output of a hook's failed command to authorized callers. The output may contain
//! secrets, so it is kept out of the Raft log.
//!
//! The output reaches the members in two ways:
//!
//! - A hook with `rollout` sends the output when it reports the failure, so that the output is
//!   available as soon as the rollout halts.
//! - Every hook puts the output in the host's status report, so that it survives a restart of the
//!   members.

use std::collections::BTreeMap;

use futures_util::future::join_all;

use oxetcd_base::access::Principal;
use oxetcd_fleet::report::{ListedFailure, StepOutput};
use oxetcd_fleet::rollout::{Group, ListedHalt, Overview, Request, RolloutStep};
use oxetcd_lifecycle::membership::reports::{FailureId, Reports};
use oxetcd_store::Store;

use super::output_rights::{
    OutputReader, OutputSource, mask_secrets, may_quote_replaced_secret, to_group,
};
use crate::service::Service;
use crate::service::rollouts::rollout_rights::{identify_sender, to_trust};

const OUTPUT_DROPPED: &str =
    "-- the output is dropped, because it may quote the earlier value of a secret key --";

const JOURNAL_WITHHELD: &str =
    "-- without access control, the journal is shown only with `show-output: readers` --";

/// Removes the command output from a hook's rollout request, so that secrets in it cannot reach the
/// Raft log. The output of a failure is kept in this member's memory instead.
pub(in crate::service) fn divert_output(
    store: &Store,
    caller: &Principal,
    reports: &Reports,
    host: &str,
    group: &Group,
    request: &mut Request,
) {
    let Some(hook) = &mut request.hook else {
        return;
    };

    let Some(mut output) = hook.step_output.take() else {
        return;
    };

    if let RolloutStep::Failed { view, .. } = &request.step {
        output.state.clone_from(&view.state);
        let is_proven = to_trust(store, caller).is_trusted();
        reports.keep_output(FailureId::new(group, host, &view.state, is_proven), output);
    }
}

impl Service {
    /// Adds the output of the failed hook step to each halt in `overview`. `overview` must already
    /// be filtered down to what the caller may see.
    pub(crate) async fn add_outputs(
        &self,
        reader: OutputReader<'_>,
        reports: &Reports,
        overview: &mut Overview,
    ) {
        let store = self.applied().store.clone();

        let mut additions = Vec::new();
        for rollout in &mut overview.rollouts {
            for halt in rollout.halt.iter_mut().chain(&mut rollout.ended_halt) {
                additions.push(add_output(&store, reports, reader, &rollout.group, halt));
            }
        }
        join_all(additions).await;
    }

    /// Lists the last failure of each hook on `host`. Omits a hook if the caller may read none of
    /// its keys.
    pub(crate) fn list_failures(
        &self,
        reader: OutputReader<'_>,
        reports: &Reports,
        host: &str,
    ) -> Vec<ListedFailure> {
        let store = self.applied().store.clone();

        let mut heard_reports = reports.list_heard().into_iter();
        let Some(heard) = heard_reports.find(|heard| heard.report.name == host) else {
            return Vec::new();
        };

        // A hook's own failure is later than that of a removed hook with the same name.
        let hooks = &heard.report.items.hooks;
        let removed = hooks.iter().flat_map(|hook| &hook.removed_hooks);
        let mut by_hook = BTreeMap::from_iter(removed.map(|hook| (&hook.name, &hook.failure)));
        by_hook.extend(
            hooks
                .iter()
                .filter_map(|hook| Some((&hook.name, hook.failure.as_ref()?))),
        );

        let failures = by_hook.into_iter().filter_map(|(hook, failure)| {
            let group = to_group(hook, failure.api, &failure.keys);
            let source = OutputSource {
                group: &group,
                keys: &failure.keys,
                is_for_readers: failure.output.is_for_readers,
            };
            if !reader.may_see_steps(&store, &source) {
                return None;
            }

            let output = to_text(&store, &source, &failure.output, failure.index);
            let may_read_output = reader.gets_failure(&store, &source);
            Some(ListedFailure {
                hook: hook.clone(),
                step: failure.step.clone(),
                reason: failure.reason.clone(),
                cause: failure.cause.clone(),
                time: failure.time,
                index: failure.index,
                is_output_withheld: output.is_some() && !may_read_output,
                output: if may_read_output { output } else { None },
            })
        });
        failures.collect()
    }
}

async fn add_output(
    store: &Store,
    reports: &Reports,
    reader: OutputReader<'_>,
    group: &Group,
    halt: &mut ListedHalt,
) {
    if halt.step.is_none() || halt.output.is_some() {
        return;
    }

    // Withhold the output unless the caller has read access to all of the hook's keys. An earlier
    // permission check clears `halt.state` if that access is missing.
    if halt.state.is_empty() {
        halt.is_output_withheld = true;
        return;
    }

    let failure = FailureId::new(group, &halt.host, &halt.state, halt.is_proven);
    let sent = reports.gather_output(failure).await;
    let Some(output) = sent.or_else(|| find_reported(store, reports, group, halt)) else {
        return;
    };

    // Judge by the keys of the failed version, whose secrets an undo may have removed since.
    let mut keys = store.records().list_halt_keys(group);
    keys.push(group.key.clone());
    let source = OutputSource {
        group,
        keys: &keys,
        is_for_readers: false,
    };
    let Some(text) = to_text(store, &source, &output, halt.index) else {
        return;
    };

    // Anybody can have recorded an unproven halt, with the name of another site's host.
    let is_for_applier = halt.is_proven && reader.gets_failure(store, &source);

    if reader.is_administrator(store) || output.is_for_readers || is_for_applier {
        halt.output = Some(text);
    } else {
        halt.is_output_withheld = true;
    }
}

/// Returns the output of a hook's failed step, followed by the lines from the systemd journal.
/// Returns `None` if both are empty. The hook has failed with the keys at `index`.
pub(super) fn to_text(
    store: &Store,
    source: &OutputSource<'_>,
    output: &StepOutput,
    index: u64,
) -> Option<String> {
    // Without access control, every local user of a member is an administrator. Those users may
    // not read the systemd journal, so show it only if the hook opts in with `show-output: readers`.
    let shows_journal = store.access().enabled || output.is_for_readers;
    let journal = if shows_journal || output.journal.is_empty() {
        &output.journal
    } else {
        JOURNAL_WITHHELD
    };

    let text = match (output.text.as_str(), journal) {
        ("", "") => return None,
        (only, "") | ("", only) => only.to_owned(),
        (text, journal) => format!("{text}\n{journal}"),
    };
    if may_quote_replaced_secret(store, source, output, index) {
        return Some(OUTPUT_DROPPED.to_owned());
    }
    Some(mask_secrets(store, source, &text))
}

/// Returns the output of the failed step that caused `halt`, from the failed host's status report.
fn find_reported(
    store: &Store,
    reports: &Reports,
    group: &Group,
    halt: &ListedHalt,
) -> Option<StepOutput> {
    let mut heard_reports = reports.list_heard().into_iter();
    let heard = heard_reports.find(|heard| heard.report.name == halt.host)?;
    if halt.is_proven && identify_sender(store, &heard).is_none() {
        return None;
    }

    let mut hooks = heard.report.items.hooks.iter();
    let hook = hooks.find(|hook| hook.name == group.hook)?;
    let mut output = hook.failure.as_ref()?.output.clone();

    // Show the output only to root if the failure was reported without authentication. Other users'
    // access depends on which keys the hook watches, and a forged report could lie about those
    // keys.
    output.is_for_readers &= halt.is_proven;
    (output.state == halt.state).then_some(output)
}
