//! Decides whether each change of keys has succeeded or failed, and whether to undo it
//! automatically.
//!
//! - `intake` reads new changes from the history, and records which hooks watch their keys.
//! - `retention` limits the number of records.
//! - `sources` handles changes that modify hook definitions.
//! - `sites` handles the services that a site gives to hosts, or takes from them.
//! - `departure` decides when a host may retire a service of a site.
//! - `sole_backend` decides when a balancer's edit waits for a backend that has only one host.
//! - `survey` decides when a site's change waits for the hosts to look for foreign files.
//! - `unreported` handles the hooks that did not fit into a host's report.
//! - `results` merges each hook's steps and reports.
//! - `hooks` determines each hook's progress.
//! - `trials` remembers each hook's earlier attempts.
//! - `baseline` tracks the last version of the keys that succeeded on all hosts.
//! - `suspects` lists the possible causes of a failure.
//! - `victims` finds the services that another hook of the change has broken.
//! - `verdict` decides the outcome.
//! - `aftermath` adds the rollbacks and failures that follow the outcome.
//! - `open` lists the changes that a guarded change must wait for.
//! - `progress` answers the queries of waiting clients.
//! - `effects` adds to those answers what each host has done.
//! - `order` decides which hooks of a change wait for each other.

mod aftermath;
mod baseline;
mod departure;
mod effects;
mod hooks;
mod intake;
mod open;
mod order;
mod progress;
mod results;
mod retention;
mod sites;
mod sole_backend;
mod sources;
mod survey;
mod suspects;
mod trials;
mod unreported;
mod verdict;
mod victims;

use std::borrow::Cow;

use oxetcd_fleet::rollout::state::FleetState;

pub use self::departure::Departure;
pub use self::hooks::FleetHooks;
pub(super) use self::intake::take_new_changes;
pub use self::order::OrderRequest;
pub use self::progress::ProgressRequest;
pub use self::survey::Survey;
pub use self::suspects::list_halt_suspects;
use self::verdict::Judge;
use super::focus::Focus;
use super::observations::Evidence;
use super::timers::Timers;

/// Records the outcome of each key change that has finished rolling out.
///
/// Returns the ID of a failed change to undo, if any. The caller must commit the undo and `state`
/// in the same Raft log entry.
pub(super) fn observe(
    state: &mut FleetState,
    evidence: &Evidence<'_>,
    timers: &mut Timers,
    focus: Focus<'_>,
) -> Option<u64> {
    let observed = evidence.observed;
    if evidence.has_fresh_reports {
        baseline::advance(state, observed.hook_reports, focus);
    }

    let before = state.clone();
    let fleet = FleetHooks::new(&before, observed.hook_reports);
    let mut undo = None;
    let mut has_ended_change = false;

    for (&id, old) in before.list_changes_in_progress() {
        // A record lists all hooks of its change, and most steps leave it as it is.
        let mut change = Cow::Borrowed(old);
        fleet.cover_loaded_hooks(&mut change);
        trials::observe(&mut change, fleet, focus);
        fleet.note_first(&mut change);

        // Stop deciding outcomes once an undo is scheduled, because the undo affects which changes
        // can be blamed for a failure. The remaining changes are evaluated in the coordinator's
        // next pass.
        if undo.is_none() {
            let judge = Judge {
                id,
                change: &change,
                fleet,
                evidence,
            };
            if let Some(verdict) = judge.decide(timers, focus) {
                has_ended_change = true;
                let change = change.to_mut();
                change.outcome = verdict.outcome;
                change.ended_at = Some(before.next_revision());
                change.exceptions = verdict.exceptions;
                change.awaiting_first.clear();
                change.exposed.clear();
                fleet.note_effects(change);
            }
            if change.outcome.is_undone_automatically() {
                undo = Some(id);
            }
        }

        if let Cow::Owned(change) = change
            && change != *old
        {
            state.changes.insert(id, change);
        }
    }

    // If a change has just finished, record which version of the keys has succeeded on all hosts.
    //
    // Do this before the next change starts. While a change is in progress, `advance` waits even
    // for hooks that are unable to run.
    if evidence.has_fresh_reports && has_ended_change {
        baseline::advance(state, observed.hook_reports, Focus::All);
    }

    aftermath::observe(state, fleet);
    undo
}
