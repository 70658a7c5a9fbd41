//! `snapshot restore` and the keys whose TTL or lease has run out since the backup.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use clap::{Arg, ArgMatches};
use serde_json::{Value, json};

use oxetcd_base::util::escape::quote_go;
use oxetcd_base::util::lossy::lossy;
use oxetcd_base::util::plural::counted;
use oxetcd_lifecycle::backup::{Backup, RestoreOnly, expiry};
use oxetcd_system::host::stderr;

use crate::frame::args;
use crate::frame::dash::is_dash;

/// The number of keys that a message names for each keyspace.
const KEYS_SHOWN: usize = 20;

const KEEP_EXPIRED: &str = "keep-expired";

pub(crate) fn flags() -> [Arg; 2] {
    [
        args::switch(
            KEEP_EXPIRED,
            "Also restore the keys whose TTL or lease has run out since the backup, as when the clock of this host is ahead. \
             A lock among them goes back to its former holder.",
        ),
        args::switch("drop-expired", "Leave those keys out (the default).")
            .conflicts_with(KEEP_EXPIRED),
    ]
}

/// Returns whether the restore leaves the expired keys out.
pub(crate) fn is_dropped(matches: &ArgMatches) -> bool {
    !matches.get_flag(KEEP_EXPIRED)
}

/// The keys of a backup that have expired since it was made.
pub(super) struct Expired {
    v2: Vec<Vec<u8>>,
    v3: Vec<Vec<u8>>,
    is_dropped: bool,
    /// The number of leases that stay although the backup's age is unknown.
    undated_leases: usize,
}

impl Expired {
    /// Finds them in the backup from `file`, and removes them from it if `is_dropped`.
    pub(super) fn find(backup: &mut Backup<RestoreOnly>, file: &Path, is_dropped: bool) -> Self {
        let now = SystemTime::now();
        let recorded_age = expiry::find_age(backup, now);
        // A file is never older than its content, so its age drops no key too early.
        let age = recorded_age.unwrap_or_else(|| read_file_age(file, now).unwrap_or_default());

        let keys = expiry::list_expired(backup, age);
        let running_leases = backup.leases().filter(|(_, _, left)| *left > age).count();
        if is_dropped {
            expiry::drop_expired(backup, age);
        }

        Self {
            v2: keys.v2.iter().map(|path| path.text().into()).collect(),
            v3: keys.v3.iter().map(|key| key.to_vec()).collect(),
            is_dropped,
            undated_leases: match recorded_age {
                Some(_) => 0,
                None => running_leases,
            },
        }
    }

    /// Names them on stderr.
    pub(super) fn report(&self) {
        let count = self.v2.len() + self.v3.len();
        if count > 0 {
            let keys = counted(count, "key", "keys");
            let lists = format_keys("v2", &self.v2) + &format_keys("v3", &self.v3);
            let action = if self.is_dropped {
                "left out"
            } else {
                "restored"
            };
            stderr::line(format_args!(
                "{action} {keys} whose TTL or lease has run out since the backup:{lists}"
            ));
        }

        if self.is_dropped && self.undated_leases > 0 {
            stderr::line(format_args!(
                "warning: kept {} that may have run out: a snapshot of etcd records no time, so its age is that of the file. \
                 If the file is a later copy, set its time with touch -d, and restore again",
                counted(self.undated_leases, "lease", "leases")
            ));
        }
    }

    /// Adds all of them to the result of a restore, if there are any.
    pub(super) fn add_to(&self, result: &mut Value) {
        let to_json = |keys: &[Vec<u8>]| Value::from_iter(keys.iter().map(|key| lossy(key)));
        if !self.v2.is_empty() || !self.v3.is_empty() {
            result["expired"] = json!({
                "v2": to_json(&self.v2),
                "v3": to_json(&self.v3),
                "dropped": self.is_dropped,
            });
        }
    }
}

/// Returns the time since a regular file was last written.
fn read_file_age(file: &Path, now: SystemTime) -> Option<Duration> {
    let metadata = fs::metadata(file).ok()?;
    if is_dash(file) || !metadata.is_file() {
        return None;
    }
    now.duration_since(metadata.modified().ok()?).ok()
}

/// Formats one line for each of the first keys of a keyspace. Each begins with its line break.
fn format_keys(keyspace: &str, keys: &[Vec<u8>]) -> String {
    let mut text = String::new();
    for key in keys.iter().take(KEYS_SHOWN) {
        text += &format!("\n  {keyspace} {}", quote_go(key));
    }
    if keys.len() > KEYS_SHOWN {
        text += &format!("\n  {keyspace} and {} more", keys.len() - KEYS_SHOWN);
    }
    text
}
