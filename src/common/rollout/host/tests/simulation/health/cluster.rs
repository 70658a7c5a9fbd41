//! The network and the leader. One decision is in flight at a time, and it is committed only if its conditions still hold.

use std::collections::BTreeMap;
use std::time::Duration;

use oxetcd_fleet::rollout::presence::{Announcement, AnnouncerState};
use oxetcd_fleet::rollout::state::FollowerName;
use oxetcd_fleet::rollout::{
    Cause, Change, FleetRequest, Overview, OwnRecords, QueueStatus, Refusal, Verdict,
};

use super::super::replica::{Proposal, Replica};
use super::config::Config;
use super::{Defect, Millis, SECOND, STEP, World};
use crate::coordinator::{Coordinator, HookReports, Observations, ObservedHost};

/// The time between two ticks while no key and no report changes. The real leader ticks more often.
pub(super) const TICK_INTERVAL: Millis = 2 * SECOND;

pub(super) struct Cluster {
    pub(super) replica: Replica,
    pub(super) coordinator: Coordinator,
    pub(super) quorum_at: Millis,
    pub(super) reports: BTreeMap<String, ObservedHost>,
    pub(super) hook_reports: HookReports,
    /// The records of each host, as any member lists them.
    pub(super) own_records: Vec<OwnRecords>,
    /// The status of each hook. It is empty if it must be computed again.
    queue_status: Vec<Option<QueueStatus>>,
    pub(super) network: Vec<Message>,
    in_flight: Option<(Proposal, Option<Message>)>,
    /// The index of the keys at the last decision. Further writes can precede its commit.
    pub(super) decided_index: u64,
    /// Whether the next instance on which a slow commit relies will crash meanwhile.
    pub(super) loses_substitute: bool,
    next_tick: Millis,
}

#[derive(Clone, Debug)]
pub(super) struct Message {
    pub(super) request: FleetRequest,
    pub(super) sender: Sender,
    arrival: Millis,
}

/// The program that waits for a response.
#[derive(Clone, Copy, Debug)]
pub(super) enum Sender {
    /// A hook, with the number of its request and the files that it wanted then.
    Hook {
        hook: usize,
        request: u64,
        wanted: Config,
    },
    Reboot(usize),
    Nobody,
}

impl Cluster {
    pub(super) fn new(replica: Replica) -> Self {
        Self {
            replica,
            coordinator: Coordinator::default(),
            quorum_at: 0,
            reports: BTreeMap::new(),
            hook_reports: HookReports::default(),
            own_records: Vec::new(),
            queue_status: Vec::new(),
            network: Vec::new(),
            in_flight: None,
            decided_index: 0,
            loses_substitute: false,
            next_tick: 0,
        }
    }

    pub(super) fn note_key_change(&mut self) {
        self.queue_status.clear();
        self.next_tick = 0;
    }

    /// Begins a new term, in which the decision of the former leader cannot be committed.
    pub(super) fn elect_leader(&mut self) {
        self.coordinator = Coordinator::default();
        self.in_flight = None;
    }
}

impl World {
    pub(super) fn has_quorum(&self) -> bool {
        self.cluster.quorum_at <= self.now
    }

    pub(super) fn has_drain(&self, host: usize, cause: Cause) -> bool {
        self.cluster.own_records[host]
            .drains
            .iter()
            .any(|drain| drain.cause == cause)
    }

    pub(super) fn send_change(&mut self, change: Change, sender: Sender) {
        self.send(FleetRequest::Change(Box::new(change)), sender);
    }

    /// Sends a request. That of a hook may be late, lost or duplicated.
    pub(super) fn send(&mut self, request: FleetRequest, sender: Sender) {
        let message = Message {
            request,
            sender,
            arrival: self.now,
        };

        if matches!(sender, Sender::Hook { .. }) {
            if self.happens(40, "late duplicate") {
                let arrival = self.now + self.random.below(8 * SECOND);
                self.cluster.network.push(Message {
                    arrival,
                    ..message.clone()
                });
            }
            if self.happens(30, "lost request") {
                return;
            }
        }
        self.cluster.network.push(message);
    }

    pub(super) fn receive_report(&mut self, host: usize, states: &[AnnouncerState]) {
        let stopped = self.hooks[self.hosts[host].hooks.clone()]
            .iter()
            .filter(|hook| hook.deployer.is_none());
        let stopped_hooks = stopped
            .map(|hook| self.deployments[hook.deployment].group.hook.clone())
            .collect();

        let name = &self.hosts[host].name;
        if let Some(known) = self.cluster.reports.get_mut(name)
            && known
                .services
                .iter()
                .map(|service| &service.state)
                .eq(states)
        {
            known.age = Duration::ZERO;
            known.stopped_hooks = stopped_hooks;
            return;
        }

        let instances = self.hosts[host].instances.clone().zip(states);
        let services = instances
            .map(|(id, state)| self.describe_announcer(id, *state))
            .collect();
        self.cluster.reports.insert(
            name.clone(),
            ObservedHost {
                age: Duration::ZERO,
                services,
                stopped_hooks,
                ..ObservedHost::default()
            },
        );
        self.cluster.next_tick = 0;
    }

    pub(super) fn advance_cluster(&mut self) {
        if self.has_quorum() {
            self.expire_keys();
            self.rate_reports();
            self.serve_requests();
        } else {
            self.cluster.network.clear();
        }

        for report in self.cluster.reports.values_mut() {
            report.age += Duration::from_millis(STEP);
        }
    }

    /// Replaces the records, and what the members derive from them.
    pub(super) fn store(&mut self, replica: Replica) {
        self.trace_records(&replica);
        self.cluster.own_records = self
            .hosts
            .iter()
            .map(|host| replica.own(&host.name))
            .collect();
        self.cluster.replica = replica;
        self.cluster.queue_status.clear();
    }

    pub(super) fn read_queue_status(&mut self, hook: usize) -> Option<QueueStatus> {
        if self.cluster.queue_status.is_empty() {
            let list_keys = |directory: &str| self.list_keys(directory);
            let member = self.cluster.replica.view(&list_keys);
            let queue_status = self
                .hooks
                .iter()
                .map(|hook| {
                    let host = &self.hosts[hook.host];
                    let group = &self.deployments[hook.deployment].group;
                    Some(member.queue_status(&host.name, group))
                })
                .collect();
            drop(member);
            self.cluster.queue_status = queue_status;
        }
        self.cluster.queue_status[hook].clone()
    }

    pub(super) fn read_overview(&self) -> Overview {
        self.cluster
            .replica
            .view(&|directory| self.list_keys(directory))
            .overview()
    }

    fn expire_keys(&mut self) {
        for instance in &mut self.instances {
            if instance
                .deadline
                .is_some_and(|deadline| deadline <= self.now)
            {
                instance.deadline = None;
                self.cluster.note_key_change();
            }
        }
    }

    fn serve_requests(&mut self) {
        if let Some((proposal, message)) = self.cluster.in_flight.take() {
            self.commit(proposal, message);
        }

        while self.cluster.in_flight.is_none()
            && let Some(next) = self
                .cluster
                .network
                .iter()
                .position(|message| message.arrival <= self.now)
        {
            let message = self.cluster.network.remove(next);
            self.decide(Some(message));
        }

        if self.cluster.in_flight.is_none() && self.cluster.next_tick <= self.now {
            self.cluster.next_tick = self.now + TICK_INTERVAL;
            self.decide(None);
        }
    }

    fn decide(&mut self, message: Option<Message>) {
        let mut coordinator = std::mem::take(&mut self.cluster.coordinator);
        let observed = Observations {
            now: Duration::from_millis(self.now),
            unix_time: self.now / SECOND,
            hosts: &self.cluster.reports,
            voters: &[],
            list_announcements: &|directory| self.list_announcements(directory),
            find_failing_follower: &|key| {
                let is_failing = self.balancer.is_failing && key.starts_with("services/web/");
                is_failing.then(|| FollowerName {
                    host: "balancer".to_owned(),
                    hook: "nginx".to_owned(),
                })
            },
            history: &self.keys.log,
            hook_reports: &self.cluster.hook_reports,
            holds_reboot_lock: &|name| {
                self.hosts
                    .iter()
                    .any(|host| host.name == name && host.holds_reboot_lock())
            },
        };

        let mut request = message.as_ref().map(|message| &message.request);
        if self.defect == Some(Defect::IgnoresPause)
            && matches!(request, Some(FleetRequest::Pause { .. }))
        {
            request = None;
        }
        let decided = self
            .cluster
            .replica
            .decide(&mut coordinator, &observed, request);
        self.cluster.coordinator = coordinator;
        self.cluster.decided_index = self.last_index();

        let proposal = match decided {
            Ok(proposal) => proposal,
            // The operator's commands are random, so some have nothing to act on.
            Err(Refusal::Unknown | Refusal::NotWaiting(_)) => return,
            Err(refusal) => panic!("{request:?} was refused: {refusal}"),
        };

        if proposal.replica.is_some() && self.happens(150, "slow commit") {
            let substitute = self
                .instances
                .iter()
                .position(|instance| proposal.required_announcements.contains(&instance.key));
            if let Some(id) = substitute
                && std::mem::take(&mut self.cluster.loses_substitute)
            {
                self.crash_service(id);
            }
            self.cluster.in_flight = Some((proposal, message));
        } else {
            self.commit(proposal, message);
        }
    }

    fn commit(&mut self, proposal: Proposal, message: Option<Message>) {
        let Proposal {
            mut response,
            replica,
            required_announcements,
            undo,
        } = proposal;
        if required_announcements
            .iter()
            .any(|key| !self.list_keys(key).contains(key))
        {
            self.count("commit condition fails");
            self.cluster.network.extend(message);
            return;
        }

        if undo.is_some_and(|id| !self.undo_change(id)) {
            self.cluster.network.extend(message);
            return;
        }

        if let Some(replica) = replica {
            self.store(replica);
        }
        if let Some(message) = &message
            && response.verdict != Verdict::Outdated
        {
            self.trace_response(message, &response);
            self.check_response(message, &response);
        }
        self.check_halts();
        self.check_changes(undo);

        match message.map(|message| message.sender) {
            Some(Sender::Hook { hook, request, .. }) if !self.happens(30, "lost response") => {
                if response.verdict != Verdict::Outdated {
                    response.queue_status = self.read_queue_status(hook);
                }
                self.answer_hook(hook, request, response);
            }
            Some(Sender::Reboot(host)) => self.answer_reboot(host, &response.verdict),
            Some(Sender::Hook { .. } | Sender::Nobody) | None => {}
        }
    }

    fn list_announcements(&self, directory: &str) -> Vec<Announcement> {
        self.instances
            .iter()
            .filter(|instance| instance.key.starts_with(directory))
            .filter_map(|instance| {
                Some(Announcement {
                    deadline: instance.deadline?,
                    key: instance.key.clone(),
                })
            })
            .collect()
    }

    fn list_keys(&self, directory: &str) -> Vec<String> {
        self.list_announcements(directory)
            .into_iter()
            .map(|found| found.key)
            .collect()
    }
}
