//! The v2 keys in the data directory of etcd 2 and 3: its newest snapshot, and the committed entries after it.

use std::path::Path;

use oxetcd_base::util::plural::counted;

use super::Found;
use crate::upstream::etcd_data::files::{list_files, open_log, read_newest_snapshot, unreadable};
use crate::upstream::etcd_data::{Admissions, CLIENT_KEYS, describe_clash, is_v3_request};
use crate::upstream::etcd3::log::Position;

/// Read the directory with the folders `wal` and `snap`.
///
/// # Errors
///
/// No segment, or none of the snapshots can be read.
pub(super) fn read(directory: &Path) -> Result<Found, String> {
    let mut notes = Vec::new();
    let snapshot = read_newest_snapshot(&directory.join("snap"), |_| true, &mut notes)?;
    if snapshot.is_none() && !notes.is_empty() {
        return Err(format!("no snapshot can be read: {}", notes.join("; ")));
    }
    let (start, mut tree) = snapshot.unwrap_or_default();
    let folder = directory.join("wal");
    let segments = list_files(&folder, "wal")?;
    if segments.is_empty() {
        return Err(format!("{}: no segment of a log", folder.display()));
    }
    let mut log = open_log(&folder, &segments)?;
    if let Some(flaw) = log.flaw {
        notes.push(format!(
            "{}: the record at byte {} is incomplete or damaged; later changes were not read",
            segments[flaw.segment].display(),
            flaw.offset
        ));
    }
    let entries = log.positions_after(start);
    let (committed, unconfirmed) =
        entries.split_at(entries.partition_point(|entry| entry.index <= log.committed));
    let (mut last, mut skipped) = (start.index, 0_usize);
    let mut v2_entries = Vec::new();
    for &Position { index, .. } in committed {
        if last + 1 != index {
            notes.push(format!(
                "entry {last} of the log is followed by entry {index}; later changes were not read"
            ));
            break;
        }
        last = index;
        let entry = log.read_entry(index).map_err(unreadable(&folder))?;
        if is_v3_request(&entry) {
            skipped += 1;
        } else {
            v2_entries.push(entry);
        }
    }
    for key in tree.apply_entries(&v2_entries, &Admissions::default()) {
        notes.push(format!("{}; one is left out", describe_clash(&key)));
    }
    if skipped > 0 {
        notes.push(format!(
            "skipped {} of the v3 API in the log: only keys of the v2 API are exported; {}",
            counted(skipped, "request", "requests"),
            super::V3_ADVICE
        ));
    }
    if !unconfirmed.is_empty() {
        notes.push(format!(
            "left out {} at the end of the log: this member has no record of a commit",
            counted(unconfirmed.len(), "entry", "entries")
        ));
    }
    let cluster = log.identity.cluster;
    Ok(Found {
        server: format!("etcd {}", tree.version_text().unwrap_or("2.0")),
        tree,
        prefix: CLIENT_KEYS,
        cluster_id: (cluster != 0).then(|| format!("{cluster:x}")),
        notes,
    })
}
