//! Batches the wakeups of tasks on a thread that serves clients.
//!
//! Waking a task from another thread costs a system call, and one commit completes many requests.
//! The wakeups are therefore queued, and a single task on the target thread dispatches them.
//!
//! Requests take priority over watchers. An event may have thousands of watchers, so they are woken
//! in small groups, and the thread serves requests in between.

use std::cell::{OnceCell, RefCell};
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

/// The number of watchers to wake for each millisecond that the last event-loop iteration took,
/// counting at least one millisecond. Streams and long polls are counted separately.
const SLICE: usize = 16;

/// Maximum number of watchers to wake per event-loop iteration. The limit applies separately to
/// long polls and to streams.
const SLICE_MAX: usize = 256;

thread_local! {
    /// This thread's wakeup queue. Set only on threads that serve clients.
    static LOCAL: OnceCell<Arc<Wakes>> = const { OnceCell::new() };
    /// The state of a running [`batch_wakeups`]: the kind of tasks being woken, and the threads to notify at the end.
    static BATCH: RefCell<Option<(Waiter, Vec<Arc<Wakes>>)>> = const { RefCell::new(None) };
}

/// The kind of a waiting task, which determines the priority of its wakeup.
#[derive(Clone, Copy)]
pub(crate) enum Waiter {
    /// A request that waits for its response. It is woken at once.
    Request,
    /// A long poll: a watch that waits for one event. Long polls are woken a few at a time, so that
    /// requests can be served in between.
    LongPoll,
    /// A streaming watch. Streams are woken separately from long polls. If a stream had to wait
    /// behind many long polls, its event queue could overflow.
    Stream,
}

/// The pending task wakeups of one thread that serves clients. The queue stays bounded, because a
/// task adds at most one wakeup each time it waits.
#[derive(Default)]
pub struct Wakes {
    collected: Mutex<Vec<(Waiter, Arc<Collected>)>>,
    first: Notify,
}

/// A waker for one task. It queues wakeups from other threads in [`Wakes`], so that they are
/// dispatched in batches.
struct Collected {
    task: Waker,
    wakes: Arc<Wakes>,
}

/// Calls `send`, and delays waking tasks on other threads until `send` has returned. `waiter` sets
/// the priority of those wakeups. Calls must not be nested.
pub(crate) fn batch_wakeups(waiter: Waiter, send: impl FnOnce()) {
    BATCH.set(Some((waiter, Vec::new())));
    send();
    // Wake the other threads only after `send` has returned, because a woken thread often preempts
    // the current one.
    for thread in BATCH.take().into_iter().flat_map(|(_, threads)| threads) {
        thread.first.notify_one();
    }
}

impl Wakes {
    /// Dispatches queued wakeups to the tasks of this thread. Never returns.
    pub async fn pass_on(self: Arc<Self>) {
        LOCAL.with(|here| {
            here.get_or_init(|| self.clone());
        });

        let mut new = Vec::new();
        let mut streams = VecDeque::new();
        let mut long_polls = VecDeque::new();
        loop {
            let mut turn = Duration::ZERO;
            if streams.is_empty() && long_polls.is_empty() {
                self.first.notified().await;
            } else {
                // Yield the CPU, so that the driver and other client threads run before more watchers are woken.
                std::thread::yield_now();
                let started = Instant::now();
                tokio::task::yield_now().await;
                turn = started.elapsed();
            }

            std::mem::swap(&mut *self.lock(), &mut new);
            for (waiter, task) in new.drain(..) {
                match waiter {
                    Waiter::Request => task.pass_on(),
                    Waiter::LongPoll => long_polls.push_back(task),
                    Waiter::Stream => streams.push_back(task),
                }
            }

            for watchers in [&mut streams, &mut long_polls] {
                let next = watchers.len().min(slice_after(turn));
                watchers.drain(..next).for_each(Collected::pass_on);
            }
        }
    }

    /// Runs `task`. Wakeups that come from other threads are added to this queue, and delivered in
    /// batches.
    pub async fn collect<F: Future + ?Sized>(self: Arc<Self>, mut task: Pin<&mut F>) -> F::Output {
        let mut waker: Option<(Waker, Waker)> = None;
        std::future::poll_fn(|context| {
            let task_waker = context.waker();
            if waker
                .as_ref()
                .is_none_or(|(known, _)| !known.will_wake(task_waker))
            {
                let collected = Collected {
                    task: task_waker.clone(),
                    wakes: self.clone(),
                };
                waker = Some((task_waker.clone(), Waker::from(Arc::new(collected))));
            }

            let waker = waker.as_ref().map_or(task_waker, |(_, waker)| waker);
            task.as_mut().poll(&mut Context::from_waker(waker))
        })
        .await
    }

    /// Queues a wakeup for `task`. Returns true if the queue was empty, in which case the caller
    /// must notify the task's thread.
    ///
    /// That thread performs the wakeup itself, so that the task's cache lines do not bounce between
    /// cores.
    fn add(&self, waiter: Waiter, task: &Arc<Collected>) -> bool {
        let mut collected = self.lock();
        collected.push((waiter, task.clone()));
        collected.len() == 1
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(Waiter, Arc<Collected>)>> {
        self.collected
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns how many watchers to wake in the next batch. The limit applies separately to streams and
/// to long polls. `turn` is the duration of the last event-loop iteration.
fn slice_after(turn: Duration) -> usize {
    // Wake `SLICE` watchers per elapsed millisecond. A fixed number would starve watchers when
    // heavy request traffic makes the iterations long.
    let millis = usize::try_from(turn.as_millis()).unwrap_or(usize::MAX);
    SLICE.saturating_mul(millis).clamp(SLICE, SLICE_MAX)
}

impl Collected {
    fn pass_on(self: Arc<Self>) {
        self.task.wake_by_ref();
    }
}

impl Wake for Collected {
    fn wake(self: Arc<Self>) {
        let is_here = |here: &OnceCell<Arc<Wakes>>| {
            here.get()
                .is_some_and(|here| Arc::ptr_eq(here, &self.wakes))
        };
        // Wake the task directly if this is its own thread. Use `try_with`, because an exiting
        // thread may have destroyed its thread-locals.
        if LOCAL.try_with(is_here).unwrap_or(false) {
            return self.pass_on();
        }

        let is_added = BATCH.try_with(|batch| {
            let mut batch = batch.borrow_mut();
            if let Some((waiter, threads)) = &mut *batch
                && self.wakes.add(*waiter, &self)
            {
                threads.push(self.wakes.clone());
            }
            batch.is_some()
        });
        if is_added != Ok(true) && self.wakes.add(Waiter::Request, &self) {
            self.wakes.first.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::sync::oneshot::{self, error::RecvError};

    use oxetcd_system::net::RuntimeThread;

    use super::*;

    #[derive(Default)]
    struct Counter(AtomicUsize);

    impl Wake for Counter {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    impl Counter {
        fn get(&self) -> usize {
            self.0.load(Ordering::Relaxed)
        }
    }

    /// Wakes this many tasks of a client thread, which are counted together.
    fn wake(wakes: &Arc<Wakes>, counter: &Arc<Counter>, count: usize) {
        for _ in 0..count {
            let (task, wakes) = (Waker::from(counter.clone()), wakes.clone());
            Arc::new(Collected { task, wakes }).wake();
        }
    }

    #[test]
    fn a_thread_is_woken_once_after_the_last_response() {
        let (wakes, thread, tasks): (Arc<Wakes>, Arc<Counter>, Arc<Counter>) = Default::default();
        let waker = Waker::from(thread.clone());
        let mut passing = pin!(wakes.clone().pass_on());
        let mut turn = || passing.as_mut().poll(&mut Context::from_waker(&waker));
        assert!(turn().is_pending());
        std::thread::scope(|scope| {
            scope.spawn(|| {
                batch_wakeups(Waiter::Request, || {
                    wake(&wakes, &tasks, 3);
                    assert_eq!(thread.get(), 0);
                });
            });
        });
        assert_eq!((thread.get(), tasks.get()), (1, 0));
        assert!(turn().is_pending());
        assert_eq!(tasks.get(), 3);
    }

    #[test]
    fn requests_and_streams_do_not_wait_for_thousands_of_long_polls() {
        let (wakes, watchers, requests): (Arc<Wakes>, Arc<Counter>, Arc<Counter>) =
            Default::default();
        batch_wakeups(Waiter::LongPoll, || wake(&wakes, &watchers, 1_000));
        wake(&wakes, &requests, 500);
        batch_wakeups(Waiter::LongPoll, || wake(&wakes, &watchers, 1_000));
        let stream = Arc::default();
        batch_wakeups(Waiter::Stream, || wake(&wakes, &stream, 1));
        let mut passing = pin!(wakes.pass_on());
        let mut context = Context::from_waker(Waker::noop());
        assert!(passing.as_mut().poll(&mut context).is_pending());
        assert_eq!(
            (requests.get(), stream.get(), watchers.get()),
            (500, 1, SLICE)
        );
        for _ in 0..2_000 / SLICE {
            assert!(passing.as_mut().poll(&mut context).is_pending());
        }
        assert_eq!(watchers.get(), 2_000);
    }

    #[test]
    fn a_thread_with_long_turns_wakes_more_watchers_in_each() {
        let slices = [0, 1, 4, 60_000].map(|millis| slice_after(Duration::from_millis(millis)));
        assert_eq!(slices, [SLICE, SLICE, 4 * SLICE, SLICE_MAX]);
    }

    async fn wait<T>(wakes: Arc<Wakes>, receiver: oneshot::Receiver<T>) -> Result<T, RecvError> {
        wakes.collect(pin!(receiver)).await
    }

    #[test]
    fn a_task_continues_when_another_thread_responds() {
        let thread = RuntimeThread::start("clients").expect("a thread");
        let wakes = Arc::new(Wakes::default());
        thread.runtime().spawn(wakes.clone().pass_on());
        let (responses, tasks): (Vec<_>, Vec<_>) = (0..100)
            .map(|number| {
                let (response, receiver) = oneshot::channel::<usize>();
                let task = thread.runtime().spawn(wait(wakes.clone(), receiver));
                ((number, response), task)
            })
            .unzip();
        for (number, response) in responses {
            response.send(number).expect("it waits");
        }
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .expect("a runtime");
        for (number, task) in tasks.into_iter().enumerate() {
            let receiver = runtime.block_on(task).expect("it ended");
            assert_eq!(receiver, Ok(number));
        }
    }
}
