//! Replacing the committed log of a stopped member by a snapshot, as `etcdctl defrag` does at a running one.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use oxetcd_replication::consensus::follow_membership;
use oxetcd_replication::wal::{
    Batch, DataDir, EntryKind, SnapshotMeta, StorageError, remove_old_snapshots, write_snapshot,
};
use oxetcd_store::{HistoryLimits, image};
use oxetcd_system::config::locate_data;
use oxetcd_system::host::Failure;
use oxetcd_system::host::owner::switch_to_owner;

use super::local::{RecoveredState, read_data};
use crate::replay::replay;

/// The delay before a locked directory is tried again.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Defragments the data directory `path`, as its owner. Votes and uncommitted entries stay. Returns the reason if it is left as it is.
///
/// It waits for `timeout` while another process uses the directory, and without one for ever.
///
/// # Errors
///
/// [`Failure`]: it is no data directory, is in use, is damaged, or cannot be written.
pub fn defragment(path: &Path, timeout: Option<Duration>) -> Result<Option<&'static str>, Failure> {
    std::fs::read_dir(path).map_err(|error| error.to_string())?;
    let location = locate_data(path, None);
    if !DataDir::is_used(&location.own) {
        return match location.etcd_files {
            Some(_) => Ok(Some(
                "the files are etcd's, and the takeover copies none of their free space",
            )),
            None => Err("it is not the data directory of a member".into()),
        };
    }
    switch_to_owner(&location.own).map_err(|error| format!("cannot run as its owner: {error}"))?;
    let directory = open_when_free(&location.own, timeout)?;
    let Some(RecoveredState {
        mut wal,
        mut recovered,
        mut store,
    }) = read_data(&directory, HistoryLimits::default())?
    else {
        return Ok(Some("it holds no keys"));
    };
    // The next start must see that, since the member may have acknowledged the lost record.
    if recovered.is_end_incomplete {
        return Ok(Some(
            "the log ends as after a crash; start the member, and run etcdctl defrag",
        ));
    }
    let commit = recovered.hard_state.commit;
    recovered.entries.retain(|entry| entry.index <= commit);
    let Some(last) = recovered.entries.last() else {
        return Ok(None);
    };
    let mut snapshot = SnapshotMeta {
        index: last.index,
        term: last.term,
        configuration: recovered.snapshot.configuration,
    };
    for entry in recovered
        .entries
        .iter()
        .filter(|it| it.kind == EntryKind::Membership)
    {
        follow_membership(&mut snapshot.configuration, entry.data.clone()).ok_or_else(|| {
            format!(
                "entry {} of the log is not a valid change of the members",
                entry.index
            )
        })?;
    }
    if !directory
        .identity()
        .is_some_and(|own| snapshot.configuration.contains(own.id.get()))
    {
        return Ok(Some("its member is not in the cluster"));
    }
    replay(&mut store, &mut recovered.entries)?;
    write_snapshot(&directory.disk(), &snapshot, image::encode(&store))?;
    let batch = Batch {
        compact: Some(snapshot.clone()),
        ..Batch::default()
    };
    wal.write(&batch, true)?;
    wal.write_witness()?;
    remove_old_snapshots(&directory.disk(), &snapshot)?;
    while wal.maintain()? {}
    Ok(None)
}

fn open_when_free(path: &Path, timeout: Option<Duration>) -> Result<DataDir, StorageError> {
    let started = Instant::now();
    let has_time = || timeout.is_none_or(|timeout| started.elapsed() < timeout);
    loop {
        match DataDir::open(path) {
            Err(StorageError::InUse { .. }) if has_time() => sleep(RETRY_AFTER),
            opened => return opened,
        }
    }
}
