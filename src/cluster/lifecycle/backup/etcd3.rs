//! A snapshot of etcd 3 as a backup.

use std::io::{self, Read, Seek, SeekFrom};
use std::marker::PhantomData;

use oxetcd_base::cluster::Settings;
use oxetcd_replication::consensus::wall_clock;
use oxetcd_replication::wal::SnapshotMeta;
use oxetcd_store::{ClusterTime, Command, HistoryLimits, Stamped};

use super::Backup;
use crate::upstream::etcd_data::Replay;
use crate::upstream::etcd3::{Database, Error};

impl Backup {
    /// Reads a snapshot of etcd. It records no time, so it counts as made now, and each lease has its full TTL.
    ///
    /// # Errors
    ///
    /// [`Error`].
    pub fn read_etcd(mut input: impl Read + Seek) -> Result<Self, Error> {
        Self::from_database(Database::read_snapshot(&mut input)?, input)
    }

    /// Does the same, and also takes a copy of `member/snap/db`, which has no checksum.
    ///
    /// # Errors
    ///
    /// [`Error`].
    pub fn read_etcd_copy(mut input: impl Read + Seek) -> Result<Self, Error> {
        match Self::read_etcd(&mut input) {
            Err(Error::NoChecksum) => Self::from_database(Database::read(&mut input)?, input),
            read => read,
        }
    }

    fn from_database(database: Database, mut input: impl Seek) -> Result<Self, Error> {
        let loaded = Replay::new(database, HistoryLimits::default());
        let (mut store, origin) = loaded.map_err(io::Error::other)?.finish();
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
            origin: Some(origin),
            keys: PhantomData,
        })
    }
}
