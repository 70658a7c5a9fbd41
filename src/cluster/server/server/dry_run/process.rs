//! Finds running etcd processes in `/proc`, and reads their options, user and data directory.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use oxetcd_system::config::EtcdFiles;
use oxetcd_system::host::cgroups::ControlGroups;
use oxetcd_system::host::procfs::{list_processes, read_status};

/// The path of etcd's database file, relative to its data directory.
const DATABASE: &str = "member/snap/db";

/// A running etcd, recognized by its open database and WAL files.
pub(super) struct EtcdProcess {
    pub(super) id: u32,
    pub(super) command: Vec<String>,
    pub(super) variables: BTreeMap<String, String>,
    pub(super) directory: PathBuf,
    pub(super) cgroups: ControlGroups,
    pub(super) user: u32,
    /// The process's group ids, starting with the primary group.
    pub(super) groups: Vec<u32>,
    pub(super) files: EtcdFiles,
    /// The device and inode numbers of the open database file.
    database: (u64, u64),
}

impl EtcdProcess {
    /// Lists the running etcd processes that the current user may inspect.
    pub(super) fn list() -> Vec<Self> {
        list_processes()
            .filter_map(|id| Self::read(id).ok())
            .collect()
    }

    /// Reads the details of process `id` from `/proc`.
    ///
    /// # Errors
    ///
    /// The process does not exist, belongs to another user, or is not an etcd.
    pub(super) fn read(id: u32) -> io::Result<Self> {
        let folder = PathBuf::from(format!("/proc/{id}"));
        let open: Vec<(PathBuf, PathBuf)> = fs::read_dir(folder.join("fd"))?
            .flatten()
            .filter_map(|entry| Some((entry.path(), fs::read_link(entry.path()).ok()?)))
            .collect();

        let no_etcd = || io::Error::other("it has no database and log of etcd open");
        let database = open.iter().find(|(_, path)| path.ends_with(DATABASE));
        let (link, database) = database.ok_or_else(no_etcd)?;
        let segment = open
            .iter()
            .find(|(_, path)| path.extension().is_some_and(|extension| extension == "wal"));
        let wal_dir = segment.and_then(|(_, path)| path.parent());
        let files = EtcdFiles {
            data_dir: database.ancestors().nth(3).ok_or_else(no_etcd)?.to_owned(),
            wal_dir: wal_dir.ok_or_else(no_etcd)?.to_owned(),
        };

        let read = |name: &str| fs::read(folder.join(name)).map(String::from_utf8_lossy_owned);
        let status = read_status(id).ok_or_else(no_etcd)?;
        let command = read("cmdline")?;
        let variables = read("environ")?;

        Ok(Self {
            id,
            command: command.split_terminator('\0').map(String::from).collect(),
            variables: (variables
                .split('\0')
                .filter_map(|pair| pair.split_once('=')))
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect(),
            directory: fs::read_link(folder.join("cwd"))?,
            cgroups: ControlGroups::read(id),
            user: status.ruid,
            groups: [status.rgid].into_iter().chain(status.groups).collect(),
            files,
            database: identify(link)?,
        })
    }

    /// Returns whether the etcd process keeps its data in `directory`. Compares inodes, because a
    /// process in a container may see a different directory at the same path.
    pub(super) fn has_data_in(&self, directory: &Path) -> bool {
        identify(&directory.join(DATABASE)).is_ok_and(|found| found == self.database)
    }
}

fn identify(path: &Path) -> io::Result<(u64, u64)> {
    fs::metadata(path).map(|file| (file.dev(), file.ino()))
}
