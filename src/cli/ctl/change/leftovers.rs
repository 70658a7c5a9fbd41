//! Names the paths that an undo has neither removed nor restored.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::rollout::{ChangeProgress, UndoLeftover};

use super::report::ChangeReport;
use crate::Exit;
use crate::rollout::explain::to_line;
use crate::rollout::{AwaitedHooks, FollowedChange, print_progress};
use crate::session::Session;

/// The longest wait for the reports with the leftovers. A host normally reports within two seconds.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Waits until the hosts have reported the leftovers of `undo`, and adds them to its progress.
pub(super) async fn await_leftovers(
    session: &Session,
    hooks: &AwaitedHooks,
    undo: &mut FollowedChange,
) {
    let polling = async {
        while undo.progress.awaits_leftovers {
            sleep(POLL_INTERVAL).await;
            let Ok(present) = hooks.fetch_ended(session, undo.id).await else {
                break;
            };

            undo.progress.leftovers = present.leftovers;
            undo.progress.lacks_leftovers = present.lacks_leftovers;
            undo.progress.awaits_leftovers = present.awaits_leftovers;
        }
    };

    // The outcome of the undo stands either way. `report_leftovers` warns of a missing report.
    let _ = timeout(REPORT_TIMEOUT, polling).await;
}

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
