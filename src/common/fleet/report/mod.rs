//! Status reports from hosts. Members hold them in memory, and never write them to the Raft log.
//!
//! - `local` collects the [`Items`] that hooks, announcers, locks and backups push to their daemon.
//! - `own` builds the host's [`Report`] from those items.
//! - `table` stores the reports that a member has received.
//! - [`view`] combines the reports into the list of hosts that the API serves.

mod activity;
pub mod events;
mod facts;
mod failure;
mod hook_source;
pub mod inputs;
pub mod instance;
mod limits;
mod local;
mod notices;
pub mod own;
pub mod phrases;
mod redirect;
pub mod restarts;
pub mod table;
pub mod view;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use oxetcd_base::api::Api;

pub use self::activity::{
    ACTIVITY_PATH, Activity, ListedActivity, SHOW_OUTPUT_HEADER, STEPS_MAX, TimedStep,
};
pub use self::facts::{
    AnnouncerFacts, Audience, FollowerFacts, FollowerProgress, FollowerQuery, PendingFollower,
    PrimaryFacts, StopCause,
};
pub use self::failure::{
    JOURNAL_BYTES_MAX, JOURNAL_HEADING, ListedFailure, REMOVED_HOOKS_MAX, RemovedHook, StepFailure,
    bound_output, split_journals,
};
pub use self::notices::{Drift, EXPOSED_SECRET, KeptMode, Leftover, Notices, rate_notice};
pub use self::redirect::{HealthRedirect, RedirectTarget};
pub use crate::hook_keys::HookSource;
use crate::hook_source::SiteSource;
use crate::rollout::progress::HookProgress;
pub use crate::rollout::{CauseKind, FailureCause, HealthResult, StepOutput, TurnStep};

/// The words with which a hook reports that it lacks the rights to its keys. Clients search for
/// them in the reports of agents of any release, so they must not change.
pub const READ_DENIED: &str = "may not read the keys";

/// The words after the path, in the reason of a host that refuses to overwrite a file.
pub const REFUSAL: &str = "differs, and the site has not written it";

/// The endpoint that lists the status of all hosts. Workers and standbys also send their reports to
/// it.
pub const FLEET_PATH: &str = "/v2/fleet";

/// The endpoint that lists the keys that hooks use as templates.
pub const TEMPLATES_PATH: &str = "/v2/fleet/templates";

/// The endpoint at which an announcer waits until hooks, such as a load balancer's, have applied
/// the write or removal of its key.
pub const FOLLOWERS_PATH: &str = "/v2/fleet/followers";

/// The endpoint that lists the last failure of each hook of a host.
pub const FAILURES_PATH: &str = "/v2/fleet/failures";

/// The prefix of the API paths that a daemon serves only to the local root user.
pub const LOCAL_PREFIX: &str = "/v2/local/";
pub const STATUS_PATH: &str = "/v2/local/status";
pub const OWN_REPORT_PATH: &str = "/v2/local/report";

/// The header that carries a worker's [`Heartbeat`] when it polls a member. The member replies in the same header.
pub const HEARTBEAT_HEADER: &str = "x-oxetcd-report";

/// The query that leaves the hooks out of the response at [`OWN_REPORT_PATH`].
pub const WITHOUT_HOOKS: &str = "hooks=false";

/// A member's replies to a worker's heartbeat. `KNOWN` means that the member has the worker's
/// current status report, and `WANTED` asks the worker to send it. Any other reply is an error
/// message.
pub const KNOWN: &str = "known";
pub const WANTED: &str = "wanted";

/// The values of `Item::state` for services and locks. Drains, reboots and rollouts depend on these
/// exact strings.
pub const ANNOUNCED: &str = "announced";
pub const CUT_OFF: &str = "waiting for the cluster";
pub const DRAINED: &str = "drained";
pub const WITHDRAWN: &str = "withdrawn for a turn";
pub const STOPPING: &str = "stopping";
pub const HOLDING: &str = "holding";

/// The reported state of a hook, service or other item whose process was stopped.
pub const NOT_RUNNING: &str = "not running";

/// The state of a hook whose process has ended without a clean stop.
pub const DEAD: &str = "dead";

pub const UP_TO_DATE: &str = "up to date";

/// The states of a hook whose last attempt has failed.
pub const FAILING: &str = "failing";
pub const STOPPED: &str = "stopped";

/// The start of the warning in the detail of an event hook that has had to skip changes.
pub const SKIPPED: &str = "skipped changes";

/// The state of a hook that a halted rollout keeps from a change. People see it as [`name_state`] names it.
pub const HALTED: &str = "halted";

/// Returns the word for the state of an item in any text for people.
pub fn name_state(state: &str) -> &str {
    if state == HALTED {
        return crate::rollout::HookStage::Halted.name(None);
    }
    state
}

/// The state shown for a hook, service or other report entry if its process or host has not
/// reported recently.
pub const UNKNOWN: &str = "unknown";

/// The detail of a hook that no longer exists.
const REMOVED: &str = "removed";

/// The start of the detail of an item whose process no longer reports. Its last status follows.
const LAST_REPORTED: &str = "last reported: ";

/// The maximum total size of one host's status items, encoded as JSON. A report must fit into one
/// response between members.
pub const ITEMS_BYTES_MAX: usize = 512 << 10;

/// The maximum length of a name or key in a report.
const NAME_BYTES_MAX: usize = 253;

/// The maximum length of a free-form text in a host report, such as a warning or a failure reason.
const DETAIL_BYTES_MAX: usize = 400;

/// The maximum number of hosts that a member lists in its status report as having been refused
/// admission. At the limit, the oldest refusal is evicted.
const REFUSED_MAX: usize = 16;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    #[default]
    Ok,
    Warning,
    Problem,
}

/// The status of a hook, a service, a lock or the backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Item {
    pub name: String,
    /// The state in a few words, such as `up to date`.
    pub state: String,
    pub level: Level,
    #[serde(default)]
    pub detail: String,
    /// The key that a hook watches, or that a service is announced at.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The index up to which a hook has handled changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
    /// The key that stores this hook's definition, with the prefix `v3:` for a v3 key. `None` for a
    /// hook in a local file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The hook's directory, which selects its list in [`Items::hook_names`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<String>,
    /// The status of loading hook definitions from keys. Set only on the special item named
    /// `hooks-from`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hooks_from: Option<HookSource>,
    /// The keys that store a hook's templates. A v3 key is prefixed with `v3:`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub source_keys: Vec<String>,
    /// The settings that determine how a hook renders its templates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inputs: Option<inputs::TemplateInputs>,
    /// Whether `inputs` did not fit into the report.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_inputs: bool,
    /// Whether the service's health check is failing. Set only while the service is drained or
    /// withdrawn.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is_failing: Option<bool>,
    /// The keyspace (v2 or v3) of a service's key. `None` for any other item.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api: Option<Api>,
    /// The minimum time that load balancers get to apply a change of the service's key
    /// (`--stop-delay`), in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_delay: Option<u64>,
    /// Whether load balancers could still be unaware that the service's key was written or removed.
    /// True during `stop_delay`, and while the announcer waits for their hooks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_settling: bool,
    /// The details that a service's announcer reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub announcer: Option<AnnouncerFacts>,
    /// The hook's watched keys and last applied index. Set only for a hook that announcers wait
    /// for, such as a load balancer's hook.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follower: Option<FollowerFacts>,
    /// The watched keys and the progress of a state hook. `None` for any other item.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<HookProgress>,
    /// The watched keys and the recent runs of an event hook.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub events: Option<events::EventProgress>,
    /// The restarts of a state hook that takes no turns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarts: Option<restarts::RestartLog>,
    /// The steps that a state hook is running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub activity: Option<Activity>,
    /// The last failure of a state hook.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<StepFailure>,
    /// In the item of `hooks-from`, the hooks that were removed after a failure, latest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed_hooks: Vec<RemovedHook>,
    #[serde(flatten)]
    pub notices: Notices,
}

/// A key that a host's hook uses as a template.
#[derive(Debug, Serialize, Deserialize)]
pub struct TemplateUse {
    pub api: Api,
    pub key: String,
    pub hook: String,
    pub host: String,
}

/// The statuses of the hooks, services, locks and backups of one process or one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Items {
    pub hooks: Vec<Item>,
    pub services: Vec<Item>,
    /// The announcers with `--ignore-drain`. Their keys are no instances, so nothing waits for them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub facts: Vec<Item>,
    pub locks: Vec<Item>,
    pub backups: Vec<Item>,
    /// The number of items that were dropped to keep the report within its size limit.
    pub omitted: usize,
    /// The names of all hooks of a directory, once its hook service has read their definitions. A
    /// host may run hooks from several directories, and each list says nothing about the others.
    #[serde(rename = "hookNames", skip_serializing_if = "BTreeMap::is_empty")]
    pub hook_names: BTreeMap<String, Vec<String>>,
}

/// A status update from a local process to its daemon. It replaces all items that the process pushed earlier.
#[derive(Debug, Serialize, Deserialize)]
pub struct Push {
    /// The ID of the sending process, unique on this host.
    pub source: String,
    /// The lifetime of this status, in seconds. If no update arrives within it, the daemon assumes
    /// that the process has exited.
    pub ttl: u16,
    /// The names of the services whose announcers the sender has stopped for good.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retired: Vec<String>,
    #[serde(flatten)]
    pub items: Items,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Member,
    Standby,
    Worker,
}

/// The status that one host sends to the cluster: its identity, and the state of its hooks,
/// services and locks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub name: String,
    pub role: Role,
    pub hostname: Option<String>,
    /// The reporting host's IP address, as seen by the member that received the report. If the host
    /// is itself a member and this is `None`, listings show its peer address.
    pub address: Option<String>,
    pub version: String,
    /// The time at which the daemon started, in milliseconds since 1970. It distinguishes two
    /// daemons with the same name.
    pub started: i64,
    /// The daemon's [`instance::Instance`] id, which distinguishes daemons that started in the same millisecond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<u64>,
    /// The digest of the host's machine id, used to find out which host holds the reboot lock.
    /// locksmith (CoreOS's reboot manager) identifies a holder only by machine id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<u64>,
    /// Whether the daemon started so recently that some local hooks and announcers may not have
    /// sent it their status yet.
    #[serde(default)]
    pub is_starting: bool,
    /// Whether this is the last report before the host powers off. A reboot or a restart of the daemon does not set it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_powering_off: bool,
    /// The earliest expiry among the host's certificates, in seconds since 1970.
    pub certificate_expiry: Option<i64>,
    /// The reason why this host's `-peers` or discovery URL would not lead a new host to the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale_peers: Option<String>,
    /// The reason why this member last refused the report of another host. Omitted if that refusal
    /// is older than `SILENCE`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    /// The workers, standbys and clients that this member has refused to admit. Refusals older than
    /// `SILENCE` are omitted, but that of a client stays for a minute.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<RefusedHost>,
    #[serde(flatten)]
    pub items: Items,
}

/// A host that a member has refused: a worker that tried to enrol, a standby whose name was not
/// accepted, or a client with a certificate from the cluster's CA.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedHost {
    pub name: String,
    pub role: Role,
    pub address: Option<String>,
    pub reason: String,
    /// Whether this is a client. Its `role` is that of a worker, because [`Role`] has none for clients.
    #[serde(
        default,
        rename = "isClient",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub is_client: bool,
}

/// A worker's liveness message, with the digest of its current report.
#[derive(Debug, PartialEq, Eq)]
pub struct Heartbeat {
    pub name: String,
    pub digest: u64,
}

impl Item {
    pub fn new(name: impl Into<String>, state: impl Into<String>, level: Level) -> Self {
        Self {
            name: name.into(),
            state: state.into(),
            level,
            ..Self::default()
        }
    }

    /// Creates the status of a hook that no longer exists. It replaces the hook's last status, and
    /// tells the leader that the hook will not return. Listings leave it out.
    pub fn of_removed_hook(name: &str, key: &str) -> Self {
        let item = Self::new(name, NOT_RUNNING, Level::Ok);
        item.with_key(key).with_detail(REMOVED)
    }

    /// Returns whether this hook's last attempt has failed.
    pub fn is_failing_hook(&self) -> bool {
        self.state == FAILING || self.state == STOPPED
    }

    pub fn has_skipped_changes(&self) -> bool {
        self.detail.contains(SKIPPED)
    }

    fn is_removed_hook(&self) -> bool {
        self.state == NOT_RUNNING && self.detail == REMOVED
    }

    pub fn with_detail(mut self, detail: impl Into<String>) -> Self {
        self.detail = detail.into();
        self
    }

    pub fn with_key(mut self, key: impl Into<String>) -> Self {
        self.key = Some(key.into());
        self
    }

    pub fn key_or_name(&self) -> &str {
        self.key.as_deref().unwrap_or(&self.name)
    }

    /// Returns the service's key for display. A v3 key gets the prefix `v3:`.
    pub fn label(&self) -> String {
        self.api.unwrap_or_default().label(self.key_or_name())
    }

    pub fn describe(&self) -> String {
        let state = name_state(&self.state);
        if self.detail.is_empty() {
            state.to_owned()
        } else {
            format!("{state} ({})", self.detail)
        }
    }

    /// Returns the last status of an announcer that the cluster has refused.
    pub fn find_refusal(&self) -> Option<String> {
        let is_refused = self
            .announcer
            .as_ref()
            .is_some_and(|facts| facts.is_refused);
        if !is_refused {
            return None;
        }

        // Such an announcer exits, so the daemon soon moves its status into the detail.
        let last = self.detail.strip_prefix(LAST_REPORTED);
        Some(last.map_or_else(|| self.describe(), str::to_owned))
    }

    /// Replaces this item's stale state with `state`. The last reported state moves into the detail
    /// text.
    fn outdate(&mut self, state: &str, level: Level) {
        if self.state != state {
            self.detail = format!("{LAST_REPORTED}{}", self.describe());
            self.state = state.to_owned();
        }
        self.level = level;
        self.is_settling = false;
        self.activity = None;

        if let Some(announcer) = &mut self.announcer {
            announcer.waits_for = None;
        }
        if let Some(follower) = &mut self.follower {
            follower.is_failing |= state == DEAD;
        }
        if let Some(progress) = &mut self.progress
            && state == DEAD
        {
            progress.attempt = None;
            progress.inability = Some(DEAD.to_owned());
        }
    }

    /// Truncates the item's text fields to their size limits.
    fn bound(&mut self, detail_bytes_max: usize) {
        clean_all([&mut self.name, &mut self.state], NAME_BYTES_MAX);
        clean_all(&mut self.key, NAME_BYTES_MAX);
        clean_all(&mut self.directory, NAME_BYTES_MAX);
        clean(&mut self.detail, detail_bytes_max);

        clean_all(&mut self.source, hook_source::KEY_BYTES_MAX);
        self.hooks_from.iter_mut().for_each(HookSource::bound);
        self.announcer.iter_mut().for_each(AnnouncerFacts::bound);
        self.progress.iter_mut().for_each(facts::bound_progress);
        self.events
            .iter_mut()
            .for_each(events::EventProgress::bound);
        self.restarts
            .iter_mut()
            .for_each(restarts::RestartLog::bound);
        self.activity.iter_mut().for_each(Activity::bound);
        self.failure.iter_mut().for_each(StepFailure::bound);
        self.removed_hooks.truncate(REMOVED_HOOKS_MAX);
        self.removed_hooks.iter_mut().for_each(RemovedHook::bound);
        self.notices.bound();
    }

    fn drop_runs(&mut self) {
        if let Some(events) = &mut self.events {
            events.recent.clear();
        }
    }

    /// Marks the item's state as unknown, and raises its severity to at least `Level::Warning`.
    fn doubt(&mut self) {
        self.outdate(UNKNOWN, self.level.max(Level::Warning));
    }
}

impl Items {
    /// Returns the host's status in loading hook definitions from keys (`hooks-from`). Sets `fault`
    /// in the result if the process that loads them is not running.
    pub fn find_hook_source(&self) -> Option<HookSource> {
        self.hooks.iter().find_map(|item| {
            let mut source = item.hooks_from.clone()?;
            if matches!(item.state.as_str(), DEAD | NOT_RUNNING) {
                source.fault = Some("its hook service is not running".to_owned());
                if let Some(site) = &mut source.site {
                    site.fault.clone_from(&source.fault);
                }
            }
            Some(source)
        })
    }

    /// Returns the status of the site that the host has opted in to.
    pub fn find_site(&self) -> Option<&SiteSource> {
        self.hooks
            .iter()
            .find_map(|item| item.hooks_from.as_ref()?.site.as_ref())
    }

    fn without_hooks(&self) -> Self {
        Self {
            hooks: Vec::new(),
            services: self.services.clone(),
            facts: self.facts.clone(),
            locks: self.locks.clone(),
            backups: self.backups.clone(),
            omitted: self.omitted,
            hook_names: BTreeMap::new(),
        }
    }

    /// Returns whether `hook` no longer exists, because the complete list of its directory omits it.
    fn rules_out(&self, hook: &Item) -> bool {
        let directory = hook.directory.as_ref();
        let names = directory.and_then(|directory| self.hook_names.get(directory));
        names.is_some_and(|names| !names.contains(&hook.name))
    }

    fn lists_mut(&mut self) -> [&mut Vec<Item>; 5] {
        [
            &mut self.backups,
            &mut self.hooks,
            &mut self.services,
            &mut self.locks,
            &mut self.facts,
        ]
    }

    /// Copies from `earlier` the hooks, services and backups that have not reported since the
    /// daemon restarted, and marks their state as unknown.
    ///
    /// Once an item has reported, it is removed from `earlier`, so that a later call cannot bring
    /// back its old entry.
    fn inherit(&mut self, earlier: &mut Self) {
        // Do not copy locks from the earlier report, because they may have been released since.
        earlier.locks.clear();
        earlier.hooks.retain(|old| !self.rules_out(old));

        // A host has one source of hooks, although the key of that item varies.
        let replaces = |new: &Item, old: &Item| {
            new.name == old.name && (new.key == old.key || new.hooks_from.is_some())
        };
        for (list, missing) in self.lists_mut().into_iter().zip(earlier.lists_mut()) {
            missing.retain(|old| !list.iter().any(|new| replaces(new, old)));
            missing.iter_mut().for_each(Item::doubt);
            list.extend_from_slice(missing);
        }
    }

    /// Removes the failures, the runs and the activity from every item, because their command output
    /// may contain secrets.
    pub(crate) fn remove_failures(&mut self) {
        for item in self.lists_mut().into_iter().flatten() {
            item.activity = None;
            item.failure = None;
            item.removed_hooks.clear();
            item.drop_runs();
            if let Some(site) = item.site_mut() {
                site.refused_diff = None;
            }
        }
    }
}

impl Report {
    /// Sanitizes the report's strings, and truncates its strings and lists to their size limits.
    /// Leaves the report's `name` unchanged.
    fn bound(&mut self) {
        let optional = self.hostname.iter_mut().chain(&mut self.address);
        for text in optional.chain(&mut self.refusal).chain([&mut self.version]) {
            clean(text, NAME_BYTES_MAX);
        }

        clean_all(&mut self.stale_peers, DETAIL_BYTES_MAX);

        self.refused.truncate(if self.role == Role::Member {
            REFUSED_MAX
        } else {
            0
        });
        for host in &mut self.refused {
            clean(&mut host.name, NAME_BYTES_MAX);
            clean(&mut host.reason, DETAIL_BYTES_MAX);
        }

        self.items.bound();
    }

    /// Copies missing hooks, services and other items from the host's `earlier` report, and marks
    /// their state as unknown. Does so only while the host's daemon is starting.
    ///
    /// A restarted daemon learns of a hook or service only from that item's next status update.
    /// Without the copy, a failing item would vanish from the report until then.
    fn inherit(&mut self, earlier: &Self) {
        if !self.is_starting || earlier.started > self.started {
            return;
        }

        let mut missing = earlier.items.clone();
        if earlier.started == self.started {
            for list in missing.lists_mut() {
                list.retain(|item| item.state == UNKNOWN);
            }
        }
        self.items.inherit(&mut missing);
    }
}

impl Heartbeat {
    /// Parses the value of [`HEARTBEAT_HEADER`].
    pub fn parse(value: &[u8]) -> Option<Self> {
        let (name, digest) = form_urlencoded::parse(value).next()?;
        Some(Self {
            name: name.into_owned(),
            digest: u64::from_str_radix(&digest, 16).ok()?,
        })
    }
}

impl fmt::Display for Heartbeat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name: String = form_urlencoded::byte_serialize(self.name.as_bytes()).collect();
        write!(f, "{name}={:x}", self.digest)
    }
}

/// Returns the first 8 bytes of the SHA-256 of `json`, as a big-endian number.
pub fn digest(json: &[u8]) -> u64 {
    let hash = ring::digest::digest(&ring::digest::SHA256, json);
    let start = hash.as_ref().first_chunk();
    start.map_or(0, |start| u64::from_be_bytes(*start))
}

/// Hashes a machine id, because the raw id is confidential and must not appear in reports.
pub fn digest_machine_id(id: &str) -> u64 {
    digest(format!("oxetcd machine {}", id.trim()).as_bytes())
}

/// Serializes a value as JSON. Serialization cannot fail for the types of this module.
pub fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_default()
}

/// Returns whether `name` is a valid host name: safe to display, and usable as one segment of a URL path.
pub fn is_valid_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..")
        && name.len() <= NAME_BYTES_MAX
        && !name.contains(|c| c == '/' || is_control(c))
}

/// Returns whether a character breaks a line, controls a terminal, or changes the direction of text.
pub fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Formats seconds since 1970 as a time in UTC.
pub fn format_time(seconds: u64) -> String {
    let seconds = i64::try_from(seconds).unwrap_or_default();
    let time = Timestamp::from_second(seconds).unwrap_or_default();
    time.strftime("%F %TZ").to_string()
}

fn clean(text: &mut String, bytes_max: usize) {
    const ELLIPSIS: &str = "...";
    if text.len() > bytes_max {
        *text = format!(
            "{}{ELLIPSIS}",
            &text[..text.floor_char_boundary(bytes_max - ELLIPSIS.len())]
        );
    }
    if text.contains(is_control) {
        *text = text.replace(is_control, " ");
    }
}

/// Applies [`clean`] to each text of a list, or to an optional text.
fn clean_all<'a>(texts: impl IntoIterator<Item = &'a mut String>, bytes_max: usize) {
    for text in texts {
        clean(text, bytes_max);
    }
}
