//! Describes the files that stay on a host although no hook names them any more.

use std::path::{Path, PathBuf};
use std::time::Duration;

/// The interval at which the host checks whether leftover files still exist.
pub const LEFTOVER_INTERVAL: Duration = Duration::from_secs(5);

/// The maximum number of paths in one message, which has to fit into a host's report.
const NAMED_MAX: usize = 4;

/// Joins paths for a message. Announcers come first, because they keep attracting requests.
pub fn describe_paths(paths: &[PathBuf]) -> String {
    let mut sorted = Vec::from_iter(paths);
    sorted.sort_by_key(|path| find_announced_service(path).is_none());

    let names =
        Vec::from_iter(sorted.iter().take(NAMED_MAX).map(|path| {
            match find_announced_service(path) {
                Some(service) => {
                    format!("{} (the announcer etcd-announce@{service})", path.display())
                }
                None => path.display().to_string(),
            }
        }));
    match paths.len() - names.len() {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

/// Returns the service whose announcer reads its settings from the file `dest`.
pub fn find_announced_service(dest: &Path) -> Option<&str> {
    if !dest.parent()?.ends_with("announce.d") {
        return None;
    }
    dest.file_name()?.to_str()?.strip_suffix(".conf")
}
