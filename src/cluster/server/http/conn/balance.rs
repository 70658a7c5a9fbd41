//! Keeps the connections of a port on as few threads as their requests need.
//!
//! Requests that a thread handles in one turn share wake-ups, and reach the driver together. So a lightly loaded thread
//! migrates its busy connections to another one, and an overloaded thread sheds some. A connection migrates between two
//! requests; an idle one stays.

use std::cell::{Cell, OnceCell};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use nix::time::ClockId;

/// The load of a thread above which it sheds connections, in thousandths of a CPU.
const LOAD_MAX: u64 = 700;

/// The highest combined load at which two threads are merged.
const SHARED_LOAD_MAX: u64 = 500;

/// Consecutive low-load samples before threads are merged.
const MERGE_SAMPLES: u32 = 10;

/// Requests between two load samples.
const REQUESTS: u32 = 64;

/// The shortest time over which a load is measured.
const MEASURED_MIN: Duration = Duration::from_millis(10);

/// The longest time over which a load is measured, and the age at which a sample is stale.
const MEASURED_MAX: Duration = Duration::from_millis(200);

thread_local! {
    /// The state of this thread, if it serves a port.
    static THREAD: OnceCell<ThreadState> = const { OnceCell::new() };
}

/// The loads of all threads of a port.
pub(crate) struct Loads {
    started: Instant,
    /// The load, and when it was measured, in milliseconds since the start.
    threads: Vec<(AtomicU64, AtomicU64)>,
}

struct ThreadState {
    loads: Arc<Loads>,
    number: usize,
    requests: Cell<u32>,
    /// The time, and the CPU time of this thread, when it was measured last.
    measured: Cell<(Instant, Duration)>,
    /// The target and the number of the next migrations.
    leaving: Cell<(usize, u32)>,
    /// Consecutive samples at which another thread could take this load too.
    low_samples: Cell<u32>,
    /// The migration target of the running connection.
    destination: Cell<Option<usize>>,
}

impl Loads {
    /// Creates the loads of this number of threads.
    pub(crate) fn new(threads: usize) -> Arc<Self> {
        Arc::new(Self {
            started: Instant::now(),
            threads: (0..threads).map(|_| Default::default()).collect(),
        })
    }

    /// Registers the calling thread.
    pub(crate) fn join(self: Arc<Self>, number: usize) {
        THREAD.with(|here| {
            here.get_or_init(|| ThreadState {
                loads: self,
                number,
                requests: Cell::new(0),
                measured: Cell::new((Instant::now(), cpu_time())),
                leaving: Cell::new((0, 0)),
                low_samples: Cell::new(0),
                destination: Cell::new(None),
            });
        });
    }

    /// Sets the load of a thread, and returns those of all.
    fn exchange(&self, number: usize, load: u64) -> Vec<u64> {
        let now = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        if let Some((own, at)) = self.threads.get(number) {
            own.store(load, Ordering::Relaxed);
            at.store(now, Ordering::Relaxed);
        }
        let current = self.threads.iter().map(|(load, at)| {
            let age = Duration::from_millis(now.saturating_sub(at.load(Ordering::Relaxed)));
            if age < MEASURED_MAX {
                load.load(Ordering::Relaxed)
            } else {
                0
            }
        });
        current.collect()
    }
}

/// The migration plan for the connections of a thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Plan {
    Stay,
    /// Migrate one to this thread; the load of a single connection is unknown.
    PassOne(usize),
    /// Migrate all to this thread, after [`MERGE_SAMPLES`] samples with this plan.
    PassAll(usize),
}

impl ThreadState {
    /// Samples the load of this thread, and plans migrations until the next sample.
    fn sample_load(&self) {
        let (before, used_before) = self.measured.get();
        let now = Instant::now();
        let time = now.saturating_duration_since(before);
        if time < MEASURED_MIN {
            return;
        }
        let used = cpu_time();
        self.measured.set((now, used));
        let load = 1000 * used.saturating_sub(used_before).as_nanos() / time.as_nanos();
        let loads = self
            .loads
            .exchange(self.number, u64::try_from(load).unwrap_or(LOAD_MAX));
        let plan = if time < MEASURED_MAX {
            plan(&loads, self.number)
        } else {
            // A sample that spans an idle period does not reflect the current load.
            Plan::Stay
        };
        let samples = match plan {
            Plan::PassAll(_) => self.low_samples.get() + 1,
            Plan::Stay | Plan::PassOne(_) => 0,
        };
        self.low_samples.set(samples.min(MERGE_SAMPLES));
        self.leaving.set(match plan {
            Plan::PassOne(to) => (to, 1),
            Plan::PassAll(to) if samples >= MERGE_SAMPLES => (to, u32::MAX),
            Plan::PassAll(_) | Plan::Stay => (0, 0),
        });
    }
}

/// Returns the plan for the thread with this number.
fn plan(loads: &[u64], number: usize) -> Plan {
    let own = loads.get(number).copied().unwrap_or_default();
    let lowest = loads.iter().enumerate().min_by_key(|(_, load)| **load);
    if let Some((to, load)) = lowest
        && own > LOAD_MAX
        && *load < own / 2
    {
        return Plan::PassOne(to);
    }
    let mut before = loads.iter().take(number);
    let to = before.position(|load| load + own <= SHARED_LOAD_MAX);
    to.map_or(Plan::Stay, Plan::PassAll)
}

/// Returns whether the running connection, which has just sent a response, should [leave](leave).
pub(crate) fn should_leave() -> bool {
    THREAD.with(|here| {
        here.get().is_some_and(|here| {
            let requests = here.requests.get() + 1;
            here.requests.set(requests % REQUESTS);
            if requests == REQUESTS {
                here.sample_load();
            }
            here.is_shedding()
        })
    })
}

/// Migrates the running connection if this thread sheds connections. Returns whether it has migrated.
pub(crate) async fn leave() -> bool {
    let mut has_left = false;
    poll_fn(|_| {
        // The old thread takes the destination, and does not poll the connection again.
        let leaves =
            !has_left && THREAD.with(|here| here.get().is_some_and(ThreadState::try_migrate));
        has_left |= leaves;
        if leaves {
            Poll::Pending
        } else {
            Poll::Ready(())
        }
    })
    .await;
    if has_left {
        // Cancel the new thread's plan, so that the connection does not migrate straight back.
        THREAD.with(|here| here.get().map(|here| here.leaving.set((0, 0))));
    }
    has_left
}

impl ThreadState {
    /// Returns whether connections leave this thread. A plan is void once its sample is stale.
    fn is_shedding(&self) -> bool {
        let is_shedding =
            self.leaving.get().1 > 0 && self.measured.get().0.elapsed() < MEASURED_MAX;
        if !is_shedding {
            self.leaving.set((0, 0));
        }
        is_shedding
    }

    fn try_migrate(&self) -> bool {
        let leaves = self.is_shedding();
        let (to, count) = self.leaving.get();
        if leaves {
            self.leaving.set((to, count - 1));
            self.destination.set(Some(to));
        }
        leaves
    }
}

/// Takes the migration target of the connection that just ran, if it [left](leave).
pub(crate) fn take_destination() -> Option<usize> {
    THREAD.with(|here| here.get()?.destination.take())
}

/// Returns the CPU time of this thread.
fn cpu_time() -> Duration {
    // It fails only for a clock that does not exist.
    let time = ClockId::CLOCK_THREAD_CPUTIME_ID.now();
    time.map_or(Duration::ZERO, Duration::from)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Makes the next connection of this thread migrate to another one.
    pub(in crate::http) fn let_next_leave(to: usize) {
        THREAD.with(|here| {
            let here = here.get().expect("a thread that serves a port");
            here.measured.set((Instant::now(), Duration::ZERO));
            here.leaving.set((to, 1));
        });
    }

    #[test]
    fn connections_gather_on_few_threads_that_are_not_too_busy() {
        use Plan::{PassAll, PassOne, Stay};
        for (loads, expected) in [
            (&[200, 300][..], [Stay, PassAll(0)].as_slice()),
            (&[300, 400], &[Stay, Stay]),
            (&[400, 300, 50], &[Stay, Stay, PassAll(0)]),
            (&[600, 300, 50], &[Stay, Stay, PassAll(1)]),
            (&[800, 300], &[PassOne(1), Stay]),
            (&[800, 300, 0], &[PassOne(2), Stay, PassAll(1)]),
            (&[900, 880], &[Stay, Stay]),
            (&[1000], &[Stay]),
        ] {
            let plans: Vec<_> = (0..loads.len()).map(|number| plan(loads, number)).collect();
            assert_eq!(plans, expected, "{loads:?}");
        }
    }

    #[test]
    fn a_load_is_old_after_a_while() {
        let mut loads = Loads::new(2);
        assert_eq!(loads.exchange(0, 500), [500, 0]);
        assert_eq!(loads.exchange(1, 100), [500, 100]);
        let loads = Arc::get_mut(&mut loads).expect("the only one");
        let Some(earlier) = loads.started.checked_sub(MEASURED_MAX) else {
            return;
        };
        loads.started = earlier;
        assert_eq!(loads.exchange(1, 200), [0, 200]);
    }

    #[test]
    fn elsewhere_nothing_leaves() {
        assert!((0..=REQUESTS).all(|_| !should_leave()));
        assert_eq!(take_destination(), None);
    }
}
