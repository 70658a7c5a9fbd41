//! Decides whether `etcd-backup.service` makes backups on this host.
//!
//! A new installation enables the timer before the host has a role, and a standby changes its role by itself. So each
//! run asks anew.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use oxetcd_system::config::UNIT_DATA_DIR;

use super::{DIRECTORY, RESULT_FILE};

/// The variable with which an operator asks for backups on a host that is no member.
const ANY_HOST_VARIABLE: &str = "ETCD_BACKUP_ANY_HOST";

/// The file that shows that the host has made its backups only because it was a member.
const MEMBER_MARKER: &str = ".of-member";

/// The file in which `etcd.service` records its data directory.
const DATA_DIR_RECORD: &str = "/var/lib/etcd-service/data-dir";

/// The paths that exist while `etcd.service` runs, or is enabled.
const SERVICE_SIGNS: [&str; 2] = [
    "/run/etcd",
    "/etc/systemd/system/multi-user.target.wants/etcd.service",
];

/// Returns the data directory of `etcd.service`, unless that service is not in use, or is a worker or a standby.
pub fn find_member_directory() -> Option<PathBuf> {
    let is_in_use = SERVICE_SIGNS
        .iter()
        .any(|path| fs::symlink_metadata(path).is_ok());
    let recorded = fs::read(DATA_DIR_RECORD).map(OsString::from_vec);
    let directory = recorded.map_or(PathBuf::from(UNIT_DATA_DIR), PathBuf::from);

    // A directory that is lost or unreadable counts as a member's, so that its backups fail instead of ending silently.
    let has = |name| directory.join(name).exists();
    let is_worker = !has("member") && (has("members") || has("enrolment"));
    (is_in_use && !is_worker && !has("standby")).then_some(directory)
}

/// Returns whether this host is a member, or has made backups without being one.
pub(super) fn is_expected() -> bool {
    let directory = Path::new(DIRECTORY);
    let is_client = directory.join(RESULT_FILE).exists() && !directory.join(MEMBER_MARKER).exists();
    is_client || find_member_directory().is_some()
}

/// Returns whether this run of the service must make a backup, and records why.
///
/// # Errors
///
/// The reason cannot be recorded.
pub fn begin_run() -> io::Result<bool> {
    let marker = Path::new(DIRECTORY).join(MEMBER_MARKER);

    if env::var_os(ANY_HOST_VARIABLE).is_some_and(|value| value == "true") {
        if marker.exists() {
            fs::remove_file(marker)?;
        }
        return Ok(true);
    }

    if find_member_directory().is_some() {
        fs::write(marker, "")?;
    }
    Ok(is_expected())
}
