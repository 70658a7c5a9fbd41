//! Waits until the hosts have applied the current keys.
//!
//! Used by `rollout wait`, and by `apply` and `undo` when the cluster tracks no outcome for their change.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use oxetcd_agent::hook::{find_if_empty, has_keys};
use oxetcd_base::api::Api;
use oxetcd_client::RecordError;
use oxetcd_fleet::rollout::{
    ChangeProgress, Group, HookStage, ListedRollout, Overview, Phase, ProgressQuery, RolloutQuery,
};
use oxetcd_rollout::verdict::{RESTART_GRACE, RETRY_GRACE};
use oxetcd_system::host::stderr;
use oxetcd_template::watched::subject::Subject;

use super::deadline::WaitDeadline;
use super::explain::{RESPONSE_TIMEOUT, describe, to_line};
use super::hooks::find_rollout;
use super::outcome::{WaitOutcome, WaitReport};
use super::progress::{WaitProgress, list_steps, open_live_lines};
use super::selection::RolloutSelection;
use super::targets::{WaitStart, WaitTargets};
use crate::session::Session;
use crate::{Exit, Output};

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The minimum time to wait for hosts to confirm that they have reread their keys and hook files.
/// It applies even if `--timeout` is shorter.
pub(super) const CONFIRMATION_MIN: Duration = Duration::from_secs(2);

/// The longest that `etcdctl` waits for the failed host to reread its hook file and keys, before
/// reporting a halt.
///
/// A hook file that was just corrected may end the halt. The wait needs a limit, because the host
/// may be down.
const CONFIRMATION_MAX: Duration = Duration::from_secs(15);

/// The minimum time to wait for a member that has just started to collect the hosts' reports. It
/// applies even if `--timeout` is shorter.
const REPORT_GRACE: Duration = Duration::from_secs(11);

pub(crate) struct AwaitedRollouts {
    pub(super) selection: RolloutSelection,
    /// Whether the cluster version is at least 5, which is needed to query rollouts by prefix and
    /// to ask hosts whether they are up to date.
    pub(super) has_shared_queue: bool,
    /// Whether the wait succeeds if all hooks vanish, as when the last service of a site retires.
    pub(super) may_end_empty: bool,
}

/// Finds the rollouts that watch one of `prefixes`, or an ancestor or descendant of one.
///
/// # Errors
///
/// Fails if no rollout matches, or if the cluster does not return the list.
pub(crate) async fn find_overlapping(
    session: &Session,
    api: Api,
    prefixes: &[String],
    has_shared_queue: bool,
) -> Result<AwaitedRollouts, Exit> {
    let prefixes = prefixes.to_vec();
    let selection = RolloutSelection::Overlapping { api, prefixes };
    let awaited = AwaitedRollouts {
        selection,
        has_shared_queue,
        may_end_empty: false,
    };

    awaited
        .selection
        .filter(awaited.fetch(session, &[]).await?)?;
    Ok(awaited)
}

/// Runs `etcdctl rollout wait` for the selected rollouts.
pub(super) async fn run(
    session: &Session,
    selection: RolloutSelection,
    overview: Overview,
    limit: Option<Duration>,
) -> Result<(), Exit> {
    check_keyspace(session, &selection, &overview).await?;
    warn_of_unfollowed(session, &selection, &overview).await;

    let has_shared_queue = overview.has_shared_queue;
    let awaited = AwaitedRollouts {
        selection,
        has_shared_queue,
        may_end_empty: false,
    };
    awaited
        .follow(session, overview, WaitDeadline::new(limit), false)
        .await?
        .print(session.output)
}

/// Fails if the key seems to have been written with the wrong API. For example, all selected hooks
/// watch the key in v2, but it exists only in v3.
///
/// Without this check, the wait would succeed although the hosts have rendered only their
/// templates' default values.
async fn check_keyspace(
    session: &Session,
    selection: &RolloutSelection,
    overview: &Overview,
) -> Result<(), Exit> {
    let mut lines = Vec::new();
    for ListedRollout { group, hosts, .. } in &overview.rollouts {
        let subject = Subject {
            api: group.api,
            key: selection
                .to_key(group.api)
                .unwrap_or_else(|| group.key.clone()),
            recursive: hosts.iter().any(|host| host.recursive),
        };
        let found = find_if_empty(&session.client, &subject).await;
        match found.map_err(|error| Exit::refused(error.explain(&subject)))? {
            Some(cause) => lines.push(format!("{}: {}", describe(group), to_line(&cause))),
            None => return Ok(()),
        }
    }

    Err(Exit::incomplete(format!(
        "the rollout has no keys\n{}",
        lines.join("\n")
    )))
}

/// Warns if the selected key exists in a keyspace (v2 or v3) that none of the rollouts watches. The
/// operator may have changed the key in the wrong keyspace.
async fn warn_of_unfollowed(session: &Session, selection: &RolloutSelection, overview: &Overview) {
    let is_selected_by_key_only = matches!(
        selection,
        RolloutSelection::Named {
            api: None,
            hook: None,
            ..
        }
    );
    if !is_selected_by_key_only {
        return;
    }

    for (api, key) in selection.list_prefixes() {
        let subject = Subject {
            api,
            key,
            recursive: true,
        };
        let is_unwatched = overview
            .rollouts
            .iter()
            .all(|rollout| rollout.group.api != api);
        if is_unwatched && matches!(has_keys(&session.client, &subject).await, Ok(Some(true))) {
            stderr::line(format_args!(
                "etcdctl: warning: the {} keyspace also has keys at {:?}, which no rollout follows",
                api.name(),
                subject.key
            ));
        }
    }
}

impl AwaitedRollouts {
    /// Waits until all hosts have applied the current keys and hook files. Gives up if a halt or a
    /// later change makes that impossible, or if `deadline` passes.
    ///
    /// The caller must print the hosts' states with [`WaitReport::format_hosts`].
    ///
    /// # Errors
    ///
    /// Fails if the rollouts or their keys cannot be read at the start, or if the rollouts
    /// disappear.
    pub(crate) async fn wait(
        &self,
        session: &Session,
        deadline: WaitDeadline,
    ) -> Result<WaitReport, Exit> {
        let overview = deadline.retry(session, || self.fetch(session, &[])).await?;
        let overview = self.selection.filter(overview)?;
        let has_host_list = session.output != Output::Json;
        Box::pin(self.follow(session, overview, deadline, has_host_list)).await
    }

    pub(super) async fn follow(
        &self,
        session: &Session,
        mut overview: Overview,
        mut deadline: WaitDeadline,
        has_host_list: bool,
    ) -> Result<WaitReport, Exit> {
        let prefixes = self.selection.list_prefixes().into_iter();
        let mut prefixes = Vec::from_iter(prefixes.map(|(_, prefix)| prefix));
        prefixes.dedup();

        let mut targets = WaitTargets::new(prefixes, overview.clone());
        targets.read(&session.client, &overview).await?;
        if matches!(self.selection, RolloutSelection::Overlapping { .. }) {
            targets.read_changes(session, &overview).await;
        }

        let (mut outcome, last_error) = self
            .poll(session, &mut overview, &mut targets, &mut deadline)
            .await?;
        let mut remarks = Vec::from_iter(last_error);
        if matches!(outcome, WaitOutcome::Applied | WaitOutcome::FaultyHosts) {
            for rollout in &overview.rollouts {
                if let Some(reversal) = targets.find_reversal(&session.client, rollout).await? {
                    outcome = WaitOutcome::Superseded;
                    remarks.push(reversal);
                }
            }
        }
        if outcome == WaitOutcome::Applied
            && self.selection.is_named()
            && let Some(undone) = targets.find_undone_change(&session.client).await?
        {
            outcome = WaitOutcome::Superseded;
            remarks.push(undone);
        }

        let mut report = WaitReport::new(outcome, overview, targets);
        report
            .explain(session, &deadline, remarks, has_host_list)
            .await;
        if session.hides_values() {
            report.hide_output();
        }
        Ok(report)
    }

    /// Polls the cluster, updating `overview`, until the rollouts succeed or fail, or `deadline`
    /// passes.
    ///
    /// Returns the outcome. A timeout can come with an explanation, such as the last request's
    /// error.
    async fn poll(
        &self,
        session: &Session,
        overview: &mut Overview,
        targets: &mut WaitTargets,
        deadline: &mut WaitDeadline,
    ) -> Result<(WaitOutcome, Option<String>), Exit> {
        let start = Instant::now();
        let _live = open_live_lines(session);
        let mut progress = WaitProgress::default();
        let mut last_undecided = start;

        loop {
            let probed = targets.list_unprobed(overview);
            let request = async {
                targets.read(&session.client, overview).await?;
                let latest = self.fetch(session, &probed).await?;
                let hooks = self.fetch_hooks(session, overview, targets).await?;
                Ok((latest, hooks))
            };
            let polled = timeout(deadline.remaining().max(RESPONSE_TIMEOUT), request).await;

            match polled.unwrap_or_else(|_| Err(Exit::refused("no response"))) {
                Ok((latest, hooks)) => {
                    *overview = self.selection.filter(latest)?;
                    targets.observe(overview, &probed);
                    targets.observe_hooks(overview, hooks, self.selection.is_named());

                    let has_no_hooks = overview.rollouts.is_empty() && targets.hooks.is_empty();
                    if has_no_hooks && !targets.lacks_reports && !self.may_end_empty {
                        return Err(Exit::refused("no state hook watches the keys any more"));
                    }

                    if progress.print(session, overview, list_steps(targets, overview)) {
                        deadline.note_progress();
                    }

                    let is_overdue = deadline.check(session, overview, &targets.hooks).await;
                    let may_retry =
                        !is_overdue && last_undecided.elapsed() < choose_grace(targets, overview);
                    let may_miss_hook =
                        targets.lacks_reports && self.selection.has_all_hooks(overview);
                    match decide_outcome(targets, overview, start.elapsed(), is_overdue) {
                        Some(WaitOutcome::FaultyHosts | WaitOutcome::FailedHooks) if may_retry => {}
                        Some(WaitOutcome::Applied)
                            if may_miss_hook && is_overdue && start.elapsed() >= REPORT_GRACE =>
                        {
                            let remark = "the member has not yet heard from all hosts".to_owned();
                            return Ok((WaitOutcome::TimedOut, Some(remark)));
                        }
                        Some(WaitOutcome::Applied) if may_miss_hook => {}
                        Some(outcome) => return Ok((outcome, None)),
                        None => last_undecided = Instant::now(),
                    }
                }
                Err(exit) if deadline.remaining().is_zero() => {
                    let remark = format!("the last request failed: {}", exit.reason());
                    return Ok((WaitOutcome::TimedOut, Some(remark)));
                }
                Err(_) => session.client.prefer_next(),
            }

            sleep(choose_pause(
                overview,
                start.elapsed(),
                deadline.remaining(),
            ))
            .await;
        }
    }

    /// Fetches the status of the selected hooks from the cluster. Returns an empty result below
    /// cluster version 6, where the cluster does not track that status.
    async fn fetch_hooks(
        &self,
        session: &Session,
        overview: &Overview,
        targets: &mut WaitTargets,
    ) -> Result<ChangeProgress, RecordError> {
        let has_all_hooks = self.selection.has_all_hooks(overview);
        let mut selected = ChangeProgress::default();
        if !overview.has_coordinator {
            return Ok(selected);
        }

        for api in [Api::V2, Api::V3] {
            let mut named = self.selection.list_prefixes();
            named.retain(|(keyspace, _)| *keyspace == api);
            let has_rollout = overview
                .rollouts
                .iter()
                .any(|rollout| rollout.group.api == api);
            if named.is_empty() || (self.selection.is_named() && !has_rollout) {
                continue;
            }

            let query = ProgressQuery {
                change: None,
                api,
                prefixes: named.into_iter().map(|(_, prefix)| prefix).collect(),
            };
            let mut progress = session.client.fetch_progress(&query).await?;
            let start = targets.starts.entry(api).or_insert_with(|| WaitStart {
                index: progress.index,
                open_changes: progress.in_progress.clone(),
            });
            if let Some(index) = start.index {
                progress.ignore_changes_after(index);
            }

            selected.lacks_reports |= progress.lacks_reports;
            selected.hooks.extend(progress.hooks);
        }

        selected.hooks.retain(|hook| {
            let is_of_other_rollout = self.selection.is_named() && hook.phase.is_some();
            find_rollout(overview, &hook.group).is_some() || (has_all_hooks && !is_of_other_rollout)
        });
        Ok(selected)
    }

    /// Fetches the rollouts. From cluster version 5 on, also asks the hosts of the rollouts in
    /// `probed` to reread their keys and hook files, and to confirm that they are up to date.
    pub(super) async fn fetch(
        &self,
        session: &Session,
        probed: &[Group],
    ) -> Result<Overview, RecordError> {
        if !self.has_shared_queue {
            return session.client.fetch_rollouts().await;
        }

        let query = RolloutQuery {
            prefixes: self.selection.list_prefixes(),
            probe: probed.to_vec(),
        };
        let mut overview = session.client.query_rollouts(&query).await?;

        for rollout in &mut overview.rollouts {
            for halt in rollout.halt.iter_mut().chain(&mut rollout.ended_halt) {
                session.mask(&mut halt.output);
            }
        }
        Ok(overview)
    }
}

/// Returns the delay before the next poll. The delay grows with the number of waiting hosts,
/// because each of them makes a poll more expensive.
pub(super) fn choose_pause(
    overview: &Overview,
    elapsed: Duration,
    remaining: Duration,
) -> Duration {
    let hosts = overview.rollouts.iter().flat_map(|rollout| &rollout.hosts);
    let waiting = hosts.filter(|host| host.phase == Phase::Waiting);
    let pause: Duration = waiting.take(40).map(|_| POLL_INTERVAL / 5).sum();
    let longest = elapsed.min(remaining);
    pause.min(longest).max(POLL_INTERVAL)
}

/// Returns how long a fault on a host must persist before the command stops waiting and fails.
fn choose_grace(targets: &WaitTargets, overview: &Overview) -> Duration {
    let has_unable_host = overview.rollouts.iter().any(|rollout| {
        rollout
            .hosts
            .iter()
            .any(|host| targets.is_unable(rollout, host))
    });
    let has_unable_hook = targets
        .hooks
        .iter()
        .any(|hook| hook.stage == HookStage::Unable);

    if has_unable_host || has_unable_hook {
        RESTART_GRACE
    } else {
        RETRY_GRACE
    }
}

/// Decides the outcome of the wait from the latest poll. Returns `None` if the wait must continue.
fn decide_outcome(
    targets: &WaitTargets,
    overview: &Overview,
    elapsed: Duration,
    is_overdue: bool,
) -> Option<WaitOutcome> {
    let rollouts = || overview.rollouts.iter();
    let hosts =
        || rollouts().flat_map(|rollout| rollout.hosts.iter().map(move |host| (rollout, host)));
    let is_early = elapsed < CONFIRMATION_MIN
        && hosts().any(|(rollout, host)| targets.is_unconfirmed(rollout, host));
    let is_over = is_overdue && !is_early;

    let halts = rollouts()
        .filter(|rollout| targets.is_halted(rollout))
        .filter_map(|rollout| {
            let halt = rollout.halt.as_ref()?;
            let failed = rollout
                .hosts
                .iter()
                .find(|host| host.name == halt.host && !host.is_drained);
            let is_awaited = failed.is_some_and(|host| {
                host.phase == Phase::RollingBack
                    || (elapsed < CONFIRMATION_MAX && targets.is_unconfirmed(rollout, host))
            });
            if is_awaited && !is_over {
                return None;
            }
            Some(halt.is_proven)
        });
    if let Some(is_proven) = halts.max() {
        return Some(WaitOutcome::Halted { is_proven });
    }

    let pending = || hosts().filter(|(rollout, host)| targets.is_pending(rollout, host));
    let hooks = targets.list_unfinished_hooks(overview);
    let have_all_stopped = hooks.iter().all(|hook| hook.stage.is_failure())
        && pending().all(|(rollout, host)| {
            targets.is_left_behind(rollout, host) || targets.is_unable(rollout, host)
        });

    if hooks.is_empty() && pending().next().is_none() {
        Some(WaitOutcome::Applied)
    } else if hooks.is_empty()
        && pending().all(|(rollout, host)| targets.is_left_behind(rollout, host))
    {
        Some(WaitOutcome::FaultyHosts)
    } else if have_all_stopped {
        Some(WaitOutcome::FailedHooks)
    } else if is_over {
        Some(WaitOutcome::TimedOut)
    } else {
        None
    }
}
