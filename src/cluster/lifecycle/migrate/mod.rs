//! The migration of a member's data to [`ClusterVersion::OLDEST_SERVED`], before the member serves. It has these steps:
//!
//! 1. `first_release` converts the files of the first release, whose members had no keys.
//! 2. [`keep_copy`] copies the data, because the following steps cannot be taken back.
//! 3. The member opens its peer port, and replays its log by the rules of the old version.
//! 4. `raise` commits the entry that raises the cluster version. Converting each directory alone would be unsafe, because
//!    members stop at different entries, and cannot know whether their last ones are committed.
//! 5. [`complete`] writes a snapshot, so that no later start needs the old rules.
//!
//! Each start reads the progress from the snapshot and the log, so a crash only repeats a step.
//!
//! Before all of them, and at any cluster version, `layout` moves the member's files into the folder `member`.

pub(crate) mod first_release;
pub(crate) mod layout;
mod raise;

use tracing::{info, warn};

use oxetcd_base::cluster::ClusterVersion;
use oxetcd_replication::consensus::Handle;
use oxetcd_replication::wal::data_dir::CopyError;
use oxetcd_replication::wal::{DataDir, Entry};
use oxetcd_store::Store;
use oxetcd_system::host::{Failure, systemd};
use oxetcd_system::net::tls::Connector;

use crate::membership::Administration;
use crate::replay::replay;

pub use oxetcd_replication::wal::data_dir::has_migration_copy;

const TARGET: ClusterVersion = ClusterVersion::OLDEST_SERVED;

/// Copies the member's data, unless `store` or the `entries` after it have reached the target version.
///
/// The first copy is kept until an old release has run on the directory again. Waiting members elect a leader and commit
/// entries, so a later copy would not fit the copies of the other members.
///
/// # Errors
///
/// [`Failure::Other`]: the disk lacks the space, or failed.
pub(crate) fn keep_copy(
    directory: &DataDir,
    store: &Store,
    entries: &[Entry],
) -> Result<(), Failure> {
    if store.version() >= TARGET {
        return Ok(());
    }

    let explain = |error: CopyError| {
        let remedy = match error {
            CopyError::NoSpace { .. } => "; free some space, and start again",
            CopyError::Storage(_) | CopyError::Io(_) => "",
        };
        Failure::Other(format!(
            "cannot migrate {} to cluster version {TARGET}: {error}. The data is unchanged{remedy}",
            directory.path().display()
        ))
    };
    if !directory.has_copy() {
        if is_raised_by(store, entries) {
            return Ok(());
        }

        report("copying the data");
        let copy = directory.copy_member().map_err(explain)?;
        info!(path = %copy.display(), "data copied before its migration; delete the copy once the cluster is healthy");
    }
    directory.extend_copy().map_err(explain)
}

fn is_raised_by(store: &Store, entries: &[Entry]) -> bool {
    // Replay the log instead of searching it, because the store may have refused a raise. Ignore an entry that cannot be
    // read, since the member reports it when it gets there.
    let mut replayed = store.clone();
    let _ = replay(&mut replayed, &mut entries.to_vec());
    replayed.version() >= TARGET
}

/// Returns whether the member's store comes from a snapshot of an old version, or from none yet.
pub fn is_needed(handle: &Handle) -> bool {
    handle.applied().loaded_version < TARGET
}

/// Completes the migration of a running member that has replayed its log. Waits for the other members without a time
/// limit. `pages` connects to their peer ports, and `has_copy` says whether the member has a copy of its old data.
pub async fn complete(administration: &Administration, pages: &Connector, has_copy: bool) {
    let handle = &administration.handle;
    raise::run(administration, pages, has_copy).await;

    // The leader may have sent a snapshot of the target version meanwhile.
    if !is_needed(handle) {
        return;
    }

    report("writing a snapshot");
    if handle.take_snapshot().await == Ok(true) {
        info!(version = %TARGET, "data migrated");
    } else {
        // Serve anyway, because the log has the raise, and a member on a full disk must let its clients delete keys.
        warn!("snapshot of the migrated data not written; the next start tries again");
    }
}

/// Logs what the migration does or waits for, and shows it in `systemctl status`.
fn report(state: &str) {
    let line = describe(state);
    info!("{line}");
    systemd::status(&line);
}

fn describe(state: &str) -> String {
    format!("migrating to cluster version {TARGET}: {state}")
}
