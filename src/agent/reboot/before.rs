//! The steps before a reboot: wait, take the lock, drain.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use tokio::time::{sleep, timeout};

use super::after::{give_back, undo};
use super::daemon::{Daemon, has_drain};
use super::lock::Lock;
use super::pending::{Pending, PendingFile};
use super::plan::{Before, Holder, RebootStep};
use super::window::RebootWindow;
use super::withdrawal::DrainProgress;
use super::{
    POLL_INTERVAL, Progress, RebootError, RebootFailure, RebootSession, WATCH_TIMEOUT, limit,
    restraint, system, without_conflict,
};
use crate::agent::lock::Signals;
use crate::agent::services::{LocalService, is_incomplete, list_reported};
use crate::config::hostname;
use crate::fleet::report::{DEAD, Items, NOT_RUNNING, Role};
use crate::fleet::rollout::advice::{format_command, format_override, format_release};
use crate::fleet::rollout::{Cause, ListedBlocker, Obstacle, OwnRecords, TurnNews, Verdict};

/// The time for which a drained host waits for a failing follower, before it calls the attempt off. It doubles with each
/// attempt, so that a follower that fails only without this host does not make the service flap quickly.
const FOLLOWER_GRACE_MIN: Duration = Duration::from_secs(5);
const FOLLOWER_GRACE_MAX: Duration = Duration::from_secs(80);

/// The event that the next step waits for.
enum RebootPause {
    Nothing,
    /// The end of this restraint.
    Restraint(String),
    Lock(Lock),
    /// A change of this place in the queue.
    Room(TurnNews),
}

/// One run of `etcdctl reboot`.
struct Reboot<'a, S> {
    session: &'a S,
    is_forced: bool,
    window: Option<RebootWindow>,
    boot: String,
    own: Holder,
    daemon: Option<Daemon>,
    /// None while another process has it.
    record: Option<PendingFile>,
    /// The content of the record.
    pending: Option<Pending>,
    /// The time at which this process first saw the drain.
    drained_at: Option<Instant>,
    /// The reason why it waits in the queue of turns and reboots, and since when.
    queued: Option<(Obstacle, Instant)>,
    /// The time for which this attempt waits for a failing follower.
    follower_grace: Duration,
    progress: Progress,
}

/// Takes the lock, drains this host and reboots it; after an error or a signal, undoes that.
/// `sync` fetches the list of members first.
pub(crate) async fn reboot<E: From<RebootError>>(
    session: &impl RebootSession,
    sync: impl Future<Output = Result<(), E>>,
    total_timeout: Option<Duration>,
    is_forced: bool,
    window: Option<RebootWindow>,
) -> Result<(), E> {
    let mut reboot = Reboot::new(session, is_forced, window).await?;
    let mut signals = Signals::fatal().map_err(RebootError::SignalHandler)?;
    let preparing = async {
        sync.await?;
        reboot.prepare().await.map_err(E::from)
    };
    let prepared = tokio::select! {
        biased;
        signal = signals.next() => Err(E::from(RebootError::Interrupted(signal))),
        () = sleep(total_timeout.unwrap_or(Duration::MAX)) => Err(E::from(RebootError::TimedOut)),
        prepared = preparing => prepared,
    };
    let result = match prepared {
        Ok(()) => reboot.commit().await.map_err(E::from),
        Err(error) => Err(error),
    };
    if result.is_err() {
        tokio::select! {
            () = reboot.call_off() => {}
            _ = signals.next() => {}
        }
    }
    result
}

impl<'a, S: RebootSession> Reboot<'a, S> {
    async fn new(
        session: &'a S,
        is_forced: bool,
        window: Option<RebootWindow>,
    ) -> Result<Self, RebootError> {
        let id = system::read_machine_id()?;
        Ok(Self {
            session,
            is_forced,
            window,
            boot: system::read_boot_id().await?,
            own: Holder {
                name: Some(hostname().unwrap_or_else(|| id.clone())),
                id,
                is_worker: false,
            },
            daemon: None,
            record: None,
            pending: None,
            drained_at: None,
            queued: None,
            follower_grace: FOLLOWER_GRACE_MIN,
            progress: Progress::default(),
        })
    }

    /// Finds out what this host is. That needs a cluster that responds: until then, the daemon may be starting.
    async fn identify(&mut self) -> Result<(), RebootFailure> {
        Lock::read(self.session.client()).await?;
        if let Some(daemon) = Daemon::find(self.session) {
            let report = daemon.read_report().await?;
            // A standby may become a member at any time.
            self.own.is_worker = report.role == Role::Worker;
            self.own.name = Some(report.name);
            self.daemon = Some(daemon);
        }
        Ok(())
    }

    /// Takes steps until the host may go down.
    async fn prepare(&mut self) -> Result<(), RebootError> {
        while let Err(failure) = limit(self.identify()).await {
            self.progress.recover(self.session, failure).await?;
        }
        loop {
            self.open_record().await?;
            match limit(self.advance()).await {
                Ok(None) => return Ok(()),
                Ok(Some(pause)) => self.pause(pause).await,
                Err(failure) => {
                    // Restart the limits of the drain, because announcers cannot withdraw during an outage either.
                    if let Some(drained_at) = &mut self.drained_at {
                        *drained_at = Instant::now();
                    }
                    self.progress.recover(self.session, failure).await?;
                }
            }
        }
    }

    async fn open_record(&mut self) -> Result<(), RebootError> {
        while self.record.is_none() {
            self.record = PendingFile::try_open()?;
            match &self.record {
                Some(record) => self.pending = record.read()?,
                None => {
                    self.progress
                        .wait_for("another etcdctl reboot on this host")
                        .await
                }
            }
        }
        Ok(())
    }

    async fn pause(&mut self, pause: RebootPause) {
        match pause {
            RebootPause::Nothing => {}
            RebootPause::Restraint(reason) => {
                // This may take days, in which a command by hand and the end of the last reboot need the record.
                (self.record, self.pending) = (None, None);
                restraint::wait_for_change(self.window, &reason).await;
            }
            RebootPause::Lock(lock) => {
                let _ = timeout(WATCH_TIMEOUT, lock.wait_for_change(self.session.client())).await;
            }
            RebootPause::Room(news) => {
                if let Some(daemon) = &self.daemon {
                    let _ = timeout(WATCH_TIMEOUT, daemon.wait_for_room(&news)).await;
                }
            }
        }
    }

    /// Reads the facts and takes one step. Returns none once the host may go down.
    async fn advance(&mut self) -> Result<Option<RebootPause>, RebootFailure> {
        let client = self.session.client();
        client.sync_again().await;
        let lock = Lock::read(client).await?;
        let claim = lock.claim(&self.own);
        let voters = if self.own.is_worker {
            Vec::new()
        } else {
            self.session
                .list_voters(claim.is_held() || claim.find_obstacle().is_none())
                .await?
        };

        let mut records = None;
        let mut items = Items::default();
        let mut statuses = None;
        let mut services = Vec::new();
        if let Some(daemon) = &self.daemon {
            records = daemon.fetch_records().await?;
            let report = daemon.read_report().await?;
            statuses = is_incomplete(&report, Timestamp::now())
                .then(|| String::from("the statuses of the services, since etcd has just started"));
            services = list_reported(&report);
            items = report.items;
        }

        let is_drained = has_drain(records.as_ref(), Cause::Reboot);
        let will_ask = !is_drained && (claim.is_held() || self.queued.is_some());
        let turn = records
            .as_ref()
            .and_then(|records| describe_turn(records, &items, will_ask));
        self.drained_at = is_drained.then(|| self.drained_at.unwrap_or_else(Instant::now));
        let drain = match (&records, self.drained_at) {
            (Some(records), Some(since)) => {
                DrainProgress::of(&items, &records.needs_followers, since.elapsed())
            }
            _ => DrainProgress::default(),
        };
        if let Some(failure) = &drain.failure {
            self.wait_for_failing_follower(failure).await?;
            return Ok(Some(RebootPause::Nothing));
        }

        let restraint = restraint::find_restraint(self.window).await;
        let work = turn.or_else(system::find_package_change).or(statuses);
        let facts = Before {
            claim,
            voters: &voters,
            is_forced: self.is_forced,
            is_inherited: !self.is_revocable(),
            restraint: restraint.as_deref(),
            work: work.as_deref(),
            needs_drain: records.is_some() && !is_drained,
            remaining: &drain.remaining,
        };
        let is_locked_out = !claim.is_held() && claim.find_obstacle().is_some();

        match facts.decide() {
            RebootStep::Refuse(reason) => return Err(RebootError::Refused(reason).into()),
            RebootStep::WaitFor(reason) if restraint.is_some() => {
                self.leave_queue().await?;
                self.progress.show(&format!("waiting for {reason}"));
                return Ok(Some(RebootPause::Restraint(reason)));
            }
            RebootStep::WaitFor(reason) if is_locked_out => {
                // The queue knows nothing of a pause by --max, or of locksmith's reboots.
                if lock.holders.iter().all(|holder| holder.name.is_none()) {
                    self.leave_queue().await?;
                }
                let holder = lock
                    .holders
                    .iter()
                    .min_by_key(|holder| (holder.id != self.own.id, holder.is_worker));
                let advice =
                    holder.map(|holder| format_command("reboot --release", &[holder.label()], &[]));
                self.progress
                    .show(&advise(format!("waiting for {reason}"), advice));
                return Ok(Some(RebootPause::Lock(lock)));
            }
            RebootStep::WaitFor(reason) => {
                self.leave_queue().await?;
                self.progress.wait_for(&reason).await;
            }
            RebootStep::Take if self.has_new_daemon() => self.identify().await?,
            RebootStep::Take => self.take(lock).await?,
            RebootStep::GiveBack(reason) => {
                self.end_attempt().await?;
                self.progress.wait_for(&reason).await;
            }
            RebootStep::Drain => return self.drain(&services).await.map(Some),
            RebootStep::Reboot => {
                for warning in &drain.warnings {
                    self.progress.show(&format!("warning: {warning}"));
                }
                self.note_services(&services)?;
                return Ok(None);
            }
        }
        Ok(Some(RebootPause::Nothing))
    }

    /// Gives a follower time to recover, and then calls this attempt off, so that the lock is free for other hosts.
    async fn wait_for_failing_follower(&mut self, failure: &str) -> Result<(), RebootFailure> {
        let command = format_override(self.own.label(), None);
        self.progress
            .wait_for(&format!(
                "{failure}; to go on anyway, which fails those requests, run {command}"
            ))
            .await;

        let is_overdue = self
            .drained_at
            .is_some_and(|since| since.elapsed() >= self.follower_grace);
        if is_overdue && self.is_revocable() {
            self.end_attempt().await?;
            self.follower_grace = FOLLOWER_GRACE_MAX.min(self.follower_grace * 2);
            self.progress
                .show("called this attempt off, because a follower is failing; trying again");
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Ends the drain, and gives up the lock and the place in the queue.
    async fn end_attempt(&mut self) -> Result<(), RebootFailure> {
        if let Some(pending) = &self.pending {
            give_back(self.session, pending).await?;
        }
        self.leave_queue().await?;
        Ok(self.forget()?)
    }

    async fn take(&mut self, lock: Lock) -> Result<(), RebootFailure> {
        if self.daemon.is_none() {
            self.progress.show(
                "found no socket of an etcd on this host: it is not drained, and its services are not awaited",
            );
        }
        // The lock of an earlier attempt was released, and its services are no longer awaited.
        self.pending = None;
        self.save(|_| {})?;
        if self.queued.is_none() {
            system::arrange_finish().await?;
        }
        let taken = lock.take(self.session.client(), &self.own).await;
        if matches!(taken, Err(RebootFailure::Fatal(_))) {
            // There is nothing to undo, and no right to do so.
            self.forget()?;
        }
        taken?;
        if self.queued.is_none() {
            self.progress.show("took the reboot lock");
        }
        Ok(())
    }

    /// Drains this host if there is room, and otherwise gives the lock back. The record stays, so that the place in the
    /// queue is given up also if this process is killed.
    async fn drain(&mut self, services: &[LocalService]) -> Result<RebootPause, RebootFailure> {
        self.note_services(services)?;
        let Some(daemon) = &self.daemon else {
            return Ok(RebootPause::Nothing);
        };
        let labels = Vec::from_iter(services.iter().map(|service| service.name.clone()));
        let is_overdue = matches!(&self.queued, Some((Obstacle::Precedence { .. }, since)) if since.elapsed() >= WATCH_TIMEOUT);
        let response = daemon.ask_for_room(&labels, is_overdue).await?;
        let Verdict::Wait(obstacle) = response.verdict else {
            self.queued = None;
            self.progress.show("drained this host");
            return Ok(RebootPause::Nothing);
        };

        let status = format!(
            "waiting for room: {}",
            describe_wait(&obstacle, response.blocker.as_ref())
        );
        self.queued.take_if(|(known, _)| *known != obstacle);
        self.queued.get_or_insert((obstacle, Instant::now()));
        if let Some(pending) = self.pending.as_ref().filter(|_| self.is_revocable()) {
            give_back(self.session, pending).await?;
        }
        self.progress.show(&status);
        Ok(RebootPause::Room(response.news.unwrap_or_default()))
    }

    /// Gives up the place in the queue, so that no room is kept for a reboot that cannot begin.
    async fn leave_queue(&mut self) -> Result<(), RebootFailure> {
        // A drain shows that a request was accepted, although its response was lost.
        if let (Some(daemon), Some(_), None) = (&self.daemon, &self.queued, self.drained_at) {
            daemon.leave_queue().await?;
        }
        self.queued = None;
        Ok(())
    }

    /// Returns whether etcd has started during the wait. Once the lock may be taken, the identity must stay.
    fn has_new_daemon(&self) -> bool {
        self.daemon.is_none() && !self.is_revocable() && Daemon::find(self.session).is_some()
    }

    /// Adds to the services that must come back.
    fn note_services(&mut self, services: &[LocalService]) -> Result<(), RebootError> {
        self.save(|pending| {
            pending
                .services
                .extend(services.iter().map(|service| service.key.clone()));
            pending.services.sort();
            pending.services.dedup();
        })
    }

    /// Changes the record, or creates it.
    fn save(&mut self, change: impl FnOnce(&mut Pending)) -> Result<(), RebootError> {
        let new = || {
            Pending::new(
                &self.boot,
                &self.own.id,
                self.own.label(),
                self.daemon.is_some(),
            )
        };
        let pending = self.pending.get_or_insert_with(new);
        change(pending);
        self.record
            .iter()
            .try_for_each(|record| record.write(pending))
    }

    fn is_revocable(&self) -> bool {
        self.pending
            .as_ref()
            .is_some_and(|pending| pending.is_revocable(&self.boot))
    }

    async fn commit(&mut self) -> Result<(), RebootError> {
        system::arrange_finish().await?;
        let (earlier, boot) = (self.pending.clone(), self.boot.clone());
        self.save(|pending| (pending.boot, pending.is_committed) = (boot, true))?;
        self.progress.show("rebooting");
        let result = system::reboot().await;
        if result.is_err() {
            self.pending = earlier;
            self.save(|_| {})?;
        }
        result
    }

    /// Removes the record.
    fn forget(&mut self) -> Result<(), RebootError> {
        self.pending = None;
        self.record.iter().try_for_each(PendingFile::remove)
    }

    /// Undoes the steps, unless the host goes down anyway or has yet to recover from an earlier reboot.
    async fn call_off(&mut self) {
        let (Some(record), Some(pending)) = (&self.record, &self.pending) else {
            return;
        };
        let undoing = async || limit(undo(self.session, pending, &self.boot)).await;
        let status = match without_conflict(undoing).await {
            Ok(true) => record.remove().map(|()| "called the reboot off"),
            Ok(false) => Ok(
                "the reboot lock stays with this host until it is back from its reboot; see systemctl status etcd-reboot-finish",
            ),
            Err(error) => Err(error),
        };
        self.progress.show(&status.map_or_else(
            |error| {
                format!(
                    "cannot clean up now, and leaves that to etcd-reboot-finish.service: {}",
                    self.session.describe(error)
                )
            },
            String::from,
        ));
    }
}

/// Describes a turn of this host that the reboot must wait for. From cluster version 5 on, a broken host may reboot, and
/// the cluster itself holds back one that `will_ask` for room.
fn describe_turn(records: &OwnRecords, items: &Items, will_ask: bool) -> Option<String> {
    let turn = if records.has_rule {
        records.running.first().filter(|_| !will_ask)?
    } else {
        records.turns.first()?
    };
    let reason = format!("the turn of the hook {} on this host", turn.hook);

    // Advise a release only if the hook is silent, because a running hook ends its turn by itself.
    let is_running = items
        .hooks
        .iter()
        .any(|hook| hook.name == turn.hook && ![DEAD, NOT_RUNNING].contains(&hook.state.as_str()));
    if is_running {
        return Some(reason);
    }
    Some(advise(reason, Some(format_release(turn, &records.host))))
}

/// Describes why a reboot waits in the queue, with the command that ends the wait. Below cluster version 6 there is no blocker.
pub(crate) fn describe_wait(obstacle: &Obstacle, blocker: Option<&ListedBlocker>) -> String {
    let Some(blocker) = blocker else {
        return advise(obstacle.to_string(), obstacle.advice());
    };

    match blocker.advice() {
        Some(advice) => format!("{}; {advice}", blocker.reason),
        None => blocker.reason.clone(),
    }
}

fn advise(status: String, command: Option<String>) -> String {
    match command {
        Some(command) => format!("{status}; to override that, run: {command}"),
        None => status,
    }
}
