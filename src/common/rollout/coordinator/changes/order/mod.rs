//! Decides whether the setting `after` lets a hook begin a change.
//!
//! The decision stores nothing, so any member can make it. A hook asks before it requests a turn,
//! and returns a turn that it holds for earlier keys. So it blocks no other hook while it waits.
//!
//! A hook waits for a predecessor until that has passed or *yielded*. A hook yields when its
//! remaining work must follow its successors, which is the case for an undo and for removals.
//! So two hooks never wait for each other.
//!
//! - `predecessors` and `successors` list the hooks to wait for.
//! - `peer` rates one of those hooks on one host.
//! - `site` has what differs for the services of a site.

mod peer;
mod predecessors;
mod site;
mod successors;

use std::cell::RefCell;
use std::collections::BTreeMap;

use oxetcd_fleet::rollout::history::{ChangeHistory, KeyChange};
use oxetcd_fleet::rollout::order::{
    Clearance, OrderGraph, OrderQuery, OrderWait, describe_unknown,
};
use oxetcd_fleet::rollout::state::{Participant, Priority};
use oxetcd_fleet::rollout::{Group, KeyScope};

use self::peer::Peer;
use self::site::Site;
use super::hooks::{FleetHooks, KnownHook};
use super::survey::Survey;
use crate::coordinator::Queue;
use crate::coordinator::history::{has_unrecorded_change, split_undone};

/// The maximum number of a hook's unapplied changes that are examined, starting with the newest.
const CHANGES_MAX: usize = 64;

/// A hook's query, with the state of the fleet.
#[derive(Clone, Copy)]
pub struct OrderRequest<'a> {
    pub fleet: FleetHooks<'a>,
    pub history: &'a dyn ChangeHistory,
    pub host: &'a str,
    pub query: &'a OrderQuery,
    /// Whether an announcer is waiting for the hook to confirm a withdrawal or a return.
    pub is_awaited_follower: bool,
}

/// The facts that all parts of one decision share.
struct Sequence<'a> {
    request: OrderRequest<'a>,
    site: Option<Site<'a>>,
    /// The trusted hooks of the fleet, and all hooks of the asking host.
    hooks: Vec<KnownHook<'a>>,
    graph: OrderGraph<'a>,
    /// The graph that also has the `after` of the versions that hosts are leaving.
    lasting_graph: OrderGraph<'a>,
    /// The changes that the asking hook is about to apply, oldest first. A change and its undo
    /// cancel each other.
    changes: Vec<KeyChange>,
    /// The changes of the hook's keys that it has not rendered yet.
    unseen: Vec<KeyChange>,
    /// The results of [`Self::has_unrecorded`], which most hosts of a hook share.
    searches: RefCell<BTreeMap<(KeyScope, u64), bool>>,
}

impl OrderRequest<'_> {
    /// Returns the response to the query. `now` is the Unix time in seconds.
    pub fn decide(self, turns: &Queue<'_>, now: u64) -> Clearance {
        let hosts = self.fleet.reports.hosts.values();
        let reported = hosts.flat_map(|host| host.hooks.values());

        let mut clearance = Clearance::default();
        if self
            .query
            .is_ordered(reported.map(|hook| &hook.progress.order))
        {
            clearance = self.follow_after(turns);
        }

        if clearance.wait.is_none()
            && let Some(wait) = Survey::find(self.history, self.query, now)
                .and_then(|survey| survey.find_wait(self.fleet))
                .or_else(|| self.find_sole_backend_wait(turns, now))
        {
            clearance.wait = Some(wait);
            clearance.hosts = self.count_hosts();
        }

        // Set this even without a wait, because a balancer decides by itself to wait for a new backend.
        clearance.must_return_turn = self.has_returnable_turn();
        clearance
    }

    /// Returns the clearance that follows from the `after` of the fleet's hooks.
    fn follow_after(self, turns: &Queue<'_>) -> Clearance {
        let sequence = Sequence::new(self);
        let mut clearance = Clearance {
            mistake: sequence.find_mistake(),
            hosts: self.count_hosts(),
            ..Clearance::default()
        };

        let mut discovery_wait = None;
        if self.query.has_removals {
            let users = sequence.list_users_of_paths();
            clearance.removal_wait = sequence.to_wait(&users, "its removals come after", true);
            if users.is_empty() {
                discovery_wait = sequence.find_unknown_successors();
                clearance.removal_wait.clone_from(&discovery_wait);
            }
        }

        // The other hooks of the host need the turn, so a holder that cannot return it must go on.
        let has_turn = sequence
            .find_participant()
            .is_some_and(Participant::has_turn);
        if has_turn && !self.has_returnable_turn() {
            return clearance;
        }

        // A mistake holds back neither announcements nor a recovery.
        if clearance.mistake.is_some() && sequence.has_change() && !sequence.is_undo() {
            clearance.wait.clone_from(&clearance.mistake);
            return clearance;
        }
        if let Some(reason) = sequence.find_uncertainty() {
            clearance.wait = Some(sequence.wait_because(reason.to_owned()));
            return clearance;
        }

        let mut earlier = sequence.list_awaited_predecessors();
        clearance.warning = sequence.break_deadlock(&mut earlier, turns);
        clearance.wait = sequence.to_wait(&earlier, "it comes after", false);

        // Paths that an undo brings back were removed last, so they return first.
        if earlier.is_empty() && sequence.is_undo() && !self.query.has_new_paths {
            let mut later = sequence.list_undoing_successors(turns);
            clearance.warning = sequence
                .break_deadlock(&mut later, turns)
                .or(clearance.warning);
            clearance.wait = sequence.to_wait(&later, "its undo comes after", true);
        }

        if clearance.wait.is_none() && clearance.warning.is_none() {
            clearance.wait = sequence.find_departure_wait();
        }

        // Learn first whether the removals must be deferred. Otherwise a hook without successors
        // would run twice, and its first check would see both names of a renamed file.
        let is_needed_now = self.is_awaited_follower || clearance.warning.is_some();
        if clearance.wait.is_none() && !is_needed_now {
            clearance.wait = discovery_wait;
        }
        clearance
    }

    fn has_returnable_turn(&self) -> bool {
        let query = self.query;
        let Some(key) = query.scope.keys.first() else {
            return false;
        };

        let group = Group::new(query.scope.api, key, &query.hook);
        let participant = self.fleet.state.participant(self.host, &group);
        query.can_return_turn && participant.is_some_and(Participant::has_turn)
    }

    fn count_hosts(&self) -> u32 {
        u32::try_from(self.fleet.reports.hosts.len()).unwrap_or(u32::MAX)
    }
}

impl<'a> Sequence<'a> {
    fn new(request: OrderRequest<'a>) -> Self {
        let query = request.query;
        let site = Site::find(&request);
        let counts = |hook: &KnownHook<'_>| {
            let is_trusted = hook.host == request.host || hook.is_trusted();
            is_trusted && site.is_none_or(|site| site.includes(hook))
        };
        let hooks = Vec::from_iter(request.fleet.list().filter(counts));

        let mut graph = OrderGraph::default();
        let mut orders = vec![(query.hook.as_str(), &query.order)];
        for hook in &hooks {
            let name = hook.group.hook.as_str();
            graph.add(name, &[]);
            // A silent host may have missed an edit of `after`.
            if name != query.hook && !hook.is_silent() {
                orders.extend(hook.order().map(|order| (name, order)));
            }
        }
        for &(name, order) in &orders {
            if site.is_some() {
                // A site has no cycle, so only a host that has yet to load an edit can report one.
                graph.add_acyclic(name, &order.after);
            } else {
                graph.add(name, &order.after);
            }
        }
        let mut lasting_graph = graph.clone();
        for &(name, order) in &orders {
            lasting_graph.add_acyclic(name, &order.was_after);
        }

        let (rendered, unseen): (Vec<_>, Vec<_>) = request
            .history
            .list_changes(0)
            .filter(|change| change.api == query.scope.api)
            .take_while(|change| change.since >= query.applied)
            .filter(|change| !change.is_legacy && change.is_watched_by(&query.scope))
            .take(CHANGES_MAX)
            .partition(|change| change.since < query.index);

        // A service that the undone change has left broken needs the undo of its predecessors.
        let newest = rendered.first().cloned();
        let (mut changes, _) = split_undone(rendered);
        if site.is_some() && changes.is_empty() {
            changes.extend(newest);
        }

        Self {
            request,
            site,
            hooks,
            graph,
            lasting_graph,
            changes,
            unseen,
            searches: RefCell::default(),
        }
    }

    fn find_mistake(&self) -> Option<OrderWait> {
        // The names in a site were checked before it was applied. A service may have no host.
        if self.site.is_some() {
            return None;
        }

        let query = self.request.query;
        let is_unknown = |name: &&String| {
            !self.graph.has_hook(name)
                && !query.local_predecessors.contains_key(*name)
                && !self.request.fleet.reports.is_incomplete
                && self.list_loading(name).is_empty()
        };

        let reason = match self.graph.describe_cycle(&query.hook) {
            Some(cycle) => cycle,
            None => describe_unknown(query.order.after.iter().find(is_unknown)?),
        };
        Some(OrderWait {
            is_stuck: true,
            ..self.wait_because(reason)
        })
    }

    /// Returns why the results of the predecessors prove nothing yet.
    fn find_uncertainty(&self) -> Option<&'static str> {
        if self.request.query.order.after.is_empty() || !self.has_change() {
            return None;
        }

        // A predecessor may have passed only because the change was taken back.
        let is_replaced = |change: &KeyChange| {
            let mut applies = self.unseen.iter().filter(|later| !later.is_write);
            applies.any(|later| later.keys.keys().any(|key| change.keys.contains_key(key)))
        };
        if self.changes.iter().any(is_replaced) {
            Some("its keys have changed again")
        } else if self.request.fleet.reports.is_incomplete {
            Some("the member has no reports yet of the hooks in its `after`")
        } else {
            None
        }
    }

    /// Removes from `awaited` the hooks whose turns may need the asking hook to act first. Returns
    /// a warning if there were any.
    fn break_deadlock(&self, awaited: &mut Vec<Peer<'a>>, turns: &Queue<'_>) -> Option<String> {
        let host = self.request.host;
        // A site's balancer confirms its backends while it waits.
        let holds_announcer =
            self.request.is_awaited_follower && !self.request.query.can_await_backends;
        // The return of the turn may be all that those hooks need.
        if self.request.has_returnable_turn() && !holds_announcer {
            return None;
        }

        let is_catching_up = self
            .find_participant()
            .is_some_and(|participant| participant.priority == Priority::CatchingUp);

        let needs_this_hook = |peer: &Peer<'_>| {
            let mut rollouts = self.request.fleet.state.hooks_of(peer.host);
            let Some((group, _)) = rollouts.find(|(group, _)| group.hook == peer.hook) else {
                return false;
            };

            let obstacle = turns.find_obstacle(peer.host, Some(group));
            let awaits_this_host = obstacle.is_some_and(|obstacle| obstacle.host() == Some(host));
            let blocker = turns.explain(peer.host, Some(group));
            // A leaving instance counts as lost until its retirement ends, which needs no other hook.
            let awaits_retirement = self.request.fleet.find(group, host).is_leaving()
                && turns.awaits_lost_instance(peer.host, group);
            let is_stuck = blocker.is_some_and(|blocker| blocker.is_stuck) && !awaits_retirement;
            // After a drain, a host counts as out until all its hooks have caught up.
            let awaits_return = is_catching_up && peer.host != host;

            holds_announcer || awaits_this_host && (is_stuck || awaits_return)
        };
        if awaited.iter().any(|peer| !peer.stage.is_pending()) {
            return None;
        }
        let blocked = *awaited.iter().find(|peer| needs_this_hook(peer))?;

        // Any hook on another host may be waiting behind the blocked one, and so may its successors.
        let behind = self.graph.list_successors(blocked.hook);
        awaited.retain(|peer| {
            peer.host == host && !needs_this_hook(peer) && !behind.contains(peer.hook)
        });
        Some(format!(
            "not waiting for the hook {} on {}, because its turn is waiting for this host",
            blocked.hook, blocked.host
        ))
    }

    /// Describes the most serious of the `awaited` hooks, if there are any.
    fn to_wait(&self, awaited: &[Peer<'_>], start: &str, has_yielded: bool) -> Option<OrderWait> {
        let peer = awaited.iter().min_by_key(|peer| peer.rank())?;
        let noun = if self.is_of_own_site(peer.hook) {
            "service"
        } else {
            "hook"
        };

        Some(OrderWait {
            is_stuck: !peer.stage.is_pending(),
            has_yielded,
            ..self.wait_because(format!("{start} the {noun} {}", peer.describe()))
        })
    }

    fn wait_because(&self, reason: String) -> OrderWait {
        OrderWait::new(self.request.query.index, reason)
    }

    /// Returns whether the hook has more to apply than announcements and repairs of its files.
    fn has_change(&self) -> bool {
        let query = self.request.query;
        query.has_never_passed
            || query.is_edited
            || !self.changes.is_empty()
            || self.has_unrecorded(&query.scope, query.applied)
    }

    /// Returns whether all that the hook is about to apply takes earlier changes back.
    fn is_undo(&self) -> bool {
        !self.request.query.has_never_passed
            && !self.changes.is_empty()
            && self.changes.iter().all(|change| self.is_reversed(change))
    }

    /// Returns whether `change` goes in reverse order. The undo of an undo goes forward again.
    fn is_reversed(&self, change: &KeyChange) -> bool {
        let find_undone = |id: &u64| self.request.history.find_change(*id)?.undoes;
        std::iter::successors(change.undoes, find_undone).count() % 2 == 1
    }

    /// Returns whether the rendered keys have a write to `scope` since `after` that the history lacks.
    fn has_unrecorded(&self, scope: &KeyScope, after: u64) -> bool {
        let OrderRequest {
            fleet,
            history,
            query,
            ..
        } = self.request;
        if after == 0 || scope.api != query.scope.api {
            return false;
        }

        let mut searches = self.searches.borrow_mut();
        *searches.entry((scope.clone(), after)).or_insert_with(|| {
            has_unrecorded_change(fleet.state, history, scope, after, query.index)
        })
    }

    fn list_named(&self, name: &str) -> Vec<KnownHook<'a>> {
        let hooks = self.hooks.iter().copied();
        hooks.filter(|hook| hook.group.hook == name).collect()
    }

    fn find_own(&self) -> Option<&KnownHook<'a>> {
        let OrderRequest { host, query, .. } = self.request;
        let mut hooks = self.hooks.iter();
        hooks.find(|hook| hook.host == host && hook.group.hook == query.hook)
    }

    fn find_participant(&self) -> Option<&'a Participant> {
        self.find_own()?.participant()
    }
}
