//! Lease files, with which a hook suspends the announcements of its host's services during a
//! rollout turn. They are unrelated to v3 leases.
//!
//! Files are used because they work while the cluster or the daemon is down, and also reach
//! announcers that start later.
//!
//! The files are not locked. The hook shows that it is alive by renewing its lease, and announcers
//! ignore an expired lease.

use std::fs::{self, DirBuilder, OpenOptions, Permissions};
use std::io::{self, BufReader, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::fcntl::OFlag;
use nix::unistd::geteuid;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use oxetcd_base::util::mutex::lock;
use oxetcd_client::{Client, LocalDaemon};
use oxetcd_fleet::report::{digest, to_json};
use oxetcd_system::host::{atomic_file, stderr};

/// The directory for `LeaseFile`s when the daemon runs as the packaged systemd service.
const PACKAGED_DIRECTORY: &str = "/run/etcd-withhold";

const EXTENSION: &str = "lease";
const FORMAT: u32 = 1;

/// The TTL of the file with which a hook keeps its services withdrawn. It exceeds `RestartSec` of
/// the systemd units that run hooks, so that the services stay withdrawn while the hook restarts.
const LEASE_TTL: Duration = Duration::from_secs(15);

const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);

/// The services that a hook keeps from being announced during its turn.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Selection {
    /// The announced keys that must be withdrawn now. A v3 key is written as `v3:KEY`.
    pub(crate) keys: Vec<String>,
    /// The names of services that must not be newly announced. A service that is already announced
    /// stays announced.
    pub(crate) names: Vec<String>,
    /// The keys that may be left over from an interrupted turn, as after a power cut. A new announcer
    /// removes such a key, although another announcer has written it.
    #[serde(default)]
    pub(crate) leftovers: Vec<String>,
}

impl Selection {
    pub(crate) fn new(keys: Vec<String>, names: Vec<String>) -> Self {
        Self {
            keys,
            names,
            leftovers: Vec::new(),
        }
    }
}

/// A guard that keeps a hook's services from being announced until the guard is dropped.
#[derive(Default)]
pub(crate) struct ServiceLease {
    /// The file that tells announcers to keep the services withdrawn. A background task renews it.
    /// `None` on a host without a daemon, before the first write, and once it is released or abandoned.
    file: Arc<Mutex<Option<LeaseFile>>>,
    pub(crate) selection: Selection,
}

/// The content of a lease file, with which a hook keeps services from being announced.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Lease {
    format: u32,
    pub(super) hook: String,
    pub(super) selection: Selection,
    /// The keys to which `selection` does not apply, because no other instance can take their traffic.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) spared: Vec<String>,
    /// The time at which announcers start to ignore this lease, in seconds on the monotonic clock.
    expires_at: u64,
}

struct LeaseFile {
    directory: PathBuf,
    hook: String,
    selection: Selection,
    spared: Vec<String>,
}

/// A handle with which another task exempts keys from a [`ServiceLease`], until it is dropped.
pub(crate) struct LeaseExemptions(Arc<Mutex<Option<LeaseFile>>>);

impl LeaseExemptions {
    pub(crate) fn has_lease_ended(&self) -> bool {
        lock(&self.0).is_none()
    }

    /// Exempts `keys`, and no others.
    pub(crate) fn spare(&self, keys: Vec<String>) {
        if let Some(file) = &mut *lock(&self.0)
            && file.spared != keys
        {
            file.spared = keys;
            // Ignore an error, because the next renewal writes the file again and reports it.
            let _ = file.write();
        }
    }
}

impl Drop for LeaseExemptions {
    fn drop(&mut self) {
        self.spare(Vec::new());
    }
}

impl ServiceLease {
    /// Writes the file that tells announcers not to announce the selected services. Replaces any
    /// earlier file of this hook.
    ///
    /// The file also signals that a turn is in progress, even if `selection` is empty. An announcer
    /// that shuts down during a turn tries for longer to remove its key.
    ///
    /// # Errors
    ///
    /// The file cannot be written, or other users can write to its directory.
    pub(crate) fn withhold(
        &mut self,
        client: &Client,
        hook: &str,
        selection: Selection,
    ) -> io::Result<()> {
        if let Some(file) = &mut *lock(&self.file) {
            file.selection = selection.clone();
            file.write()?;
        } else if let Some(directory) = find_directory(client) {
            *self = Self::begin_in(directory, hook, selection.clone())?;
        }

        self.selection = selection;
        Ok(())
    }

    pub(super) fn begin_in(
        directory: PathBuf,
        hook: &str,
        selection: Selection,
    ) -> io::Result<Self> {
        let file = LeaseFile {
            directory,
            hook: hook.to_owned(),
            selection: selection.clone(),
            spared: Vec::new(),
        };
        file.write()?;

        let file = Arc::new(Mutex::new(Some(file)));
        tokio::spawn(renew(Arc::clone(&file)));
        Ok(Self { file, selection })
    }

    pub(crate) fn to_exemptions(&self) -> LeaseExemptions {
        LeaseExemptions(Arc::clone(&self.file))
    }

    pub(crate) fn is_spared(&self, key: &String) -> bool {
        let file = lock(&self.file);
        file.as_ref().is_some_and(|file| file.spared.contains(key))
    }

    pub(crate) fn release(&mut self) {
        *self = Self::default();
    }

    /// Stops renewing the file that keeps the hook's services withdrawn, but leaves the file in
    /// place. The services stay withdrawn until the file expires. If the hook restarts before then,
    /// it can resume renewing the file.
    pub(crate) fn abandon(&self) {
        *lock(&self.file) = None;
    }
}

impl Drop for ServiceLease {
    fn drop(&mut self) {
        if let Some(file) = lock(&self.file).take() {
            remove_lease(&file.directory, &file.hook);
        }
    }
}

/// Lets the services of `hook` be announced again, by removing any `LeaseFile` that an earlier
/// process of the hook left behind.
pub(crate) fn release(client: &Client, hook: &str) {
    if let Some(directory) = find_directory(client) {
        remove_lease(&directory, hook);
    }
}

/// Returns the directory for `LeaseFile`s, which hooks write to make announcers withdraw services.
/// The directory depends on the path of the local daemon's socket.
pub(super) fn find_directory(client: &Client) -> Option<PathBuf> {
    // Do not require the socket to exist, because the daemon may be restarting.
    let socket = client
        .local_daemon()
        .socket()
        .or_else(|| LocalDaemon::default_socket(true))?;

    let is_packaged = ["/run/etcd", "/var/run/etcd"]
        .iter()
        .any(|runtime| Path::new(&socket.host).starts_with(runtime));
    Some(if is_packaged {
        // Avoid the socket's directory, which belongs to the `etcd` user and is removed when the
        // daemon stops.
        PathBuf::from(PACKAGED_DIRECTORY)
    } else {
        PathBuf::from(format!("{}.withhold", socket.host))
    })
}

/// Reads the files that hooks have written to `directory` to keep services from being announced.
/// Skips invalid and expired files, and sorts the rest by hook name.
pub(super) fn list_leases(directory: &Path) -> Vec<Lease> {
    if !is_protected_directory(directory) {
        return Vec::new();
    }

    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut leases: Vec<Lease> = entries
        .filter_map(|entry| Lease::read(&entry.path()))
        .collect();
    leases.sort_by(|left, right| left.hook.cmp(&right.hook));
    leases
}

impl Lease {
    pub(super) fn time_left(&self) -> Duration {
        Duration::from_secs(self.expires_at.saturating_sub(read_monotonic_seconds()))
    }

    /// Reads a lease file, with which a hook keeps services unannounced during its turn. Returns
    /// `None` if the file is invalid or expired, or if anyone but root and this process's user can
    /// write it.
    fn read(path: &Path) -> Option<Self> {
        if path.extension()? != EXTENSION {
            return None;
        }

        let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
        let file = OpenOptions::new()
            .read(true)
            .custom_flags(flags.bits())
            .open(path)
            .ok()?;
        let metadata = file.metadata().ok()?;
        if !is_protected(&metadata) || predates_boot(&metadata) {
            return None;
        }

        let lease: Self = serde_json::from_reader(BufReader::new(file)).ok()?;
        if lease.format != FORMAT || lease.time_left().is_zero() {
            return None;
        }
        Some(lease)
    }
}

impl LeaseFile {
    fn write(&self) -> io::Result<()> {
        let lease = Lease {
            format: FORMAT,
            hook: self.hook.clone(),
            selection: self.selection.clone(),
            spared: self.spared.clone(),
            expires_at: read_monotonic_seconds() + LEASE_TTL.as_secs(),
        };

        // Make the file world-readable, because the announcers that read it may run as another user
        // (systemd's `User=`).
        let path = to_path(&self.directory, &self.hook);
        create_directory(&self.directory)
            .and_then(|()| atomic_file::write_unsynced(&path, &to_json(&lease), 0o644))
            .map_err(|error| {
                let directory = self.directory.display();
                io::Error::new(
                    error.kind(),
                    format!("cannot write to {directory}: {error}"),
                )
            })
    }
}

/// Periodically rewrites `file`, which tells announcers to keep a hook's services withdrawn.
/// Without these rewrites, the file would expire. Returns once the hook has set `file` to `None`.
async fn renew(file: Arc<Mutex<Option<LeaseFile>>>) {
    loop {
        sleep(RENEWAL_INTERVAL).await;

        let Some(file) = &*lock(&file) else {
            return;
        };
        if let Err(error) = file.write() {
            stderr::line(format_args!(
                "warning: the services of the hook {} may be announced early: {error}",
                file.hook
            ));
        }
    }
}

fn create_directory(directory: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o755).create(directory) {
        // Set the mode again, because the umask applies to a new directory.
        Ok(()) => fs::set_permissions(directory, Permissions::from_mode(0o755)),
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        Err(_) if is_protected_directory(directory) => Ok(()),
        Err(_) => Err(io::Error::other(
            "it is not a directory that only root can write; remove it",
        )),
    }
}

fn remove_lease(directory: &Path, hook: &str) {
    // Ignore a failure, because a leftover file is no longer renewed, and soon expires.
    let _ = fs::remove_file(to_path(directory, hook));
}

fn to_path(directory: &Path, hook: &str) -> PathBuf {
    directory.join(format!("{:016x}.{EXTENSION}", digest(hook.as_bytes())))
}

fn is_protected_directory(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|found| found.is_dir() && is_protected(&found))
}

/// Returns whether the file is writable only by root or by this process's user. Trusting these
/// users adds no risk, because they could already kill this process.
fn is_protected(file: &fs::Metadata) -> bool {
    let has_trusted_owner = file.uid() == 0 || file.uid() == geteuid().as_raw();
    has_trusted_owner && file.mode() & 0o022 == 0
}

fn predates_boot(file: &fs::Metadata) -> bool {
    // Compare the file's age with the uptime. Boot IDs would not work in a container, where
    // sandboxed systemd units see a different boot ID than other units.
    let age = file.modified().ok().and_then(|time| time.elapsed().ok());
    age.is_some_and(|age| age.as_secs() > read_monotonic_seconds())
}

fn read_monotonic_seconds() -> u64 {
    clock_gettime(ClockId::Monotonic).tv_sec.cast_unsigned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A hook and an announcer may be of different releases, so a later release must read this.
    const FORMAT_1: &str = r#"{"format":1,"hook":"web","selection":{"keys":["v3:/a"],"names":["b"]},"expiresAt":9999999999}"#;

    #[test]
    fn only_a_current_lease_that_others_cannot_write_is_in_force() {
        let root = tempfile::tempdir().expect("a directory");
        let directory = root.path().join("leases");
        create_directory(&directory).expect("a directory");
        let list_with = |text: &str, mode| {
            atomic_file::write_unsynced(&directory.join("a.lease"), text.as_bytes(), mode)
                .expect("a file");
            list_leases(&directory)
        };

        assert!(list_with(FORMAT_1, 0o664).is_empty());
        for (valid, invalid) in [("9999999999", "1"), (":1,", ":2,"), ("}", "")] {
            assert!(
                list_with(&FORMAT_1.replace(valid, invalid), 0o644).is_empty(),
                "{valid}"
            );
        }

        let leases = list_with(FORMAT_1, 0o644);
        assert_eq!(leases[0].selection.keys, ["v3:/a"]);
        assert_eq!(leases[0].selection.names, ["b"]);

        fs::set_permissions(&directory, Permissions::from_mode(0o777)).expect("a mode");
        assert!(list_leases(&directory).is_empty());
        assert!(create_directory(&directory).is_err());
    }

    #[tokio::test]
    async fn an_abandoned_lease_stays_until_a_successor_releases_it() {
        let root = tempfile::tempdir().expect("a directory");
        let directory = root.path().join("leases");
        let begin = || {
            ServiceLease::begin_in(directory.clone(), "web", Selection::default()).expect("a lease")
        };

        begin().abandon();
        assert_eq!(list_leases(&directory).len(), 1);

        drop(begin());
        assert!(list_leases(&directory).is_empty());
    }
}
