//! The task that finishes the removal of one hook, and retries after a failure.
//!
//! The hook stays in the host's report meanwhile, as a hook that is applying the removal. The
//! outcome of the change therefore waits for it.

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::util::backoff::Backoff;
use oxetcd_client::report::read_own_report;
use oxetcd_client::{Client, HistoryError, RecordError};
use oxetcd_fleet::report::PrimaryFacts;
use oxetcd_fleet::rollout::KeyScope;
use oxetcd_fleet::rollout::order::{HookOrder, OrderQuery, OrderWait, RetirementQuery};
use oxetcd_fleet::rollout::progress::{HookFailure, HookProgress};
use oxetcd_hookfile::schema::file::{Hook, KeySource};

use super::instances::check_instances;
use super::note::{Note, State, to_record_path};
use super::rules::{Blocker, HostHooks, is_recorded_removal};
use super::site::Following;
use crate::hook::install::deploy::ApplyError;
use crate::hook::plan::{HookPlan, PlanError};
use crate::hook::process::shutdown::Stage;
use crate::hook::record::error::StateError;
use crate::hook::record::owned::is_restoring_undo;
use crate::hook::record::state_file::RenderRecord;
use crate::hook::record::undo::{Undo, fetch_last_change, find_undo, find_undo_in_site};
use crate::hook::service::retirement::Retirement;
use crate::hook::status::notify::Notify;
use crate::hook::status::{self, HookStatus};
use crate::services::is_named;

const RETRIES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The interval at which a member is asked again about the hooks on other hosts.
const FLEET_INTERVAL: Duration = Duration::from_secs(1);

/// The time for which a hook file must stay away, in case an editor or a tool is replacing it.
const FILE_GRACE: Duration = Duration::from_secs(3);

pub(super) struct RemovalTask {
    pub(super) name: String,
    pub(super) hook: Hook,
    pub(super) note: Note,
    pub(super) state: PathBuf,
    pub(super) client: Arc<Client>,
    pub(super) host: Rc<RefCell<HostHooks>>,
    pub(super) stage: watch::Receiver<Stage>,
    pub(super) notify: Rc<Notify>,
    /// The retirement is kept between attempts, so that its services stay withdrawn.
    pub(super) retirement: Option<Retirement>,
    pub(super) following: Option<Following>,
    pub(super) has_awaited_primary: bool,
}

#[derive(Debug, thiserror::Error)]
enum RemovalError {
    #[error("cannot read the history: {0}")]
    History(#[from] HistoryError),
    #[error("cannot read the order of the hooks: {0}")]
    Order(RecordError),
    #[error(transparent)]
    Blocked(#[from] Blocker),
    #[error(transparent)]
    Plan(#[from] PlanError),
    #[error(transparent)]
    State(#[from] StateError),
    #[error("cannot write to the state directory: {0}")]
    Save(#[from] std::io::Error),
    #[error(transparent)]
    Step(#[from] ApplyError),
}

impl RemovalTask {
    /// Returns the hook's name, and whether its removal was finished rather than interrupted.
    pub(super) async fn run(mut self) -> (String, bool) {
        let mut backoff = RETRIES;
        let mut delay = match self.hook.source {
            Some(_) => Duration::ZERO,
            None => FILE_GRACE,
        };

        while self.sleep(delay).await {
            delay = match Box::pin(self.attempt()).await {
                Ok(()) => return (self.name, true),
                Err(_) if *self.stage.borrow() > Stage::Running => break,
                Err(RemovalError::Blocked(blocker)) => {
                    self.follow_backends();
                    self.show_blocker(&blocker);
                    if matches!(blocker, Blocker::Fleet(_)) {
                        FLEET_INTERVAL
                    } else {
                        POLL_INTERVAL
                    }
                }
                Err(error) => {
                    // Keep an open retirement, because its services must stay withdrawn.
                    if self.retirement.is_none() {
                        self.follow_backends();
                    }
                    self.show_failure(&error);
                    backoff.next_delay()
                }
            };
        }

        self.stop_following().await;
        (self.name, false)
    }

    /// Lets a balancer follow its backends while it waits, because it still gets requests.
    fn follow_backends(&mut self) {
        let has_begun = matches!(self.note.state, State::Retiring { units: Some(_), .. });
        if self.hook.site.is_none() || self.following.is_some() || has_begun {
            return;
        }

        let hook = self.read_passed();
        if !hook.backends().is_empty()
            && let Ok(HookPlan::State(plan)) =
                HookPlan::resolve(&self.name, &hook, &self.note.directory, &self.state)
        {
            // Free the lock of the hook's state.
            self.retirement = None;
            self.following = Some(Following::start(*plan, &self.client, &self.notify));
        }
    }

    async fn stop_following(&mut self) {
        if let Some(following) = self.following.take() {
            following.stop().await;
        }
    }

    /// Returns the version of the hook that has passed on this host, or else its last version.
    fn read_passed(&self) -> Hook {
        let record = RenderRecord::peek(&to_record_path(&self.state, &self.name));
        let passed = record.parse_hook();
        passed.unwrap_or_else(|| self.hook.clone())
    }

    /// Replaces the status of the ended hook by that of its removal.
    pub(super) fn show_start(&self) {
        let site = self.hook.site_name().unwrap_or_default();
        let backends = self.hook.backends().iter();
        let backends =
            Vec::from_iter(backends.map(|service| layout::instances_prefix(site, service)));
        let keeps_following = self.hook.site.is_some() && self.retirement.is_none();

        self.notify.update(&self.name, |status| {
            status.directory = Some(self.note.directory.clone());
            let progress = HookProgress {
                // The first key identifies the hook, which no longer follows the keys below it.
                scope: KeyScope {
                    api: self.hook.api,
                    keys: vec![self.hook.key.clone()],
                    recursive: false,
                },
                applied: status.progress.as_ref().map_or(0, |last| last.applied),
                attempt: Some(self.note.index),
                order: HookOrder {
                    after: self.hook.after.clone(),
                    backends,
                    prunes: true,
                    is_retiring: true,
                    ..HookOrder::default()
                },
                ..HookProgress::default()
            };

            *status = HookStatus {
                key: self.hook.subject().label(),
                directory: Some(self.note.directory.clone()),
                source: self.hook.source.as_ref().map(KeySource::label),
                running_since: Some(status::now()),
                process: status.process,
                should_run: true,
                failure: status.failure.take(),
                follower: status.follower.take(),
                following: status.following.take(),
                ..HookStatus::default()
            };
            if !keeps_following {
                status.follower = None;
                status.following = None;
            }
            if self.note.index > 0 {
                status.progress = Some(progress);
            }
        });
        self.notify.mark_started(&self.name);
    }

    async fn attempt(&mut self) -> Result<(), RemovalError> {
        if let State::Missing { modified } = self.note.state {
            let mut stage = self.stage.clone();
            self.note.state = tokio::select! {
                state = self.judge(modified) => state?,
                _ = stage.wait_for(|stage| *stage > Stage::Running) => return Err(ApplyError::Interrupted.into()),
            };
        }
        let State::Retiring {
            undone_since,
            is_undo_manual,
            units: begun,
        } = self.note.state.clone()
        else {
            return Ok(());
        };

        let undo = undone_since.map(|since| Undo {
            since,
            is_automatic: !is_undo_manual,
        });
        self.retire(undo, begun).await?;
        Box::pin(self.note_running_unit()).await;
        Ok(())
    }

    /// Records whether a site's service leaves a running unit that no other service has.
    async fn note_running_unit(&mut self) {
        let (Some(site), Some(retirement)) = (self.hook.site_name(), &self.retirement) else {
            return;
        };
        let unit = retirement.find_running_unit().await;

        self.note.site = Some(site.to_owned());
        self.note.running_unit = unit.filter(|unit| !self.host.borrow().site_units.contains(unit));
        self.note.has_started_unit = self.note.running_unit.is_some() && retirement.was_unit_off();
        // Ignore an error, because the retirement is complete, and only a message depends on the note.
        let _ = self.note.save(&self.state, &self.name);
    }

    /// Retires the hook. `begun` has the units of an earlier attempt that has changed the host.
    async fn retire(
        &mut self,
        mut undo: Option<Undo>,
        begun: Option<Vec<String>>,
    ) -> Result<(), RemovalError> {
        let find_condition = |name: &str| self.notify.find_condition(name);
        let blocker = self.host.borrow().find_blocker(&self.name, find_condition);
        if let Some(blocker) = blocker {
            return Err(blocker.into());
        }

        if self.retirement.is_none() {
            Box::pin(self.await_primary_check()).await?;
            self.check_fleet_order().await?;
            if let (Some(site), None) = (self.hook.site_name(), &begun) {
                let asking = find_undo_in_site(&self.client, site, &self.name);
                undo = self.select_restoring(asking.await.map_err(RemovalError::Order)?);
                self.note.state = State::retiring(undo);
            }

            self.stop_following().await;
            self.retirement = self.open(undo.map(|undo| undo.since))?;
            self.show_start();
        }
        let mut query = self.to_query();
        let Some(retirement) = &mut self.retirement else {
            return Ok(());
        };
        if self.hook.site.is_some() {
            retirement.note_remaining_files()?;
        }

        // Ask again at each attempt, because another hook may have taken over a unit meanwhile.
        let mut stopping = retirement.find_work()?;
        let starts = retirement.must_start(&[]).await?;
        if starts && stopping.is_none() {
            stopping = Some(Vec::new());
        }
        let Some(units) = begun.or_else(|| stopping.clone()) else {
            // A plan takes a service that returns to a host for a new one.
            if self.hook.site.is_some() {
                retirement.leave_paths()?;
                retirement.forget()?;
            }
            return Ok(());
        };

        let stopping = stopping.unwrap_or_default();
        query.services = retirement.list_affected(&stopping);
        // A unit that is down has no reason to wait for other hosts.
        query.restarts = !starts && retirement.must_restart(&units);
        if undo.is_some_and(|undo| undo.is_automatic) {
            // Never delay an automatic undo, which only restores the state before the failed change.
            query.services = Some(Vec::new());
        }
        Box::pin(withdraw_if_spare(
            retirement,
            &self.client,
            &self.name,
            self.hook.site_name(),
            &query,
            &stopping,
        ))
        .await?;

        // Record the beginning, so that the reload still follows if a crash leaves nothing to prune.
        self.note.state = State::retiring_units(undo, Some(units.clone()));
        self.note.save(&self.state, &self.name)?;

        retirement.run(&stopping, &units).await?;
        if let Some(cause) = &retirement.missed_reload {
            let text = format!("warning: a program may still use the removed files: {cause}");
            self.notify.log(Some(&self.name), &text);
        }
        self.note
            .missed_reload
            .clone_from(&retirement.missed_reload);
        self.note.save(&self.state, &self.name)?;

        retirement.forget()?;
        self.notify.log(Some(&self.name), "retired");
        Ok(())
    }

    /// Waits until the cluster knows of every switchover that has preceded the removal, because the
    /// retirement of a primary must wait.
    async fn await_primary_check(&mut self) -> Result<(), ApplyError> {
        if std::mem::replace(&mut self.has_awaited_primary, true) {
            return Ok(());
        }
        // Without a report, the withdrawal fails later and names the cause.
        let Ok(report) = read_own_report(&self.client).await else {
            return Ok(());
        };

        let names = self.hook.turn.services.as_ref();
        let affected = report.items.services.iter().filter(|announcer| {
            names.is_none_or(|names| names.iter().any(|name| is_named(announcer, name)))
        });
        let delay = PrimaryFacts::find_detection_time(affected);
        match delay {
            Some(delay) if !self.sleep(delay).await => Err(ApplyError::Interrupted),
            Some(_) | None => Ok(()),
        }
    }

    fn to_query(&self) -> RetirementQuery {
        let mut query = RetirementQuery {
            api: self.hook.api,
            key: self.hook.key.clone(),
            services: self.hook.turn.services.clone(),
            min_healthy: self.hook.min_healthy,
            deleted_key: None,
            restarts: false,
        };
        if self.note.index > 0 {
            query.deleted_key = self.hook.source.as_ref().map(|source| source.key.clone());
        }
        query
    }

    /// Decides from the history what becomes of a hook whose key is gone.
    async fn judge(&self, modified: u64) -> Result<State, HistoryError> {
        let Some(source) = &self.hook.source else {
            return Ok(State::Ended);
        };

        let last = fetch_last_change(&self.client, source.api, &source.key).await?;
        let Some(removal) = last.filter(|last| is_recorded_removal(last, modified)) else {
            let text = "the history has no record of its removal, so its files stay";
            self.notify.log(Some(&self.name), text);
            return Ok(State::Ended);
        };

        // An undo restores the state before the undone change, so older files stay.
        let undo = find_undo(&self.client, &removal, self.note.index).await?;
        let undo = self.select_restoring(undo);
        if self.hook.prunes || undo.is_some() {
            Ok(State::retiring(undo))
        } else {
            Ok(State::Ended)
        }
    }

    /// Returns `undo` if it takes the hook's files back to their state before the undone change.
    fn select_restoring(&self, undo: Option<Undo>) -> Option<Undo> {
        let state = to_record_path(&self.state, &self.name);
        undo.filter(|undo| is_restoring_undo(*undo, &state, self.hook.prunes, &[]))
    }

    /// Fails while a hook on any host comes `after` this one, and has not passed or been retired.
    async fn check_fleet_order(&self) -> Result<(), RemovalError> {
        if let Some(site) = self.hook.site_name() {
            check_instances(&self.client, &self.name, Some(site), &self.to_query()).await?;
        }

        let progress = self
            .notify
            .update(&self.name, |status| status.progress.clone());
        let (Some(mut progress), Some(source)) = (progress, &self.hook.source) else {
            return Ok(());
        };

        progress.scope.keys = vec![source.key.clone()];
        let query = OrderQuery {
            hook: self.name.clone(),
            scope: progress.scope,
            order: progress.order,
            applied: progress.applied,
            index: self.note.index,
            has_removals: true,
            ..OrderQuery::default()
        };
        match Box::pin(self.client.fetch_clearance(&query)).await {
            Ok(clearance) => match clearance.removal_wait {
                Some(wait) => Err(Blocker::Fleet(wait).into()),
                None => Ok(()),
            },
            // A host without a name cannot ask for the order.
            Err(error) if error.is_final() => {
                let text = format!(
                    "warning: the retirement does not wait for the hooks of other hosts, because the cluster cannot order them: {error}"
                );
                self.notify.log(Some(&self.name), &text);
                Ok(())
            }
            Err(error) => Err(RemovalError::Order(error)),
        }
    }

    fn open(&self, undone_since: Option<u64>) -> Result<Option<Retirement>, RemovalError> {
        // Prefer the commands that have passed on this host.
        let mut hook = self.read_passed();

        let dests = Vec::from_iter(hook.list_dests().map(PathBuf::from));
        hook.clear_items();
        hook.once = true;
        hook.prepare = None;
        hook.retire_command.clone_from(&self.hook.retire_command);
        hook.scripts.extend_from_slice(&self.hook.scripts);
        hook.prunes = undone_since.is_none() || hook.site.is_some();

        let plan = HookPlan::resolve(&self.name, &hook, &self.note.directory, &self.state)?;
        let HookPlan::State(plan) = plan else {
            return Ok(None);
        };
        let stage = self.stage.clone();
        let print = self.notify.print;
        let opened = Retirement::open(*plan, &dests, undone_since, &self.client, stage, print);
        Ok(Some(opened?))
    }

    /// Waits for `delay`, and returns false at once if the task is to stop.
    async fn sleep(&mut self, delay: Duration) -> bool {
        let stopped = self.stage.wait_for(|stage| *stage > Stage::Running);
        timeout(delay, stopped).await.is_err()
    }

    fn show_blocker(&self, blocker: &Blocker) {
        let reason = format!("not retired yet: {blocker}");
        let needs_operator = match blocker {
            Blocker::Incomplete | Blocker::Busy(_) => false,
            Blocker::Failed(_) | Blocker::Unusable(_) => true,
            Blocker::Fleet(wait) => wait.is_stuck,
        };

        // The services in `after` must learn of every wait, because they may be its cause.
        let wait = match blocker {
            Blocker::Fleet(wait) => Some(wait.clone()),
            Blocker::Busy(_) if !self.hook.after.is_empty() => Some(OrderWait {
                reason: blocker.to_string(),
                ..OrderWait::default()
            }),
            Blocker::Incomplete | Blocker::Busy(_) | Blocker::Failed(_) | Blocker::Unusable(_) => {
                None
            }
        };

        self.show_start();
        self.notify.update(&self.name, |status| {
            status.running_since = None;
            if needs_operator {
                status.fail_to_start(&reason);
            } else {
                status.queued = Some(reason);
            }

            if self.hook.site.is_some()
                && let Some(progress) = &mut status.progress
            {
                progress.order.wait = wait;
            }
        });
    }

    fn show_failure(&self, error: &RemovalError) {
        let mut reason = format!("not retired: {error}");
        if let (RemovalError::Step(error), Some(retirement)) = (error, &self.retirement)
            && let Some(advice) = retirement.advise(error)
        {
            reason = format!("not retired: {advice}");
        }
        self.notify
            .log(Some(&self.name), &format!("{reason}; retrying"));

        let index = self.note.index;
        self.notify.update(&self.name, |status| {
            status.running_since = None;
            status.queued = None;
            status.fail_to_start(&reason);

            // Only a failed step is blamed on the change, so that an outage causes no undo.
            if let (RemovalError::Step(error), Some(retirement)) = (error, &self.retirement) {
                status.failure = Some(retirement.explain(error, index));
                if let Some(progress) = &mut status.progress {
                    progress.failure = Some(HookFailure {
                        first_index: index,
                        index,
                        reason,
                        ..HookFailure::default()
                    });
                }
            }
        });
    }
}

/// Withdraws the services of `units`, unless the hosts that keep the hook need them.
async fn withdraw_if_spare(
    retirement: &mut Retirement,
    client: &Client,
    name: &str,
    site: Option<&str>,
    query: &RetirementQuery,
    units: &[String],
) -> Result<(), RemovalError> {
    let mut verdict = check_instances(client, name, site, query).await;
    if verdict.is_ok() && !units.is_empty() {
        retirement.withdraw(units).await?;
        // Ask again, because a peer may have failed or begun a turn during the withdrawal.
        verdict = check_instances(client, name, site, query).await;
    }

    if verdict.is_err() {
        retirement.release();
    }
    verdict.map_err(RemovalError::Blocked)
}
