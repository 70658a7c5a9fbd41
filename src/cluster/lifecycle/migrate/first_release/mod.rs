//! Migration of data directories from the first release (3a6880d), whose members had no keys.
//!
//! Each member converts its own snapshot and log, without contact to the others. Terms, votes, indices and uncommitted
//! entries are kept, and equal entries are converted to equal bytes, so for Raft a migration is a restart.
//!
//! - `formats`: the old image, entries and standby file. `rules`: commands that the old release applied differently.
//! - `keys`: the member keys, on which all members must agree.
//! - `swap`: the crash-safe exchange of the files.

mod formats;
mod keys;
mod rules;
mod swap;

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;

use bytes::Bytes;
use tracing::info;

use oxetcd_base::cluster::{Member, MemberId};
use oxetcd_replication::wal::{
    Batch, Credentials, DataDir, EntryKind, Founding, Identity, LogOptions, Note, RealDisk,
    Recovered, Snapshot, Wal, random_number, recover, write_snapshot,
};
use oxetcd_store::{HistoryLimits, Store, image};
use oxetcd_system::config::MemberConfig;
use oxetcd_system::host::Failure;

use crate::membership::{PeerAccess, api, keep_members};
use keys::Keys;

/// Files that the first release never wrote. Its formats have no version numbers of their own.
const LATER_FILES: [&str; 5] = ["key", "key.copy", "members", "reserve", "successor"];

/// The log and the image of a member.
struct MemberData {
    log: Recovered,
    /// `None` until the member has received a snapshot.
    image: Option<Bytes>,
}

/// The options of the start that migrates.
struct Migration<'a> {
    config: &'a MemberConfig,
    peer_url: &'a str,
    access: &'a PeerAccess,
    disk: RealDisk,
}

/// Migrates the data directory if the first release wrote it, or completes an interrupted migration.
///
/// # Errors
///
/// [`Failure::Options`]: the peer secret is needed. [`Failure::Directory`]: the data is damaged. [`Failure::Other`]: the
/// directory is in use, or the disk is full or failed.
pub(crate) fn convert(
    config: &MemberConfig,
    peer_url: &str,
    access: &PeerAccess,
) -> Result<(), Failure> {
    let path = config.data_dir.as_path();
    if !swap::is_committed(path) && !may_be_old(path) {
        return Ok(());
    }
    let _lock = DataDir::lock(path)?;
    if !swap::is_committed(path) {
        let disk = RealDisk::new(path);
        let migration = Migration {
            config,
            peer_url,
            access,
            disk,
        };
        migration.standby()?;
        migration.member()?;
    }
    if swap::is_committed(path) {
        let original = swap::finish(path)?;
        info!(original = %original.display(), "data directory migrated; remove the original once the cluster is healthy");
    }
    Ok(())
}

fn may_be_old(path: &Path) -> bool {
    let has = |name: &str| path.join(name).exists();
    (has("standby") || has("member") && has("wal")) && !LATER_FILES.into_iter().any(has)
}

impl Migration<'_> {
    fn standby(&self) -> Result<(), Failure> {
        let old = Note::Standby.load(&self.disk)?;
        let Some(mut list) = old.and_then(|json| formats::read_standby(&json)) else {
            return Ok(());
        };
        let keys = self.shared_keys(list.cluster, &list.members)?;
        for member in &mut list.members {
            member.key = keys.of(member.id).public();
        }
        let json = api::encode_member_list(&list);
        Ok(Note::Standby.save(&self.disk, &json)?)
    }

    /// Converts the member's files, and commits the migration.
    fn member(&self) -> Result<(), Failure> {
        let Some(identity) = Identity::peek(&self.disk) else {
            return Ok(());
        };
        let old = MemberData::read(&self.disk)?;
        let is_current = |image: &Bytes| image::decode(image, HistoryLimits::default()).is_ok();
        if old.image.as_ref().is_some_and(is_current) {
            // A later release wrote it, and the key is lost.
            return Ok(());
        }
        let convert = |keys: &Keys| {
            old.convert(keys).map_err(|why| {
                let path = self.disk.root().display();
                Failure::Directory(format!("cannot migrate {path}: {why}. Nothing was changed"))
            })
        };
        // Only the converted log tells whether there are other members.
        let mut keys = Keys::random()?;
        let (mut new, mut members) = convert(&keys)?;
        let is_alone = matches!(&members[..], [only] if only.id == identity.id);
        if let Some(cluster) = identity.cluster.filter(|_| !is_alone) {
            keys = self.shared_keys(cluster, &members)?;
            (new, members) = convert(&keys)?;
        }
        let has_joined = matches!(identity.founding, Founding::Discovery | Founding::Peers);
        let credentials = Credentials {
            key: keys.of(identity.id),
            token: self.access.token.clone().filter(|_| has_joined),
            admissions: keys.admissions(&identity, &members),
        };
        swap::commit(self.disk.root(), |disk| {
            new.write(disk)?;
            credentials.save(disk)?;
            identity.save(disk)?;
            if let Some(cluster) = identity.cluster.filter(|_| !members.is_empty()) {
                keep_members(disk, cluster, &members)?;
            }
            Ok(())
        })
    }
}

impl MemberData {
    fn read(disk: &RealDisk) -> Result<Self, Failure> {
        let log = recover::read(disk)?.recovered;
        let read = |meta| Snapshot::open(disk, meta)?.image().map(Bytes::from);
        let image = log.snapshot.as_ref().map(read).transpose()?;
        Ok(Self { log, image })
    }

    /// Returns the data in the current formats, and the members at the commit index or at any later entry.
    fn convert(&self, keys: &Keys) -> Result<(Self, Vec<Member>), Box<dyn Error>> {
        let limits = HistoryLimits::default();
        let image = self
            .image
            .as_ref()
            .map(|old| formats::convert_image(old, keys));
        let image = image
            .transpose()
            .map_err(|error| format!("snapshot: {error}"))?;
        let mut store = match &image {
            Some(image) => image::decode(image, limits)?,
            None => Store::new(limits),
        };
        let mut log = self.log.clone();
        let mut members = BTreeMap::<MemberId, Member>::new();
        let mut note = |store: &Store| {
            members.extend(store.members().map(|member| (member.id, member.clone())))
        };
        for entry in &mut log.entries {
            if entry.kind == EntryKind::Membership && entry.index > log.hard_state.commit {
                note(&store);
            }
            entry.data = formats::convert_entry(entry, keys, &mut store)
                .map_err(|error| format!("log entry {}: {error}", entry.index))?;
        }
        note(&store);
        Ok((Self { log, image }, members.into_values().collect()))
    }

    fn write(self, disk: &RealDisk) -> Result<(), Failure> {
        let options = LogOptions::new(random_number()?);
        Wal::create(disk, options)?;
        let (mut wal, _) = Wal::open(disk.clone(), options)?;
        if let Some(meta) = &self.log.snapshot {
            write_snapshot(disk, meta, self.image.into_iter())?;
        }
        let batch = Batch {
            hard_state: Some(self.log.hard_state),
            reset: self.log.snapshot,
            entries: self.log.entries,
            ..Batch::default()
        };
        Ok(wal.write(&batch, true)?)
    }
}
