//! Polls the cluster until the leader has decided the outcome of a change. `apply --wait` and `undo
//! --wait` use this module from cluster version 6 on.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_client::{Fault, RecordError};
use oxetcd_fleet::rollout::{
    ChangeOutcome, ChangeProgress, Group, HookResult, HookStage, ProgressQuery, Supersession,
};

use super::deadline::WaitDeadline;
use super::explain::{RESPONSE_TIMEOUT, describe, to_line};
use super::followed::FollowedChange;
use super::lagging::LaggingHooks;
use super::progress::{WaitProgress, print_progress};
use super::selection::RolloutSelection;
use super::wait::{AwaitedRollouts, CONFIRMATION_MIN, POLL_INTERVAL, choose_pause};
use crate::Exit;
use crate::session::Session;
use crate::steps::StepDisplay;

/// The time limit for finding out which hooks to wait for, which is done before the change is
/// written. It is long enough for a leader election, and for a newly started member to receive its
/// first host reports.
pub(super) const DISCOVERY_LIMIT: Duration = Duration::from_secs(60);

/// The first interval at which the change of a site is polled.
const SITE_POLL_MIN: Duration = Duration::from_millis(50);

/// The state hooks that `apply --wait` or `undo --wait` waits for. They are selected by the key
/// prefixes that they watch.
pub(crate) struct AwaitedHooks {
    pub(crate) rollouts: AwaitedRollouts,
    query: ProgressQuery,
    /// The rollouts whose hooks are asked to reread their keys at once.
    groups: Vec<Group>,
    /// The IDs of the changes that were already rolling out when this command started.
    ///
    /// They are saved at the start, because a change that fails and is undone is no longer listed
    /// as in progress.
    pub(crate) earlier_changes: Vec<u64>,
    /// The hooks that had not applied the keys when this command started.
    pub(crate) lagging: LaggingHooks,
    /// The services of a site that had an earlier change to catch up with when this command started.
    pub(crate) behind: LaggingHooks,
    pub(crate) is_site: bool,
}

impl AwaitedHooks {
    /// Finds the hooks whose watched keys overlap any of `prefixes`.
    ///
    /// # Errors
    ///
    /// Fails if no hook matches, or if the cluster does not return the list of hooks.
    pub(crate) async fn find(
        session: &Session,
        api: Api,
        prefixes: &[String],
    ) -> Result<Self, Exit> {
        Self::discover(session, api, prefixes, false).await
    }

    /// Finds the hooks of a site. There may be none yet, because the change itself creates them.
    pub(crate) async fn find_in_site(session: &Session, site: &str) -> Result<Self, Exit> {
        Box::pin(Self::discover(
            session,
            Api::V2,
            &layout::list_prefixes(site),
            true,
        ))
        .await
    }

    async fn discover(
        session: &Session,
        api: Api,
        prefixes: &[String],
        is_site: bool,
    ) -> Result<Self, Exit> {
        let deadline = WaitDeadline::new(Some(DISCOVERY_LIMIT));
        let query = ProgressQuery {
            change: None,
            api,
            prefixes: prefixes.to_vec(),
        };

        let progress = loop {
            let progress = deadline
                .retry(session, || session.client.fetch_progress(&query))
                .await?;
            let has_checked_hook = progress
                .hooks
                .iter()
                .any(|hook| hook.stage != HookStage::Unchecked);
            if has_checked_hook {
                break progress;
            }

            if !progress.lacks_reports || deadline.remaining().is_zero() {
                if is_site {
                    break progress;
                }
                return Err(refuse_unwatched(session, query, &progress).await);
            }
            sleep(POLL_INTERVAL).await;
        };

        let rollouts = AwaitedRollouts {
            selection: RolloutSelection::Overlapping {
                api,
                prefixes: prefixes.to_vec(),
            },
            has_shared_queue: true,
            may_end_empty: is_site,
        };
        let overview = deadline
            .retry(session, || rollouts.fetch(session, &[]))
            .await?;
        let selected = rollouts.selection.filter(overview)?.rollouts;

        let mut lagging = LaggingHooks::default();
        lagging.add_unfinished(progress.list_lagging());
        lagging.add_absent(&progress.behind);

        let mut behind = LaggingHooks::default();
        behind.add_unfinished(&progress.behind);
        behind.add_absent(&progress.behind);

        Ok(Self {
            rollouts,
            query,
            groups: selected.into_iter().map(|rollout| rollout.group).collect(),
            earlier_changes: progress.in_progress,
            lagging,
            behind,
            is_site,
        })
    }

    pub(crate) fn to_display<'a>(&'a self, session: &'a Session) -> StepDisplay<'a> {
        StepDisplay {
            session,
            api: self.query.api,
            prefixes: &self.query.prefixes,
        }
    }

    /// Stops asking a site's services to reread their keys, unless they lag. They have no debounce
    /// delay, so only those that await a retry would gain time.
    pub(crate) fn spare_current_services(&mut self) {
        let lagging = &self.lagging;
        self.groups
            .retain(|group| group.to_site().is_none() || lagging.has_rollout(group));
    }

    /// Fetches the present state of the hooks, and the changes in progress.
    pub(crate) async fn fetch_present(
        &self,
        session: &Session,
        deadline: &WaitDeadline,
    ) -> Result<ChangeProgress, RecordError> {
        let read = || session.client.fetch_progress(&self.query);
        deadline.retry(session, read).await
    }

    /// Fetches each hook's result for change `id`, which has ended.
    pub(crate) async fn fetch_results(
        &self,
        session: &Session,
        id: u64,
    ) -> Result<Vec<HookResult>, RecordError> {
        Ok(self.fetch_ended(session, id).await?.hooks)
    }

    /// Fetches the progress of change `id`, which has ended.
    pub(crate) async fn fetch_ended(
        &self,
        session: &Session,
        id: u64,
    ) -> Result<ChangeProgress, RecordError> {
        let query = ProgressQuery {
            change: Some(id),
            ..self.query.clone()
        };
        let deadline = WaitDeadline::new(Some(DISCOVERY_LIMIT));
        let read = || session.client.fetch_progress(&query);
        deadline.retry(session, read).await
    }

    /// Waits for the outcome of change `id`. If the hooks apply a later change instead, returns the
    /// outcome of the later change.
    pub(crate) async fn follow(
        &self,
        session: &Session,
        id: u64,
        deadline: &mut WaitDeadline,
    ) -> Result<FollowedChange, Exit> {
        // Call `fetch` for its side effect: the hooks reread their keys without waiting for the
        // debounce delay. Ignore errors, because this request only saves time.
        let _ = timeout(RESPONSE_TIMEOUT, self.rollouts.fetch(session, &self.groups)).await;

        let mut followed = self.poll(session, id, deadline).await?;
        while let Some(ChangeOutcome::Superseded {
            by,
            result: Supersession::LaterApplied,
        }) = followed.progress.outcome
        {
            let line = format!(
                "following change {by}, which has replaced values of change {}",
                followed.id
            );
            print_progress(session, &line);

            let replaced = followed;
            followed = self.poll(session, by, deadline).await?;
            followed.progress.unwatched = replaced.progress.unwatched;
            followed.last_concurrent = followed.last_concurrent.max(replaced.last_concurrent);
        }
        Ok(followed)
    }

    /// Waits for the changes that were already rolling out when this command started. Returns the
    /// first change that does not succeed, if any.
    pub(crate) async fn adopt_earlier_changes(
        &self,
        session: &Session,
        deadline: &mut WaitDeadline,
    ) -> Result<Option<FollowedChange>, Exit> {
        for &id in &self.earlier_changes {
            print_progress(
                session,
                &format!("following change {id}, which is still in progress"),
            );
            let followed = self.follow(session, id, deadline).await?;

            match &followed.progress.outcome {
                None | Some(ChangeOutcome::Succeeded) => {}
                // Skip a change that was superseded by another change in `earlier_changes`. This
                // loop waits for that other change too.
                Some(ChangeOutcome::Superseded { by, .. }) if self.earlier_changes.contains(by) => {
                }
                Some(_) => return Ok(Some(followed)),
            }
        }
        Ok(None)
    }

    /// Polls change `id` and prints its progress, until the change ends or the deadline passes.
    pub(crate) async fn poll(
        &self,
        session: &Session,
        id: u64,
        deadline: &mut WaitDeadline,
    ) -> Result<FollowedChange, Exit> {
        let start = Instant::now();
        let mut steps = WaitProgress::default();
        let mut followed = FollowedChange::new(id);
        let query = ProgressQuery {
            change: Some(id),
            ..self.query.clone()
        };

        // Read the progress first and the rollouts second. If the progress shows a failure, the
        // rollouts then already include the resulting halt.
        let read = || async {
            let progress = session.client.fetch_progress(&query).await?;
            Ok::<_, RecordError>((progress, self.rollouts.fetch(session, &[]).await?))
        };

        loop {
            let previous = followed.progress.hooks.clone();
            match deadline.retry(session, read).await {
                Ok((progress, overview)) => {
                    followed.progress = progress;
                    followed.overview = self.rollouts.selection.filter(overview)?;
                }
                Err(error) if error.fault() == Fault::Refused => return Err(error.into()),
                Err(error) => {
                    followed.last_error = Some(error.to_string());
                    return Ok(followed);
                }
            }

            if followed.is_in_progress() {
                followed.last_concurrent = followed.progress.last_change;
            }

            let has_advanced = steps.print(
                session,
                &followed.overview,
                followed.list_live_steps(&previous),
            );
            if has_advanced {
                deadline.note_progress();
            }
            if followed.has_ended() {
                return Ok(followed);
            }

            let is_overdue = deadline
                .check(session, &followed.overview, &followed.progress.hooks)
                .await;
            let is_early = start.elapsed() < CONFIRMATION_MIN && followed.awaits_confirmation();
            if is_overdue && !is_early {
                return Ok(followed);
            }

            let mut pause = choose_pause(&followed.overview, start.elapsed(), deadline.remaining());
            if self.is_site {
                // Poll often at first, because a change without holds can end within one usual pause.
                pause = pause.min(SITE_POLL_MIN.max(start.elapsed() / 10));
            }
            sleep(pause).await;
        }
    }
}

/// Builds the error to report when no state hook watches `query.prefixes`. The message includes the
/// likely cause.
async fn refuse_unwatched(
    session: &Session,
    mut query: ProgressQuery,
    progress: &ChangeProgress,
) -> Exit {
    let mut text = format!("no state hook watches {}", query.prefixes.join(" or "));

    query.api = match query.api {
        Api::V2 => Api::V3,
        Api::V3 => Api::V2,
    };
    let elsewhere = session
        .client
        .fetch_progress(&query)
        .await
        .unwrap_or_default();

    if let Some(hook) = progress.hooks.first() {
        text += &format!(
            ", as far as the cluster knows; {} must be upgraded to report the progress of {}",
            hook.host,
            describe(&hook.group)
        );
    } else if let Some(hook) = elsewhere.hooks.first() {
        text += &format!(
            "; {} follows the other keyspace, {}",
            describe(&hook.group),
            query.api.name()
        );
    }
    Exit::refused(to_line(&format!("{text}: see etcdctl host list")))
}
