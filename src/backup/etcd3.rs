//! A snapshot of etcd 3 as a backup.

use std::io::{self, Read, Seek, SeekFrom};

use super::Backup;
use crate::cluster::Settings;
use crate::consensus::wall_clock;
use crate::etcd3::{Database, Error, Origin};
use crate::store::mvcc::KeyValue;
use crate::store::{ClusterTime, Command, HistoryLimits, Stamped, Store};
use crate::wal::SnapshotMeta;

impl Backup {
    /// Reads a snapshot of etcd. It records no time, so it counts as made now, and each lease has its full TTL.
    ///
    /// # Errors
    ///
    /// [`Error`].
    pub(crate) fn read_etcd(mut input: impl Read + Seek) -> Result<Self, Error> {
        let database = Database::read_snapshot(&mut input)?;
        let mut store = Store::new(HistoryLimits::default()).at_latest_version();
        let versions = database.keys.into_iter().map(|version| KeyValue {
            key: version.key,
            value: version.value,
            create_revision: version.create_revision,
            mod_revision: version.mod_revision,
            version: version.version,
            lease: version.lease,
        });
        let loaded = store.load_keyspace(database.revision, database.leases, versions);
        loaded.map_err(io::Error::other)?;
        let settings = Command::PutSettings(Settings::default().to_string().into());
        for command in [Command::SetWallClock { zero: wall_clock() }, settings] {
            let stamped = Stamped {
                stamp: ClusterTime::ZERO,
                id: None,
                command,
            };
            let applied = store.apply(&stamped, &mut Vec::new());
            applied.map_err(|error| io::Error::other(error.to_string()))?;
        }
        Ok(Self {
            meta: SnapshotMeta::default(),
            store,
            bytes: input.seek(SeekFrom::End(0))?,
            origin: Some(database.origin),
        })
    }

    /// Returns the metadata of an etcd snapshot; none for a backup of oxetcd.
    pub(crate) fn origin(&self) -> Option<&Origin> {
        self.origin.as_ref()
    }
}
