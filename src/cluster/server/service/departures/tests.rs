//! A fleet on a simulated clock, with the real store, coordinator and tables of reports. It is churned for up to a month.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::json;

use oxetcd_base::access::hosts::{Enrolment, HostChange, HostIdentity, KeyId};
use oxetcd_base::access::{Author, Permissions};
use oxetcd_base::api::Api;
use oxetcd_base::cluster::join_token::ShortId;
use oxetcd_base::cluster::{Member, MemberId, MemberKey};
use oxetcd_fleet::report::instance::Sightings;
use oxetcd_fleet::report::table::Table;
use oxetcd_fleet::report::{Heartbeat, to_json};
use oxetcd_fleet::rollout::presence::{Announcement, AnnouncerState};
use oxetcd_fleet::rollout::{Change, FleetRequest, Group, HookFacts, Request, RolloutStep, View};
use oxetcd_rollout::coordinator::{
    Coordinator, HookReports, Observations, ObservedHost, ObservedService, Queue,
};
use oxetcd_store::{ClusterTime, Command, FleetDecision, HistoryLimits, Store, codec, image};

use super::roll_call::RollCall;
use super::{find_drain, notes};

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;

/// The seconds between two heartbeats of all hosts, and between two roll calls.
const STEP: u64 = 5;

/// A tenth of the default history for watches. Each kept drain adds two events, which would fill the default only after 35 days.
const HISTORY_LIMITS: HistoryLimits = HistoryLimits {
    events: 10_000,
    bytes: 64 << 20,
};

struct Fleet {
    start: Instant,
    seconds: u64,
    /// Whether a long run saves time: a step takes 30 s, and only every tenth worker has a hook and a service.
    is_coarse: bool,
    store: Store,
    table: Table,
    sightings: Sightings,
    roll_call: RollCall,
    coordinator: Coordinator,
    /// The role of each host that runs and reaches the leader.
    running: BTreeMap<String, &'static str>,
    /// The number of hosts so far, from which the next one gets its name and its key.
    count: u32,
}

impl Fleet {
    /// Returns the members `m0` to `m2`, without workers.
    fn new() -> Self {
        let mut fleet = Self {
            start: Instant::now(),
            seconds: 0,
            is_coarse: false,
            store: Store::new(HISTORY_LIMITS).at_latest_version(),
            table: Table::default(),
            sightings: Sightings::default(),
            roll_call: RollCall::default(),
            coordinator: Coordinator::default(),
            running: BTreeMap::new(),
            count: 0,
        };
        for number in 0..3 {
            let member = Member {
                id: to_member_id(number),
                key: MemberKey::from_seed([number; 32]).expect("a key").public(),
                name: format!("m{number}"),
                client_url: "http://127.0.0.1:4001".to_owned(),
                peer_url: "http://127.0.0.1:7001".to_owned(),
            };
            fleet.boot(&member.name, "member");
            fleet.write(&Command::PutMember(member));
        }

        let roles = [("worker".to_owned(), Permissions::all())].into();
        fleet.change_hosts(&HostChange::Secure(roles));
        fleet
    }

    fn now(&self) -> Instant {
        self.start + Duration::from_secs(self.seconds)
    }

    fn step(&self) -> u64 {
        if self.is_coarse { 30 } else { STEP }
    }

    fn has_service(&self, name: &str) -> bool {
        !self.is_coarse || name.ends_with('6')
    }

    fn apply(&mut self, body: &[u8]) {
        let authored = codec::encode_authored(&Author::of_member(self.seconds), body);
        let stamp = ClusterTime::from_nanos(self.seconds * 1_000_000_000);
        let entry = codec::decode_entry(&codec::entry(stamp, None, &authored)).expect("valid");
        let applied = self.store.apply_entry(&entry, 1, &mut Vec::new());
        applied.expect("allowed");
    }

    fn write(&mut self, command: &Command) {
        self.apply(&codec::encode_command(command));
    }

    fn change_hosts(&mut self, change: &HostChange) {
        self.apply(&codec::encode_host_change(change));
    }

    fn remove_member(&mut self, number: u8) {
        let (id, name) = (to_member_id(number), format!("m{number}"));
        self.write(&Command::RemoveMember { id, name });
    }

    fn report(&mut self, name: &str, role: &str, is_powering_off: bool) {
        let report = json!({"name": name, "role": role, "version": "0.10.0", "started": 1, "isPoweringOff": is_powering_off});
        let report = serde_json::from_value(report).expect("a report");
        let now = self.now();
        self.table.store(1, report, None, true, now).expect("room");
        self.sightings.hear(name, 1, now);
    }

    fn boot(&mut self, name: &str, role: &'static str) {
        self.running.insert(name.to_owned(), role);
        self.report(name, role, false);
    }

    fn add_workers(&mut self, count: usize, is_ephemeral: bool) -> Vec<String> {
        Vec::from_iter((0..count).map(|_| self.add_worker(is_ephemeral)))
    }

    fn add_worker(&mut self, is_ephemeral: bool) -> String {
        self.count += 1;
        let name = format!("w{:07}", self.count);
        let mut key = KeyId([0; 32]);
        key.0[..4].copy_from_slice(&self.count.to_be_bytes());

        let role = "worker".to_owned();
        self.change_hosts(&HostChange::Enrol {
            name: name.clone(),
            enrolment: Enrolment {
                identity: HostIdentity { key, role },
                token: Some(ShortId::for_token([7; 8], is_ephemeral)),
                cas: [ShortId([9; 8])].into(),
            },
            replaces: None,
            terms: None,
        });
        self.boot(&name, "worker");
        name
    }

    fn kill(&mut self, names: &[String]) {
        self.running.retain(|name, _| !names.contains(name));
    }

    fn power_off(&mut self, name: &str) {
        let role = self.running.remove(name).expect("it runs");
        self.report(name, role, true);
    }

    /// Has the coordinator decide with every running worker's service announced, and commits the decision.
    fn decide(&mut self, request: Option<&FleetRequest>) {
        let to_key = |name: &String| format!("services/web/{name}");
        let mut heard = self.table.list_heard(self.now());
        heard.retain(|heard| self.has_service(&heard.report.name));
        let announced = Vec::from_iter(self.running.keys().filter(|name| self.has_service(name)));
        let hosts = heard.into_iter().map(|heard| {
            let service = ObservedService {
                key: to_key(&heard.report.name),
                state: AnnouncerState::Announced,
                ..ObservedService::default()
            };
            let host = ObservedHost {
                age: heard.age,
                services: vec![service],
                ..ObservedHost::default()
            };
            (heard.report.name.clone(), host)
        });
        let announce = |name| Announcement {
            key: to_key(name),
            deadline: self.seconds,
        };
        let observed = Observations {
            // The coordinator takes a longer pause than `STEP` for an outage.
            now: Duration::from_secs(self.seconds / self.step() * STEP),
            unix_time: self.seconds,
            hosts: &hosts.collect(),
            voters: &[],
            list_announcements: &|_| announced.iter().copied().map(announce).collect(),
            find_failing_follower: &|_| None,
            holds_reboot_lock: &|_| false,
            history: &self.store,
            hook_reports: &HookReports::default(),
        };

        let records = self.store.records();
        let decision = self.coordinator.decide(records.state(), &observed, request);
        if let Some(state) = decision.expect("valid").state {
            self.apply(&codec::encode_decision(&FleetDecision {
                term: 1,
                required_announcements: Vec::new(),
                update: records.table().diff(&state),
                deltas: Vec::new(),
                action: request.and_then(|request| self.store.describe_fleet_request(request)),
                undo: None,
            }));
        }
    }

    fn register_hook(&mut self, host: &str) {
        let view = View {
            index: 1,
            state: "state".to_owned(),
            content: "files".to_owned(),
            gap: None,
        };
        self.decide(Some(&FleetRequest::Change(Box::new(Change::Step {
            group: Group::new(Api::V2, "/config/web", "web"),
            host: host.to_owned(),
            instance: None,
            origin: None,
            request: Request {
                seen: self.store.records().revision(),
                at_once: 1,
                recursive: true,
                step: RolloutStep::Applied { view },
                hook: Some(HookFacts::default()),
            },
        }))));
    }

    fn drain(&mut self, host: &str) {
        self.decide(Some(&FleetRequest::ForcedDrain {
            host: host.to_owned(),
            reason: "scale-in".to_owned(),
            seen: self.store.records().revision(),
        }));
    }

    /// Lets time pass under one leader. Returns the hosts that it has forgotten.
    fn wait(&mut self, seconds: u64) -> Vec<String> {
        let mut forgotten = Vec::new();
        for _ in 0..seconds / self.step() {
            self.seconds += self.step();
            for name in self.running.keys().cloned() {
                let (heartbeat, now) = (Heartbeat { name, digest: 1 }, self.now());
                assert!(
                    self.table.confirm(&heartbeat, true, now),
                    "a running host was forgotten"
                );
            }
            if self.store.records().is_used() {
                self.decide(None);
            }

            let (now, heard) = (self.now(), self.table.list_heard(self.now()));
            self.roll_call.observe(&self.store, &heard, now);
            for name in self.roll_call.list_gone(&self.store, &heard, now) {
                self.forget(&name);
                forgotten.push(name);
            }
            self.sightings.expire(&self.table, now);
            self.table.expire(now);
        }
        forgotten
    }

    /// Takes the steps of `Service::forget_gone_host`.
    fn forget(&mut self, name: &str) {
        let key = (self.store.hosts().get(name)).map(|host| host.enrolment.identity.key);
        if let Some((key, reason)) = key.zip(find_drain(&self.store, name)) {
            for command in notes::park_drain(&self.store, key, &reason) {
                self.write(&command);
            }
        }
        if self.store.records().has_host(name) {
            let change = Change::Forget(name.to_owned());
            self.decide(Some(&FleetRequest::Change(Box::new(change))));
        }
        if key.is_some() {
            self.change_hosts(&HostChange::Forget(name.to_owned()));
        }
        self.table.forget(name, self.now());
        self.roll_call.strike_off(name);
    }

    /// Returns the size of each table that has a row for each host.
    fn measure(&self) -> BTreeMap<&'static str, usize> {
        let records = self.store.records();
        let overview = Queue::new(records.state(), &|_| Vec::new()).overview();
        let sighted = (1..=self.count).map(|number| format!("w{number:07}"));
        let sighted = sighted.filter(|name| self.sightings.find_heard(name, 1).is_some());
        BTreeMap::from([
            ("enrolments", self.store.hosts().iter().len()),
            ("records", records.table().documents().len()),
            ("reports", self.table.list("", self.now()).count()),
            ("sightings", sighted.count()),
            ("status", to_json(&overview).len()),
            (
                "snapshot",
                image::encode(&self.store).map(|chunk| chunk.len()).sum(),
            ),
        ])
    }
}

fn to_member_id(number: u8) -> MemberId {
    MemberId::new(u64::from(number) + 1).expect("not zero")
}

#[test]
fn only_an_ephemeral_worker_is_forgotten_at_its_power_off_or_after_ten_minutes() {
    let mut fleet = Fleet::new();
    let [ephemeral, permanent] = [true, false].map(|kind| fleet.add_workers(3, kind));
    fleet.change_hosts(&HostChange::Revoke(ephemeral[2].clone()));
    for name in [&ephemeral[0], &ephemeral[2], &permanent[0]] {
        fleet.power_off(name);
    }
    fleet.kill(&[ephemeral[1].clone(), permanent[1].clone()]);

    assert_eq!(fleet.wait(STEP), ephemeral[..1]);
    assert!(fleet.wait(10 * MINUTE - 2 * STEP).is_empty());
    assert_eq!(fleet.wait(STEP), ephemeral[1..2]);
    assert!(fleet.wait(HOUR).is_empty());
}

#[test]
fn silence_counts_only_under_one_leader_that_hears_most_other_hosts() {
    let mut fleet = Fleet::new();
    let workers = fleet.add_workers(8, true);
    fleet.kill(&workers);
    assert!(fleet.wait(HOUR).is_empty());

    // The workers that return first do not make the others overdue.
    for name in &workers[1..] {
        fleet.boot(name, "worker");
    }
    assert!(fleet.wait(9 * MINUTE).is_empty());
    fleet.roll_call.suspend();
    assert!(fleet.wait(9 * MINUTE).is_empty());
    assert_eq!(fleet.wait(MINUTE), workers[..1]);
}

#[test]
fn workers_that_vanish_together_are_forgotten_after_a_day() {
    let mut fleet = Fleet::new();
    let workers = fleet.add_workers(8, true);
    fleet.kill(&workers);
    assert!(fleet.wait(MINUTE).is_empty());

    fleet.seconds += 23 * HOUR;
    assert!(fleet.wait(MINUTE).is_empty());
    fleet.seconds += HOUR;
    assert_eq!(fleet.wait(STEP), workers);
}

#[test]
fn a_removed_member_is_forgotten_unless_it_stands_by() {
    let mut fleet = Fleet::new();
    fleet.kill(&["m1".to_owned()]);
    assert!(fleet.wait(HOUR).is_empty());

    fleet.remove_member(1);
    fleet.remove_member(2);
    fleet.boot("m2", "standby");
    assert_eq!(fleet.wait(STEP), ["m1"]);

    fleet.kill(&["m2".to_owned()]);
    assert!(fleet.wait(HOUR).is_empty());
}

#[test]
fn a_report_that_returns_from_a_member_that_was_cut_off_is_forgotten_again() {
    let mut fleet = Fleet::new();
    for role in ["member", "standby", "worker"] {
        fleet.report(role, role, false);
    }
    assert_eq!(fleet.wait(MINUTE), ["member", "worker"]);
}

/// Replaces ten of 30 workers in each minute: five are killed, and five power off, one of them after a drain.
/// Returns the sizes of the tables after each of the given minutes.
fn churn(mut fleet: Fleet, minutes: [u64; 2]) -> [BTreeMap<&'static str, usize>; 2] {
    let mut workers = fleet.add_workers(30, true);

    minutes.map(|end| {
        while fleet.seconds < end * MINUTE {
            let old = Vec::from_iter(workers.drain(..10));
            fleet.drain(&old[0]);
            old[..5].iter().for_each(|name| fleet.power_off(name));
            fleet.kill(&old[5..]);

            for name in fleet.add_workers(10, true) {
                if fleet.has_service(&name) {
                    fleet.register_hook(&name);
                }
                workers.push(name);
            }
            fleet.wait(MINUTE);
        }
        fleet.measure()
    })
}

fn assert_no_growth(before: &BTreeMap<&str, usize>, after: &BTreeMap<&str, usize>) {
    println!("{before:?}\n{after:?}");
    for (table, size) in before {
        // Counters get more digits.
        assert!(
            after[table] <= size + size / 20,
            "{table}: {size}, then {}",
            after[table]
        );
    }
    // There are 30 running workers, and those that were killed in the last ten minutes.
    assert!(after["enrolments"] <= 30 + 5 * 10);
}

#[test]
fn the_tables_of_hosts_stop_growing_while_workers_are_replaced() {
    let [mut before, after] = churn(Fleet::new(), [35, 45]);
    // The history fills its window only after some hours.
    before.remove("snapshot");
    assert_no_growth(&before, &after);
}

#[test]
#[ignore = "takes minutes in a debug build"]
fn nothing_grows_in_a_month_of_replaced_workers() {
    // The slowest table to fill is the history's window of operators' actions, with one drain in each minute.
    let fleet = Fleet {
        is_coarse: true,
        ..Fleet::new()
    };
    let [before, after] = churn(fleet, [8 * 24 * 60, 30 * 24 * 60]);
    assert_no_growth(&before, &after);
}
