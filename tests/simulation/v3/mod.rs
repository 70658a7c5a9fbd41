//! Clients of the v3 API among the faults: revisions, transactions, leases, compaction and watches.
//!
//! Each committed command is also applied to a `model`, which the store has to agree with. A response has to be that of a
//! command that was committed after its request, and no lease may expire before the TTL of an acknowledged renewal.

pub mod model;
mod requests;
mod watcher;

use std::collections::BTreeMap;
use std::time::Duration;

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::KeyRange;
use oxetcd_replication::consensus::message::LeaseResponse;
use oxetcd_replication::consensus::{Refused, V3Written};
use oxetcd_replication::wal::Entry;
use oxetcd_store::mvcc::{Error, LeaseId, Op, Operation, Range, Revision};
use oxetcd_store::{Alarm, LogEntry, Store, codec};
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::host::DRIFT_MAX;
use crate::host_bug::HostBug;
use crate::world::{SimEvent, World};
use model::{Context, Model, Seen};
use watcher::Watcher;

/// The number of clients, and of streams of watches.
const CLIENTS: usize = 3;
const WATCHERS: usize = 3;

/// The v3 clients of a run.
pub struct Clients {
    pending: [Option<Pending>; CLIENTS],
    watchers: [Watcher; WATCHERS],
    /// The number of requests so far, which makes values and the ids of leases unique.
    sent: i64,
    /// The leases that clients use, the newest last.
    leases: Vec<LeaseId>,
    /// The earliest simulated time at which each lease may expire.
    promised: BTreeMap<LeaseId, Duration>,
}

/// A request without a response yet.
struct Pending {
    member: usize,
    incarnation: u64,
    asked: Duration,
    /// The number of committed operations, and the revision, at that time.
    after: (usize, Revision),
    request: Request,
}

enum Request {
    Write(Operation, oneshot::Receiver<Result<V3Written, Refused>>),
    Read(Range, oneshot::Receiver<Result<(), Refused>>),
    Renewal(LeaseId, oneshot::Receiver<Result<LeaseResponse, Refused>>),
}

impl Default for Clients {
    fn default() -> Self {
        Self {
            pending: Default::default(),
            watchers: std::array::from_fn(Watcher::new),
            sent: 0,
            leases: Vec::new(),
            promised: BTreeMap::new(),
        }
    }
}

fn everything() -> KeyRange {
    let (key, end) = ("a".into(), "z".into());
    KeyRange { key, end }
}

fn read(store: &Store, range: Range) -> Result<Seen, Error> {
    let result = store.read_v3(&Principal::Root, &Op::Range(range));
    result.map(|result| Seen::of_op(&result))
}

/// Applies an entry to the store and the model, and compares them. Returns false if it is no v3 entry.
pub fn learn(
    store: &mut Store,
    model: &mut Model,
    entry: &Entry,
    now: Duration,
) -> Result<bool, String> {
    let Ok(LogEntry::V3 { stamp, id, command }) = codec::decode_entry(&entry.data) else {
        return Ok(false);
    };
    let is_full = matches!(store.write_stop(), Some(Alarm::Quota | Alarm::DiskFull));
    if let Some(result) = store.apply_v3_entry(stamp, id, entry.term, &command, None) {
        let context = Context {
            clock: store.clock(),
            term: entry.term,
            is_full,
            is_automatic: id.is_none() && store.version().0 >= 9,
            now,
        };
        let result = result.map(|reply| Seen::of(&reply));
        let expected = model.apply(&command.operation, &context);
        if result != *expected {
            return Err(format!("{command:?} gave {result:?}, not {expected:?}"));
        }
    }
    let range = everything();
    let expected = (
        model.revision(),
        Ok(model.keys_at(model.revision(), &range)),
    );
    let range = Range {
        range,
        ..Range::default()
    };
    let found = (store.keyspace().revision(), read(store, range));
    if found != expected {
        return Err(format!("{command:?} left {found:?}, not {expected:?}"));
    }
    Ok(true)
}

impl World {
    /// Schedules the first steps of the v3 clients, if the run has them.
    pub fn start_v3(&mut self) {
        for number in (0..CLIENTS + WATCHERS)
            .filter(|_| self.v3.is_some())
            .collect::<Vec<_>>()
        {
            self.schedule(Duration::from_millis(5), SimEvent::V3Step(number));
        }
    }

    /// Lets a client or a watcher take its next step.
    pub fn step_v3(&mut self, number: usize) {
        let Some(mut clients) = self.v3.take() else {
            return;
        };
        let (checked, pause) = match number.checked_sub(CLIENTS) {
            Some(watcher) => {
                // Now and then it stalls, and a snapshot or a compaction overtakes it.
                let stalls = !self.is_ending && self.random.permille(60);
                let longest = if stalls { 600_000 } else { 40_000 };
                (clients.watchers[watcher].step(self), longest)
            }
            None => (clients.step(number, self), 15_000),
        };
        self.v3 = Some(clients);
        self.record(checked);
        let after = self.random.micros(1_000, pause);
        self.schedule(after, SimEvent::V3Step(number));
    }

    /// Whether no v3 request waits, all leases have ended, and all watches have their events.
    pub fn is_v3_settled(&self) -> bool {
        let model = self.reference.model();
        self.v3.as_ref().is_none_or(|clients| {
            clients.pending.iter().all(Option::is_none)
                && !model.has_leases()
                && clients.promised.is_empty()
                && (clients.watchers.iter()).all(|watcher| watcher.is_settled(model))
        })
    }

    /// Whether a member takes itself for the leader although a later one was elected.
    fn is_deposed(&self, member: usize) -> bool {
        let cores = self.hosts.iter().map(|host| host.running.as_ref());
        let terms: Vec<_> = cores
            .map(|running| {
                running
                    .filter(|it| it.core.leads())
                    .map(|it| it.core.term())
            })
            .collect();
        terms[member].is_some() && terms.iter().any(|term| *term > terms[member])
    }
}

impl Clients {
    fn step(&mut self, number: usize, world: &mut World) -> Result<(), String> {
        if let Some(pending) = self.pending[number].take() {
            self.pending[number] = self.poll(pending, world)?;
        }
        if self.pending[number].is_none() && !world.is_ending {
            self.pending[number] = self.send(world);
        }
        self.check_promises(world)
    }

    fn send(&mut self, world: &mut World) -> Option<Pending> {
        let mut member = world.random.index(world.hosts.len());
        let model = world.reference.model();
        let after = (model.log.len(), model.revision());
        self.sent += 1;
        let mut drawn = requests::draw(self.sent, &self.leases, model, &mut world.random);
        // Chance alone would seldom send the last renewal of a lease to a deposed leader.
        if let Some(deposed) = (0..world.hosts.len()).find(|other| world.is_deposed(*other))
            && let Some(oldest) = self.promised.keys().next()
            && world.random.permille(500)
        {
            (member, drawn) = (deposed, Operation::Renew(*oldest));
        }
        if let Operation::Renew(id) = drawn
            && world.host_bug == Some(HostBug::DeposedRenewal)
            && world.is_deposed(member)
        {
            self.promise(id, world.now, requests::TTL);
            return None;
        }
        let request = if let Operation::Kv(Op::Range(range)) = drawn {
            Request::Read(range, world.hosts[member].barrier()?)
        } else if let Operation::Renew(id) = drawn
            && world.random.permille(700)
        {
            Request::Renewal(id, world.hosts[member].renew(id)?)
        } else {
            let answer = world.hosts[member].write_v3(&drawn)?;
            Request::Write(drawn, answer)
        };
        world.wake(member);
        Some(Pending {
            member,
            incarnation: world.hosts[member].incarnation,
            asked: world.now,
            after,
            request,
        })
    }

    /// Checks the response to a request. Returns the request if there is none yet.
    fn poll(&mut self, mut pending: Pending, world: &mut World) -> Result<Option<Pending>, String> {
        // A client gives up on a member that is cut off, like a real one.
        let waits = world.now < pending.asked + Duration::from_millis(150);
        let (model, host) = (world.reference.model(), &world.hosts[pending.member]);
        let kind = match &mut pending.request {
            Request::Write(operation, answer) => match answer.try_recv() {
                Ok(Ok(written)) => {
                    let result = written.result.map(|reply| Seen::of(&reply));
                    let is_committed = model.log[pending.after.0..].iter().any(|it| {
                        (&it.operation, &it.result, it.revision)
                            == (operation, &result, written.revision)
                    });
                    if !is_committed {
                        return Err(format!("{operation:?} got {result:?} from no entry"));
                    }
                    if let (
                        Operation::Grant { id, .. } | Operation::Renew(id),
                        Ok(Seen::Ttl(ttl)),
                    ) = (&*operation, result)
                    {
                        self.promise(*id, pending.asked, ttl);
                    }
                    requests::name(operation)
                }
                Err(TryRecvError::Empty) if waits => return Ok(Some(pending)),
                Ok(Err(_)) | Err(_) => "v3 without a response",
            },
            Request::Renewal(id, answer) => match answer.try_recv() {
                Ok(Ok(response)) => match response.leases[0] {
                    Some(countdown) => {
                        self.promise(*id, pending.asked, countdown.ttl);
                        "v3 renewal without the log"
                    }
                    None => "v3 renewal that needs the log",
                },
                Err(TryRecvError::Empty) if waits => return Ok(Some(pending)),
                Ok(Err(_)) | Err(_) => "v3 without a response",
            },
            Request::Read(range, barrier) => match (barrier.try_recv(), &host.running) {
                (Ok(Ok(())), Some(running)) if host.incarnation == pending.incarnation => {
                    check_read(&running.view().store, range, pending.after.1, model)?;
                    "v3 range"
                }
                (Err(TryRecvError::Empty), _) if waits => return Ok(Some(pending)),
                _ => "v3 without a response",
            },
        };
        world.count(kind);
        Ok(None)
    }

    /// Notes that a grant or a renewal, sent at `asked`, was acknowledged.
    fn promise(&mut self, id: LeaseId, asked: Duration, ttl: i64) {
        let ttl = Duration::from_secs(ttl.unsigned_abs());
        // The clocks of two members may drift in opposite directions.
        let until = asked + ttl - ttl * (2 * DRIFT_MAX) / 1_000_000 - Duration::from_micros(1);
        let promised = self.promised.entry(id).or_default();
        *promised = until.max(*promised);
        if !self.leases.contains(&id) {
            self.leases.push(id);
        }
    }

    fn check_promises(&mut self, world: &mut World) -> Result<(), String> {
        let model = world.reference.model();
        let ended = self.promised.extract_if(.., |id, _| !model.has_lease(*id));
        let expired: Vec<_> = ended
            .filter_map(|(id, until)| Some((id, until, *model.expired.get(&id)?)))
            .collect();
        for (id, until, at) in expired {
            if at < until {
                return Err(format!(
                    "lease {id} expired at {at:?}, renewed until {until:?}"
                ));
            }
            world.count("v3 lease expired");
        }
        Ok(())
    }
}

/// Checks a read after a barrier that was requested at revision `least`.
fn check_read(store: &Store, range: &Range, least: Revision, model: &Model) -> Result<(), String> {
    let revision = store.keyspace().revision();
    if revision < least {
        return Err(format!("a range saw revision {revision} after {least}"));
    }
    let at = Some(range.revision)
        .filter(|at| *at > 0)
        .unwrap_or(revision);
    match read(store, range.clone()) {
        Ok(found) if found == model.keys_at(at, &range.range) => Ok(()),
        Err(Error::Compacted) if at < model.compacted => Ok(()),
        found => Err(format!("{range:?} at revision {revision} gave {found:?}")),
    }
}
