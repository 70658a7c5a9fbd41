//! Names the paths that an undo has neither removed nor restored.

use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::rollout::{ChangeProgress, UndoLeftover};

use super::report::ChangeReport;
use crate::frame::session::Session;
use crate::wait::progress::print_warning;

/// Warns of the leftovers of an undo.
pub(super) fn report_leftovers(
    session: &Session,
    progress: &ChangeProgress,
    report: &mut ChangeReport,
) {
    if progress.awaits_leftovers {
        let warning =
            "a host has not reported whether the undo has left paths; etcdctl doctor counts them";
        print_warning(session, warning);
        report.add_json("awaitsLeftovers", serde_json::json!(true));
    }
    if progress.leftovers.is_empty() {
        return;
    }

    for leftover in &progress.leftovers {
        print_warning(session, &describe(leftover));
    }
    if progress.lacks_leftovers {
        let warning = "the undo may have left more paths; etcdctl doctor counts them";
        print_warning(session, warning);
    }
    report.add_json("leftovers", serde_json::json!(progress.leftovers));
}

fn describe(leftover: &UndoLeftover) -> String {
    let path = &leftover.path;
    let hosts = join_names(leftover.hosts.iter().map(String::as_str));

    match &leftover.original {
        Some(copy) => format!(
            "the undo has not restored {path} on {hosts}; the original is saved there as {copy}"
        ),
        None => format!("the undo has left {path} on {hosts}"),
    }
}
