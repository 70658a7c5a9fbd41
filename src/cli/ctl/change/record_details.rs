//! Words what the history knows about a change beside its keys: the results of the hosts, and what an
//! undo leaves out. This module does no I/O.

use oxetcd_fleet::change_details::{EventEnd, OmissionCause, Omissions};
use oxetcd_fleet::history::HistoryEntry;

use crate::frame::terminal::diff::to_safe_line;

/// Returns a line for each state hook that has failed, and for each event hook that a client has waited for.
pub(super) fn format_hosts(change: &HistoryEntry) -> String {
    let failures = change.failures.iter().map(|hook| {
        let state = hook.stage.name(hook.phase);
        let reason = hook.reason.as_deref().unwrap_or_default();
        format_host(&hook.host, &hook.group.hook, state, reason)
    });

    let events = change.events.iter().map(|status| {
        let state = match status.result {
            EventEnd::NoResult => "no result during the wait",
            EventEnd::Succeeded => "exit 0",
            EventEnd::Failed => "failed",
        };
        format_host(&status.host, &status.hook, state, &status.failure)
    });
    failures.chain(events).collect()
}

fn format_host(host: &str, hook: &str, state: &str, reason: &str) -> String {
    let mut line = format!("{host} (hook {hook}): {state}");
    if !reason.is_empty() {
        line += &format!(" ({reason})");
    }
    to_safe_line(line.as_bytes()) + "\n"
}

/// Returns a line for each omission, which begins with `label`.
pub(super) fn format_omissions(label: &str, omissions: &Omissions) -> String {
    let mut text = String::new();
    for omission in &omissions.keys {
        let cause = match omission.cause {
            OmissionCause::ValueNotKept => "the history lacks its value",
            OmissionCause::WrittenAgain => "it has been written again",
            OmissionCause::Expiring => "it had a TTL or a lease",
            OmissionCause::EmptyDirectory => "it was an empty directory",
        };
        text += &format!("{label}: {} ({cause})\n", to_safe_line(&omission.key));
    }

    if omissions.more > 0 {
        text += &format!("{label}: {} more\n", omissions.more);
    }
    text
}
