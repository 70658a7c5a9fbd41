//! The data directory of a stopped member of etcd 3.4 or 3.5, as etcd would have it after committing its whole log.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use prost::Message as _;
use serde::{Deserialize, Serialize};

use super::files::{Unreadable, list_files, open_log, read_newest_snapshot, unreadable};
use super::message::V3Request;
use super::replay::{Replay, Undecodable, sets_password};
use super::tree::Tree;
use super::v2::{CLIENT_KEYS, Member, describe_clash, is_v3_request};
use crate::store::encoding::hash;
use crate::store::{self, ClusterTime, HistoryLimits, LoadedNode, Store, WallTime};
use crate::upstream::etcd3::log::{Log, Position};
use crate::upstream::etcd3::{self, CORRUPT, Database, Origin};

/// The database, below the data directory.
const DATABASE: &str = "member/snap/db";

/// The files of a member. No etcd can open them while this exists.
pub(crate) struct Directory {
    path: PathBuf,
    log_folder: PathBuf,
    segments: Vec<PathBuf>,
    /// With a shared lock.
    database: Option<File>,
}

/// The state of a member.
pub(crate) struct Content {
    pub(crate) summary: Summary,
    /// The keys whose lease does not exist.
    pub(crate) orphans: Vec<Vec<u8>>,
    /// Without the v2 keys, whose deadlines depend on the time of the takeover.
    store: Store,
    tree: Tree,
}

/// The facts by which the members of a cluster compare their data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Summary {
    /// etcd's ids.
    pub(crate) cluster: u64,
    pub(crate) member: u64,
    /// The last entry, and the last one that is known to be committed.
    pub(crate) last: Position,
    pub(crate) committed: Position,
    pub(crate) writes: Writes,
    /// The term of the last entry since the snapshot that sets a password, which `writes` only counts; 0 for none.
    pub(crate) password_term: u64,
    pub(crate) members: Vec<Member>,
}

/// A fingerprint that changes with each write of a key, a user, a role or a member, and not with an election.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Writes {
    pub(crate) revision: i64,
    pub(crate) access_revision: u64,
    /// The hashes of the content: once etcd has discarded an uncommitted write, the next one gets the same revision.
    pub(crate) v3_hash: u64,
    pub(crate) v2_hash: u64,
    pub(crate) members_hash: u64,
}

/// The reason why the data of etcd cannot be taken over.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// An etcd has the database open.
    #[error("an etcd still runs on these files; stop it, and start again")]
    InUse,
    #[error("{0}; the user of oxetcd must be able to read etcd's files")]
    Unreadable(#[from] Unreadable),
    /// There is a database with keys, but no log.
    #[error("there is no log in {}; if etcd kept it elsewhere, set wal-dir", .0.display())]
    NoLog(PathBuf),
    /// The text names the file and the defect.
    #[error(
        "{0}. If etcd still starts on these files, let it repair them. Otherwise move the folder 'member' away, and join the \
         other members with initial-cluster-state=existing once they have switched, or restore a snapshot of etcd with \
         'etcdctl snapshot restore'"
    )]
    Damaged(String),
    /// The text has the reason and the remedy.
    #[error("{0}")]
    Unsupported(String),
}

impl Summary {
    /// Returns whether its data equals that of a log that ends at `last` with these `writes`. Within a term, one log continues the
    /// other, so equal counts mean equal passwords.
    pub(crate) fn has_same_writes(&self, last: Position, writes: Writes) -> bool {
        self.writes == writes && self.password_term <= last.term
    }
}

impl Directory {
    /// Locks the files of etcd. Returns none if etcd has never stored anything there, or they were removed.
    ///
    /// # Errors
    ///
    /// [`Error::InUse`], [`Error::Unreadable`] and [`Error::NoLog`].
    pub(crate) fn open(path: &Path, log_folder: &Path) -> Result<Option<Self>, Error> {
        let file = path.join(DATABASE);
        let failed = |error| Error::Unreadable(unreadable(&file)(error));
        let database = match File::open(&file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
            opened => Some(opened.map_err(failed)?),
        };
        match database.as_ref().map(File::try_lock_shared) {
            Some(Err(TryLockError::WouldBlock)) => return Err(Error::InUse),
            Some(Err(TryLockError::Error(error))) => return Err(failed(error)),
            Some(Ok(())) | None => {}
        }
        let segments = list_files(log_folder, "wal")?;
        if segments.is_empty() {
            let snapshots = list_files(&path.join("member/snap"), "snap");
            let is_unused = snapshots.is_ok_and(|snapshots| snapshots.is_empty())
                && database.is_none_or(|file| matches!(etcd3::has_keys(file), Ok(false)));
            return (is_unused.then_some(None)).ok_or(Error::NoLog(log_folder.to_owned()));
        }
        Ok(Some(Self {
            path: path.to_owned(),
            log_folder: log_folder.to_owned(),
            segments,
            database,
        }))
    }

    /// Returns the data directory.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns a checksum that changes whenever etcd adds to its log. Only the last segment is read.
    ///
    /// # Errors
    ///
    /// [`Error::Unreadable`].
    pub(crate) fn checksum(&self) -> Result<u32, Error> {
        let last = &self.segments[self.segments.len() - 1..];
        let log = open_log(&self.log_folder, last)?;
        Ok(log.crc)
    }

    /// Reads the database, and applies the entries after it, uncommitted ones included.
    ///
    /// # Errors
    ///
    /// [`Error::Unreadable`], [`Error::Damaged`] and [`Error::Unsupported`].
    pub(crate) fn read(&self, limits: HistoryLimits) -> Result<Content, Error> {
        let mut log = self.read_log()?;
        let is_recorded = |at: Position| log.snapshots.contains(&at) && at.index <= log.committed;
        let mut notes = Vec::new();
        let snapshot =
            read_newest_snapshot(&self.path.join("member/snap"), is_recorded, &mut notes);
        let (start, mut tree) = snapshot?.unwrap_or_default();
        let database = self.read_database(start)?;
        let (applied, entries) = (database.applied, log.positions_after(start));
        let last = entries.last().copied().unwrap_or(start);
        let damaged =
            |what: String| Error::Damaged(format!("{}: {what}", self.log_folder.display()));
        let count = entries.len() as u64;
        if last.index - start.index != count || last.index < applied.max(log.committed) {
            let needed = applied.max(log.committed).max(last.index);
            let lack = format!("the log lacks entries between {} and {needed}", start.index);
            notes.push(lack);
            return Err(damaged(notes.join("; ")));
        }
        let mut replay =
            Replay::new(database, limits).map_err(|error| damaged(error.to_string()))?;
        let (mut password_term, mut v2_entries) = (0, Vec::new());
        for &Position { term, index } in &entries {
            let entry = log
                .read_entry(index)
                .map_err(unreadable(&self.log_folder))?;
            if !is_v3_request(&entry) {
                v2_entries.push(entry);
                continue;
            }
            let request = V3Request::decode(entry.data).map_err(Undecodable::from);
            if request.as_ref().is_ok_and(sets_password) {
                password_term = term;
            }
            if index > applied {
                let applied = request.and_then(|request| replay.apply(request));
                applied.map_err(|error| damaged(format!("entry {index}: {error}")))?;
            }
        }
        if let Some(key) = tree.apply_entries(&v2_entries).first() {
            let clash = describe_clash(key);
            return Err(Error::Unsupported(format!(
                "{clash}; {GO_BACK}, and remove one of them"
            )));
        }
        drop(v2_entries);
        let members = tree.members();
        let (store, origin) = replay.finish();
        let committed = entries.iter().rfind(|entry| entry.index <= log.committed);
        let summary = Summary {
            cluster: log.identity.cluster,
            member: log.identity.member,
            last,
            committed: committed.copied().unwrap_or(start),
            writes: Writes {
                revision: store.keyspace().revision(),
                access_revision: origin.access.revision,
                v3_hash: store.hash_loaded(),
                v2_hash: hash_v2_keys(&tree),
                members_hash: hash_members(&members),
            },
            password_term,
            members,
        };
        if let Some(obstacle) = find_obstacle(&tree, &origin, summary.member) {
            return Err(Error::Unsupported(obstacle));
        }
        let content = Content {
            summary,
            orphans: origin.orphans,
            store,
            tree,
        };
        content.to_store(WallTime::default())?;
        Ok(content)
    }

    fn read_log(&self) -> Result<Log<File>, Error> {
        let log = open_log(&self.log_folder, &self.segments)?;
        match log.flaw.filter(|flaw| !flaw.is_torn) {
            Some(flaw) => Err(Error::Damaged(format!(
                "{}: the record at byte {} is damaged",
                self.segments[flaw.segment].display(),
                flaw.offset
            ))),
            None if log.identity.member == 0 => Err(Error::Damaged(format!(
                "{}: the log names no member",
                self.log_folder.display()
            ))),
            None => Ok(log),
        }
    }

    /// Reads the database that includes the snapshot at `start`.
    fn read_database(&self, start: Position) -> Result<Database, Error> {
        let path = self.path.join(DATABASE);
        let Some(file) = &self.database else {
            return Err(Error::Unsupported(format!(
                "{} is missing. If this is the data of etcd 2, 'etcdctl export --data-dir' reads its keys, for 'etcdctl \
                 import' into a new data directory",
                path.display()
            )));
        };
        let database = read_database(&path, file)?;
        if database.applied >= start.index {
            return Ok(database);
        }
        drop(database);
        // etcd stopped before it put the database from its leader in place.
        let received = path.with_file_name(format!("{:016x}.snap.db", start.index));
        let file = File::open(&received).map_err(|_| {
            let path = path.display();
            Error::Damaged(format!(
                "{path} is older than the snapshot at entry {}",
                start.index
            ))
        })?;
        read_database(&received, &file)
    }
}

impl Content {
    /// Returns whether no client has left a key, a user or a role.
    pub(crate) fn is_unused(&self) -> bool {
        let access = self.store.access();
        self.store.client_keys() == 0
            && self.tree.below(CLIENT_KEYS).next().is_none()
            && access.users.is_empty()
            && access.roles.is_empty()
    }

    /// Returns the first store of a cluster that is founded at `now`, without members and settings.
    ///
    /// # Errors
    ///
    /// [`Error::Unsupported`]: a v2 key is not valid here.
    pub(crate) fn to_store(&self, now: WallTime) -> Result<Store, Error> {
        let to_deadline = |expires: Timestamp| {
            let expires = u64::try_from(expires.as_nanosecond()).unwrap_or(u64::MAX);
            ClusterTime::from_nanos(expires.saturating_sub(now.as_nanos()))
        };
        let mut store = self.store.clone();
        store.continue_at_index(self.tree.index);
        for key in self.tree.below(CLIENT_KEYS) {
            let (node, key) = (&self.tree.nodes[key], &key[CLIENT_KEYS.len()..]);
            let refused = |error: &dyn std::fmt::Display| {
                Error::Unsupported(format!(
                    "the v2 key {key:?} cannot be stored: {error}; {GO_BACK}, and remove it"
                ))
            };
            let node = LoadedNode {
                value: node.value.as_deref(),
                created: node.created,
                modified: node.modified,
                deadline: node.expires.map(to_deadline),
            };
            let path = store::Path::parse(key).map_err(|error| refused(&error))?;
            store
                .load_node(path, &node)
                .map_err(|error| refused(&error))?;
        }
        Ok(store)
    }
}

fn hash_v2_keys(tree: &Tree) -> u64 {
    let hashes = tree.below(CLIENT_KEYS).map(|key| {
        let node = &tree.nodes[key];
        hash::numbers([
            hash::bytes(key.as_bytes()),
            node.value
                .as_ref()
                .map_or(0, |value| hash::bytes(value.as_bytes())),
            node.modified,
            node.expires
                .map_or(0, |time| time.as_second().cast_unsigned()),
        ])
    });
    hashes.fold(0, u64::wrapping_add)
}

/// Hashes the members without their names, which they publish at each start.
fn hash_members(members: &[Member]) -> u64 {
    let hashes = members.iter().map(|member| {
        let urls = hash::bytes(member.peer_urls.join(",").as_bytes());
        hash::numbers([member.id, urls, u64::from(member.is_learner)])
    });
    hashes.fold(0, u64::wrapping_add)
}

/// The first step of a remedy that needs etcd.
const GO_BACK: &str = "install etcd again";

/// Returns the reason and a remedy if the takeover would change the protection of the data, or etcd itself would not serve it.
fn find_obstacle(tree: &Tree, origin: &Origin, member: u64) -> Option<String> {
    let has_v2_keys = tree.below(CLIENT_KEYS).next().is_some();
    if tree
        .version()
        .is_some_and(|version| !((3, 4)..=(3, 5)).contains(&version))
    {
        let version = tree.version_text().unwrap_or_default();
        Some(format!(
            "the cluster version is {version:?}, and only 3.4 and 3.5 are taken over; {GO_BACK} and bring it to one of these, \
             or move its keys with 'etcdctl export' and 'etcdctl import'"
        ))
    } else if tree.is_removed(member) {
        Some(String::from(
            "this member was removed from its cluster; to start without its data, move the folder 'member' away",
        ))
    } else if let Some(id) = origin.list_alarmed(CORRUPT).next() {
        Some(format!(
            "etcd has the alarm CORRUPT for its member {id:x}; {GO_BACK}, replace that member, and run 'etcdctl alarm disarm'"
        ))
    } else if tree.has_authentication() {
        Some(format!(
            "the v2 API has authentication of its own, which is not taken over; {GO_BACK}, run 'ETCDCTL_API=2 etcdctl auth \
             disable', and create its users after the switch"
        ))
    } else if has_v2_keys && origin.access.is_enabled {
        Some(format!(
            "there are v2 keys, which everyone may use, beside v3 authentication, which would close them; {GO_BACK}, and remove \
             the v2 keys or run 'etcdctl auth disable'"
        ))
    } else {
        None
    }
}

fn read_database(path: &Path, file: &File) -> Result<Database, Error> {
    Database::read(file).map_err(|error| {
        let text = format!("{}: {error}", path.display());
        match error {
            etcd3::Error::Unreadable(error) => unreadable(path)(error).into(),
            etcd3::Error::Unsupported(_) => Error::Unsupported(text),
            etcd3::Error::NoChecksum
            | etcd3::Error::WrongChecksum
            | etcd3::Error::Damaged { .. } => Error::Damaged(text),
        }
    })
}
