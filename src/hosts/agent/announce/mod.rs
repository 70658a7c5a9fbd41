//! Announces a service by keeping its key in the cluster for as long as this process runs and the
//! service's health check passes.
//!
//! - `check` runs the health check.
//! - `primary` runs the check that finds the service's primary.
//! - `announcer` writes or removes the key accordingly, through `v2` or `v3`.
//! - `assignment` refuses the key of a service that a site has taken from this host.
//! - `handover` lets the announcer inherit the key of a predecessor that an upgrade has killed.
//! - `sharing` renews the key in one batch with the host's other keys.
//! - `settling` waits until the hooks that read the key have applied each change.
//! - `status` reports the announcer's state.
//! - [`withhold`] lets a hook withdraw a service temporarily, by writing a local file.
//! - `lease_watch` watches those files.
//! - `stop` asks systemd why the process is being stopped.
//! - `queued_daemon` keeps that stop from blocking the start of the host's daemon.
//!
//! These modules do no I/O:
//!
//! - `output` keeps the last line that a check printed.
//! - [`health`] turns check results into the service's health.
//! - `claim` decides whether to write, renew or remove the key.
//! - `delays` chooses the fixed waits after a change of the key.

mod announcer;
mod assignment;
mod check;
mod claim;
mod delays;
mod handover;
pub mod health;
mod keyspace;
mod lease_watch;
mod output;
mod primary;
mod queued_daemon;
mod settling;
mod sharing;
mod status;
mod stop;
mod v2;
mod v3;
pub(crate) mod withhold;

use std::cell::Cell;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_base::util::tick::next_tick;
use oxetcd_client::Client;
use oxetcd_client::renewal::rely_on_renewals;
use oxetcd_client::report::Publisher;
use oxetcd_fleet::report::{AnnouncerFacts, StopCause};
use oxetcd_system::host::{stderr, systemd};

use self::announcer::{Announcer, AnnouncerInput, AnnouncerParts, Connect};
pub use self::check::Check;
use self::delays::AnnouncerKind;
use self::health::{CheckIntervals, CheckedHealth, Hysteresis, Thresholds};
pub use self::keyspace::Entry;
use self::lease_watch::LeaseWatch;
pub use self::primary::PrimaryCheck;
pub use self::settling::select_awaited;
use self::settling::{FOLLOWER_STOP_TIMEOUT, Settling};
use self::status::AnnouncerStatus;
pub use self::status::describe_follower;
use super::drain::DrainWatch;
use super::health::{HealthFault, HealthTracker};
use super::lock::Signals;

pub const SECOND: Duration = Duration::from_secs(1);

/// The timeout for removing the key on shutdown. After the timeout, the key is left to expire.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);

/// The time added to `STOP_TIMEOUT` during a rollout turn, so that a stopping announcer can wait
/// out a cluster outage and still remove its key.
///
/// Load balancers keep sending traffic while the key exists. Waiting keeps the service up for that
/// traffic, because systemd stops the service only after its announcer has exited.
const TURN_OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Service<'a> {
    pub entry: Entry<'a>,
    pub check: Option<Check<'a>>,
    pub primary: Option<PrimaryCheck<'a>>,
    pub intervals: CheckIntervals,
    pub thresholds: Thresholds,
    /// The service's systemd unit. The announcer checks the unit's state to distinguish a requested
    /// stop from a crash.
    pub unit: Option<&'a str>,
    /// Whether other instances can replace this instance. `None` lets the cluster infer it.
    pub redundant: Option<bool>,
    pub is_ephemeral: bool,
    /// Whether the key is a fact about the host instead of an instance, so that turns ignore it.
    pub is_fact: bool,
    /// Whether the stop delay is that of a site's generated unit, and not an operator's.
    pub has_default_delay: bool,
    /// Whether the announcer may fail over to members that are not among its endpoints.
    pub may_leave_endpoints: bool,
}

impl<'a> Service<'a> {
    /// Announces the key until a signal arrives. Then removes the key, and waits for load balancers to apply the removal.
    /// A second signal ends that wait.
    pub async fn announce(
        self,
        client: &'a Arc<Client>,
        connect: Connect<'a>,
        publisher: &'a Publisher,
        drain: &'a DrainWatch,
        signals: &mut Signals,
    ) -> Result<(), oxetcd_client::v3::Error> {
        let entry = self.entry;
        let has_generated_check = self.check.as_ref().is_some_and(Check::is_generated);
        let kind = if self.is_fact {
            AnnouncerKind::Fact
        } else {
            AnnouncerKind::of(entry, has_generated_check, self.has_default_delay)
        };

        if !matches!(kind, AnnouncerKind::HandWritten | AnnouncerKind::Fact) {
            rely_on_renewals(client);
        }

        // Report no delay that may be skipped, because `host drain` would wait for it by itself.
        let mut reported = entry;
        if kind == AnnouncerKind::Portless {
            reported.stop_delay = Duration::ZERO;
        }
        let status = &AnnouncerStatus::new(publisher, reported, self.to_facts(), kind);

        let settling = &Settling::new(client, entry, kind, status);
        let lease_directory = if self.is_fact {
            None
        } else {
            withhold::find_directory(client)
        };
        let leases = &LeaseWatch::new(lease_directory, entry, self.unit);
        let parts = AnnouncerParts {
            client,
            may_leave_endpoints: self.may_leave_endpoints,
            entry,
            drain,
            leases,
            release: &Notify::new(),
            settling,
            status,
        };

        let stop_job = Notify::new();
        let deadlock = async {
            stop_job.notified().await;
            Box::pin(queued_daemon::wait_for_deadlock(client)).await;
            stderr::line(format_args!(
                "etcdctl: exiting, because systemd starts etcd only after this stop; {} expires within {} s",
                entry.key,
                entry.ttl.as_secs()
            ));
        };

        let checking_primary = async {
            match &self.primary {
                Some(check) => Box::pin(check.monitor(status)).await,
                None => pending().await,
            }
        };

        let result = tokio::select! {
            result = self.run(parts, connect, signals, &stop_job) => result,
            () = deadlock => Ok(()),
            never = checking_primary => match never {},
            never = settling.run() => never,
            never = drain.follow() => never,
        };

        status.set_awaited(None);
        publisher.finish().await;
        result
    }

    /// Announces the key until the stop is complete. Notifies `stop_job` if systemd is stopping this unit.
    async fn run(
        &self,
        parts: AnnouncerParts<'_>,
        connect: Connect<'_>,
        signals: &mut Signals,
        stop_job: &Notify,
    ) -> Result<(), oxetcd_client::v3::Error> {
        let Entry {
            api,
            key,
            ttl,
            stop_delay,
            ..
        } = self.entry;
        let (input, inputs) = watch::channel(AnnouncerInput::default());
        let follower_deadline = Cell::new(Instant::now());

        let announcing = async {
            match api {
                Api::V2 => {
                    Announcer::<v2::Key>::new(parts, connect)
                        .follow(inputs)
                        .await
                }
                Api::V3 => {
                    Announcer::<v3::Key>::new(parts, connect)
                        .follow(inputs)
                        .await
                }
            }
        };

        // A site's check follows the unit by itself.
        let is_unit_checked = self.check.as_ref().is_some_and(Check::is_generated);
        let watches_unit = self.unit.is_some() && !is_unit_checked;

        let controlling = async {
            let unit = self.unit.unwrap_or_default();
            tokio::select! {
                _ = signals.next() => {}
                () = Box::pin(stop::wait_for_unpropagated_end(unit)), if watches_unit => {}
                () = self.monitor(&input, parts) => {}
            }

            // Publish the reason for the stop before the key is removed, so that the leader does
            // not mistake a requested stop for a failure of the service.
            let cause = stop::find_cause(self.unit).await;
            parts
                .status
                .update_facts(|facts| facts.stop = cause.or(Some(StopCause::Other)));
            if !matches!(cause, None | Some(StopCause::Shutdown)) {
                stop_job.notify_one();
            }

            let limits = StopLimits::of(cause, parts.leases.has_turn());
            follower_deadline.set(Instant::now() + limits.followers);
            // Ask systemd for more time. Despite its name, `extend_start` also extends the stop timeout.
            systemd::extend_start(limits.followers + stop_delay + 2 * STOP_TIMEOUT);

            // Ask the `announcing` future to stop instead of dropping it. If it were dropped with a
            // write in flight, that write could reach the cluster after the key is removed, and so
            // recreate the key.
            input.send_modify(|input| input.is_stopping = true);
            sleep(STOP_TIMEOUT.min(ttl + SECOND)).await;
            let _ = timeout(limits.outage, signals.next()).await;
        };

        tokio::select! {
            result = announcing => result?,
            () = controlling => {
                let seconds = ttl.as_secs();
                stderr::line(format_args!("etcdctl: cannot remove {key}; it expires within {seconds} s"));
                return Ok(());
            }
        }

        let limit = follower_deadline
            .get()
            .saturating_duration_since(Instant::now());
        tokio::select! {
            () = parts.settling.wait_before_exit(limit) => {}
            _ = signals.next() => {}
        }
        Ok(())
    }

    /// Runs the health check periodically, and sends the service's health to the announcer loop. Never returns.
    async fn monitor(&self, input: &watch::Sender<AnnouncerInput>, parts: AnnouncerParts<'_>) {
        let Some(check) = &self.check else {
            input.send_modify(|input| input.health = CheckedHealth::Passing);
            return pending().await;
        };

        // A turn waits for the return of a site's instance, so a long `interval` must not delay that.
        let mut intervals = self.intervals;
        if check.is_generated() {
            intervals.withdrawn = SECOND;
        }

        // Report the crashes of a site's main unit even if a drop-in has replaced its check.
        let mut unchecked = Vec::new();
        if !check.is_generated() && layout::parse_instance_key(self.entry.key).is_some() {
            unchecked.extend(self.unit.map(String::from));
        }

        let mut tracker = HealthTracker::default();
        let mut hysteresis = Hysteresis::new(self.thresholds);
        loop {
            let _ = timeout(SECOND, tracker.observe(&unchecked)).await;
            let result = Box::pin(check.run(&mut tracker)).await;
            parts.status.update_facts(|facts| {
                tracker.describe_units(facts);
                facts.redirect = result.clone().unwrap_or_default();
                facts.has_failed_check = result.is_err();
                if let Err(reason) = &result
                    && let HealthFault::Inactive { unit, .. } = &reason.fault
                {
                    facts.failed_unit = Some(unit.clone());
                }
            });

            let has_passed = result.is_ok();
            if let Some(progress) = hysteresis.record(result.map(drop)) {
                stderr::line(progress);
            }
            let health = hysteresis.health();
            if input.borrow().health != *health {
                input.send_modify(|input| input.health = health.clone());
            }

            // Check the healthy services of a host in one wakeup. Commands stay spread out, because
            // they would compete for the CPU.
            let pause = hysteresis.pause(intervals);
            let is_steady = has_passed && *health == CheckedHealth::Passing;
            let due = if is_steady && !check.starts_process() {
                next_tick(pause)
            } else {
                Instant::now() + pause
            };

            // A hook releases the service once its `verify` has passed, so a failure is outdated then.
            let has_failed = matches!(health, CheckedHealth::Failing(_));
            let watches_unit = check.is_generated() && *health == CheckedHealth::Passing;
            let unit = self.unit.unwrap_or_default();
            tokio::select! {
                () = Box::pin(tracker.wait_for_end(unit)), if watches_unit => hysteresis.note_end(),
                () = sleep_until(due) => {}
                () = parts.release.notified(), if has_failed => {}
            }
        }
    }

    fn to_facts(&self) -> AnnouncerFacts {
        let check_period = self.check.as_ref().map_or(Duration::ZERO, |check| {
            self.intervals.regular + check.timeout
        });

        AnnouncerFacts {
            run: oxetcd_client::random_key().unwrap_or_default(),
            unit: self.unit.map(String::from),
            check_period_ms: check_period.as_millis().try_into().unwrap_or(u64::MAX),
            redundant: self.redundant,
            is_ephemeral: self.is_ephemeral,
            primary: self.primary.as_ref().map(|check| check.to_facts(false)),
            ..AnnouncerFacts::default()
        }
    }
}

#[derive(Default)]
struct StopLimits {
    /// The extra time allowed for removing the key during a cluster outage, in addition to [`STOP_TIMEOUT`].
    outage: Duration,
    /// The maximum wait for hooks, such as a load balancer's, to apply the key's removal. It is
    /// measured from the stop signal.
    followers: Duration,
}

impl StopLimits {
    fn of(cause: Option<StopCause>, is_in_turn: bool) -> Self {
        // If the service has already exited, do not wait for load balancers or for a cluster outage
        // to end. Requests to the service fail anyway, and waiting would delay its restart by
        // systemd.
        if cause == Some(StopCause::Other) {
            return Self::default();
        }

        let outage = if is_in_turn && cause != Some(StopCause::Shutdown) {
            TURN_OUTAGE_TIMEOUT
        } else {
            Duration::ZERO
        };
        Self {
            outage,
            followers: outage + FOLLOWER_STOP_TIMEOUT,
        }
    }
}
