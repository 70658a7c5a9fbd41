//! Manages the cluster's membership.
//!
//! - The leader proposes membership changes, such as promoting a learner or removing a member.
//! - Every member tracks each peer's current address, and when it last heard from that peer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raft::ProgressState;
use tracing::{debug, info, warn};

use oxetcd_base::access::Author;
use oxetcd_base::cluster::quorum::{is_removal_confirmed, majority};
use oxetcd_base::cluster::reconfiguration::{ChangeError, MemberChange};
use oxetcd_base::cluster::{ClusterVersion, Liveness, Member, MemberId, Refusal, Settings};
use oxetcd_store::{Store, codec};

use super::Core;
use crate::consensus::change::{self, ClusterChange};
use crate::consensus::pending::member_changes::{self, ChangeResponder, Next, not_leader};

/// The interval at which the leader looks for a member to remove. A member is removed if it has
/// been silent for too long and is replaced, or if the cluster is larger than `activeSize`. Each check removes at
/// most one member.
const REMOVAL_CHECK_EVERY: Duration = Duration::from_secs(1);

/// Number of election timeouts for which a leader tries to transfer leadership when its own removal is requested.
const SUCCESSION_TIMEOUTS: u32 = 10;

/// The number of election timeouts without a leader after which this member believes a report that
/// another process uses its ID. The member then stops (see `Core::is_copy`).
const COPY_TIMEOUTS: u32 = 5;

/// The key that the package's `guard-upgrade` holds while it upgrades a member.
const UPGRADE_TURN: &str = "/_etcd/upgrade";

/// The timestamps that this member uses to decide whether the other members are alive.
pub(super) struct PeerActivity {
    last_heard: BTreeMap<MemberId, Duration>,
    /// The earliest time from which the leader measures a peer's silence: when this member became
    /// leader, or when its process last resumed from a pause.
    leads_since: Duration,
    /// The time of the last timer tick. A long gap between ticks shows that this process was
    /// paused.
    last_tick: Duration,
    last_removal_check: Duration,
    /// The peer URL that each member announced when it last connected. It overrides the URL in the
    /// store, which can be wrong in two cases:
    ///
    /// - The member has moved. Storing its new URL takes a leader, but electing a leader may
    ///   require reaching that member first.
    /// - An operator has changed the URL, but the member listens at its old address until it
    ///   restarts.
    announced_urls: BTreeMap<MemberId, String>,
    /// The time at which this leader first saw each learner. It stands in for the time of last
    /// contact until the learner sends its first message.
    learners_since: BTreeMap<MemberId, Duration>,
    /// The members that the leader has not heard from recently.
    silent: BTreeSet<MemberId>,
    /// The time at which this leader, which is about to be removed from the cluster, first tried to
    /// transfer leadership.
    transfers_since: Option<Duration>,
}

impl PeerActivity {
    pub(super) fn new(now: Duration) -> Self {
        Self {
            last_heard: BTreeMap::new(),
            leads_since: now,
            last_tick: now,
            last_removal_check: now,
            announced_urls: BTreeMap::new(),
            learners_since: BTreeMap::new(),
            silent: BTreeSet::new(),
            transfers_since: None,
        }
    }

    pub(super) fn record_message(&mut self, from: MemberId, now: Duration) {
        self.last_heard.insert(from, now);
    }

    /// Returns the time of the last message from member `id`. Returns `None` if there was no
    /// message, or if it arrived more than `period` before the last tick.
    pub(super) fn heard_within(&self, id: MemberId, period: Duration) -> Option<Duration> {
        let heard = *self.last_heard.get(&id)?;
        (heard + period >= self.last_tick).then_some(heard)
    }

    /// Records when each learner was first seen, and forgets the members that are no longer
    /// learners.
    fn record_learners(&mut self, learners: &[MemberId], now: Duration) {
        self.learners_since.retain(|id, _| learners.contains(id));
        for id in learners {
            self.learners_since.entry(*id).or_insert(now);
        }
    }

    /// Returns when member `id` last sent a message.
    fn last_contact(&self, id: MemberId) -> Option<Duration> {
        let heard = self.last_heard.get(&id);
        // A new learner might still be starting. Until its first message, use the time at which
        // this leader first saw it in the member list.
        heard.or_else(|| self.learners_since.get(&id)).copied()
    }

    pub(super) fn become_leader(&mut self, now: Duration) {
        self.leads_since = now;
        self.last_removal_check = now;
        self.silent.clear();
        self.transfers_since = None;
    }

    fn tick(&mut self, now: Duration, gap_max: Duration) {
        // A long gap means that this process was paused, and could not hear its peers. Measure
        // their silence from now on, so that the pause does not make them look dead.
        if now.saturating_sub(self.last_tick) > gap_max {
            self.leads_since = now;
            self.last_removal_check = now;
        }
        self.last_tick = now;
    }
}

impl Core {
    /// On the leader, promotes the learners that have caught up. Also removes members that have
    /// stopped responding, or that exceed the cluster's `activeSize`. Called on each tick.
    pub(super) fn maintain_members(&mut self, now: Duration) {
        self.peer_activity
            .tick(now, self.settings.election_timeout());
        if !self.leads() {
            self.metrics.set_vacancy(false);
            return;
        }

        self.record_learners(now);
        self.log_silent_members(now);
        self.watch_full_quorum(now);
        self.promote_learners(now);

        if now.saturating_sub(self.peer_activity.last_removal_check) >= REMOVAL_CHECK_EVERY {
            self.peer_activity.last_removal_check = now;
            self.remove_one_member(now);
        }
    }

    fn record_learners(&mut self, now: Duration) {
        let learners = self.applier.configuration().learners.iter();
        let learners: Vec<_> = learners.filter_map(|id| MemberId::new(*id)).collect();
        self.peer_activity.record_learners(&learners, now);
    }

    /// Logs each member that has stopped responding to this leader, or has resumed.
    fn log_silent_members(&mut self, now: Duration) {
        let limit = 2 * self.settings.election_timeout();
        let configuration = self.applier.configuration();
        let ids = configuration.voters.iter().chain(&configuration.learners);

        let mut changed = Vec::new();
        for id in ids.filter_map(|id| MemberId::new(*id)) {
            let activity = &self.peer_activity;
            let heard = activity.last_contact(id).unwrap_or_default();
            let silence = now.saturating_sub(heard.max(activity.leads_since));
            let is_silent = id != self.settings.member && silence >= limit;
            if is_silent != activity.silent.contains(&id) {
                changed.push((id, is_silent, silence));
            }
        }

        for (id, is_silent, silence) in changed {
            let name = self.applier.member(id).map(|member| member.name);
            let name = name.unwrap_or_default();
            if is_silent {
                self.peer_activity.silent.insert(id);
                let silent_ms = silence.as_millis();
                warn!(name, %id, silent_ms, "member does not answer the leader");
            } else {
                self.peer_activity.silent.remove(&id);
                info!(name, %id, "member answers the leader again");
            }
        }
    }

    /// Queues the promotion of learners that have caught up, except those that only an operator may promote.
    fn promote_learners(&mut self, now: Duration) {
        let is_due = |id: &MemberId| {
            let is_held = |store: &Store| store.stays_learner(*id) && store.permit(*id).is_none();
            let progress = self.raft.raft.prs().get(id.get());
            progress.is_some_and(|progress| progress.recent_active)
                && self.has_caught_up(*id)
                && !self.applier.with_store(is_held)
        };
        let learners = self.applier.configuration().learners.iter();
        let learners = learners.filter_map(|id| MemberId::new(*id));
        let due: Vec<MemberId> = learners.filter(is_due).collect();

        let voters = self.applier.configuration().voters.len();
        // While the cluster is forming, promote nobody until a majority of the initial members can
        // be voters. For example, with only two of five as voters, one failure would lose the
        // quorum that is needed to add the other three.
        let is_early = self.applier.with_store(|store| {
            let ready = store.missing_voters().filter(|id| due.contains(id)).count();
            let expected = voters + store.missing_voters().count();
            store.is_forming() && voters + ready < majority(expected)
        });
        if is_early {
            return;
        }

        for id in due {
            self.changes.add(ClusterChange::Promote(id), None, now);
        }
    }

    /// Returns whether a member has nearly all of this leader's log.
    fn has_caught_up(&self, id: MemberId) -> bool {
        let raft = &self.raft.raft;
        let committed = raft.raft_log.committed;
        let last = raft.raft_log.last_index();
        raft.prs().get(id.get()).is_some_and(|progress| {
            let is_near = progress.matched + self.settings.learner_lag_max >= committed;
            // `Replicate` means that the leader is streaming entries to the follower. An idle
            // follower might never enter that state, so also accept one that has the whole log.
            is_near && (progress.state == ProgressState::Replicate || progress.matched == last)
        })
    }

    /// Queues the removal of at most one member: one that has been unreachable for too long, or a
    /// surplus member if the cluster is larger than `activeSize`. Also tells the standbys whether
    /// one of them may join in place of a silent voter.
    fn remove_one_member(&mut self, now: Duration) {
        // In a cluster created from etcd 3's options or data, only operators change the members.
        if self.applier.with_store(Store::is_etcd3) {
            return;
        }

        let settings: Settings = self.applier.with_store(change::read_settings);
        let mut liveness = self.liveness(now);
        let is_full = liveness.count() >= settings.active_size();
        self.metrics
            .set_vacancy(is_full && liveness.has_free_seat(&settings));

        // Do not automatically remove a learner that an operator has added. It would become a
        // standby, and could then rejoin as a voter, which the operator did not ask for.
        self.applier
            .with_store(|store| liveness.learners.retain(|id| !store.stays_learner(*id)));

        let is_ready = |id: &&MemberId| liveness.is_alive(**id) && self.has_caught_up(**id);
        let caught_up = liveness.learners.iter().filter(is_ready).count();

        let silent = liveness.find_silent_member(&settings, caught_up);
        let (id, reason) = match (silent, liveness.find_surplus_member(&settings)) {
            (Some(id), _) if liveness.learners.contains(&id) => {
                let reason =
                    "join not completed within 5 minutes, or removeDelay if that is shorter";
                (id, reason)
            }
            (Some(id), _) => (id, "lost, and other hosts fill the seats"),
            (None, Some(id)) => (id, "more members than activeSize"),
            (None, None) => return,
        };

        let name = self.applier.member(id).map(|member| member.name);
        info!(%id, name = name.unwrap_or_default(), reason, "removing member");
        self.changes.add(ClusterChange::Remove(id), None, now);
    }

    /// Queues a change of the membership. Sends an error to `response` instead if this member is
    /// not the leader, or if a learner to be promoted has not caught up.
    pub(super) fn request_change(
        &mut self,
        change: ClusterChange,
        response: ChangeResponder,
        now: Duration,
    ) {
        if !self.leads() {
            let leader = self.leader().and_then(|id| self.applier.member(id));
            let _ = response.send(Err(not_leader(leader.as_ref())));
        } else if let ClusterChange::Requested(MemberChange::Promote(id)) = *change.split_author().1
            && self.applier.with_store(|store| store.stays_learner(id))
            && !self.has_caught_up(id)
        {
            let _ = response.send(Err(ChangeError::NotInSync.into()));
        } else {
            self.changes.add(change, Some(response), now);
            // Send a heartbeat now to learn which members are reachable, and so whether the cluster
            // would keep its quorum after the change.
            self.raft.ping();
        }
    }

    /// Proposes the next change of the membership, unless one is in progress.
    pub(super) fn propose_change(&mut self, now: Duration) {
        // Propose nothing during a leadership transfer, because the raft crate would drop the
        // proposal.
        if !self.leads()
            || self.changes.has_nothing_to_propose()
            || self.raft.raft.lead_transferee.is_some()
        {
            return;
        }

        // Wait until the entries of earlier terms are applied, because they may change the membership too.
        if !self.raft.raft.apply_to_current_term() {
            return;
        }

        // Refresh the learners, because one may have been added since the last tick.
        self.record_learners(now);
        let configuration = self.applier.configuration().clone();
        let liveness = self.liveness(now);
        let next = self
            .applier
            .with_store(|store| self.changes.next(store, &configuration, &liveness, now));
        let proposal = match next {
            Next::Wait => return,
            Next::TransferLeadership => return self.transfer_leadership_to_leave(now),
            Next::Propose(proposal) => proposal,
        };

        // Propose the queued writes before this membership change, so that the log keeps the order
        // in which they arrived.
        self.propose(now);
        let id = self.writes.next_id();
        let command = match self.find_change_author(&proposal.change, now) {
            Some(author) => codec::encode_authored(&author, &proposal.command),
            None => proposal.command.clone(),
        };
        let stamped = codec::entry(self.stamp(now), Some(id), &command);

        let proposed = if proposal.steps.is_empty() {
            self.raft.propose(Vec::new(), stamped.to_vec())
        } else {
            let context = member_changes::encode(&proposal.steps, &stamped).to_vec();
            let change = member_changes::to_conf_change(&proposal.steps);
            self.raft.propose_conf_change(context, change)
        };

        let index = self.raft.raft.raft_log.last_index();
        self.changes.set_proposed(id, proposal, index);
        if let Err(error) = proposed {
            debug!(%error, "membership change dropped");
            self.changes.set_applied(index, None);
        }
    }

    /// Returns the author to record for a change: the operator who requested it, or this leader if
    /// the change is automatic. Returns `None` while the members migrate data below cluster version 5,
    /// which has no audit log. They still admit and remove members then.
    fn find_change_author(&self, change: &ClusterChange, now: Duration) -> Option<Author> {
        self.applier
            .with_store(|store| store.check_audit_log().ok())?;
        change.split_author().0.cloned().or_else(|| {
            let time = Duration::from_nanos(self.wall_clock?.as_nanos()) + now;
            Some(Author::of_member(time.as_secs()))
        })
    }

    /// Transfers leadership so that this member can be removed from the cluster. The new leader
    /// handles the removal when the request is retried. If no member takes over in time, refuses
    /// the removal.
    fn transfer_leadership_to_leave(&mut self, now: Duration) {
        let since = *self.peer_activity.transfers_since.get_or_insert(now);
        if now.saturating_sub(since) < self.settings.election_timeout() * SUCCESSION_TIMEOUTS {
            self.transfer_leadership();
        } else {
            self.peer_activity.transfers_since = None;
            self.changes.refuse_next(Refusal::NoSuccessor);
        }
    }

    /// Records the peer URL that a member announced when it connected.
    pub fn address_changed(&mut self, from: MemberId, peer_url: String) {
        // Keep the URL even if the member is not known yet. The log entry or snapshot that adds the
        // member can arrive later, with an outdated URL.
        let before = self
            .peer_activity
            .announced_urls
            .insert(from, peer_url.clone());
        let Some(member) = self.applier.member(from) else {
            return;
        };

        let is_new = *before.as_ref().unwrap_or(&member.peer_url) != peer_url;
        self.has_new_address |= is_new;
        if is_new && member.peer_url != peer_url {
            info!(
                name = member.name,
                peer_url,
                recorded = member.peer_url,
                "member has a new peer address"
            );
        }
    }

    /// Returns the members. If a member has reported its own peer URL, uses that URL instead of the
    /// one in the store.
    pub(super) fn members_with_current_urls(&mut self) -> Vec<Member> {
        let mut members = self.applier.members();
        let PeerActivity {
            last_heard,
            announced_urls,
            ..
        } = &mut self.peer_activity;

        let is_member = |id: &MemberId| members.iter().any(|member| member.id == *id);
        last_heard.retain(|id, _| is_member(id));
        self.applier
            .with_store(|store| announced_urls.retain(|id, _| !store.is_removed(*id)));

        for member in &mut members {
            if let Some(peer_url) = announced_urls.get(&member.id) {
                member.peer_url.clone_from(peer_url);
            }
        }
        members
    }

    /// Handles a report from peer `by` that this member was removed. Returns whether the removal is
    /// confirmed.
    pub fn removed(&mut self, by: MemberId) -> bool {
        if self.removed {
            return true;
        }

        let is_new = self.removal_reports.insert(by);
        let voters = &self.applier.configuration().voters;
        let is_voter = |id: &&MemberId| voters.contains(&id.get());
        let members = voters.len();
        let reports = self.removal_reports.iter().filter(is_voter).count();
        // A member that has applied nothing believes any report, because it has no data to lose.
        // Other members need proof from their own log, or reports from enough voters.
        self.removed = self.applied_index() == 0
            || self.log_removes_this_member()
            || is_removal_confirmed(members, reports);

        if self.removed {
            warn!(%by, "removed from the cluster");
        } else if is_new {
            warn!(
                %by,
                reports,
                members,
                "a member reports that this one was removed, the others do not yet: its data is kept (if the others are \
                 lost, start with -force-new-cluster to go on with this data, or with -force to join again)"
            );
        }
        self.removed
    }

    /// Returns whether this member must stop because it runs on a copy of another member's data
    /// directory. Called when member `by` reports that another process is using this member's ID.
    ///
    /// Trusts the report only if `by` is a voter and this member has had no leader for a while.
    pub fn is_copy(&self, by: MemberId, now: Duration) -> bool {
        // Also check `raft_status.leader`, which can lag behind `self.leader()`. Until that field
        // is cleared, `led_since` does not hold the time at which the leader was lost.
        let has_leader = self.leader().or(self.raft_status.leader).is_some();
        let leaderless = now.saturating_sub(self.raft_status.led_since);
        !has_leader
            && leaderless >= self.settings.election_timeout() * COPY_TIMEOUTS
            && self.applier.configuration().voters.contains(&by.get())
    }

    /// Returns whether this member is absent from the applied configuration, or an unapplied log
    /// entry (committed or not) removes it.
    fn log_removes_this_member(&self) -> bool {
        let me = self.settings.member.get();
        !self.applier.configuration().contains(me)
            || self
                .raft
                .store()
                .entries_after(self.applied_index())
                .any(|entry| member_changes::removes(entry, me))
    }

    /// Returns whether this member's removal from the cluster is confirmed, for example by its own
    /// Raft log or by reports from enough voters. The member can then stop safely.
    pub fn is_removed(&self) -> bool {
        self.removed
    }

    pub(super) fn liveness(&self, now: Duration) -> Liveness {
        let configuration = self.applier.configuration();
        let ids = |ids: &[u64]| -> BTreeSet<_> {
            ids.iter().filter_map(|id| MemberId::new(*id)).collect()
        };
        let voters = ids(&configuration.voters);
        let learners = ids(&configuration.learners);

        let since_contact = |id: &MemberId| {
            let contact = self.peer_activity.last_contact(*id)?;
            Some((*id, now.saturating_sub(contact)))
        };
        Liveness {
            leader: self.settings.member,
            last_heard: voters
                .iter()
                .chain(&learners)
                .filter_map(since_contact)
                .collect(),
            awaited: self.applier.with_store(list_awaited),
            voters,
            learners,
            led_for: now.saturating_sub(self.peer_activity.leads_since),
            silence_max: 2 * self.settings.election_timeout(),
            confirmed_within: Duration::MAX,
        }
    }
}

/// Lists the members whose absence is planned: those that reboot under the lock, and all of them while a package is
/// upgraded or the data is migrated.
fn list_awaited(store: &Store) -> BTreeSet<MemberId> {
    let is_upgrading =
        store.peek(UPGRADE_TURN).is_some() || store.version() < ClusterVersion::OLDEST_SERVED;
    let awaited = (store.members())
        .filter(|member| is_upgrading || store.records().is_rebooting(&member.name));
    awaited.map(|member| member.id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_learner_that_was_not_heard_from_yet_counts_from_its_admission() {
        let [member, learner] = [1, 2].map(|number| MemberId::new(number).expect("not zero"));
        let at = Duration::from_secs;
        let mut activity = PeerActivity::new(at(0));
        activity.record_message(member, at(49));
        for seconds in [50, 51] {
            activity.record_learners(&[learner], at(seconds));
            assert_eq!(activity.last_contact(member), Some(at(49)));
            assert_eq!(activity.last_contact(learner), Some(at(50)));
        }
        activity.record_message(learner, at(52));
        assert_eq!(activity.last_contact(learner), Some(at(52)));
        // It became a voter.
        activity.record_learners(&[], at(53));
        assert_eq!(activity.last_contact(learner), Some(at(52)));
        assert_eq!(activity.last_contact(member), Some(at(49)));
    }
}
