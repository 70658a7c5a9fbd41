//! The liveness checks of a client. All its watches at one member share them, in both APIs.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use oxetcd_base::cluster::Address;
use oxetcd_base::util::mutex::lock;
use oxetcd_base::util::tick::wait_for_tick;

use super::error::Cause;

/// The interval of the checks.
const HEARTBEAT_EVERY: Duration = Duration::from_secs(2);

/// The timeout of a check; then the member counts as lost.
pub(super) const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of a check: the index of the v2 store if the response has it, or why the member counts as lost.
pub(super) type Verdict = Result<Option<u64>, Cause>;

/// The way in which one watch can check its member.
type Check = dyn Fn() -> BoxFuture<'static, Verdict> + Send + Sync;

/// The members that a client watches or tries to watch.
#[derive(Default)]
pub(super) struct Liveness {
    monitors: Mutex<Vec<Weak<Monitor>>>,
    gates: Mutex<Vec<Weak<Gate>>>,
    /// The interval that replaces `HEARTBEAT_EVERY`.
    pub(super) interval: OnceLock<Duration>,
}

/// The periodic check of one member.
struct Monitor {
    member: Address,
    /// The checks of its watches. They take turns, because etcd shows a lost permission only to a read of the watched key.
    checks: Mutex<VecDeque<Weak<Check>>>,
    verdicts: watch::Receiver<Verdict>,
}

/// The concurrent attempts to reach one member.
struct Gate {
    member: Address,
    /// The end of the last attempt, and its failure. It is locked during an attempt, so that the others wait for that one.
    last: tokio::sync::Mutex<Option<(Instant, Option<Cause>)>>,
}

/// One watch's share in the checks of a member. They end with the last share.
pub(super) struct Heartbeat {
    _monitor: Arc<Monitor>,
    _check: Arc<Check>,
    verdicts: watch::Receiver<Verdict>,
    /// The last time at which the watch itself heard from the member.
    active_at: Instant,
    /// The failure of a check since then.
    failure: Option<Cause>,
}

impl Liveness {
    /// Joins the checks of a member, or starts them.
    pub(super) fn join(
        &self,
        member: &Address,
        check: impl Fn() -> BoxFuture<'static, Verdict> + Send + Sync + 'static,
    ) -> Heartbeat {
        let mut monitors = lock(&self.monitors);
        monitors.retain(|monitor| monitor.strong_count() > 0);
        let running = monitors
            .iter()
            .filter_map(Weak::upgrade)
            .find(|monitor| monitor.member == *member && monitor.verdicts.has_changed().is_ok());
        let monitor = running.unwrap_or_else(|| {
            let interval = self.interval.get().unwrap_or(&HEARTBEAT_EVERY);
            let monitor = Monitor::start(member.clone(), *interval);
            monitors.push(Arc::downgrade(&monitor));
            monitor
        });

        let check: Arc<Check> = Arc::new(check);
        lock(&monitor.checks).push_back(Arc::downgrade(&check));
        let mut verdicts = monitor.verdicts.clone();
        verdicts.mark_unchanged();

        Heartbeat {
            _monitor: monitor,
            _check: check,
            verdicts,
            active_at: Instant::now(),
            failure: None,
        }
    }

    /// Makes the first request of a watch. Of concurrent ones, one goes ahead, and the others share its failure.
    pub(super) async fn attempt<T>(
        &self,
        member: &Address,
        request: impl Future<Output = Result<T, Cause>>,
    ) -> Result<T, Cause> {
        let queued_at = Instant::now();
        let gate = self.find_gate(member);
        let mut last = gate.last.lock().await;

        if let Some((ended_at, failure)) = last.clone()
            && ended_at >= queued_at
        {
            drop(last);
            return match failure {
                Some(cause) => Err(cause),
                None => request.await,
            };
        }

        let result = request.await;
        *last = Some((Instant::now(), result.as_ref().err().cloned()));
        result
    }

    fn find_gate(&self, member: &Address) -> Arc<Gate> {
        let mut gates = lock(&self.gates);
        gates.retain(|gate| gate.strong_count() > 0);

        let found = gates
            .iter()
            .filter_map(Weak::upgrade)
            .find(|gate| gate.member == *member);
        found.unwrap_or_else(|| {
            let gate = Arc::new(Gate {
                member: member.clone(),
                last: tokio::sync::Mutex::default(),
            });
            gates.push(Arc::downgrade(&gate));
            gate
        })
    }
}

impl Monitor {
    fn start(member: Address, interval: Duration) -> Arc<Self> {
        let (sender, verdicts) = watch::channel(Ok(None));
        let monitor = Arc::new(Self {
            member,
            checks: Mutex::default(),
            verdicts,
        });

        let weak = Arc::downgrade(&monitor);
        tokio::spawn(async move {
            tokio::select! {
                () = sender.closed() => {}
                () = Self::run(weak, interval, &sender) => {}
            }
        });
        monitor
    }

    async fn run(monitor: Weak<Self>, interval: Duration, verdicts: &watch::Sender<Verdict>) {
        loop {
            wait_for_tick(interval).await;
            if let Some(check) = monitor.upgrade().and_then(|monitor| monitor.next_check()) {
                // Without a receiver, this task is about to end.
                let _ = verdicts.send(check.await);
            }
        }
    }

    fn next_check(&self) -> Option<BoxFuture<'static, Verdict>> {
        let mut checks = lock(&self.checks);
        checks.retain(|check| check.strong_count() > 0);

        let check = checks.pop_front()?.upgrade()?;
        checks.push_back(Arc::downgrade(&check));
        Some(check())
    }
}

impl Heartbeat {
    /// Records that the watch has heard from its member.
    pub(super) fn note_activity(&mut self) {
        self.active_at = Instant::now();
        self.failure = None;
    }

    /// Waits for the next verdict. Cancel safe.
    pub(super) async fn next(&mut self) -> Verdict {
        loop {
            if let Some(cause) = &self.failure {
                // Keep a watch while it delivers, because its own events may have delayed the check.
                sleep_until(self.active_at + HEARTBEAT_EVERY).await;
                return Err(cause.clone());
            }

            if self.verdicts.changed().await.is_err() {
                return Err(Cause::Interrupted("the liveness check has ended".into()));
            }
            match &*self.verdicts.borrow_and_update() {
                Ok(index) => return Ok(*index),
                Err(cause) => self.failure = Some(cause.clone()),
            }
        }
    }
}
