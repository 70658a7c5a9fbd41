//! Names the paths that an undo has neither removed nor restored.

use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::rollout::{ChangeProgress, UndoLeftover};

use super::report::ChangeReport;
use crate::Exit;
use crate::rollout::explain::to_line;
use crate::rollout::print_progress;
use crate::session::Session;

/// Warns of the leftovers of an undo. Hosts and members before release 0.6.0 report none.
pub(super) fn report_leftovers(
    session: &Session,
    progress: &ChangeProgress,
    report: &mut ChangeReport,
) -> Result<(), Exit> {
    if progress.awaits_leftovers {
        let warning = "etcdctl: warning: a host has not reported whether the undo has left paths; etcdctl doctor counts them";
        print_progress(session, warning);
        report.add("awaitsLeftovers", "", serde_json::json!(true))?;
    }
    if progress.leftovers.is_empty() {
        return Ok(());
    }

    for leftover in &progress.leftovers {
        let warning = format!("etcdctl: warning: {}", describe(leftover));
        print_progress(session, &to_line(&warning));
    }
    if progress.lacks_leftovers {
        let warning =
            "etcdctl: warning: the undo may have left more paths; etcdctl doctor counts them";
        print_progress(session, warning);
    }
    report.add("leftovers", "", serde_json::json!(progress.leftovers))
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
