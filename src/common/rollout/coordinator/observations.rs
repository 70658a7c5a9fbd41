//! The coordinator's inputs besides its replicated state: the time, the service announcements, and
//! the hosts' reports.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use oxetcd_fleet::report::PrimaryFacts;
use oxetcd_fleet::rollout::history::ChangeHistory;
use oxetcd_fleet::rollout::presence::{Announcement, AnnouncerState, SILENCE};
use oxetcd_fleet::rollout::state::{FollowerName, FollowerRecord};

use super::hook_reports::HookReports;

/// The fleet as the leader sees it at one moment. Service keys are normalized by `to_service_keys`,
/// so they have no `v3:` prefix and no leading slash.
pub struct Observations<'a> {
    /// The time on the leader's monotonic clock. Only differences between these times are
    /// meaningful.
    pub now: Duration,
    /// The leader's wall-clock time, in seconds.
    pub unix_time: u64,
    /// The latest status report of each host, by host name. Reports that must not influence
    /// decisions, such as those of revoked hosts, are left out.
    pub hosts: &'a BTreeMap<String, ObservedHost>,
    /// The names of the cluster's voters.
    pub voters: &'a [String],
    /// A function that lists the expiring keys (those with a TTL or a lease) in a directory. The
    /// directory's path must end with a slash.
    pub list_announcements: &'a dyn Fn(&str) -> Vec<Announcement>,
    /// A function that takes an announced key, and finds a hook that watches the key but currently
    /// cannot apply changes.
    pub find_failing_follower: &'a dyn Fn(&str) -> Option<FollowerName>,
    pub holds_reboot_lock: &'a dyn Fn(&str) -> bool,
    pub history: &'a dyn ChangeHistory,
    pub hook_reports: &'a HookReports,
}

/// A summary of a host's latest status report.
#[derive(Clone, Debug, Default)]
pub struct ObservedHost {
    /// The time since the host's last report or heartbeat.
    pub age: Duration,
    /// Whether that report has said that the host powers off.
    pub has_powered_off: bool,
    /// The host's service announcers, one per announced key.
    pub services: Vec<ObservedService>,
    pub stopped_hooks: Vec<String>,
    /// The host's followers, by the names of their hooks. A remembered follower is missing here only
    /// if the report shows that it no longer follows any service.
    pub followers: BTreeMap<String, ObservedFollower>,
}

#[derive(Clone, Debug)]
pub enum ObservedFollower {
    /// The hook runs. The record lists the current announcements that it has confirmed.
    Running(FollowerRecord),
    Away,
}

/// The status of a service announcer, as its host reports it.
#[derive(Clone, Debug, Default)]
pub struct ObservedService {
    pub key: String,
    pub state: AnnouncerState,
    /// The systemd unit that the announcer is bound to.
    pub unit: Option<String>,
    /// The maximum time between two health check results. Zero if there is no check, and `None` if
    /// the announcer's release does not report this value.
    pub check_period: Option<Duration>,
    /// The announcer's `redundant` setting: whether other instances can replace this instance. If
    /// `None`, the cluster detects redundancy itself.
    pub declared_redundant: Option<bool>,
    pub is_ephemeral: bool,
    /// The state of the check `primary`, if the announcer has one.
    pub primary: Option<PrimaryFacts>,
    /// Whether systemd has just restarted a site's unit after a crash.
    pub is_recovering: bool,
}

impl Observations<'_> {
    /// Returns whether `host` is silent, or has sent no report.
    pub(super) fn is_missing(&self, host: &str) -> bool {
        self.hosts.get(host).is_none_or(ObservedHost::is_silent)
    }
}

impl ObservedHost {
    pub(super) fn is_silent(&self) -> bool {
        self.age >= SILENCE || self.has_powered_off
    }

    pub(super) fn service(&self, key: &str) -> Option<&ObservedService> {
        self.services.iter().find(|service| service.key == key)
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

    /// Returns the announcer of `key` in the last report of `host`.
    pub(super) fn find_announcer(&self, host: &str, key: &str) -> Option<&'a ObservedService> {
        self.observed.hosts.get(host)?.service(key)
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
