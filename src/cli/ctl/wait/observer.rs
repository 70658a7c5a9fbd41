//! Makes the observations that the verdict of a job needs. The rules are in `oxetcd_rollout::verdict`.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use oxetcd_client::RecordError;
use oxetcd_fleet::rollout::{OpenState, Overview};
use oxetcd_fleet::services::view::ServiceView;
use oxetcd_rollout::verdict::{
    ChangeRole, ChangeVerdict, Goal, INSTANCE_GRACE, Job, JobObservations, Question, REPORT_DELAY,
    decide, judge_keys, list_down,
};

use super::applied_file::AppliedFile;
use super::deadline::WaitDeadline;
use super::explain::{RESPONSE_TIMEOUT, to_line};
use super::follow::{AwaitedHooks, ChangePoller, POLL_INTERVAL};
use super::followed::FollowedChange;
use super::keys_poller::KeysPoller;
use super::keys_report::KeysReport;
use super::progress::print_progress;
use crate::Exit;
use crate::frame::session::Session;

pub(crate) struct Observer<'a> {
    session: &'a Session,
    hooks: &'a AwaitedHooks,
    file: Option<&'a AppliedFile<'a>>,
    pub(crate) deadline: WaitDeadline,
    pub(crate) seen: JobObservations,
    pollers: BTreeMap<u64, ChangePoller>,
    keys_poller: Option<KeysPoller<'a>>,
    /// The result of the last request that the hosts confirm the present keys.
    pub(crate) keys: Option<KeysReport>,
    has_named_down_instances: bool,
}

/// One attempt to answer a question.
#[derive(Clone, Copy)]
struct AnswerAttempt {
    question: Question,
    /// Whether the previous attempt was about another question.
    is_new: bool,
    /// The time since the question was first asked.
    waited: Duration,
}

impl<'a> Observer<'a> {
    /// `file` is needed for a job whose goal is the whole file.
    pub(crate) fn new(
        session: &'a Session,
        hooks: &'a AwaitedHooks,
        file: Option<&'a AppliedFile<'a>>,
        job: Job,
        deadline: WaitDeadline,
    ) -> Self {
        Self {
            session,
            hooks,
            file,
            deadline,
            seen: JobObservations::new(job),
            pollers: BTreeMap::new(),
            keys_poller: None,
            keys: None,
            has_named_down_instances: false,
        }
    }

    /// Observes the cluster until the job has a verdict. Fails with the question that the cluster has not answered.
    #[expect(clippy::result_large_err, reason = "it returns once for each wait")]
    pub(crate) async fn await_verdict(&mut self) -> Result<ChangeVerdict, (Question, Exit)> {
        let start = Instant::now();
        let mut previous = None;
        let mut pause = Duration::ZERO;

        loop {
            let verdict = decide(&self.seen);
            let ChangeVerdict::Waiting(question) = verdict else {
                return Ok(verdict);
            };

            let is_new = previous.replace(question) != Some(question);
            if !is_new {
                sleep(pause).await;
            }

            let inquiry = AnswerAttempt {
                question,
                is_new,
                waited: self.seen.begin_attempt(question, start.elapsed()),
            };
            let answered = Box::pin(self.answer(inquiry)).await;
            pause = answered.map_err(|exit| (question, exit))?;
        }
    }

    /// Returns the last state of a change that the job has followed.
    pub(crate) fn find_change(&self, id: u64) -> Option<&FollowedChange> {
        Some(&self.pollers.get(&id)?.followed)
    }

    /// Records one answer. Returns the pause before the same question is asked again.
    async fn answer(&mut self, inquiry: AnswerAttempt) -> Result<Duration, Exit> {
        match inquiry.question {
            Question::Change(id, role) => return self.poll_change(id, role, inquiry).await,
            Question::Leftovers(id) => {
                // The member holds this request, so only one that fails at once needs a pause.
                let started = Instant::now();
                self.read_leftovers(id).await;
                return Ok(POLL_INTERVAL.saturating_sub(started.elapsed()));
            }
            Question::Overlap(id) => {
                let has_other_key = match self.file {
                    Some(file) => file.has_value_of(id, &self.deadline).await?,
                    None => false,
                };
                self.seen.record_overlap(id, has_other_key);
            }

            Question::Present => {
                let present = self.hooks.fetch_present(self.session, &self.deadline);
                self.seen.record_present(present.await?);
            }
            Question::Lagging => self.poll_lagging().await?,
            Question::Keys | Question::Reversals => {
                return Box::pin(self.confirm_keys(inquiry)).await;
            }

            Question::OtherJobs => {
                // If the other jobs cannot be read, report the failure that is known.
                if self.poll_other_jobs(inquiry).await.is_err() {
                    self.seen.give_up(inquiry.question);
                }
            }
            Question::Values => {
                let (differing, later) = match self.file {
                    Some(file) => file.compare_again().await?,
                    None => Default::default(),
                };
                self.seen.record_values(differing, later);
            }

            Question::Effects => {
                let present = self.hooks.fetch_results(self.session, None).await;
                let present = present.map_err(|error| explain("its hosts", "listed", &error))?;
                self.seen.record_effects(&present);
            }
            Question::Instances => self.poll_instances(inquiry).await?,
        }
        Ok(POLL_INTERVAL)
    }

    async fn poll_change(
        &mut self,
        id: u64,
        role: ChangeRole,
        inquiry: AnswerAttempt,
    ) -> Result<Duration, Exit> {
        if inquiry.is_new {
            self.begin_following(id, role).await;
        }

        let poller = self.pollers.entry(id);
        let poller = poller.or_insert_with(|| ChangePoller::new(id));
        let polling = poller.poll(self.session, self.hooks, &mut self.deadline, inquiry.waited);
        let pause = polling.await?;

        let progress = poller.followed.progress.clone();
        self.seen.record_change(id, progress);
        if pause.is_none() {
            self.seen.give_up(inquiry.question);
        }
        Ok(pause.unwrap_or_default())
    }

    async fn begin_following(&self, id: u64, role: ChangeRole) {
        let reason = match role {
            ChangeRole::Own => None,
            ChangeRole::Replaces(other) => Some(format!("has replaced values of change {other}")),
            ChangeRole::Adopted => Some("is still in progress".to_owned()),
            ChangeRole::OtherKeys => self.file.map(|file| match file.wanted.single_key() {
                Some(_) => "has written the same key".to_owned(),
                None => format!("has written other keys of the {}", file.noun()),
            }),
        };
        if let Some(reason) = reason {
            let line = format!("following change {id}, which {reason}");
            print_progress(self.session, &line);
        }

        if matches!(role, ChangeRole::Own | ChangeRole::Adopted) {
            self.hooks.request_reports(self.session).await;
        }
    }

    async fn read_leftovers(&mut self, id: u64) {
        let reading = self.hooks.fetch_results(self.session, Some(id));

        // The outcome of the undo stands either way, and its report warns of the missing leftovers.
        if let Ok(Ok(present)) = timeout(RESPONSE_TIMEOUT, reading).await
            && let Some(poller) = self.pollers.get_mut(&id)
        {
            let progress = &mut poller.followed.progress;
            progress.leftovers = present.leftovers;
            progress.lacks_leftovers = present.lacks_leftovers;
            progress.awaits_leftovers = present.awaits_leftovers;
            progress.hooks = present.hooks;
            progress.awaits_effects = present.awaits_effects;
            progress.crashed_on = present.crashed_on;
            self.seen.record_change(id, progress.clone());
        }
    }

    async fn poll_lagging(&mut self) -> Result<(), Exit> {
        let present = self.hooks.fetch_present(self.session, &self.deadline);
        if self.seen.record_lagging(&present.await?) {
            self.deadline.note_progress();
            return Ok(());
        }

        let lagging = self.seen.lagging_results();
        let overview = self
            .hooks
            .fetch_selected(self.session, &self.deadline)
            .await?;
        if self.deadline.check(self.session, &overview, lagging).await {
            self.seen.give_up(Question::Lagging);
        }
        Ok(())
    }

    async fn confirm_keys(&mut self, inquiry: AnswerAttempt) -> Result<Duration, Exit> {
        if self.keys.take().is_some() {
            let line = "another job has run; checking the hosts again";
            print_progress(self.session, line);
        }

        let mut poller = match self.keys_poller.take() {
            Some(poller) => poller,
            None => {
                let first = self.hooks.fetch_selected(self.session, &self.deadline);
                KeysPoller::begin(
                    self.session,
                    self.hooks,
                    first.await?,
                    self.deadline.clone(),
                )
                .await?
            }
        };
        let mut pause = POLL_INTERVAL;
        if inquiry.question == Question::Reversals {
            poller.read_reversals(&mut self.seen).await?;
        } else {
            pause = poller.poll(&mut self.seen, inquiry.waited).await?;
        }

        // Explain a failure at once, because the job may go on to wait for other jobs.
        let verdict = judge_keys(&self.seen);
        if matches!(verdict, ChangeVerdict::Waiting(_)) {
            self.keys_poller = Some(poller);
        } else {
            self.keys = Some(KeysReport::new(self.session, poller, verdict).await);
        }
        Ok(pause)
    }

    async fn poll_other_jobs(&mut self, inquiry: AnswerAttempt) -> Result<(), RecordError> {
        if inquiry.is_new {
            self.deadline.note_progress();
        }
        let (Some(file), false) = (self.file, self.deadline.remaining().is_zero()) else {
            self.seen.give_up(inquiry.question);
            return Ok(());
        };

        let open = file.list_open_jobs().await?;
        if open.is_empty() {
            self.seen.record_ended_jobs(file.list_undone().await?);
            return Ok(());
        }

        if open.iter().any(|change| change.state == OpenState::Running) {
            self.deadline.note_progress();
        }
        let ids = open.iter().map(|change| change.id);
        self.seen.record_open_jobs(ids);
        Ok(())
    }

    async fn poll_instances(&mut self, inquiry: AnswerAttempt) -> Result<(), Exit> {
        // Only `--timeout` may shorten the time that the instances get.
        self.deadline.note_progress();
        let remaining = INSTANCE_GRACE.saturating_sub(inquiry.waited);
        let remaining = remaining.min(self.deadline.remaining());

        let awaited = self.seen.job().instances.as_ref();
        let site = awaited.map_or("", |awaited| &awaited.site);
        let read = || self.session.client.fetch_service_view(site);
        let limit = WaitDeadline::new(Some(remaining.max(REPORT_DELAY)));
        let view = limit.retry(self.session, read).await;
        let view = view.map_err(|error| explain("the health of its services", "read", &error))?;

        self.seen.record_instances(view);
        if self.deadline.remaining().is_zero() {
            self.seen.give_up(inquiry.question);
        }

        let down = self.seen.instances().and_then(describe_down);
        let is_due = inquiry.waited > REPORT_DELAY && !remaining.is_zero();
        if let Some(down) = down
            && is_due
            && !self.has_named_down_instances
        {
            let line = format!("{down}; waiting up to {} s", remaining.as_secs());
            print_progress(self.session, &to_line(&line));
            self.has_named_down_instances = true;
        }
        Ok(())
    }
}

/// Waits until the hosts in `first` have applied the present keys and hook files, or cannot do so before `deadline`.
pub(crate) async fn await_keys(
    session: &Session,
    hooks: &AwaitedHooks,
    first: Overview,
    deadline: WaitDeadline,
) -> Result<KeysReport, Exit> {
    let job = Job {
        goal: Goal::Rollouts,
        ..Job::default()
    };
    let mut observer = Observer::new(session, hooks, None, job, deadline);
    let poller = KeysPoller::begin(session, hooks, first, observer.deadline.clone());
    observer.keys_poller = Some(poller.await?);

    observer.await_verdict().await.map_err(|(_, exit)| exit)?;
    Ok(observer
        .keys
        .expect("this goal has no verdict without the keys"))
}

/// Returns a text such as `shop is down on h2`, unless no instance is down.
pub(crate) fn describe_down(view: &ServiceView) -> Option<String> {
    let down = list_down(view).into_iter();
    let parts = Vec::from_iter(down.map(|(service, host)| format!("{service} is down on {host}")));
    if parts.is_empty() {
        return None;
    }
    Some(parts.join(", "))
}

fn explain(subject: &str, verb: &str, error: &RecordError) -> Exit {
    Exit::incomplete(format!(
        "the site is applied, but {subject} cannot be {verb}: {error}"
    ))
}
