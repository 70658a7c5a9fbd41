//! The intact part of a damaged log: everything before the damage, on top of the latest snapshot that can be read.

use super::entry::{Entry, HardState, SnapshotMeta};
use super::recover::{Replay, first_of_run, segments};
use super::segment::Segment;
use crate::wal::disk::Disk;
use crate::wal::error::StorageError;
use crate::wal::snapshot::{read_checked_meta, snapshots};

/// Reads the latest whole snapshot's metadata, and the hard state and the entries after it, up to the damage. Returns
/// `None` without a snapshot that can be read: then nothing is certain.
///
/// # Errors
///
/// [`StorageError::Io`]: the disk failed.
pub fn read_intact_log<D: Disk>(
    disk: &D,
) -> Result<Option<(SnapshotMeta, HardState, Vec<Entry>)>, StorageError> {
    let newest_first = snapshots(disk)?.into_iter().rev();
    let mut checked = newest_first.map(|name| readable(read_checked_meta(disk, name)));
    let Some(snapshot) = checked.find_map(Result::transpose).transpose()? else {
        return Ok(None);
    };
    let (hard_state, mut entries) = replay(disk)?;
    entries.retain(|entry| entry.index > snapshot.index);
    if entries
        .first()
        .is_some_and(|first| first.index != snapshot.index + 1)
    {
        // Those between were removed when a later snapshot was taken, which is the damaged one.
        entries.clear();
    }
    Ok(Some((snapshot, hard_state, entries)))
}

/// Replay the records up to the damage.
fn replay<D: Disk>(disk: &D) -> Result<(HardState, Vec<Entry>), StorageError> {
    let numbers = segments(disk)?;
    let first = first_of_run(&numbers);
    let mut replay: Option<(Replay, Segment, usize)> = None;
    for number in numbers.into_iter().filter(|number| *number >= first) {
        let Some(segment) = readable(Segment::read(disk, number))? else {
            break;
        };
        let mut current = match replay.take() {
            None => Replay::new(&segment),
            Some((mut before, last, end)) => {
                if readable(before.join(disk, &last, end, &segment))?.is_none() {
                    return Ok(before.into_intact());
                }
                before
            }
        };
        match readable(current.segment(disk, &segment))? {
            Some((end, _)) => replay = Some((current, segment, end)),
            None => return Ok(current.into_intact()),
        }
    }
    Ok(replay.map_or_else(Default::default, |(replay, ..)| replay.into_intact()))
}

/// The value, or none where the disk has damage.
fn readable<T>(read: Result<T, StorageError>) -> Result<Option<T>, StorageError> {
    match read {
        Ok(value) => Ok(Some(value)),
        Err(StorageError::Damaged { .. } | StorageError::Newer { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
