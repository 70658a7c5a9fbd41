//! Finds the hooks that a command waits for, and reads their progress.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_client::{Fault, RecordError};
use oxetcd_fleet::rollout::{
    ChangeProgress, Group, HookResult, HookStage, Overview, Phase, ProgressQuery, RolloutQuery,
};
use oxetcd_rollout::verdict::list_lagging_at_start;

use super::deadline::WaitDeadline;
use super::early_causes::EarlyCauses;
use super::explain::{RESPONSE_TIMEOUT, describe, indent, to_line};
use super::followed::FollowedChange;
use super::hooks::{DETAILED_FAILURES_MAX, detail_hook, summarize_hook};
use super::progress::{WaitProgress, print_progress};
use super::selection::RolloutSelection;
use super::steps::StepDisplay;
use crate::Exit;
use crate::frame::session::Session;

/// The time limit for finding out which hooks to wait for, which is done before the change is
/// written. It is long enough for a leader election, and for a newly started member to receive its
/// first host reports.
const DISCOVERY_LIMIT: Duration = Duration::from_secs(60);

/// The time that hosts get to report a hook whose file has just been saved. A hook service reads such a file once it has
/// stayed the same between two polls, which takes up to 2 s.
pub(crate) const NEW_HOOK_DELAY: Duration = Duration::from_secs(5);

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The minimum time to wait for hosts to confirm that they have reread their keys and hook files.
/// It applies even if `--timeout` is shorter.
pub(super) const CONFIRMATION_MIN: Duration = Duration::from_secs(2);

const SOCKET_HINT: &str = "hint: hooks report only through the unix socket of their host's daemon, and none was found here. \
If you started etcd by hand, add -unix-socket PATH, and run the hooks with ETCDCTL_STATUS_SOCKET=PATH";

/// The state hooks that a command waits for.
pub(crate) struct AwaitedHooks {
    pub(crate) selection: RolloutSelection,
    query: ProgressQuery,
    /// The rollouts whose hooks are asked to reread their keys at once.
    groups: Vec<Group>,
    /// The hooks without turns that the command line names, if it names no rollout.
    pub(crate) plain: BTreeSet<Group>,
    /// The state of the hooks when this command started.
    pub(crate) start: ChangeProgress,
    /// Whether these are a site's services. There may then be none, because a change creates and retires them.
    pub(crate) is_site: bool,
    /// Whether the hooks appeared only while this command waited for them, so that its earlier checks have missed them.
    pub(crate) are_new: bool,
}

/// The first state of the hooks that a command has found.
struct Discovery {
    progress: ChangeProgress,
    /// Whether the first response lacked the hooks.
    has_waited: bool,
    has_awaited_new_hooks: bool,
}

/// The last state of one change, and the progress lines that were printed for it.
pub(crate) struct ChangePoller {
    pub(crate) followed: FollowedChange,
    steps: WaitProgress,
    causes: EarlyCauses,
}

impl AwaitedHooks {
    /// Selects hooks for a job that follows no change.
    pub(crate) fn new(selection: RolloutSelection) -> Self {
        Self {
            selection,
            query: ProgressQuery::default(),
            groups: Vec::new(),
            plain: BTreeSet::new(),
            start: ChangeProgress::default(),
            is_site: false,
            are_new: false,
        }
    }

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
        let mut hooks = Self::for_prefixes(api, prefixes, false);
        let deadline = WaitDeadline::new(Some(DISCOVERY_LIMIT));

        // The request for the rollouts also refuses an unsupported cluster, which might not record
        // the outcome of the change. So its error ends the discovery, and takes precedence.
        let listing = async {
            match hooks.fetch_rollouts(session, &[]).await {
                Err(error) if error.fault() == Fault::Unavailable => Ok(None),
                listed => listed.map(Some),
            }
        };
        let discovering = async { Ok::<_, RecordError>(hooks.discover(session, &deadline).await) };
        let (listed, discovered) = tokio::try_join!(Box::pin(listing), Box::pin(discovering))?;
        let discovery = discovered?;

        let overview = match listed {
            Some(overview) if !discovery.has_waited => hooks.selection.filter(overview)?,
            Some(_) | None => hooks.fetch_selected(session, &deadline).await?,
        };
        hooks.note_start(discovery, overview);
        Ok(hooks)
    }

    /// Finds the hooks of a site. There may be none yet, because the change itself creates them.
    pub(crate) async fn find_in_site(session: &Session, site: &str) -> Result<Self, Exit> {
        let mut hooks = Self::for_prefixes(Api::V2, &layout::list_prefixes(site), true);
        let deadline = WaitDeadline::new(Some(DISCOVERY_LIMIT));

        let discovery = Box::pin(hooks.discover(session, &deadline)).await?;
        let overview = hooks.fetch_selected(session, &deadline).await?;
        hooks.note_start(discovery, overview);
        Ok(hooks)
    }

    fn for_prefixes(api: Api, prefixes: &[String], is_site: bool) -> Self {
        let selection = RolloutSelection::Overlapping {
            api,
            prefixes: prefixes.to_vec(),
        };
        Self {
            query: ProgressQuery {
                change: None,
                api,
                prefixes: prefixes.to_vec(),
            },
            is_site,
            ..Self::new(selection)
        }
    }

    /// Reads the state of the hooks, as soon as their hosts have reported them.
    async fn discover(
        &self,
        session: &Session,
        deadline: &WaitDeadline,
    ) -> Result<Discovery, Exit> {
        let mut has_waited = false;
        let mut has_awaited_new_hooks = false;

        let progress = loop {
            let progress = self.fetch_present(session, deadline).await?;
            let has_checked_hook = progress
                .hooks
                .iter()
                .any(|hook| hook.stage != HookStage::Unchecked);
            if has_checked_hook {
                break progress;
            }

            if progress.lacks_reports && !deadline.remaining().is_zero() {
                sleep(POLL_INTERVAL).await;
            } else if self.is_site {
                break progress;
            } else if has_awaited_new_hooks {
                return Err(refuse_unwatched(session, self.query.clone(), &progress).await);
            } else {
                await_new_hooks(session).await;
                has_awaited_new_hooks = true;
            }
            has_waited = true;
        };

        Ok(Discovery {
            progress,
            has_waited,
            has_awaited_new_hooks,
        })
    }

    fn note_start(&mut self, discovery: Discovery, selected: Overview) {
        self.start = discovery.progress;
        self.are_new = discovery.has_awaited_new_hooks;

        let rollouts = selected.rollouts.into_iter();
        self.groups = rollouts.map(|rollout| rollout.group).collect();
    }

    /// Finds the state hooks that the command line names, whether or not they take turns. Returns the rollouts too.
    ///
    /// # Errors
    ///
    /// Fails if no hook matches.
    pub(crate) async fn find_named(
        session: &Session,
        selection: RolloutSelection,
        overview: Overview,
    ) -> Result<(Self, Overview), Exit> {
        let mut hooks = Self::new(selection);
        let mut refusal = match hooks.selection.filter(overview.clone()) {
            Ok(selected) => return Ok((hooks, selected)),
            Err(refusal) => refusal,
        };

        for (api, key) in hooks.selection.list_prefixes() {
            let query = ProgressQuery {
                change: None,
                api,
                prefixes: vec![key],
            };
            let progress = match session.client.fetch_progress(&query).await {
                Ok(progress) => progress,
                // The user may be allowed to read the key in only one keyspace.
                Err(error) if error.fault() == Fault::Refused => continue,
                Err(error) => return Err(error.into()),
            };

            let mut results = progress.hooks;
            results.retain(|hook| hook.stage != HookStage::Unchecked);
            if let Some(other) = results.first().filter(|_| hooks.selection.has_all_hooks()) {
                let other = describe(&other.group);
                refusal = refusal.with_note(&format!("hint: did you mean {other}?"));
            }

            let groups = results.into_iter().map(|hook| hook.group);
            hooks
                .plain
                .extend(groups.filter(|group| hooks.selection.names(group)));
        }

        if hooks.plain.is_empty() {
            return Err(refusal);
        }
        let selected = hooks.selection.retain(overview);
        Ok((hooks, selected))
    }

    /// Returns whether the wait is for rollouts that the command line names, so that it fails without them.
    pub(super) fn needs_rollout(&self) -> bool {
        self.selection.is_named() && self.plain.is_empty()
    }

    /// Keeps only the selected rollouts. Fails if the wait needs one, and none is left.
    pub(super) fn select(&self, overview: Overview) -> Result<Overview, Exit> {
        if self.needs_rollout() {
            return self.selection.filter(overview);
        }
        Ok(self.selection.retain(overview))
    }

    pub(crate) async fn fetch_selected(
        &self,
        session: &Session,
        deadline: &WaitDeadline,
    ) -> Result<Overview, Exit> {
        let read = || self.fetch_rollouts(session, &[]);
        self.select(deadline.retry(session, read).await?)
    }

    /// Fetches the rollouts. Also asks the hosts of the rollouts in
    /// `probed` to reread their keys and hook files, and to confirm that they are up to date.
    pub(crate) async fn fetch_rollouts(
        &self,
        session: &Session,
        probed: &[Group],
    ) -> Result<Overview, RecordError> {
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
        let lagging = list_lagging_at_start(&self.start);
        let is_lagging = |group: &Group| lagging.iter().any(|(other, _)| other == group);
        self.groups
            .retain(|group| group.to_site().is_none() || is_lagging(group));
    }

    /// Asks the hooks to reread their keys and to report at once. A hook would otherwise be slow to
    /// report a rewrite of equal values, or to retry. Ignores an error, because this only saves time.
    pub(crate) async fn request_reports(&self, session: &Session) {
        if !self.groups.is_empty() {
            let _ = timeout(RESPONSE_TIMEOUT, self.fetch_rollouts(session, &self.groups)).await;
        }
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

    /// Reads the results of an ended change, or else the present state. The wait may have used up its deadline, so this has its own.
    /// While the results lack the report of a host, the member holds the request for up to `POLL_INTERVAL`.
    pub(crate) async fn fetch_results(
        &self,
        session: &Session,
        change: Option<u64>,
    ) -> Result<ChangeProgress, RecordError> {
        let query = ProgressQuery {
            change,
            ..self.query.clone()
        };
        let deadline = WaitDeadline::new(Some(DISCOVERY_LIMIT));
        let read = || session.client.await_outcome(&query, POLL_INTERVAL);
        deadline.retry(session, read).await
    }
}

impl ChangePoller {
    pub(crate) fn new(id: u64) -> Self {
        Self {
            followed: FollowedChange::new(id),
            steps: WaitProgress::default(),
            causes: EarlyCauses::default(),
        }
    }

    /// Reads the change as soon as it ends, or else after `POLL_INTERVAL`, and prints its progress.
    /// `waited` is the time since the first poll.
    /// Returns the pause before the next poll, or `None` if the time is over.
    pub(crate) async fn poll(
        &mut self,
        session: &Session,
        hooks: &AwaitedHooks,
        deadline: &mut WaitDeadline,
        waited: Duration,
    ) -> Result<Option<Duration>, Exit> {
        let started = Instant::now();
        let followed = &mut self.followed;
        let previous = followed.progress.hooks.clone();
        let query = ProgressQuery {
            change: Some(followed.id),
            ..hooks.query.clone()
        };

        // Read the progress first and the rollouts second. If the progress shows a failure, the
        // rollouts then already include the resulting halt.
        let read = || async {
            let progress = session.client.await_outcome(&query, POLL_INTERVAL).await?;
            Ok::<_, RecordError>((progress, hooks.fetch_rollouts(session, &[]).await?))
        };
        match deadline.retry(session, read).await {
            Ok((progress, overview)) => {
                followed.progress = progress;
                followed.overview = hooks.selection.filter(overview)?;
            }
            Err(error) if error.fault() == Fault::Refused => return Err(error.into()),
            Err(error) => {
                followed.last_error = Some(error.to_string());
                return Ok(None);
            }
        }

        let steps = followed.list_live_steps(&previous);
        if self.steps.print(session, &followed.overview, steps) {
            deadline.note_progress();
        }
        Box::pin(self.causes.print(session, followed)).await;

        let overview = &followed.overview;
        let results = &followed.progress.hooks;
        let is_overdue = deadline.check(session, overview, results).await;
        let is_early = waited < CONFIRMATION_MIN && followed.awaits_confirmation();
        if is_overdue && !is_early {
            return Ok(None);
        }

        let pause = choose_pause(overview, waited, deadline.remaining());
        Ok(Some(pause.saturating_sub(started.elapsed())))
    }
}

/// Gives the hosts time to report a new hook. The first report does not end this wait, because the other hosts may be
/// loading the same hook, and the command would then not know of them.
pub(crate) async fn await_new_hooks(session: &Session) {
    let seconds = NEW_HOOK_DELAY.as_secs();
    print_progress(
        session,
        &format!("no host reports a hook for these keys yet; waiting {seconds} s for a new one"),
    );
    sleep(NEW_HOOK_DELAY).await;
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

/// Describes each of the hooks that have not caught up.
pub(crate) async fn explain_lagging(session: &Session, hooks: &[HookResult]) -> Vec<String> {
    let mut lines = Vec::new();

    for (position, hook) in hooks.iter().enumerate() {
        lines.push(summarize_hook(hook));
        if position < DETAILED_FAILURES_MAX {
            lines.extend(indent(detail_hook(session, hook, 0).await));
        }
    }
    lines
}

/// Builds the error to report when no state hook watches `query.prefixes`. The message includes the
/// likely cause.
async fn refuse_unwatched(
    session: &Session,
    mut query: ProgressQuery,
    progress: &ChangeProgress,
) -> Exit {
    // An undo asks for each key of its change.
    let keys = match query.prefixes.as_slice() {
        [first, others @ ..] if others.len() > 2 => {
            format!("{first} or any of {} other keys", others.len())
        }
        all => all.join(" or "),
    };
    let mut text = format!("no hook watches {keys}");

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

    let refusal = Exit::refused(to_line(&format!("{text}: see etcdctl host list")));
    let is_explained = !progress.hooks.is_empty() || !elsewhere.hooks.is_empty();
    if !is_explained && Box::pin(lacks_daemon_socket(session)).await {
        return refusal.with_note(SOCKET_HINT);
    }
    refusal
}

/// Returns whether the command uses a daemon on this host, but cannot find its unix socket.
async fn lacks_daemon_socket(session: &Session) -> bool {
    let daemon = session.client.local_daemon();
    !daemon.endpoints().is_empty() && daemon.find_socket_in(&session.client).await.is_none()
}
