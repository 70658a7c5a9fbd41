//! Shares the write errors of a file system among the hooks, which all run in one process.
//!
//! While its descriptor is closed, a step would miss an error that the sync of another hook has seen first.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use rustix::io::Errno;

use oxetcd_base::util::mutex::lock;

/// The last failed sync of each device. A device's lock is held during its sync, so that no other
/// sync can pass between the report of an error and its record.
static LAST_FAILURES: Mutex<BTreeMap<String, Arc<Mutex<Option<Failure>>>>> =
    Mutex::new(BTreeMap::new());

/// The devices whose last sync has failed with `EROFS`. After a disk error, ext4 refuses all writes
/// although the mount table still calls it writable.
static READ_ONLY: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

#[derive(Clone, Copy)]
struct Failure {
    time: Instant,
    errno: Errno,
}

/// Runs `sync` for `device`, and records its failure.
///
/// # Errors
///
/// This sync has failed, or another sync of the device has failed after `since`.
pub(super) fn share(
    device: &str,
    since: Option<Instant>,
    sync: impl FnOnce() -> Result<(), Errno>,
) -> io::Result<()> {
    let last = Arc::clone(lock(&LAST_FAILURES).entry(device.to_owned()).or_default());
    let mut last = lock(&last);

    let result = sync();
    if result == Err(Errno::ROFS) {
        lock(&READ_ONLY).insert(device.to_owned());
    } else {
        lock(&READ_ONLY).remove(device);
    }

    if let Err(errno) = result {
        let time = Instant::now();
        *last = Some(Failure { time, errno });
        return Err(errno.into());
    }

    match (*last, since) {
        (Some(failure), Some(since)) if failure.time > since => Err(failure.errno.into()),
        _ => Ok(()),
    }
}

pub(super) fn list_read_only() -> BTreeSet<String> {
    lock(&READ_ONLY).clone()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_failure_counts_for_the_steps_that_began_before_it() {
        let before = Instant::now().checked_sub(Duration::from_millis(1));
        assert!(share("failing", None, || Err(Errno::NOSPC)).is_err());
        let after = Some(Instant::now());

        let error = share("failing", before, || Ok(())).expect_err("a shared failure");
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        assert!(share("failing", after, || Ok(())).is_ok());
        assert!(share("failing", None, || Ok(())).is_ok());
        assert!(share("other", before, || Ok(())).is_ok());
    }
}
