//! Watches *lease files*, with which a hook tells announcers to keep a service withdrawn during a
//! change. [`super::withhold`] writes these files.
//!
//! A lease file expires unless it is renewed. It is unrelated to v3 leases.

use std::cell::Cell;
use std::future::pending;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use tokio::net::unix::pipe::Receiver;
use tokio::time::{sleep, timeout};

use oxetcd_fleet::rollout::matches_service_name;

use super::keyspace::Entry;
use super::withhold::{Lease, list_leases};

/// The interval between checks of whether a hook has suspended the service's announcement. Used
/// only if inotify is not available.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A watch on the local files with which hooks keep one service unannounced during a change.
pub(super) struct LeaseWatch<'a> {
    /// The directory in which a hook writes a file to suspend a service's announcement. `None` on a
    /// host without a daemon, and for a key that is no instance.
    directory: Option<PathBuf>,
    entry: Entry<'a>,
    unit: Option<&'a str>,
    /// The inotify descriptor. `None` if it could not be created, for example because of the
    /// kernel's limit on inotify instances. The directory is then polled instead.
    inotify: Option<Receiver>,
    /// Whether the directory is watched, and had no lease after the last event that was read.
    is_quiet: Cell<bool>,
}

impl<'a> LeaseWatch<'a> {
    pub(super) fn new(directory: Option<PathBuf>, entry: Entry<'a>, unit: Option<&'a str>) -> Self {
        // Wrap the inotify descriptor in tokio's pipe type, so that it can be polled without unsafe
        // code.
        let inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)
            .ok()
            .and_then(|descriptor| Receiver::from_owned_fd_unchecked(descriptor).ok());
        Self {
            directory,
            entry,
            unit,
            inotify,
            is_quiet: Cell::new(false),
        }
    }

    /// Returns the name of a hook that currently keeps the service from being announced, if any.
    pub(super) fn find_hook(&self, is_announced: bool) -> Option<String> {
        self.find_lease(is_announced).map(|lease| lease.hook)
    }

    /// Returns whether a hook has declared the key to be left over from an interrupted turn.
    pub(super) fn is_leftover(&self) -> bool {
        let label = self.entry.api.label(self.entry.key);
        self.list_binding()
            .any(|lease| lease.selection.leftovers.contains(&label))
    }

    /// Returns whether any hook on this host is in its rollout turn. During its turn, a hook keeps
    /// a file in `directory` that tells announcers which services to withdraw.
    pub(super) fn has_turn(&self) -> bool {
        self.directory
            .as_deref()
            .is_some_and(|directory| !list_leases(directory).is_empty())
    }

    /// Waits until the result of `find_hook` differs from `known`. That happens when a hook starts
    /// or stops blocking the service's announcement.
    pub(super) async fn wait_for_change(&self, is_announced: bool, known: Option<&str>) {
        let Some(directory) = &self.directory else {
            return pending().await;
        };

        // This wait restarts at each renewal, so read an empty directory only after an event.
        if let Some(inotify) = &self.inotify
            && self.is_quiet.get()
            && known.is_none()
        {
            let _ = inotify.readable().await;
        }

        loop {
            // Watch before reading, so that no change is missed.
            let inotify = self.watch(directory);
            self.is_quiet.set(inotify.is_ok() && !self.has_turn());
            let lease = self.find_lease(is_announced);
            if lease.as_ref().map(|lease| lease.hook.as_str()) != known {
                return;
            }

            let time_left = lease.map_or(Duration::MAX, |lease| lease.time_left());
            if let Ok(Err(_)) = timeout(time_left, async { read_events(inotify?).await }).await {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    fn find_lease(&self, is_announced: bool) -> Option<Lease> {
        let Entry { api, key, .. } = self.entry;

        self.list_binding().find(|Lease { selection, .. }| {
            let is_named = selection
                .names
                .iter()
                .any(|name| matches_service_name(name, key, self.unit));
            selection.keys.contains(&api.label(key)) || (is_named && !is_announced)
        })
    }

    /// Lists the leases that do not spare the key.
    fn list_binding(&self) -> impl Iterator<Item = Lease> {
        let label = self.entry.api.label(self.entry.key);
        let leases = self.directory.iter().flat_map(|path| list_leases(path));
        leases.filter(move |lease| !lease.spared.contains(&label))
    }

    /// Adds an inotify watch on `directory`, or on its parent if `directory` does not exist yet.
    fn watch(&self, directory: &Path) -> io::Result<&Receiver> {
        let inotify = self.inotify.as_ref().ok_or(ErrorKind::Unsupported)?;

        if let Some(parent) = directory.parent()
            && !directory.exists()
        {
            inotify::add_watch(inotify, parent, WatchFlags::CREATE | WatchFlags::ONESHOT)?;
            if !directory.exists() {
                return Ok(inotify);
            }
        }

        inotify::add_watch(
            inotify,
            directory,
            WatchFlags::MOVED_TO | WatchFlags::DELETE,
        )?;
        Ok(inotify)
    }
}

/// Waits for inotify events, and discards them.
async fn read_events(inotify: &Receiver) -> io::Result<()> {
    inotify.readable().await?;
    match inotify.try_read(&mut [0; 4096]) {
        Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use oxetcd_base::api::Api;

    use super::*;
    use crate::announce::withhold::{Selection, ServiceLease};

    const ENTRY: Entry<'_> = Entry {
        api: Api::V3,
        key: "/services/web/w1",
        value: "",
        ttl: Duration::ZERO,
        stop_delay: Duration::ZERO,
    };

    fn withhold(directory: &Path, key: &str, name: &str) -> ServiceLease {
        let selection = Selection::new(vec![key.to_owned()], vec![name.to_owned()]);
        ServiceLease::begin_in(directory.to_owned(), "site", selection).expect("a lease")
    }

    #[tokio::test]
    async fn a_key_withdraws_a_service_and_a_name_only_prevents_its_return() {
        let root = tempfile::tempdir().expect("a directory");
        let directory = root.path().join("leases");
        let watch = LeaseWatch::new(Some(directory.clone()), ENTRY, Some("nginx.service"));

        for (key, name, withdraws, prevents_return) in [
            ("v3:/services/web/w1", "db", true, true),
            ("/services/web/w1", "db", false, false),
            ("/other", "web", false, true),
            ("/other", "nginx", false, true),
        ] {
            let _lease = withhold(&directory, key, name);
            assert_eq!(watch.find_hook(true).is_some(), withdraws, "{key} {name}");
            assert_eq!(
                watch.find_hook(false).is_some(),
                prevents_return,
                "{key} {name}"
            );
        }
    }

    #[tokio::test]
    async fn the_start_and_the_end_of_a_lease_are_noticed_with_and_without_inotify() {
        for has_inotify in [true, false] {
            let root = tempfile::tempdir().expect("a directory");
            let directory = root.path().join("leases");
            let mut watch = LeaseWatch::new(Some(directory.clone()), ENTRY, None);
            if !has_inotify {
                watch.inotify = None;
            }

            // Each renewal cancels a wait.
            assert!(watch.wait_for_change(false, None).now_or_never().is_none());

            let mut start = pin!(watch.wait_for_change(false, None));
            assert!(start.as_mut().now_or_never().is_none());
            let lease = withhold(&directory, "/other", "web");
            start.await;

            let mut end = pin!(watch.wait_for_change(false, Some("site")));
            assert!(end.as_mut().now_or_never().is_none());
            drop(lease);
            end.await;
        }
    }
}
