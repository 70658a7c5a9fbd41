//! The status of the scheduled backups of this host. It is read from these files:
//!
//! - `.last-result` holds systemd's result, and the maximum backup age (in hours, or with a time
//!   unit).
//! - `.last-success` is touched after each successful backup.
//! - `.timer-started` exists if the timer has run without being enabled.
//!
//! The unit `etcd-backup.service` writes these files itself, so a failure is recorded even if the
//! backup command is killed or cannot start. `due` decides whether a host makes backups at all.

mod due;

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use std::{env, fmt, fs};

use serde::Serialize;

use oxetcd_fleet::report::{Item, Level};
use oxetcd_system::host::backup_timer;

pub use due::{begin_run, find_member_directory};

/// The state directory of `etcd-backup.service`. `ETCDCTL_BACKUP_STATE` overrides it.
const DIRECTORY: &str = "/var/lib/etcd-backup";

/// The file with the result of the last run.
const RESULT_FILE: &str = ".last-result";

/// The file that shows that the backup timer was started, but not enabled.
const TIMER_STARTED: &str = "/var/lib/etcd-backup/.timer-started";

const HOUR: u64 = 3600;

#[derive(Debug, Serialize)]
pub struct BackupStatus {
    /// The time of the last success, in seconds since 1970.
    pub succeeded_at: Option<u64>,
    /// systemd's result for the last backup attempt, if the attempt failed.
    pub failure: Option<String>,
    /// Whether backups are scheduled and the last success is too old.
    pub is_overdue: bool,
}

impl BackupStatus {
    /// Reads the status; returns `None` if this host makes no backups.
    pub fn read() -> io::Result<Option<Self>> {
        let custom_directory = env::var_os("ETCDCTL_BACKUP_STATE").filter(|path| !path.is_empty());
        let scheduled_at = match &custom_directory {
            Some(directory) => modified(directory),
            None if !due::is_expected() => return Ok(None),
            None => backup_timer::LINKS
                .iter()
                .chain([&TIMER_STARTED])
                .find_map(modified),
        };

        let directory = custom_directory.map_or(PathBuf::from(DIRECTORY), PathBuf::from);
        let record = match fs::read_to_string(directory.join(RESULT_FILE)) {
            Ok(text) => Some(text),
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            Err(_) if scheduled_at.is_none() => return Ok(None),
            Err(_) => None,
        };

        let mut words = record.as_deref().unwrap_or("success").split_whitespace();
        // Treat an empty file as a failure, because a full disk leaves the file empty.
        let result = words.next().unwrap_or("not recorded");
        let age: Vec<&str> = words.take_while(|word| !word.starts_with('#')).collect();
        let hours = age.first().and_then(|hours| hours.parse::<u64>().ok());
        let age_max = match oxetcd_base::util::duration::parse(&age.join(" ")) {
            Ok(length) => length.as_secs(),
            Err(_) => hours.map_or(backup_timer::INTERVAL_MAX.as_secs(), |hours| {
                hours.saturating_mul(HOUR)
            }),
        };

        let succeeded_at = modified(directory.join(".last-success"));
        // If there is no record, assume that the last backup
        // was made when the systemd timer last fired.
        let timer_stamp = modified(backup_timer::STAMP);
        let elapsed_at = if record.is_none() { timer_stamp } else { None };
        let since = scheduled_at.and(succeeded_at.or(scheduled_at.max(elapsed_at)));

        Ok(Some(Self {
            succeeded_at,
            failure: (result != "success").then(|| result.to_owned()),
            is_overdue: since.is_some_and(|since| to_age(since) > age_max),
        }))
    }

    /// Converts the backup status to an entry for this host's status report.
    pub fn to_item(&self) -> Item {
        let (state, level) = if self.failure.is_some() {
            ("failed", Level::Problem)
        } else if self.is_overdue {
            ("overdue", Level::Problem)
        } else {
            ("ok", Level::Ok)
        };
        Item::new("etcd-backup", state, level).with_detail(self.to_string())
    }
}

impl fmt::Display for BackupStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(result) = &self.failure {
            write!(f, "the last backup failed ({result}); ")?;
        }
        if self.is_overdue {
            f.write_str("a backup is overdue; ")?;
            if Path::new(TIMER_STARTED).exists() {
                write!(f, "enable etcd-backup.timer, or remove {TIMER_STARTED}; ")?;
            }
        }
        match self.succeeded_at {
            Some(time) => write!(f, "the newest backup is {} h old", to_age(time) / HOUR),
            None => f.write_str("no successful backup is recorded yet"),
        }
    }
}

/// Returns the seconds that have passed since `time`, which is in seconds since 1970.
fn to_age(time: u64) -> u64 {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    now.as_secs().saturating_sub(time)
}

/// Returns the modification time of a file or link, in seconds since 1970.
fn modified(path: impl AsRef<Path>) -> Option<u64> {
    let time = fs::symlink_metadata(path).ok()?.modified().ok()?;
    Some(time.duration_since(UNIX_EPOCH).ok()?.as_secs())
}
