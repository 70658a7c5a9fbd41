//! Builds this host's status report from the statuses that local processes push to the daemon.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::events::EventProgress;
use super::local::Statuses;
use super::restarts::{ORDERS_MAX, RestartOrder};
use super::table::SILENCE;
use super::{
    Items, Level, Notices, Push, REFUSED_MAX, RefusedHost, Report, Role, UNKNOWN, digest, to_json,
};
use crate::rollout::order::HookOrder;
use crate::rollout::progress::HookProgress;

/// How long a newly started daemon sets `is_starting` in its report, to show that the report could
/// be incomplete. Statuses from `etcd-report.timer` can take 35 s to arrive.
const STARTING_FOR: Duration = Duration::from_secs(60);

/// The retention of a refused client in reports. Unlike a worker, a client may retry only rarely.
const CLIENT_REFUSAL_SHOWN_FOR: Duration = Duration::from_secs(60);

/// The lifetime of an order that is not repeated. It covers the interval of a heartbeat, or of a hook's status.
const ORDER_TTL: Duration = Duration::from_secs(5);

/// The version of the on-disk format of [`Summary`].
const FORMAT: u32 = 1;

/// The builder of this host's status report. The same builder is kept when the daemon switches
/// between member and standby.
pub struct Reporter {
    state: Mutex<ReporterState>,
    /// A function that returns the earliest expiry of the certificates in use.
    find_expiry: Box<dyn Fn() -> Option<i64> + Send + Sync>,
    created: Instant,
}

struct ReporterState {
    /// The base from which each report is built. Its item lists are empty.
    report: Report,
    statuses: Statuses,
    /// The statuses that the daemon saved before it restarted. During startup, the hooks and
    /// services listed here are reported as "unknown" until they send a new status.
    earlier: Items,
    /// When and why this member last refused another host's report.
    refusal: Option<(Instant, String)>,
    /// The hosts that this member has turned away, whether they asked to enrol or to become
    /// standbys. Each is stored with the time of its last attempt.
    refused: BTreeMap<u64, (Instant, RefusedHost)>,
    /// The orders of restarts, each with the time at which it was last received.
    orders: BTreeMap<RestartOrder, Instant>,
    /// The callbacks to run when a status update from a local process changes the report. A
    /// callback is removed once it returns false.
    listeners: Vec<Box<dyn Fn() -> bool + Send>>,
    cached: Option<CachedReport>,
}

/// The last report, with what it was built from. The leader reads it for each decision, and copying,
/// measuring or hashing the statuses of many hooks would cost more than the decision.
struct CachedReport {
    /// The report without its items.
    head: Report,
    /// The result of `Statuses::count_outdated`, or `None` if statuses have arrived since.
    outdated: Option<[usize; 2]>,
    /// The items before the limits of a report were applied.
    items: Items,
    digested: DigestedReport,
}

/// A report with the digest of its JSON.
#[derive(Clone)]
pub struct DigestedReport {
    pub report: Arc<Report>,
    pub digest: u64,
}

/// The statuses of local hooks and services, which a member saves to disk so that they survive a
/// restart. Workers and standbys need no such file, because their reports are kept on the members.
#[derive(Serialize, Deserialize)]
struct Summary {
    format: u32,
    #[serde(flatten)]
    items: Items,
}

impl Reporter {
    pub fn new(
        report: Report,
        find_expiry: impl Fn() -> Option<i64> + Send + Sync + 'static,
    ) -> Self {
        Self {
            state: Mutex::new(ReporterState {
                report,
                statuses: Statuses::default(),
                earlier: Items::default(),
                refusal: None,
                refused: BTreeMap::new(),
                orders: BTreeMap::new(),
                listeners: Vec::new(),
                cached: None,
            }),
            find_expiry: Box::new(find_expiry),
            created: Instant::now(),
        }
    }

    /// Sets the name and the role that the cluster knows this host by.
    pub fn identify(&self, name: &str, role: Role) {
        let report = &mut self.state().report;
        report.name = name.to_owned();
        report.role = role;
    }

    /// Sets [`Report::is_powering_off`] in all further reports.
    pub fn note_power_off(&self) {
        self.state().report.is_powering_off = true;
    }

    /// Replaces the statuses that one local process, such as an announcer, has reported.
    pub fn push(&self, push: Push) {
        let mut state = self.state();
        let now = Instant::now();
        let has_changed = !state.statuses.is_repetition(&push, now);
        state.statuses.push(push, now);
        state.outdate_cache();

        if has_changed {
            state.listeners.retain(|listener| listener());
        }
    }

    /// Registers `listener`, which is called whenever a local process sends statuses that change
    /// the report. The listener is removed once it returns false. It must not call back into this
    /// reporter.
    pub fn add_listener(&self, listener: impl Fn() -> bool + Send + 'static) {
        self.state().listeners.push(Box::new(listener));
    }

    /// Records why this member has refused another host's status report. The reason is shown in
    /// this member's own report, because the refused host may not be listed at all.
    pub fn record_refusal(&self, reason: String) {
        self.state().refusal = Some((Instant::now(), reason));
    }

    /// Sets or clears the reason why this host's options would not lead a new host to the cluster.
    pub fn set_stale_peers(&self, reason: Option<String>) {
        self.state().report.stale_peers = reason;
    }

    /// Adds `host` to the refused hosts that this member's report lists, or removes the entry if
    /// `host` is `None`. Entries are keyed by `id`, because host names need not be unique.
    pub fn set_refused(&self, id: u64, host: Option<RefusedHost>) {
        let refused = &mut self.state().refused;
        refused.remove(&id);
        refused.extend(host.map(|host| (id, (Instant::now(), host))));

        if refused.len() > REFUSED_MAX {
            let oldest = refused.values().map(|(time, _)| *time).min();
            refused.retain(|_, (time, _)| Some(*time) != oldest);
        }
    }

    /// Keeps the order of a restart for a few seconds, so that hooks and workers can fetch it.
    pub fn add_order(&self, order: RestartOrder) {
        let has_room = self.list_orders().len() < ORDERS_MAX;
        let orders = &mut self.state().orders;
        if has_room || orders.contains_key(&order) {
            orders.insert(order, Instant::now());
        }
    }

    /// Lists the orders that have not expired.
    pub fn list_orders(&self) -> Vec<RestartOrder> {
        let orders = &mut self.state().orders;
        orders.retain(|_, received| received.elapsed() < ORDER_TTL);
        orders.keys().copied().collect()
    }

    pub fn report(&self) -> Report {
        Report::clone(&self.report_with_digest().report)
    }

    pub fn report_with_digest(&self) -> DigestedReport {
        let head = self.describe_host();
        let now = Instant::now();
        let mut state = self.state();
        let outdated = Some(state.statuses.count_outdated(now));

        let cached = state.cached.take().filter(|cached| cached.head == head);
        let current = match cached {
            Some(cached) if cached.outdated == outdated => cached,
            cached => {
                let items = state.statuses.collect(now);
                let items = state.add_earlier(items, head.is_starting);
                let digested = match cached {
                    Some(cached) if cached.items == items => cached.digested,
                    Some(_) | None => DigestedReport::new(head.clone(), items.clone()),
                };
                CachedReport {
                    head,
                    outdated,
                    items,
                    digested,
                }
            }
        };
        state.cached.insert(current).digested.clone()
    }

    /// Returns the report without its hooks. Every hook with `rollout` polls the host's services, so
    /// the cost of whole reports would grow with the square of the number of hooks.
    pub fn report_without_hooks(&self) -> Report {
        let mut report = self.describe_host();
        let mut state = self.state();
        let items = state.statuses.collect_without_hooks(Instant::now());
        report.items = state.add_earlier(items, report.is_starting);

        // Also leave out the hooks that were inherited from the daemon's last run.
        report.items.hooks.clear();
        report.bound();
        report
    }

    /// Returns the report without its items.
    fn describe_host(&self) -> Report {
        let certificate_expiry = (self.find_expiry)();
        let state = &mut *self.state();

        let is_refusal_stale = state
            .refusal
            .as_ref()
            .is_some_and(|(time, _)| time.elapsed() >= SILENCE);
        if is_refusal_stale {
            state.refusal = None;
        }
        state.refused.retain(|_, (time, host)| {
            let shown_for = if host.is_client {
                CLIENT_REFUSAL_SHOWN_FOR
            } else {
                SILENCE
            };
            time.elapsed() < shown_for
        });

        Report {
            refused: state
                .refused
                .values()
                .map(|(_, host)| host.clone())
                .collect(),
            certificate_expiry,
            refusal: state.refusal.clone().map(|(_, reason)| reason),
            is_starting: self.created.elapsed() < STARTING_FOR,
            ..state.report.clone()
        }
    }

    /// Loads the statuses that the daemon saved before it restarted. During startup, a hook or
    /// service that has not sent a new status yet is then reported as "unknown", instead of being
    /// omitted. Does nothing if `json` has an unsupported format.
    pub fn restore(&self, json: &[u8]) {
        if let Ok(Summary {
            format: FORMAT,
            items,
        }) = serde_json::from_slice(json)
        {
            let mut state = self.state();
            state.earlier = items;
            state.outdate_cache();
        }
    }

    fn state(&self) -> MutexGuard<'_, ReporterState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ReporterState {
    /// Adds the statuses from before a restart of the daemon to `items`, while it `is_starting`.
    fn add_earlier(&mut self, mut items: Items, is_starting: bool) -> Items {
        if is_starting {
            items.inherit(&mut self.earlier);
        }
        items
    }

    fn outdate_cache(&mut self) {
        if let Some(cached) = &mut self.cached {
            cached.outdated = None;
        }
    }
}

impl DigestedReport {
    fn new(head: Report, items: Items) -> Self {
        let mut report = Report { items, ..head };
        report.bound();
        Self {
            digest: digest(&to_json(&report)),
            report: Arc::new(report),
        }
    }
}

/// Encodes the statuses of this host's hooks and services, so that [`Reporter::restore`] can load
/// them after a restart.
///
/// Omits details that change often, such as locks and applied indexes, because the caller rewrites
/// a file whenever the result changes.
pub fn summarize(mut items: Items) -> Vec<u8> {
    items.locks.clear();
    items.facts.clear();
    items.omitted = 0;
    items.hook_names.clear();
    items.remove_failures();

    let known = items.lists_mut().into_iter().flatten();
    for item in known.filter(|item| item.state != UNKNOWN) {
        item.detail.clear();
        item.index = None;
        item.is_settling = false;
        item.notices = Notices::default();
        item.progress = item.progress.take().map(|progress| HookProgress {
            scope: progress.scope,
            has_rollout: progress.has_rollout,
            order: HookOrder {
                wait: None,
                ..progress.order
            },
            ..HookProgress::default()
        });
        item.events = item.events.take().map(|events| EventProgress {
            scope: events.scope,
            ..EventProgress::default()
        });

        if let Some(announcer) = &mut item.announcer {
            announcer.has_failed_check = false;
            announcer.is_recovering = false;
            announcer.failed_unit = None;
            announcer.waits_for = None;
        }
        if let Some(source) = &mut item.hooks_from {
            source.index = 0;
        }
        if let Some(site) = item.site_mut() {
            site.index = 0;
        }
        if let Some(follower) = &mut item.follower {
            follower.applied = 0;
        }
        if item.level == Level::Ok {
            "ok".clone_into(&mut item.state);
        }
    }
    to_json(&Summary {
        format: FORMAT,
        items,
    })
}
