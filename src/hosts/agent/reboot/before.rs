//! Prepares and starts a reboot: waits until it is allowed, takes the reboot lock, drains the host,
//! and asks systemd to reboot.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use tokio::time::{sleep, timeout};

use oxetcd_fleet::report::{DEAD, Items, NOT_RUNNING, Role};
use oxetcd_fleet::rollout::advice::{format_command, format_override, format_release};
use oxetcd_fleet::rollout::{Cause, ListedBlocker, Obstacle, OwnRecords, QueueStatus, Verdict};
use oxetcd_hookfile::reboot_window::RebootWindow;
use oxetcd_system::config::hostname;

use super::after::{give_back, undo};
use super::daemon::{Daemon, has_drain};
use super::lock::Lock;
use super::pending::{Pending, PendingFile};
use super::plan::{Before, Holder, RebootStep};
use super::withdrawal::DrainProgress;
use super::{
    POLL_INTERVAL, Progress, RebootError, RebootFailure, RebootSession, WATCH_TIMEOUT, limit,
    restraint, system, without_conflict,
};
use crate::lock::Signals;
use crate::services::{LocalService, is_incomplete, list_reported};

/// The initial timeout for a drain that is blocked by a failing hook, such as a load balancer's.
/// When the timeout expires, the host ends the drain and retries with a doubled timeout.
const FOLLOWER_GRACE_MIN: Duration = Duration::from_secs(5);
const FOLLOWER_GRACE_MAX: Duration = Duration::from_secs(80);

/// The event to wait for before the next step of a reboot.
enum RebootPause {
    Nothing,
    /// Wait for the reboot window to open, or for a systemd inhibitor to end. The string says
    /// which.
    Restraint(String),
    Lock(Lock),
    /// Wait for this host's position in the reboot queue to change.
    Room(QueueStatus),
}

/// One run of `etcdctl reboot`.
struct Reboot<'a, S> {
    session: &'a S,
    is_forced: bool,
    window: Option<RebootWindow>,
    boot: String,
    own: Holder,
    daemon: Option<Daemon>,
    /// The locked file that records the pending reboot, or `None` while this process does not hold the file lock.
    record: Option<PendingFile>,
    pending: Option<Pending>,
    /// The time at which this process first saw the host marked as drained. The timeouts for
    /// withdrawing the host's services and locks count from this time. It is reset after an error,
    /// so that a cluster outage does not use up those timeouts.
    drained_at: Option<Instant>,
    /// The reason why this reboot waits in the cluster's queue, and the time at which that reason first appeared.
    queued: Option<(Obstacle, Instant)>,
    /// The timeout for a load balancer's hook, or a similar one, to recover from a failure and
    /// drop this host's services. After this time, the reboot attempt is cancelled and then
    /// retried.
    follower_grace: Duration,
    progress: Progress,
}

/// Takes the reboot lock, drains this host and reboots it. After an error or a signal, ends the
/// drain and releases the lock.
///
/// `sync` is a future that fetches the member list. It is awaited first.
pub async fn reboot<E: From<RebootError>>(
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

    /// Asks the local daemon for this host's name and role.
    async fn identify(&mut self) -> Result<(), RebootFailure> {
        // Check that the cluster responds, by reading the lock. Without this check, a daemon that
        // is still starting and has no socket yet would be mistaken for a missing daemon.
        Lock::read(self.session.client()).await?;

        if let Some(daemon) = Daemon::find(self.session) {
            let report = daemon.read_report().await?;
            // Count a standby as a member instead of a worker. It may become a member at any time,
            // and its reboot could then affect the quorum.
            self.own.is_worker = report.role == Role::Worker;
            self.own.name = Some(report.name);
            self.daemon = Some(daemon);
        }
        Ok(())
    }

    /// Runs the steps that precede the reboot, until the host is ready to shut down.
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
                    // The failure may mean a cluster outage, during which announcers cannot
                    // withdraw their keys. Restart the drain's timeouts, so that the outage does
                    // not count against them.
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
                // Release the lock on the pending-reboot file, because the reboot may be postponed
                // for days. Meanwhile, a manual reboot or the cleanup after the previous reboot may
                // need that file.
                self.record = None;
                self.pending = None;
                restraint::wait_for_change(self.window, &reason).await;
            }
            RebootPause::Lock(lock) => {
                let _ = timeout(WATCH_TIMEOUT, lock.wait_for_change(self.session.client())).await;
            }
            RebootPause::Room(queue_status) => {
                if let Some(daemon) = &self.daemon {
                    let _ = timeout(WATCH_TIMEOUT, daemon.wait_for_room(&queue_status)).await;
                }
            }
        }
    }

    /// Reads the state of the host and cluster, and performs the next step towards the reboot.
    /// Returns what to wait for next, or `None` once the host may reboot.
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
            records = Some(daemon.fetch_records().await?);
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
                // Leave the reboot queue if no lock holder has a host name. The cluster then cannot
                // tell that this host is blocked, and would keep other hosts waiting behind it.
                //
                // This happens if the lock's `--max` allows no holders, or if the lock was taken by
                // locksmith (CoreOS's reboot manager), which records no name.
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

    /// Reports that a failing hook blocks the reboot, for example because its load balancer still
    /// sends requests to this host.
    ///
    /// Cancels the attempt once the drain has lasted for `follower_grace`, unless the reboot might
    /// already have begun.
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
            // Give the failing hook more time to recover in the next attempt. If the drain itself
            // makes that hook fail, frequent attempts would make this host's services flap.
            self.follower_grace = FOLLOWER_GRACE_MAX.min(self.follower_grace * 2);
            self.progress
                .show("called this attempt off, because a subscriber is failing; trying again");
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Ends the drain, releases the reboot lock, and leaves the reboot queue.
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

        // Start a new pending-reboot record. An earlier attempt no longer holds the reboot lock, so
        // the list of services that it saved is obsolete.
        self.pending = None;
        self.save(|_| {})?;
        if self.queued.is_none() {
            system::arrange_finish().await?;
        }

        let taken = lock.take(self.session.client(), &self.own).await;
        if matches!(taken, Err(RebootFailure::Fatal(_))) {
            // Taking the reboot lock has failed permanently, so delete the pending-reboot file that
            // `save` wrote above. If the file stayed, a later step would try to release the lock,
            // and fail with the same error.
            self.forget()?;
        }
        taken?;

        if self.queued.is_none() {
            self.progress.show("took the reboot lock");
        }
        Ok(())
    }

    /// Drains this host if the cluster allows it to go down now. If the host must wait, releases
    /// the reboot lock, but keeps the host's place in the reboot queue.
    async fn drain(&mut self, services: &[LocalService]) -> Result<RebootPause, RebootFailure> {
        self.note_services(services)?;
        let Some(daemon) = &self.daemon else {
            return Ok(RebootPause::Nothing);
        };

        let labels = Vec::from_iter(services.iter().map(|service| service.name.clone()));
        let is_overdue = matches!(&self.queued, Some((Obstacle::Precedence { .. }, since)) if since.elapsed() >= WATCH_TIMEOUT);
        let response = daemon.request_reboot(&labels, is_overdue).await?;
        let Verdict::Wait(obstacle) = response.verdict else {
            self.queued = None;
            self.progress.show("drained this host");
            return Ok(RebootPause::Nothing);
        };

        let status = format!(
            "waiting for room: {}",
            describe_wait(&obstacle, response.blocker.as_ref())
        );
        let is_same_obstacle = self
            .queued
            .as_ref()
            .is_some_and(|(known, _)| *known == obstacle);
        if !is_same_obstacle {
            self.queued = Some((obstacle, Instant::now()));
        }

        if self.is_revocable()
            && let Some(pending) = &self.pending
        {
            // Release the lock, but keep the pending-reboot file. If this process is killed, the
            // cleanup needs that file to remove the host from the reboot queue.
            give_back(self.session, pending).await?;
        }

        self.progress.show(&status);
        Ok(RebootPause::Room(response.queue_status.unwrap_or_default()))
    }

    /// Removes this host's reboot request from the cluster's queue. A request that stayed queued
    /// while the host cannot reboot would hold up other hosts.
    async fn leave_queue(&mut self) -> Result<(), RebootFailure> {
        // Skip the call if this host is drained, because the cluster has then already granted the
        // reboot. `self.queued` can still be set in that case, if the cluster's response was lost.
        if let (Some(daemon), Some(_), None) = (&self.daemon, &self.queued, self.drained_at) {
            daemon.leave_queue().await?;
        }
        self.queued = None;
        Ok(())
    }

    /// Returns whether a local daemon has appeared since this reboot began, and should now be asked
    /// for this host's name and role.
    fn has_new_daemon(&self) -> bool {
        // Ignore the daemon if this host might already hold the reboot lock, because the holder's
        // name and role must not change. `is_revocable` becomes true just before the lock is
        // requested.
        self.daemon.is_none() && !self.is_revocable() && Daemon::find(self.session).is_some()
    }

    /// Adds `services` to the saved list of services that must be announced again after the reboot.
    fn note_services(&mut self, services: &[LocalService]) -> Result<(), RebootError> {
        self.save(|pending| {
            pending
                .services
                .extend(services.iter().map(|service| service.key.clone()));
            pending.services.sort();
            pending.services.dedup();
        })
    }

    /// Applies `change` to the record of the pending reboot, and writes the record to disk. Creates
    /// the record first if there is none.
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

        let earlier = self.pending.clone();
        let boot = self.boot.clone();
        self.save(|pending| {
            pending.boot = boot;
            pending.is_committed = true;
        })?;

        self.progress.show("rebooting");
        let result = system::reboot().await;

        if result.is_err() {
            self.pending = earlier;
            self.save(|_| {})?;
        }
        result
    }

    fn forget(&mut self) -> Result<(), RebootError> {
        self.pending = None;
        self.record.iter().try_for_each(PendingFile::remove)
    }

    /// Cancels the pending reboot, and releases the reboot lock. Keeps the lock if the host may
    /// already be shutting down, or has not recovered from an earlier reboot.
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

/// Describes the rollout turn on this host that the reboot must wait for, if any.
///
/// `will_ask` is true if the host is about to ask the cluster for permission to reboot. Such
/// requests wait in a queue.
fn describe_turn(records: &OwnRecords, items: &Items, will_ask: bool) -> Option<String> {
    // Do not wait here if the queue, which turns and reboots share, will make the reboot wait anyway.
    if will_ask {
        return None;
    }

    // Wait locally instead, but only for a turn whose command is running.
    let turn = records.running.first()?;
    let reason = format!("the turn of the hook {} on this host", turn.hook);

    // Suggest releasing the turn only if the hook is not running, because a running hook ends its turn by itself.
    let is_running = items
        .hooks
        .iter()
        .any(|hook| hook.name == turn.hook && ![DEAD, NOT_RUNNING].contains(&hook.state.as_str()));
    if is_running {
        return Some(reason);
    }
    Some(advise(reason, Some(format_release(turn, &records.host))))
}

/// Describes why a reboot waits in the queue, and how to end the wait.
pub fn describe_wait(obstacle: &Obstacle, blocker: Option<&ListedBlocker>) -> String {
    match blocker {
        Some(blocker) => blocker.describe(),
        None => advise(obstacle.to_string(), obstacle.advice()),
    }
}

fn advise(status: String, command: Option<String>) -> String {
    match command {
        Some(command) => format!("{status}; to override that, run: {command}"),
        None => status,
    }
}
