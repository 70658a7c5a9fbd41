//! The coordinator's inputs besides its replicated state: the time, the service announcements, and
//! the hosts' reports.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::history::ChangeHistory;
use super::hook_reports::HookReports;
use crate::fleet::rollout::state::{FollowerName, FollowerRecord};

/// The time without a report after which a host is considered unreachable ("silent").
pub(crate) const SILENCE: Duration = Duration::from_secs(10);

/// The fleet as the leader sees it at one moment. Service keys are normalized by `to_service_keys`,
/// so they have no `v3:` prefix and no leading slash.
pub(crate) struct Observations<'a> {
    /// The time on the leader's monotonic clock. Only differences between these times are
    /// meaningful.
    pub(crate) now: Duration,
    /// The leader's wall-clock time, in seconds.
    pub(crate) unix_time: u64,
    /// The latest status report of each host, by host name. Reports that must not influence
    /// decisions, such as those of revoked hosts, are left out.
    pub(crate) hosts: &'a BTreeMap<String, ObservedHost>,
    /// A function that lists the expiring keys (those with a TTL or a lease) in a directory. The
    /// directory's path must end with a slash.
    pub(crate) list_announcements: &'a dyn Fn(&str) -> Vec<Announcement>,
    /// A function that takes an announced key, and finds a hook that watches the key but currently
    /// cannot apply changes.
    pub(crate) find_failing_follower: &'a dyn Fn(&str) -> Option<FollowerName>,
    pub(crate) holds_reboot_lock: &'a dyn Fn(&str) -> bool,
    pub(crate) history: &'a dyn ChangeHistory,
    pub(crate) hook_reports: &'a HookReports,
}

/// A service announcement: a key with a TTL or a lease.
#[derive(Clone, Debug)]
pub(crate) struct Announcement {
    pub(crate) key: String,
    /// The key's expiry deadline. Any unit works, because it is only compared with earlier values to detect a renewal.
    pub(crate) deadline: u64,
}

/// A summary of a host's latest status report.
#[derive(Clone, Debug, Default)]
pub(crate) struct ObservedHost {
    /// The time since the host's last report or heartbeat.
    pub(crate) age: Duration,
    /// The host's service announcers, one per announced key.
    pub(crate) services: Vec<ObservedService>,
    pub(crate) stopped_hooks: Vec<String>,
    /// The host's followers, by the names of their hooks. A remembered follower is missing here only
    /// if the report shows that it no longer follows any service.
    pub(crate) followers: BTreeMap<String, ObservedFollower>,
}

#[derive(Clone, Debug)]
pub(crate) enum ObservedFollower {
    /// The hook runs. The record lists the current announcements that it has confirmed.
    Running(FollowerRecord),
    Away,
}

/// The status of a service announcer, as its host reports it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ObservedService {
    pub(crate) key: String,
    pub(crate) state: AnnouncerState,
    /// The systemd unit that the announcer is bound to.
    pub(crate) unit: Option<String>,
    /// The maximum time between two health check results. Zero if there is no check, and `None` if
    /// the announcer's release does not report this value.
    pub(crate) check_period: Option<Duration>,
    /// The announcer's `redundant` setting: whether other instances can replace this instance. If
    /// `None`, the cluster detects redundancy itself.
    pub(crate) declared_redundant: Option<bool>,
    pub(crate) is_ephemeral: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum AnnouncerState {
    #[default]
    Announced,
    /// The key is written, but load balancers might not have picked it up yet. The announcer is
    /// waiting for the hooks that watch the key to apply the write, or for `--stop-delay` to
    /// elapse.
    Settling,
    /// The key is still announced, but the last health check failed.
    Suspect,
    /// The announcer cannot reach the cluster, or has not yet resent its status after a daemon restart.
    Disconnected,
    /// The health check passes, but the key is withdrawn for a drain or a rollout turn.
    Withdrawn,
    /// The health check is failing or has not passed yet, or the announcer exited unexpectedly.
    Down,
    /// The announcer was stopped deliberately: systemd confirms that the stop is not part of a restart or a shutdown.
    Stopped,
    /// The announcer has stopped because its host is shutting down.
    ShutDown,
}

impl ObservedHost {
    pub(super) fn is_silent(&self) -> bool {
        self.age >= SILENCE
    }

    pub(super) fn service(&self, key: &str) -> Option<&ObservedService> {
        self.services.iter().find(|service| service.key == key)
    }
}

impl AnnouncerState {
    /// Returns whether an announcer in this state believes that its key exists.
    pub(super) fn claims_key(self) -> bool {
        matches!(self, Self::Announced | Self::Settling | Self::Suspect)
    }
}

/// The announced keys in one directory, each with the time at which it expires.
type Listing = Rc<BTreeMap<String, u64>>;

/// The [`Observations`] on which the leader bases one rollout decision. Caches the announced keys,
/// so that each directory is read from the store only once.
pub(super) struct Evidence<'a> {
    pub(super) observed: &'a Observations<'a>,
    /// Whether a new leader has finished waiting for the hosts' status reports. Until then, it
    /// grants no turn or reboot.
    pub(super) has_fresh_reports: bool,
    listings: RefCell<BTreeMap<String, Listing>>,
}

impl<'a> Evidence<'a> {
    pub(super) fn new(observed: &'a Observations<'a>, has_fresh_reports: bool) -> Self {
        Self {
            observed,
            has_fresh_reports,
            listings: RefCell::default(),
        }
    }

    pub(super) fn listing(&self, directory: &str) -> Listing {
        if let Some(listing) = self.listings.borrow().get(directory) {
            return Rc::clone(listing);
        }

        let announcements = (self.observed.list_announcements)(directory).into_iter();
        let listing: Listing = Rc::new(
            announcements
                .map(|found| (found.key, found.deadline))
                .collect(),
        );
        self.listings
            .borrow_mut()
            .insert(directory.to_owned(), Rc::clone(&listing));
        listing
    }

    pub(super) fn list_keys(&self, directory: &str) -> Vec<String> {
        self.listing(directory).keys().cloned().collect()
    }

    /// Returns the expiry deadline of an announced key, or `None` if the key is not announced.
    pub(super) fn find_deadline(&self, key: &str) -> Option<u64> {
        let directory = &key[..=key.rfind('/')?];
        self.listing(directory).get(key).copied()
    }

    pub(super) fn is_announced(&self, key: &str) -> bool {
        self.find_deadline(key).is_some()
    }
}
