//! The data directory of a member or standby.
//!
//! ```text
//! lock      locked while a daemon runs; contains its process id
//! member    the identity of the member, with a copy in member.copy
//! key       its key, with a copy in key.copy
//! reserve   zeros, whose space is used to replace these files on a full disk
//! members   the members of the cluster
//! standby   the same, while this host is a standby
//! successor the new identity of a member whose data is damaged
//! forced    -force or -force-new-cluster has acted here
//! etcd3-options  the variables of etcd 3 are read
//! defaults       after a restore: whether our defaults apply, or those of etcd 3
//! restored       restored without that file, and not started since
//! wal/      the log
//! snap/     the snapshots
//! aside-N/  a former member that was set aside, with its log and snapshots
//! before-version-N/  a copy of the member from before its migration to cluster version N
//! ```

pub(super) mod access;
pub(super) mod aside;
mod copy;
pub(super) mod foreign;
pub(super) mod lock;
pub mod notes;
pub(super) mod owner;
mod parts;
mod random;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use oxetcd_base::cluster::secret::Secret;
use oxetcd_base::cluster::{AdmissionChain, ClusterId, MemberId, PublicKey};
use oxetcd_base::util::file_lock::FileLock;
use oxetcd_system::host::private_directory;

use super::disk::Disk;
use super::disk::real_disk::RealDisk;
use super::disk::reserve::{self, RESERVE_FILE};
use super::error::StorageError;
use super::identity::credentials::{Credentials, KEY_FILE, KEY_FILE_COPY, KEY_FILE_NEXT};
use super::identity::successor::{SUCCESSOR_FILES, Successor};
use super::identity::{Founding, Identity, MEMBER_FILE, MEMBER_FILE_COPY, MEMBER_FILE_NEXT};
use super::log::segment;
use super::log::{LogOptions, Wal};
use super::snapshot;
use access::check_access;
pub use copy::{CopyError, has_migration_copy};
use lock::lock;
use notes::NOTE_FILES;
use owner::{current_user, owner_name};
pub(super) use random::draw_key;
pub use random::{draw_member, random_bytes, random_number};

/// The folder of an unfinished migration.
pub const MIGRATION_FOLDER: &str = "upgrade.partial";

/// The folder with the original data after a migration.
pub const ORIGINAL_FOLDER: &str = "before-upgrade";

/// The empty file by which the configuration permits the variables of etcd 3.
const ETCD3_MARKER: &str = "etcd3-options";

/// The empty file of a directory that was restored without [`ETCD3_MARKER`], until its first start.
const RESTORED_MARKER: &str = "restored";

/// The file in which a restore names the default options of the member.
const DEFAULTS_FILE: &str = "defaults";

/// The file that shows that a guard keeps etcd from starting beside this directory.
const GUARD_MARKER: &str = "guarded";

/// A data directory, locked for this process while this value lives.
#[derive(Debug)]
pub struct DataDir {
    pub(super) disk: RealDisk,
    pub(super) identity: Option<Identity>,
    /// The member's credentials, if there is one.
    pub(super) credentials: Option<Credentials>,
    /// The identity that takes the place of a damaged member.
    pub(super) successor: Option<Successor>,
    /// Released when dropped.
    _lock: FileLock,
}

/// The files that [`DataDir::destroy`] deleted. `Display` is a summary for a log line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Destroyed {
    /// The member of the directory, if its file could be read.
    pub identity: Option<Identity>,
    /// The number of log files.
    pub log_files: usize,
    /// The number of snapshots.
    pub snapshots: usize,
}

impl DataDir {
    /// Open a directory, or create it with mode 0700, and lock it. A directory of another program, or one
    /// that this process may not use, is not changed.
    ///
    /// # Errors
    ///
    /// - [`StorageError::Foreign`]: it contains files of another program.
    /// - [`StorageError::NotOurs`], [`StorageError::CannotCreate`]: it, or the directory above, belongs to
    ///   another user.
    /// - [`StorageError::NotADirectory`]: the path is that of another kind of file.
    /// - [`StorageError::InUse`]: another process has locked it.
    /// - [`StorageError::Damaged`], [`StorageError::Newer`]: the member file or the key file cannot be read.
    /// - [`StorageError::Io`]: the disk failed.
    pub fn open(path: &Path) -> Result<Self, StorageError> {
        create(path)?;
        let lock = Self::lock(path)?;
        aside::finish(path, &list(path)?)?;
        let disk = RealDisk::new(path);
        // It would pass for an interrupted `-force-new-cluster`, which goes on with the old data.
        if Identity::is_misplaced(&disk) {
            return Err(StorageError::Foreign {
                directory: path.display().to_string(),
                what: "old data, and of a restore only the file 'member': all its files are needed"
                    .into(),
            });
        }
        let successor = Successor::load(&disk)?;
        let lacks_member_file = !path.join(MEMBER_FILE).exists();
        let member = match load_member(&disk) {
            // Nothing of the old member is needed any more.
            Err(StorageError::Damaged { .. }) if successor.is_some() => None,
            member => member?,
        };
        if lacks_member_file && member.is_some() {
            // In etcd, `member` is the folder with all data, and operators remove it to start afresh.
            tracing::warn!(
                path = %path.display(),
                "all keys kept, although the file 'member' was removed; to reset this member, stop etcd and remove \
                 everything in its data directory, or start it once with -force"
            );
        }

        let (identity, credentials) = member.unzip();
        let mut directory = Self {
            disk,
            identity,
            credentials,
            successor,
            _lock: lock,
        };
        let id = directory.identity.as_ref().map(|identity| identity.id);
        if id.is_some() && directory.successor().map(|successor| successor.id) == id {
            // It was installed before a crash.
            directory.forget_successor()?;
        }
        Ok(directory)
    }

    /// Checks that an existing directory is ours, and locks it until the returned guard is dropped.
    pub fn lock(path: &Path) -> Result<FileLock, StorageError> {
        foreign::check(path, &list(path)?)?;
        check_access(path)?;
        lock(path)
    }

    /// Locks a directory whatever it contains.
    pub fn lock_unchecked(path: &Path) -> Result<FileLock, StorageError> {
        lock(path)
    }

    /// Lists the entries of `path` that are ours.
    pub fn list_own(path: &Path) -> io::Result<Vec<String>> {
        let names = list(path).map_err(io::Error::other)?;
        Ok(foreign::select_own(path, names))
    }

    /// Records that the variables of etcd 3 apply to this directory.
    ///
    /// # Errors
    ///
    /// [`StorageError::Io`]: the disk failed.
    pub fn permit_etcd3_options(&self) -> Result<(), StorageError> {
        self.create_marker(ETCD3_MARKER)
    }

    /// Records whether this directory is restored and waits for its first start.
    ///
    /// # Errors
    ///
    /// [`StorageError::Io`]: the disk failed.
    pub fn set_restored(&self, is_restored: bool) -> Result<(), StorageError> {
        let marker = self.path().join(RESTORED_MARKER);
        if is_restored {
            self.create_marker(RESTORED_MARKER)
        } else if marker.exists() {
            fs::remove_file(&marker)
                .map_err(|error| StorageError::system(self.path(), &marker, "remove", error))
        } else {
            Ok(())
        }
    }

    fn create_marker(&self, name: &str) -> Result<(), StorageError> {
        let marker = self.path().join(name);
        if marker.exists() {
            return Ok(());
        }
        let created = File::create(&marker).and_then(|_| File::open(self.path())?.sync_all());
        created.map_err(|error| StorageError::system(self.path(), &marker, "create", error))
    }

    /// The path of the directory.
    pub fn path(&self) -> &Path {
        self.disk.root()
    }

    /// The disk for the log and the snapshots.
    pub fn disk(&self) -> RealDisk {
        self.disk.clone()
    }

    /// The identity of the member; none in an empty directory.
    pub fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    /// Returns the member's credentials; none in an empty directory.
    pub fn credentials(&self) -> Option<&Credentials> {
        self.credentials.as_ref()
    }

    /// The id of the member and the public half of its key; none in an empty directory.
    pub fn id_and_key(&self) -> Option<(MemberId, PublicKey)> {
        let (identity, credentials) = self.identity.as_ref().zip(self.credentials.as_ref())?;
        Some((identity.id, credentials.key.public()))
    }

    /// Record the admissions that led to the member.
    ///
    /// # Errors
    ///
    /// - [`StorageError::Impossible`]: the directory has no member.
    /// - [`StorageError::Io`]: the disk failed.
    pub fn set_admissions(&mut self, admissions: AdmissionChain) -> Result<(), StorageError> {
        self.change_credentials("an admission without a member", |credentials| {
            credentials.admissions = admissions;
        })
    }

    /// Record the secret of the discovery token by which the member comes to its cluster, or that there is none.
    ///
    /// # Errors
    ///
    /// - [`StorageError::Impossible`]: the directory has no member.
    /// - [`StorageError::Io`]: the disk failed.
    pub fn set_token(&mut self, token: Option<Secret>) -> Result<(), StorageError> {
        self.change_credentials("a token without a member", |credentials| {
            credentials.token = token;
        })
    }

    /// Replace the credentials durably if `change` makes a difference.
    fn change_credentials(
        &mut self,
        what: &str,
        change: impl FnOnce(&mut Credentials),
    ) -> Result<(), StorageError> {
        let none = || StorageError::Impossible { what: what.into() };
        let mut credentials = self.credentials.clone().ok_or_else(none)?;
        change(&mut credentials);
        if self.credentials.as_ref() != Some(&credentials) {
            credentials.save(&self.disk)?;
            self.credentials = Some(credentials);
        }
        Ok(())
    }

    /// Create the member of an empty directory, with a new id, a new key and an empty log.
    ///
    /// # Errors
    ///
    /// - [`StorageError::Impossible`]: there is a member already.
    /// - [`StorageError::Damaged`]: there is a log without a member.
    /// - [`StorageError::Io`]: the disk failed.
    pub fn found(&mut self, name: &str, founding: Founding) -> Result<MemberId, StorageError> {
        if let Some(identity) = &self.identity {
            let what = format!("a second member, {name}, besides {}", identity.name);
            return Err(StorageError::Impossible { what });
        }
        // The log first: if a directory with a member has no log, the log was lost.
        Wal::create(&self.disk, LogOptions::new(random_number()?))?;
        let id = draw_member()?;
        // The member file last: with it the directory belongs to a member, which has a log and a key.
        let credentials = Credentials {
            key: draw_key()?,
            token: None,
            admissions: AdmissionChain::default(),
        };
        credentials.save(&self.disk)?;
        self.credentials = Some(credentials);
        self.save(Identity {
            id,
            cluster: None,
            name: name.to_string(),
            founding,
            boots: 0,
        })?;
        Ok(id)
    }

    /// Give the member this new id in this new cluster, and keep its data and its key.
    ///
    /// # Errors
    ///
    /// - [`StorageError::Impossible`]: the directory has no member.
    /// - [`StorageError::Io`]: the disk failed.
    pub fn restart_as_new_cluster(
        &mut self,
        cluster: ClusterId,
        id: MemberId,
    ) -> Result<(), StorageError> {
        let mut identity = self.require_identity("a new cluster without a member")?;
        identity.id = id;
        identity.cluster = Some(cluster);
        identity.founding = Founding::Forced;
        // They were admissions to the old cluster.
        self.set_admissions(AdmissionChain::default())?;
        self.save(identity)
    }

    /// Gives a member that has never run the id of its permit, or the one that it had in etcd.
    ///
    /// # Errors
    ///
    /// - [`StorageError::Impossible`]: the directory has no member, or one with another id that has run.
    /// - [`StorageError::Io`]: the disk failed.
    pub fn adopt_id(&mut self, id: MemberId) -> Result<(), StorageError> {
        let identity = self.require_identity("an id without a member")?;
        if identity.id == id {
            return Ok(());
        }
        if identity.boots > 0 {
            let what = format!("the id {id} for the member {}, which has run", identity.id);
            return Err(StorageError::Impossible { what });
        }
        self.save(Identity { id, ..identity })
    }

    /// Gives the member this name, if it has another.
    pub fn rename(&mut self, name: &str) -> Result<(), StorageError> {
        let name = name.to_owned();
        let renamed = self.identity.clone().filter(|own| own.name != name);
        renamed.map_or(Ok(()), |own| self.save(Identity { name, ..own }))
    }

    /// Count this start durably. Returns its number, from 1. Call it once, before anything that must differ
    /// from an earlier start.
    ///
    /// # Errors
    ///
    /// - [`StorageError::Impossible`]: the directory has no member.
    /// - [`StorageError::Io`]: the disk failed.
    pub fn boot(&mut self) -> Result<u64, StorageError> {
        let mut identity = self.require_identity("a start without a member")?;
        identity.boots = identity.boots.saturating_add(1);
        let boots = identity.boots;
        self.save(identity)?;
        reserve::fill(&self.disk);
        Ok(boots)
    }

    /// Record the cluster of the member.
    ///
    /// # Errors
    ///
    /// - [`StorageError::Impossible`]: the directory has no member, or one of another cluster.
    /// - [`StorageError::Io`]: the disk failed.
    pub fn set_cluster(&mut self, cluster: ClusterId) -> Result<(), StorageError> {
        let mut identity = self.require_identity("a cluster without a member")?;
        match identity.cluster {
            Some(known) if known == cluster => Ok(()),
            Some(known) => {
                let what = format!("cluster {cluster} for a member of cluster {known}");
                Err(StorageError::Impossible { what })
            }
            None => {
                identity.cluster = Some(cluster);
                self.save(identity)
            }
        }
    }

    /// Delete the member's files in a directory, damaged or not. The directory and other files in it are kept.
    /// A directory that does not exist counts as empty.
    ///
    /// # Errors
    ///
    /// As [`DataDir::open`], except for a damaged or newer member file.
    pub fn destroy(path: &Path) -> Result<Destroyed, StorageError> {
        match fs::metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(Destroyed::default());
            }
            Ok(metadata) if !metadata.is_dir() => {
                let path = path.display().to_string();
                return Err(StorageError::NotADirectory { path });
            }
            Ok(_) | Err(_) => {}
        }
        let _lock = Self::lock(path)?;
        let disk = RealDisk::new(path);
        let destroyed = discard(&disk)?;
        remove_in(&disk, "", &NOTE_FILES)?;
        remove_in(&disk, "", &SUCCESSOR_FILES)?;
        Ok(destroyed)
    }

    /// Delete the member, whether it can be read or not. The standby file is kept; with it the directory does not count
    /// as empty.
    ///
    /// # Errors
    ///
    /// [`StorageError::Io`]: the disk failed.
    pub fn discard_member(&mut self) -> Result<Destroyed, StorageError> {
        self.identity = None;
        self.credentials = None;
        discard(&self.disk)
    }

    /// Move the member and its data into a new folder within the directory, which then has no member. Returns that
    /// folder. What was set aside before is removed.
    ///
    /// # Errors
    ///
    /// [`StorageError::Io`]: the disk failed.
    pub fn set_aside(&mut self) -> Result<PathBuf, StorageError> {
        let folder = aside::set_aside(self.path())?;
        (self.identity, self.credentials) = (None, None);
        Ok(folder)
    }

    /// Set the member aside if it has data, and delete it otherwise. Returns the folder with the data.
    ///
    /// # Errors
    ///
    /// [`StorageError::Io`]: the disk failed.
    pub fn retire_member(&mut self) -> Result<Option<PathBuf>, StorageError> {
        if aside::has_snapshot(self.path()) {
            return self.set_aside().map(Some);
        }
        self.discard_member().map(|_| None)
    }

    /// The disks with the data that was set aside, the last one first.
    pub fn set_aside_disks(&self) -> Vec<RealDisk> {
        let folders = aside::folders(self.path()).into_iter();
        folders.map(|folder| RealDisk::new(&folder)).collect()
    }

    /// Returns whether a member or a standby has used the directory at `path`.
    pub fn is_used(path: &Path) -> bool {
        let mut names = [MEMBER_FILE, MEMBER_FILE_COPY].iter().chain(&NOTE_FILES);
        names.any(|name| path.join(name).exists())
    }

    /// Whether there is a log or a snapshot, which may be damaged.
    pub fn has_data(&self) -> bool {
        let mut folders = [segment::FOLDER, snapshot::FOLDER].into_iter();
        folders.any(|folder| self.disk.list(folder).is_ok_and(|names| !names.is_empty()))
    }

    /// Whether there are files of a member, which may be damaged.
    pub(super) fn has_member_files(&self) -> bool {
        let mut names = [MEMBER_FILE, MEMBER_FILE_COPY].into_iter();
        names.any(|name| self.path().join(name).exists())
    }

    fn require_identity(&self, what: &str) -> Result<Identity, StorageError> {
        let none = || StorageError::Impossible { what: what.into() };
        self.identity.clone().ok_or_else(none)
    }

    pub(super) fn save(&mut self, identity: Identity) -> Result<(), StorageError> {
        identity.save(&self.disk)?;
        self.identity = Some(identity);
        Ok(())
    }
}

impl std::fmt::Display for Destroyed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.identity {
            Some(identity) => write!(f, "member {} ({})", identity.name, identity.id)?,
            None => write!(f, "no readable member")?,
        }
        write!(
            f,
            ", {} files of its log, {} snapshots",
            self.log_files, self.snapshots
        )
    }
}

/// The identity and the key of the member; none in an empty directory.
pub(super) fn load_member(
    disk: &RealDisk,
) -> Result<Option<(Identity, Credentials)>, StorageError> {
    // The key is read first: loading the member file may repair its copy, and a refused directory is not changed.
    let missing = || StorageError::damaged(disk, KEY_FILE, 0, "the member's key is missing");
    let credentials = Identity::peek(disk).map(|_| Credentials::load(disk)?.ok_or_else(missing));
    let credentials = credentials.transpose()?;
    let Some(identity) = Identity::load(disk)? else {
        return Ok(None);
    };
    Ok(Some((identity, credentials.ok_or_else(missing)?)))
}

/// Create the directory unless it exists.
fn create(path: &Path) -> Result<(), StorageError> {
    match fs::metadata(path) {
        Ok(metadata) if metadata.is_dir() => return Ok(()),
        Ok(_) => {
            let path = path.display().to_string();
            return Err(StorageError::NotADirectory { path });
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(StorageError::system(path, path, "open", error)),
    }
    let above = nearest(path);
    private_directory::create(path)
        .and_then(|()| sync_names(path, &above))
        .map_err(|error| {
            if error.kind() != io::ErrorKind::PermissionDenied {
                return StorageError::system(path, path, "create", error);
            }
            StorageError::CannotCreate {
                directory: path.display().to_string(),
                above: above.display().to_string(),
                owner: owner_name(&above),
                user: current_user(),
            }
        })
}

/// Sync the names of new directories, whose content will be durable.
fn sync_names(path: &Path, above: &Path) -> io::Result<()> {
    for new in path.ancestors().skip(1) {
        if new == above || new.is_empty() {
            break;
        }
        File::open(new)?.sync_all()?;
    }
    File::open(above)?.sync_all()
}

/// The nearest existing directory above `path`.
fn nearest(path: &Path) -> PathBuf {
    let above = path.ancestors().skip(1).find(|above| above.exists());
    match above {
        Some(above) if above.is_empty() => PathBuf::from("."),
        Some(above) => above.to_path_buf(),
        None => PathBuf::from("."),
    }
}

fn list(path: &Path) -> Result<Vec<String>, StorageError> {
    let read = || -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(path)? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.sort();
        Ok(names)
    };
    read().map_err(|error| StorageError::system(path, path, "read", error))
}

/// Delete the member's files, the member file last: after a crash a partly deleted directory does not count as
/// empty.
fn discard(disk: &RealDisk) -> Result<Destroyed, StorageError> {
    let destroyed = Destroyed {
        identity: Identity::load(disk).ok().flatten(),
        log_files: remove_in(disk, segment::FOLDER, &[".wal", ".spare", ".tmp"])?,
        snapshots: remove_in(disk, snapshot::FOLDER, &[".snap", ".tmp"])?,
    };
    remove_in(disk, "", &[RESERVE_FILE])?;
    remove_in(disk, "", &[KEY_FILE_NEXT, KEY_FILE_COPY, KEY_FILE])?;
    remove_in(disk, "", &[MEMBER_FILE_NEXT, MEMBER_FILE_COPY])?;
    remove_in(disk, "", &[MEMBER_FILE])?;
    Ok(destroyed)
}

/// Remove the files in a folder whose names have one of the endings. Returns the number of those with the
/// first ending.
fn remove_in(disk: &RealDisk, folder: &str, endings: &[&str]) -> Result<usize, StorageError> {
    let files = match disk.list(folder) {
        Ok(files) => files,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        Err(error) => return Err(StorageError::io(disk, "read", folder)(error)),
    };
    let mut count = 0;
    for file in files {
        let is_ours = if folder.is_empty() {
            endings.contains(&file.as_str())
        } else {
            endings.iter().any(|ending| file.ends_with(ending))
        };
        if is_ours {
            let name = if folder.is_empty() {
                file.clone()
            } else {
                format!("{folder}/{file}")
            };
            disk.remove(&name)
                .map_err(StorageError::io(disk, "remove", &name))?;
            count += usize::from(endings.first().is_some_and(|first| file.ends_with(first)));
        }
    }
    disk.sync_folder(folder)
        .map_err(StorageError::io(disk, "sync", folder))?;
    Ok(count)
}
