//! A seeded simulation of leases on three cores, under partitions, pauses, quick failovers and clocks
//! that run slow or stop. A fast clock shortens every TTL, so the guarantee does not cover it.
//!
//! No lease may end before its TTL has passed since an acknowledged renewal was sent. And the leases
//! of dead clients must end, however often the leader changes.

use oxetcd_store::LogEntry;
use oxetcd_store::mvcc::{LeaseId, LeaseKeeper, Renewals, Reply};
use oxetcd_testing::effort::quick_or_full;
use oxetcd_testing::random::Random;

use super::*;
use crate::consensus::V3Written;
use crate::consensus::message::{LeaseRequest, LeaseResponse};

const MEMBERS: usize = 3;
const CLIENTS: usize = 6;
const STEP: Duration = Duration::from_millis(10);
const TTL: Duration = Duration::from_secs(2);

/// The time during which the clients renew their leases and faults occur.
const FAULTS_FOR: Duration = Duration::from_secs(20);

/// The time within which the leases of dead clients must end. It covers the last requests in
/// flight, the TTL, and one extension.
const ENDING_MAX: Duration = Duration::from_secs(8);

/// The time after which a client gives up on a request.
const PATIENCE: Duration = Duration::from_secs(1);

/// A defect that the simulation plants, to show that its checks find it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Defect {
    /// A leader acknowledges a renewal without asking a quorum.
    UnconfirmedRenewal,
    /// A leader keeps the first renewal of its term out of the log.
    UnrecordedRenewal,
    /// A leader acknowledges the renewal of a lease that may be expiring.
    RenewalDuringExpiry,
    /// A leader expires leases by their recorded deadlines.
    ForgottenRenewals,
    /// An expiry also removes a lease that an entry in between has renewed.
    UnconditionalExpiry,
    /// Every new leader restarts the TTLs.
    EndlessExtension,
}

struct Host {
    core: Core,
    /// The reading of the host's monotonic clock.
    clock: Duration,
    next_tick: Duration,
    paused_until: Duration,
    isolated_until: Duration,
    slow_until: Duration,
    /// The end of a pause during which the clock stands still, as in a suspended virtual machine.
    stopped_until: Duration,
}

#[derive(Default)]
struct Client {
    /// The client's lease, or 0 before a grant.
    lease: LeaseId,
    host: usize,
    /// The time at which the pending request was sent, or at which the next one is due.
    at: Duration,
    pending: Option<Pending>,
}

enum Pending {
    Query(oneshot::Receiver<Result<LeaseResponse, Refused>>),
    Write(oneshot::Receiver<Result<V3Written, Refused>>),
}

struct World {
    random: Random,
    defect: Option<Defect>,
    now: Duration,
    hosts: Vec<Host>,
    /// The messages in flight, each with the time of its arrival.
    network: Vec<(Duration, Message)>,
    last_lease: LeaseId,
    /// The time until which each lease must last.
    promised: BTreeMap<LeaseId, Duration>,
    /// The time at which a member first applied the end of each lease.
    ended: BTreeMap<LeaseId, Duration>,
    unlogged_renewals: usize,
}

impl World {
    fn new(seed: u64, defect: Option<Defect>) -> Self {
        let mut random = Random::new(seed);
        let store = Store::new(HistoryLimits::default()).at_latest_version();
        let start_host = |id: u64| {
            let mut settings = settings_of(id);
            settings.election_ticks_fixed = Some(settings.election_ticks + random.index(200));
            let inputs = mpsc::unbounded_channel().0;
            Host {
                core: start_with(settings, MEMBERS as u64, store.clone(), inputs),
                clock: NOW,
                next_tick: NOW,
                paused_until: Duration::ZERO,
                isolated_until: Duration::ZERO,
                slow_until: Duration::ZERO,
                stopped_until: Duration::ZERO,
            }
        };

        Self {
            hosts: (1..=MEMBERS as u64).map(start_host).collect(),
            random,
            defect,
            now: Duration::ZERO,
            network: Vec::new(),
            last_lease: 0,
            promised: BTreeMap::new(),
            ended: BTreeMap::new(),
            unlogged_renewals: 0,
        }
    }

    /// Runs the simulation. Returns the number of renewals that were acknowledged without the log.
    fn run(mut self) -> Result<usize, String> {
        let mut clients: [Client; CLIENTS] = Default::default();
        while self.now < FAULTS_FOR {
            if self.random.permille(12) {
                self.start_fault();
            }
            for client in &mut clients {
                self.step_client(client);
            }
            self.step()?;
        }
        drop(clients);

        while self.count_leases() > 0 {
            if self.now > FAULTS_FOR + ENDING_MAX {
                return Err("a lease has outlived its client".to_owned());
            }
            if self.now.as_millis().is_multiple_of(500) {
                self.fail_over();
            }
            self.step()?;
        }
        Ok(self.unlogged_renewals)
    }

    fn start_fault(&mut self) {
        let until = (self.now + self.random.micros(100_000, 1_500_000)).min(FAULTS_FOR);
        let number = match self.find_leader() {
            Some(leader) if self.random.permille(700) => leader,
            Some(_) | None => self.random.index(MEMBERS),
        };

        let host = &mut self.hosts[number];
        match self.random.below(6) {
            0 => host.isolated_until = until,
            1 => host.paused_until = until,
            2 => (host.paused_until, host.stopped_until) = (until, until),
            3 => host.slow_until = until,
            _ => host.core.transfer_leadership(),
        }
    }

    fn fail_over(&mut self) {
        let Some(leader) = self.find_leader() else {
            return;
        };
        if self.defect == Some(Defect::EndlessExtension) {
            self.write(leader, &Operation::Renew(self.last_lease));
        }
        self.hosts[leader].core.transfer_leadership();
    }

    /// Advances the time by one step, runs each member, and checks the promises.
    fn step(&mut self) -> Result<(), String> {
        for number in 0..MEMBERS {
            if self.is_running(number) {
                self.run_host(number);
            }
        }
        self.check_promises()?;

        for host in &mut self.hosts {
            if self.now >= host.stopped_until {
                let is_slow = self.now < host.slow_until;
                host.clock += if is_slow { STEP / 2 } else { STEP };
            }
        }
        self.now += STEP;
        Ok(())
    }

    fn run_host(&mut self, number: usize) {
        let host = &mut self.hosts[number];
        let member = host.core.settings.member;
        let has_arrived =
            |(at, message): &mut (Duration, Message)| *at <= self.now && message.to == member;
        for (_, message) in self.network.extract_if(.., has_arrived) {
            host.core.step(message, host.clock);
        }

        if host.clock >= host.next_tick {
            host.next_tick = host.clock + host.core.settings.heartbeat;
            if self.defect == Some(Defect::ForgottenRenewals) {
                (host.core).with_keeper(|keeper, _| *keeper = LeaseKeeper::default());
            }
            host.core.tick(host.clock);
            if self.defect == Some(Defect::UnconditionalExpiry) {
                make_expiries_unconditional(&mut host.core);
            }
        }

        for message in finish_work_at(&mut host.core, host.clock) {
            self.send(message);
        }
    }

    /// Puts a message on the network, which delays, reorders, loses and repeats messages.
    fn send(&mut self, message: Message) {
        let is_cut = self.hosts.iter().any(|host| {
            let member = host.core.settings.member;
            self.now < host.isolated_until && [message.from, message.to].contains(&member)
        });
        let has_faults = self.now < FAULTS_FOR;
        if is_cut || has_faults && self.random.permille(10) {
            return;
        }

        if has_faults && self.random.permille(10) {
            let late = self.now + self.random.micros(0, 1_000_000);
            self.network.push((late, message.clone()));
        }
        let arrival = self.now + self.random.micros(0, 25_000);
        self.network.push((arrival, message));
    }

    fn check_promises(&mut self) -> Result<(), String> {
        let leases = self.read_newest_store().leases().clone();
        for (&id, &until) in &self.promised {
            if leases.get(id).is_none() {
                let ended = *self.ended.entry(id).or_insert(self.now);
                if ended < until {
                    return Err(format!(
                        "lease {id} ended at {ended:?}, but was renewed until {until:?}"
                    ));
                }
            }
        }
        Ok(())
    }

    fn step_client(&mut self, client: &mut Client) {
        match &mut client.pending {
            None if self.now >= client.at => self.send_request(client),
            None => {}
            Some(_) if self.now >= client.at + PATIENCE => client.pending = None,
            Some(Pending::Query(response)) => {
                let Ok(Ok(response)) = response.try_recv() else {
                    return;
                };
                if response.leases[0].is_some() || self.renews_by_defect(client.lease) {
                    self.unlogged_renewals += 1;
                    self.acknowledge(client);
                } else {
                    client.pending = Some(self.write(client.host, &Operation::Renew(client.lease)));
                }
            }
            Some(Pending::Write(response)) => {
                let Ok(Ok(written)) = response.try_recv() else {
                    return;
                };
                match written.result {
                    Ok(Reply::Ttl(_)) => self.acknowledge(client),
                    Err(mvcc::Error::LeaseNotFound) => (client.lease, client.pending) = (0, None),
                    other => panic!("unexpected result: {other:?}"),
                }
            }
        }
    }

    fn send_request(&mut self, client: &mut Client) {
        // Mostly wait for a paused member, so that a deposed leader gets renewals when it resumes.
        let switches = if self.is_running(client.host) { 500 } else { 5 };
        if self.random.permille(switches) {
            client.host = self.random.index(MEMBERS);
        }
        if !self.is_running(client.host) {
            return;
        }
        client.at = self.now;

        if client.lease == 0 {
            self.last_lease += 1;
            client.lease = self.last_lease;
            let (id, ttl) = (client.lease, TTL.as_secs().cast_signed());
            client.pending = Some(self.write(client.host, &Operation::Grant { id, ttl }));
        } else if self.random.permille(200) {
            // Use the log, like an announcer, or a member that has not applied the first renewal yet.
            client.pending = Some(self.write(client.host, &Operation::Renew(client.lease)));
        } else if self.defect == Some(Defect::UnconfirmedRenewal)
            && self.hosts[client.host].renew_locally(client.lease)
        {
            self.acknowledge(client);
        } else {
            let (responder, response) = oneshot::channel();
            let request = LeaseRequest::Renew(to_renewals(client.lease));
            let host = &mut self.hosts[client.host];
            (host.core).accept(DriverRequest::Leases(request, responder), host.clock);
            client.pending = Some(Pending::Query(response));
        }
    }

    /// Records the promise for the client's pending request, and schedules its next renewal. That is
    /// often due just when the lease expires.
    fn acknowledge(&mut self, client: &mut Client) {
        self.promised.insert(client.lease, client.at + TTL);
        client.pending = None;
        client.at += if self.random.permille(250) {
            self.random.micros(1_950_000, 2_150_000)
        } else {
            self.random.micros(100_000, 700_000)
        };
    }

    /// Returns whether the planted defect acknowledges a renewal that the leader has sent to the log.
    fn renews_by_defect(&self, id: LeaseId) -> bool {
        let Some(leader) = self.find_leader().map(|number| &self.hosts[number]) else {
            return false;
        };
        let (term, now) = (leader.core.term(), leader.core.stamp(leader.clock));

        leader.core.with_keeper(|keeper, store| {
            let Some(lease) = store.leases().get(id) else {
                return false;
            };
            if lease.is_kept_by_leader() {
                return self.defect == Some(Defect::RenewalDuringExpiry);
            }
            if self.defect != Some(Defect::UnrecordedRenewal) || lease.deadline <= now {
                return false;
            }

            // Show the keeper a store that has recorded the renewal, although the log has not.
            let (mut pretended, renewals) = (store.clone(), to_renewals(id));
            pretended.apply_renewals(now, None, term, &renewals);
            keeper.renew(&pretended, &renewals, now)[0].is_some()
        })
    }

    fn write(&mut self, number: usize, operation: &Operation) -> Pending {
        let (responder, response) = oneshot::channel();
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned();
        let write = Write::new(
            mvcc::encode(&Principal::Root, operation),
            Responder::V3(responder),
            permit.expect("a permit"),
        );
        let host = &mut self.hosts[number];
        host.core.accept(DriverRequest::Write(write), host.clock);
        Pending::Write(response)
    }

    fn is_running(&self, number: usize) -> bool {
        self.now >= self.hosts[number].paused_until
    }

    /// Returns the leader of the latest term that has one.
    fn find_leader(&self) -> Option<usize> {
        let leaders = (0..MEMBERS).filter(|number| self.hosts[*number].core.leads());
        leaders.max_by_key(|number| self.hosts[*number].core.term())
    }

    fn read_newest_store(&self) -> Store {
        let cores = self.hosts.iter().map(|host| &host.core);
        let newest = cores.max_by_key(|core| core.applied_index());
        newest.expect("a member").applier.with_store(Store::clone)
    }

    fn count_leases(&self) -> usize {
        self.read_newest_store().leases().count()
    }
}

impl Host {
    /// Renews a lease in this member's keeper without asking a quorum. Returns whether it has succeeded.
    fn renew_locally(&self, id: LeaseId) -> bool {
        let now = self.core.stamp(self.clock);
        self.core.leads()
            && (self.core).with_keeper(|keeper, store| {
                keeper.renew(store, &to_renewals(id), now)[0].is_some()
            })
    }
}

fn to_renewals(id: LeaseId) -> Renewals {
    Renewals {
        caller: Principal::Root,
        leases: vec![id],
    }
}

fn make_expiries_unconditional(core: &mut Core) {
    for (_, entry) in &mut core.proposals {
        if let Ok(LogEntry::V3 { stamp, id, command }) = codec::decode_entry(&entry.data)
            && let Operation::Expire { leases, .. } = command.operation
        {
            let due_by = ClusterTime::from_nanos(u64::MAX);
            let expiry = mvcc::encode(&Principal::Root, &Operation::Expire { due_by, leases });
            entry.data = codec::entry(stamp, id, &expiry);
        }
    }
}

#[test]
fn a_lease_lasts_its_ttl_and_ends_with_its_client() {
    for seed in 1..=quick_or_full(10, 500) {
        let renewals = World::new(seed, None).run();
        let renewals = renewals.unwrap_or_else(|why| panic!("seed {seed}: {why}"));
        assert!(renewals > 0, "seed {seed}: every renewal has used the log");
    }
}

#[test]
fn planted_defects_are_found() {
    for (defect, expected) in [
        (Defect::UnconfirmedRenewal, "was renewed until"),
        (Defect::UnrecordedRenewal, "was renewed until"),
        (Defect::RenewalDuringExpiry, "was renewed until"),
        (Defect::ForgottenRenewals, "was renewed until"),
        (Defect::UnconditionalExpiry, "was renewed until"),
        (Defect::EndlessExtension, "outlived its client"),
    ] {
        let run = |seed| Some((seed, World::new(seed, Some(defect)).run().err()?));
        let found = (1..=100).find_map(run);
        let (seed, why) = found.unwrap_or_else(|| panic!("{defect:?} was not found"));
        assert!(why.contains(expected), "{defect:?}, seed {seed}: {why}");
        println!("{defect:?} was found with seed {seed}: {why}");
    }
}
