//! The data directory of a member of etcd 3.4 to 3.7, as etcd would have it after committing its whole log.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use tracing::warn;

use oxetcd_base::util::file_lock::FileLock;
use oxetcd_store::encoding::hash;
use oxetcd_store::{ClusterTime, HistoryLimits, LoadedNode, Store, WallTime};

use super::files::{Unreadable, list_files, open_log, read_newest_snapshot, unreadable};
use super::message::V3Request;
use super::replay::{DisputedTxn, Replay, Undecodable, sets_password};
use super::tree::Tree;
use super::v2::{Admissions, CLIENT_KEYS, Member, describe_clash, is_v3_request};
use crate::upstream::etcd3::log::{Log, Position};
use crate::upstream::etcd3::{self, CORRUPT, Database, Origin, VERSION_MAX, parse_version};

/// The database, below the data directory.
const DATABASE: &str = "member/snap/db";

/// The limit of the old v3 versions that are carried over.
const HISTORY_BYTES_MAX: u64 = 64 << 20;

/// The attempts to read beside a running etcd while it compacts, and after an error, which a concurrent write can cause.
const BUSY_ATTEMPTS: usize = 200;
const FAILED_ATTEMPTS: usize = 5;

/// The delay between these attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The files of a member.
pub(crate) struct Directory {
    path: PathBuf,
    log_folder: PathBuf,
    segments: Vec<PathBuf>,
    database: Option<FileLock>,
    /// Whether etcd may be writing. Otherwise `database` has a shared lock, so that no etcd can open it.
    is_live: bool,
}

/// The state of a member.
pub(crate) struct Content {
    pub(crate) summary: Summary,
    /// The keys whose lease does not exist.
    pub(crate) orphans: Vec<Vec<u8>>,
    /// The reasons why it cannot be taken over, each with its remedy. Only [`Directory::read_live`] returns any.
    pub(crate) obstacles: Vec<String>,
    quota: Option<u64>,
    /// Without the v2 keys, whose deadlines depend on the time of the takeover.
    store: Store,
    tree: Tree,
}

/// The facts by which the members of a cluster compare their data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
    /// No attempt of [`Directory::read_live`] has found the database at rest.
    #[error(
        "etcd kept rewriting its database while it was read; try again when its compaction has ended"
    )]
    Busy,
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
        Self::open_files(path, log_folder, false)
    }

    /// Reads the files of an etcd that may be running, without a lock and without the history. The members and the v2 keys can be
    /// a moment older than the rest. Returns none as [`Self::open`] does.
    ///
    /// # Errors
    ///
    /// [`Error`], except [`Error::InUse`].
    pub(crate) fn read_live(
        path: &Path,
        log_folder: &Path,
        limits: HistoryLimits,
        learners_max: u64,
    ) -> Result<Option<Content>, Error> {
        let read = || {
            let directory = Self::open_files(path, log_folder, true)?;
            (directory.map(|directory| directory.read_content(limits, Some(0), learners_max)))
                .transpose()
        };
        for _ in 1..FAILED_ATTEMPTS {
            let result = read();
            if !matches!(result, Err(Error::Unreadable(_) | Error::Damaged(_))) {
                return result;
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
        read()
    }

    fn open_files(path: &Path, log_folder: &Path, is_live: bool) -> Result<Option<Self>, Error> {
        let file = path.join(DATABASE);
        let failed = |error| Error::Unreadable(unreadable(&file)(error));
        let database = match File::open(&file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
            opened => Some(opened.map_err(failed)?),
        };
        let to_lock = database.as_ref().filter(|_| !is_live);
        match to_lock.map(File::try_lock_shared) {
            Some(Err(TryLockError::WouldBlock)) => return Err(Error::InUse),
            Some(Err(TryLockError::Error(error))) => return Err(failed(error)),
            Some(Ok(())) | None => {}
        }
        let database = database.map(FileLock::new);

        let segments = list_files(log_folder, "wal")?;
        if segments.is_empty() {
            let snapshots = list_files(&path.join("member/snap"), "snap");
            let is_unused = snapshots.is_ok_and(|snapshots| snapshots.is_empty())
                && database.is_none_or(|lock| matches!(etcd3::has_keys(lock.file()), Ok(false)));
            return (is_unused.then_some(None)).ok_or(Error::NoLog(log_folder.to_owned()));
        }
        Ok(Some(Self {
            path: path.to_owned(),
            log_folder: log_folder.to_owned(),
            segments,
            database,
            is_live,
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

    /// Reads the database, and applies the entries after it, uncommitted ones included. The `quota` in bytes limits the history.
    ///
    /// # Errors
    ///
    /// [`Error::Unreadable`], [`Error::Damaged`] and [`Error::Unsupported`].
    pub(crate) fn read(
        &self,
        limits: HistoryLimits,
        quota: Option<u64>,
        learners_max: u64,
    ) -> Result<Content, Error> {
        let content = self.read_content(limits, quota, learners_max)?;
        refuse_any(&content.obstacles)?;
        Ok(content)
    }

    fn read_content(
        &self,
        limits: HistoryLimits,
        quota: Option<u64>,
        learners_max: u64,
    ) -> Result<Content, Error> {
        let history_bytes = limit_history(quota, 0);
        let mut log = self.read_log()?;
        let is_recorded = |at: Position| log.snapshots.contains(&at) && at.index <= log.committed;
        let mut notes = Vec::new();
        let snapshot =
            read_newest_snapshot(&self.path.join("member/snap"), is_recorded, &mut notes);
        let (start, mut tree) = snapshot?.unwrap_or_default();
        let mut database = self.read_database(start, history_bytes)?;
        let (applied, entries) = (database.applied, log.positions_after(start));
        let last = entries.last().copied().unwrap_or(start);
        let damaged =
            |what: String| Error::Damaged(format!("{}: {what}", self.log_folder.display()));
        let count = entries.len() as u64;
        // A running etcd has gone on since its log was read.
        let needed = log.committed.max(if self.is_live { 0 } else { applied });
        if last.index - start.index != count || last.index < needed {
            let needed = needed.max(last.index);
            let lack = format!("the log lacks entries between {} and {needed}", start.index);
            notes.push(lack);
            return Err(damaged(notes.join("; ")));
        }
        let is_v3_only = database.origin.version.as_deref().and_then(parse_version) >= Some((3, 6));
        let admissions = Admissions {
            applied,
            member_ids: std::mem::take(&mut database.member_ids),
            is_authoritative: is_v3_only,
            learners_max: Some(learners_max),
        };
        let mut replay =
            Replay::new(database, limits).map_err(|error| damaged(error.to_string()))?;
        let (mut password_term, mut v2_entries, mut disputed) = (0, Vec::new(), Vec::new());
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
                let applied = request.and_then(|request| replay.apply(request, history_bytes));
                disputed
                    .extend(applied.map_err(|error| damaged(format!("entry {index}: {error}")))?);
            }
        }
        let clashes = tree.apply_entries(&v2_entries, &admissions);
        drop(v2_entries);
        if is_v3_only {
            // A snapshot from before the upgrade can have v2 keys and users, which etcd has given up.
            tree.nodes.retain(|key, _| key.starts_with("/0"));
        }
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
        let mut obstacles = list_obstacles(&tree, &origin, summary.member);
        obstacles.extend(self.check_disputed(&disputed, &tree));
        for key in clashes {
            obstacles.push(format!(
                "{}; in etcd, remove one of them",
                describe_clash(&key)
            ));
        }
        let mut content = Content {
            summary,
            orphans: origin.orphans,
            obstacles,
            quota,
            store,
            tree,
        };
        let (_, refused) = content.add_v2_keys(WallTime::default());
        content.obstacles.extend(refused);
        Ok(content)
    }

    /// Returns the obstacle that such transactions are from etcd 3.6 on. Earlier data has always been taken over, and gets warnings.
    fn check_disputed(&self, disputed: &[DisputedTxn], tree: &Tree) -> Option<String> {
        // A running etcd saves the results when it stops.
        let first = disputed.first().filter(|_| !self.is_in_use())?;
        if tree.version() >= Some((3, 6)) {
            return Some(format!(
                "{first}; start etcd, wait until it serves, and stop it cleanly. If the other members already serve as oxetcd, \
                 move the folder 'member' away instead, and join them with initial-cluster-state=existing"
            ));
        }
        for txn in disputed {
            let outcome = if txn.is_applied {
                "applied"
            } else {
                "left out"
            };
            warn!("{txn}; it is {outcome}, so check these keys");
        }
        None
    }

    /// Returns whether an etcd has the database open. One that is starting waits for the lock, which is released at once.
    fn is_in_use(&self) -> bool {
        File::open(self.path.join(DATABASE))
            .map(FileLock::new)
            .is_ok_and(|probe| {
                matches!(
                    probe.file().try_lock_shared(),
                    Err(TryLockError::WouldBlock)
                )
            })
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
    fn read_database(&self, start: Position, history_bytes: u64) -> Result<Database, Error> {
        let path = self.path.join(DATABASE);
        let Some(file) = self.database.as_ref().map(FileLock::file) else {
            return Err(Error::Unsupported(format!(
                "{} is missing. If this is the data of etcd 2, 'etcdctl export --data-dir' reads its keys, for 'etcdctl \
                 import' into a new data directory",
                path.display()
            )));
        };
        let database = self.read_file(&path, file, history_bytes)?;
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
        self.read_file(&received, &file, history_bytes)
    }

    fn read_file(&self, path: &Path, file: &File, history_bytes: u64) -> Result<Database, Error> {
        let failed = |error| explain_database(path, error);
        if !self.is_live {
            return Database::read_with_history(file, history_bytes).map_err(failed);
        }
        for _ in 0..BUSY_ATTEMPTS {
            if let Some(database) = Database::read_live(file).map_err(failed)? {
                return Ok(database);
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
        Err(Error::Busy)
    }
}

impl Content {
    /// Returns the v3 keys, the leases, the users and the roles.
    pub(crate) fn store(&self) -> &Store {
        &self.store
    }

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
        let (mut store, refused) = self.add_v2_keys(now);
        refuse_any(&refused)?;
        let used = store.size().bytes - store.keyspace().past_bytes();
        store.limit_v3_history(limit_history(self.quota, used as u64));
        Ok(store)
    }

    /// Returns the store with the v2 keys, and an obstacle for each that is not valid here.
    fn add_v2_keys(&self, now: WallTime) -> (Store, Vec<String>) {
        let to_deadline = |expires: Timestamp| {
            let expires = u64::try_from(expires.as_nanosecond()).unwrap_or(u64::MAX);
            ClusterTime::from_nanos(expires.saturating_sub(now.as_nanos()))
        };
        let (mut store, mut obstacles) = (self.store.clone(), Vec::new());
        store.continue_at_index(self.tree.index);
        for key in self.tree.below(CLIENT_KEYS) {
            let (node, key) = (&self.tree.nodes[key], &key[CLIENT_KEYS.len()..]);
            let refused = |error: &dyn std::fmt::Display| {
                format!("the v2 key {key:?} cannot be stored: {error}; in etcd, remove it")
            };
            let node = LoadedNode {
                value: node.value.as_deref(),
                created: node.created,
                modified: node.modified,
                deadline: node.expires.map(to_deadline),
            };
            let path = oxetcd_store::Path::parse(key).map_err(|error| refused(&error));
            let loaded = path.and_then(|path| {
                store
                    .load_node(path, &node)
                    .map_err(|error| refused(&error))
            });
            obstacles.extend(loaded.err());
        }
        (store, obstacles)
    }
}

/// Returns the bytes of old versions that are carried over beside `used` bytes of current data. The leader compacts when they take
/// half of the free quota, so a quarter leaves clients time to resume.
fn limit_history(quota: Option<u64>, used: u64) -> u64 {
    (quota.unwrap_or(u64::MAX).saturating_sub(used) / 4).min(HISTORY_BYTES_MAX)
}

/// Fails with the first obstacles, if there are any. A dry run lists all.
fn refuse_any(obstacles: &[String]) -> Result<(), Error> {
    const SHOWN: usize = 10;
    match &obstacles[..obstacles.len().min(SHOWN)] {
        [] => Ok(()),
        shown => Err(Error::Unsupported(shown.join(". Also, "))),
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

/// Lists the reasons, each with a remedy, why the takeover would change the protection of the data, or etcd itself would not serve it.
fn list_obstacles(tree: &Tree, origin: &Origin, member: u64) -> Vec<String> {
    let mut obstacles = Vec::new();
    let version = tree.version_text().unwrap_or_default();
    if tree.version() > Some(VERSION_MAX) {
        obstacles.push(etcd3::Error::TooNew(version.to_owned()).to_string());
    } else if tree.version().is_some_and(|version| version < (3, 4)) {
        obstacles.push(format!(
            "the cluster version is {version:?}, and only 3.4 to 3.7 are taken over; run one of these on every member of etcd, \
             or save a snapshot with etcd's own etcdctl, and restore it with 'etcdutl snapshot restore'"
        ));
    }
    if tree.is_removed(member) {
        obstacles.push(String::from(
            "this member was removed from its cluster; to start without its data, move the folder 'member' away",
        ));
    }
    for id in origin.list_alarmed(CORRUPT) {
        obstacles.push(format!(
            "etcd has the alarm CORRUPT for its member {id:x}; in etcd, replace that member, and run 'etcdctl alarm disarm'"
        ));
    }
    if tree.has_authentication() {
        obstacles.push(String::from(
            "the v2 API has authentication of its own, which is not taken over; in etcd, run 'ETCDCTL_API=2 etcdctl auth \
             disable', and create its users after the switch",
        ));
    }
    if origin.access.is_enabled && tree.below(CLIENT_KEYS).next().is_some() {
        obstacles.push(String::from(
            "there are v2 keys, which everyone may use, beside v3 authentication, which would close them; in etcd, remove \
             the v2 keys or run 'etcdctl auth disable'",
        ));
    }
    obstacles
}

fn explain_database(path: &Path, error: etcd3::Error) -> Error {
    let text = format!("{}: {error}", path.display());
    match error {
        etcd3::Error::Unreadable(error) => unreadable(path)(error).into(),
        etcd3::Error::Unsupported(_) | etcd3::Error::TooNew(_) => Error::Unsupported(text),
        etcd3::Error::NoChecksum | etcd3::Error::WrongChecksum | etcd3::Error::Damaged { .. } => {
            Error::Damaged(text)
        }
    }
}
