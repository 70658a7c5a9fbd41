//! Delays rendering if a template file has just become empty. `cp` and `scp` truncate a file before
//! writing it, and an empty template fails the hook.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use oxetcd_hookfile::render::PrepareError;
use oxetcd_hookfile::schema::directory::PrintLine;

use super::prepare::Prepared;
use crate::hook::output::signature;
use crate::hook::plan::state::StatePlan;
use crate::hook::status;

/// The time after which an empty template file fails the hook, because no copy is filling it.
const SETTLE_TIME: Duration = Duration::from_secs(15);

/// The interval at which an empty template file is polled for new content. The content counts as
/// complete after one interval without a change.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Waits for new content in a template file that was just truncated.
/// Returns whether the caller must render again.
pub(crate) async fn wait_for_sources(
    plan: &StatePlan,
    prepared: &Prepared,
    print: PrintLine,
) -> bool {
    let error = prepared.files.as_ref().err().map(Arc::as_ref);
    let Some(PrepareError::EmptySource(source)) = error else {
        return false;
    };

    if is_newly_empty(source) {
        let warning = format!(
            "warning: the template {} has become empty; waiting up to {} s for its content",
            source.display(),
            SETTLE_TIME.as_secs()
        );
        print(Some(&plan.name), &warning);
        wait_until_settled(source).await;
        return true;
    }

    // Render again if a template file has changed since it was read. It may have been empty only
    // briefly, while it was being overwritten.
    plan.has_other_sources(&prepared.signature)
}

async fn wait_until_settled(source: &Path) {
    let deadline = Instant::now() + 2 * SETTLE_TIME;
    let paths = [source.canonicalize().unwrap_or_default()];

    while Instant::now() < deadline {
        let before = signature(&paths);
        sleep(POLL_INTERVAL).await;
        if !is_newly_empty(source) && signature(&paths) == before {
            return;
        }
    }
}

/// Returns whether a file was recently truncated to zero bytes. Uses the file's ctime, so it also
/// detects a truncation from before the hook started.
fn is_newly_empty(source: &Path) -> bool {
    source.metadata().is_ok_and(|found| {
        let age = status::now().abs_diff(found.ctime().cast_unsigned());
        found.len() == 0 && age < SETTLE_TIME.as_secs()
    })
}
