//! Backups: the file that `etcdctl snapshot save` writes, and what is made of it.

mod etcd3;
pub mod expiry;
mod file;
mod v3;

use std::io::{self, Cursor};
use std::marker::PhantomData;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use oxetcd_base::access::hosts::Hosts;
use oxetcd_base::api::Api;
use oxetcd_base::cluster::{ClusterId, MemberSpec};
use oxetcd_base::util::lossy::lossy;
use oxetcd_client::Node;
use oxetcd_replication::wal::{InvalidSnapshot, SNAPSHOT_VERSION, SnapshotMeta};
use oxetcd_store::image::{ImageError, Outline};
use oxetcd_store::{Listing, Path as Key, Store};
use oxetcd_system::config::Defaults;
use oxetcd_system::config::layout::OWN_FOLDER;
use oxetcd_system::host::Failure;

use crate::bootstrap::{self, RestoreInputs};
use crate::upstream::etcd3::Origin;
pub use file::{Input, open, read_member_ids};
pub use v3::V3Summary;

/// The peer URL of a member that runs with our defaults.
const OWN_PEER_URL: &str = "http://127.0.0.1:7001";

/// The peer URL of a member that runs with the defaults of etcd 3.
const ETCD3_PEER_URL: &str = "http://localhost:2380";

/// A backup that was read and checked as a whole. `Keys` says whether its v3 keys can be read.
pub struct Backup<Keys = Readable> {
    meta: SnapshotMeta,
    store: Store,
    bytes: u64,
    /// The metadata of an etcd snapshot: version, users, roles and alarms; none for a backup of oxetcd.
    origin: Option<Origin>,
    keys: PhantomData<Keys>,
}

/// Marks a [`Backup`] whose v3 keys can be read.
pub enum Readable {}

/// Marks a [`Backup`] whose v3 keys can only be counted and restored, because they may have no index.
pub enum RestoreOnly {}

/// A summary of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The index of the store.
    pub index: u64,
    /// The index of the last entry of the log that it contains.
    pub raft_index: u64,
    /// The term in which it was made.
    pub raft_term: u64,
    /// The number of keys and directories in both keyspaces, without those of the cluster itself.
    pub keys: usize,
    /// The names of the members.
    pub members: Vec<String>,
    /// The size of the file, in bytes.
    pub bytes: u64,
}

/// The summaries of a backup.
pub struct Description {
    pub summary: Summary,
    /// None if the v3 keyspace was never used.
    pub v3: Option<V3Summary>,
}

/// An error in reading a backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// It cannot be read.
    #[error("cannot read {0}: {1}")]
    Unreadable(PathBuf, io::Error),
    /// It is not a whole, undamaged snapshot file.
    #[error("{0}: {1}")]
    Invalid(PathBuf, InvalidSnapshot),
    /// Its image cannot be decoded.
    #[error("{0}: {1}")]
    Image(PathBuf, ImageError),
}

impl BackupError {
    /// Whether the file is one of another kind, not a damaged backup.
    pub fn is_other_kind(&self) -> bool {
        matches!(self, Self::Invalid(_, InvalidSnapshot::NotASnapshot))
    }

    /// Returns the format of a backup whose checksum is right, but which only a later release can decode.
    pub fn later_format(&self) -> Option<u32> {
        match *self {
            Self::Invalid(_, InvalidSnapshot::Newer(format)) => Some(format),
            Self::Image(_, ImageError::Version(format)) if format > SNAPSHOT_VERSION => {
                Some(format)
            }
            Self::Unreadable(..) | Self::Invalid(..) | Self::Image(..) => None,
        }
    }
}

impl Description {
    fn new(outline: Outline, meta: &SnapshotMeta, bytes: u64) -> Self {
        let v3 = V3Summary {
            revision: outline.revision,
            keys: outline.v3_keys,
            leases: outline.leases,
        };
        let summary = Summary {
            index: outline.index,
            raft_index: meta.index,
            raft_term: meta.term,
            keys: outline.client_keys,
            members: outline.members,
            bytes,
        };
        Self {
            summary,
            v3: v3.is_used().then_some(v3),
        }
    }
}

impl Backup {
    /// Read and check a file.
    ///
    /// # Errors
    ///
    /// [`BackupError`].
    pub fn read(path: &Path) -> Result<Self, BackupError> {
        Self::read_from(path, open(path)?)
    }

    /// Check the contents of the file at `path`.
    ///
    /// # Errors
    ///
    /// [`BackupError::Invalid`] and [`BackupError::Image`].
    pub fn decode(path: &Path, file: &[u8]) -> Result<Self, BackupError> {
        Self::read_from(path, Cursor::new(file))
    }
}

impl From<Backup> for Backup<RestoreOnly> {
    fn from(backup: Backup) -> Self {
        Self {
            meta: backup.meta,
            store: backup.store,
            bytes: backup.bytes,
            origin: backup.origin,
            keys: PhantomData,
        }
    }
}

impl<Keys> Backup<Keys> {
    /// Returns the metadata of an etcd snapshot; none for a backup of oxetcd.
    pub fn origin(&self) -> Option<&Origin> {
        self.origin.as_ref()
    }

    /// Returns its summary.
    pub fn summary(&self) -> Summary {
        Description::new(self.store.outline(), &self.meta, self.bytes).summary
    }

    /// Returns its enrolled hosts.
    pub fn hosts(&self) -> &Hosts {
        self.store.hosts()
    }

    /// Returns whether a hook with `rollout` is registered in it.
    pub fn has_rollouts(&self) -> bool {
        !self.store.records().list_rollouts().is_empty()
    }

    /// Its tree as a server would have shown it when the backup was made.
    pub fn tree(&self) -> Node {
        let root = self.store.get(&Key::root());
        let listing = root.map(|root| root.with_hidden(true).listing(true, self.store.clock()));
        listing.map(to_node).unwrap_or_default()
    }

    /// Returns the exact bytes of a value, which [`Backup::tree`] shows as text.
    pub fn value(&self, key: &str) -> Option<Bytes> {
        let found = self.store.get(&Key::parse(key).ok()?).ok()?;
        found
            .view(self.store.clock())
            .value
            .as_deref()
            .map(Bytes::copy_from_slice)
    }

    /// Returns whether it has users, or roles other than `guest` and `root`.
    pub fn has_access_rules(&self) -> bool {
        let rules = self.store.access();
        !rules.users.is_empty()
            || rules
                .roles
                .keys()
                .any(|role| !matches!(role.as_str(), "guest" | "root"))
    }

    /// Lists the keys and prefixes that are marked as secret, each without a trailing slash.
    pub fn list_secret_marks(&self, api: Api) -> Vec<String> {
        self.store.list_secret_marks(api)
    }

    /// Returns whether its cluster had access control on.
    pub fn is_protected(&self) -> bool {
        self.store.access().enabled
    }

    /// Lets hosts join a restored snapshot of etcd by `member add` alone, as they joined etcd.
    pub fn keep_etcd_membership(&mut self) {
        if self.origin.is_some() {
            self.store.mark_as_etcd3([]);
        }
    }

    /// When the backup was made, in nanoseconds since 1970.
    pub fn made_at(&self) -> u64 {
        let zero = self.store.wall_clock_zero().as_nanos();
        zero.saturating_add(self.store.clock().as_nanos())
    }

    /// Make a data directory of it, for the only member of a new cluster. Its addresses are those with which it is
    /// started.
    ///
    /// # Errors
    ///
    /// [`Failure`]: the directory is not empty, or cannot be written.
    pub fn restore(self, data_dir: &Path, name: &str) -> Result<ClusterId, Failure> {
        self.restore_among(data_dir, name, None)
    }

    /// Does the same, or with `joint` makes the directory of one of several members.
    pub fn restore_among(
        &self,
        data_dir: &Path,
        name: &str,
        joint: Option<&RestoreInputs>,
    ) -> Result<ClusterId, Failure> {
        let listed = joint.and_then(|joint| joint.members.get(name));
        let spec = MemberSpec {
            name: name.to_owned(),
            client_url: "http://127.0.0.1:4001".to_owned(),
            peer_url: listed.map_or(OWN_PEER_URL, String::as_str).to_owned(),
        };
        let is_of_etcd = self.origin.is_some();
        let cluster = bootstrap::restore_from(
            data_dir,
            spec,
            self.store.clone(),
            &self.meta,
            is_of_etcd,
            joint,
        )?;

        // Outside a directory of etcd, our defaults apply without a file.
        if let Some(defaults) = self.find_defaults()
            && (defaults == Defaults::Etcd3 || data_dir.ends_with(OWN_FOLDER))
        {
            let written = defaults.write(data_dir);
            written.map_err(|error| format!("cannot write to {}: {error}", data_dir.display()))?;
        }
        Ok(cluster)
    }

    /// Returns the defaults with which its members ran, if it shows them.
    fn find_defaults(&self) -> Option<Defaults> {
        let has_member_at = |url| self.store.members().any(|member| member.peer_url == url);
        if self.origin.is_some() {
            None
        } else if has_member_at(ETCD3_PEER_URL) {
            // Ask this first, because 0.7.0 gave a restore etcd's defaults without marking its store.
            Some(Defaults::Etcd3)
        } else if !self.store.is_etcd3() || has_member_at(OWN_PEER_URL) {
            Some(Defaults::Own)
        } else {
            None
        }
    }
}

fn to_node(listing: Listing) -> Node {
    let Listing { node, nodes } = listing;
    Node {
        key: node.path.text().to_owned(),
        value: node.value.as_deref().map(|value| lossy(value).into_owned()),
        dir: node.directory,
        ttl: node.deadline.map(|_| node.ttl),
        nodes: nodes.into_iter().map(to_node).collect(),
        ..Node::default()
    }
}
