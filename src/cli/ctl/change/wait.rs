//! The `--wait` option of `apply` and `undo`.
//!
//! From cluster version 6 on, the leader decides whether a change has succeeded, and performs any
//! automatic undo. The client only polls for the result.

use std::time::Duration;

use serde_json::json;

use oxetcd_base::api::Api;
use oxetcd_fleet::history::AppliedChange;
use oxetcd_fleet::rollout::advice::format_host_command;
use oxetcd_fleet::rollout::{
    AutomaticUndo, ChangeOutcome, ChangeProgress, HookResult, HookStage, KeyScope,
};

use super::later_jobs::LaterJobs;
use super::leftovers::{await_leftovers, report_leftovers};
use super::report::ChangeReport;
use super::running_units::report_running_units;
use super::whole_file::AppliedFile;
use crate::rollout::explain::{describe, to_line};
use crate::rollout::{
    AwaitedHooks, AwaitedRollouts, FollowedChange, WaitDeadline, WaitReport, find_overlapping,
    print_progress,
};
use crate::session::Session;
use crate::{Exit, Output};

pub(super) const NO_CHANGE: &str =
    "this run changed no key; etcdctl history lists the earlier changes";

pub(super) enum Awaited {
    Hooks(AwaitedHooks),
    /// Only the hooks that set `rollout`. Used below cluster version 6, which does not track the
    /// progress of other hooks.
    Rollouts(AwaitedRollouts),
}

/// The command that was run with `--wait`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verb {
    Apply { undo_on_failure: bool },
    Undo,
}

pub(crate) struct ChangeWait<'a> {
    pub(crate) session: &'a Session,
    pub(crate) verb: Verb,
    pub(crate) change: &'a AppliedChange,
    /// The file of an apply. An undo has no values besides those of its change.
    pub(crate) file: Option<&'a AppliedFile<'a>>,
    pub(crate) limit: Option<Duration>,
    pub(crate) report: &'a mut ChangeReport,
}

impl Awaited {
    /// Finds the hooks that watch `prefixes`, and fails if there are none. Call this before writing
    /// the change, because the error tells the user that nothing was changed.
    pub(super) async fn find(
        session: &Session,
        api: Api,
        prefixes: &[String],
    ) -> Result<Self, Exit> {
        let search = async {
            let overview = session.client.fetch_rollouts().await?;
            if overview.has_coordinator {
                AwaitedHooks::find(session, api, prefixes)
                    .await
                    .map(Self::Hooks)
            } else {
                find_overlapping(session, api, prefixes, overview.has_shared_queue)
                    .await
                    .map(Self::Rollouts)
            }
        };

        let note = "nothing was changed, since --wait found no rollout or hook to follow";
        Box::pin(search).await.map_err(|exit| add_note(exit, note))
    }
}

impl ChangeWait<'_> {
    /// Waits for the change to succeed or fail on the hosts.
    ///
    /// The cluster has no outcome to report if, for example, nothing changed or no hook watches the
    /// changed keys. In that case, waits until `hooks` have applied the latest values of their
    /// keys.
    pub(crate) async fn follow(
        &mut self,
        hooks: &AwaitedHooks,
        deadline: WaitDeadline,
    ) -> Result<(), Exit> {
        let display = hooks.to_display(self.session);
        display
            .during(Box::pin(self.await_result(hooks, deadline)))
            .await
    }

    async fn await_result(
        &mut self,
        hooks: &AwaitedHooks,
        mut deadline: WaitDeadline,
    ) -> Result<(), Exit> {
        let followed = self.find_decisive_change(hooks, &mut deadline).await;

        let Some(mut followed) = followed.map_err(|exit| self.explain_error(exit))? else {
            // A site may have no service on any host, as before the first host of a role boots.
            if hooks.is_site {
                let present = hooks.fetch_present(self.session, &deadline).await;
                if present.is_ok_and(|present| present.hooks.is_empty() && !present.lacks_reports) {
                    return self.confirm_values().await;
                }
            }

            let note = match self.change.id {
                Some(id) => {
                    format!("change {id} was not undone, because the failure is about other keys")
                }
                None => NO_CHANGE.to_owned(),
            };

            let waited = Box::pin(self.wait_past_later_jobs(hooks, deadline)).await?;
            waited.to_result().map_err(|exit| add_note(exit, &note))?;
            if waited.has_skipped_all() {
                return Err(Exit::incomplete(
                    "no host has confirmed the keys: start or resume a host",
                ));
            }
            return self.confirm_values().await;
        };

        let is_undo = self.verb == Verb::Undo;
        if is_undo {
            Box::pin(await_leftovers(self.session, hooks, &mut followed)).await;
        }

        let Err(exit) = self
            .report_outcome("wait", is_undo, &followed, &deadline)
            .await
        else {
            return Box::pin(self.confirm_success(hooks, &followed, &mut deadline)).await;
        };

        let note = if followed.is_undone_by_cluster() {
            self.describe_undo(hooks, &followed).await
        } else if followed.is_in_effect() {
            self.describe_standing(&followed)
        } else {
            return Err(exit);
        };
        Err(add_note(exit, &note))
    }

    /// Fails unless all of the command's values are in force, given that its change has succeeded.
    async fn confirm_success(
        &mut self,
        hooks: &AwaitedHooks,
        own: &FollowedChange,
        deadline: &mut WaitDeadline,
    ) -> Result<(), Exit> {
        let Some(file) = self.file else {
            let Some(undo) = own.progress.undone_by else {
                return Ok(());
            };
            self.report.mark_incomplete();
            return Err(Exit::incomplete(format!(
                "change {} was undone by change {undo}",
                own.id
            )));
        };

        let waited = file.wait_for_rest(hooks, own, deadline).await;
        if let Err(exit) = self.fail_unless_in_force(waited) {
            let note = format!("change {} has succeeded, and was not undone", own.id);
            return Err(add_note(exit, &note));
        }
        self.confirm_values().await
    }

    /// Fails if a value of the file was undone during the wait, or was replaced by a failed change.
    pub(super) async fn confirm_values(&mut self) -> Result<(), Exit> {
        let Some(file) = self.file else {
            return Ok(());
        };
        let compared = Box::pin(file.find_lost_value()).await;
        self.fail_unless_in_force(compared)
    }

    fn fail_unless_in_force(&mut self, checked: Result<Option<String>, Exit>) -> Result<(), Exit> {
        let noun = self.noun();
        let exit = match checked {
            Ok(None) => return Ok(()),
            Ok(Some(reason)) => Exit::incomplete(format!(
                "not all of the {noun} is in force\n{reason}\ncorrect the cause, and apply the {noun} again"
            )),
            Err(exit) => self.explain_error(exit),
        };
        self.report.mark_incomplete();
        Err(exit)
    }

    /// Waits until the hosts have applied the current keys, and adds each host's status to the
    /// report.
    pub(super) async fn wait_for_keys(
        &mut self,
        rollouts: &AwaitedRollouts,
        deadline: WaitDeadline,
    ) -> Result<WaitReport, Exit> {
        let waited = rollouts.wait(self.session, deadline).await;
        self.report_wait(waited)
    }

    /// Waits as [`Self::wait_for_keys`] does, but starts again if another job may have caused the
    /// failure.
    async fn wait_past_later_jobs(
        &mut self,
        hooks: &AwaitedHooks,
        mut deadline: WaitDeadline,
    ) -> Result<WaitReport, Exit> {
        let mut later_jobs = LaterJobs::default();

        loop {
            let waited = hooks.rollouts.wait(self.session, deadline.clone()).await;
            let has_failed = waited
                .as_ref()
                .is_ok_and(|report| report.to_result().is_err());

            // If the other jobs cannot be read, report the failure that is known.
            let should_repeat = match self.file {
                Some(file) if has_failed => {
                    later_jobs.wait(file, &mut deadline).await.unwrap_or(false)
                }
                Some(_) | None => false,
            };
            if !should_repeat {
                return self.report_wait(waited);
            }
            print_progress(
                self.session,
                "another job has run; checking the hosts again",
            );
        }
    }

    fn report_wait(&mut self, waited: Result<WaitReport, Exit>) -> Result<WaitReport, Exit> {
        let waited = waited.map_err(|exit| self.explain_error(exit))?;

        let has_succeeded = waited.to_result().is_ok();
        let hosts = self.select_hosts(waited.format_hosts(), has_succeeded);
        self.report.add("wait", &hosts, waited.to_json())?;
        Ok(waited)
    }

    /// Drops the states of the hosts after a site's success, which has a summary of its own.
    fn select_hosts(&self, lines: String, has_succeeded: bool) -> String {
        if has_succeeded && self.is_site() {
            return String::new();
        }
        lines
    }

    fn is_site(&self) -> bool {
        self.file.is_some_and(AppliedFile::is_site)
    }

    fn noun(&self) -> &'static str {
        self.file.map_or("file", AppliedFile::noun)
    }

    /// Waits for the change whose outcome determines the exit status, and returns that change.
    /// Normally it is this command's own change.
    async fn find_decisive_change(
        &mut self,
        hooks: &AwaitedHooks,
        deadline: &mut WaitDeadline,
    ) -> Result<Option<FollowedChange>, Exit> {
        if let Some(id) = self.change.id {
            let mut followed = hooks.follow(self.session, id, deadline).await?;
            // A site has keys that no hook watches, such as its list of hosts.
            if hooks.is_site {
                followed.progress.unwatched.clear();
            }
            self.report_gaps(&followed.progress)?;

            if followed.progress.outcome.is_some() {
                return Ok(Some(followed));
            }
        }
        // This command changed nothing, or no hook watches the changed keys. Wait for the changes
        // that were already in progress, and return the first that does not succeed.
        hooks.adopt_earlier_changes(self.session, deadline).await
    }

    /// Warns about the parts of the change that `--wait` cannot verify: hooks that could not be
    /// checked (for example on an older release), and changed prefixes that no hook watches.
    fn report_gaps(&mut self, progress: &ChangeProgress) -> Result<(), Exit> {
        let mut warnings = Vec::new();
        let mut unwatched = progress.unwatched.clone();

        for HookResult {
            host, group, stage, ..
        } in &progress.hooks
        {
            if *stage != HookStage::Unchecked {
                continue;
            }

            let show = format_host_command("show", host);
            warnings.push(format!(
                "{}: the change was not checked on {host}; see {show}",
                describe(group)
            ));

            let scope = KeyScope {
                api: group.api,
                keys: vec![group.key.clone()],
                recursive: true,
            };
            unwatched.retain(|prefix| !scope.overlaps(group.api, prefix));
        }

        for prefix in &unwatched {
            warnings.push(format!(
                "no state hook watches the changed keys of {prefix}"
            ));
        }

        for warning in warnings {
            print_progress(
                self.session,
                &to_line(&format!("etcdctl: warning: {warning}")),
            );
        }
        self.report.add("unwatched", "", json!(unwatched))
    }

    /// Adds the states of a change's hooks to the report. Fails with an explanation unless the change has succeeded.
    async fn report_outcome(
        &mut self,
        field: &str,
        is_undo: bool,
        followed: &FollowedChange,
        deadline: &WaitDeadline,
    ) -> Result<(), Exit> {
        let mut json = json!(null);
        if self.session.output == Output::Json {
            json = followed.to_json(self.session).await;
        }
        let hosts = self.select_hosts(followed.format_hosts(), followed.has_succeeded());
        self.report.add(field, &hosts, json)?;
        report_leftovers(self.session, &followed.progress, self.report)?;

        if followed.has_succeeded() {
            let results = &followed.progress.hooks;
            return Box::pin(report_running_units(
                self.session,
                results,
                is_undo,
                self.report,
            ))
            .await;
        }
        Err(Exit::incomplete(
            followed.explain(self.session, deadline).await,
        ))
    }

    /// Waits until the hosts have applied the automatic undo of a failed change. Returns a message
    /// that describes the result.
    async fn describe_undo(&mut self, hooks: &AwaitedHooks, failed: &FollowedChange) -> String {
        let undone = format!("change {} was undone", failed.id);
        let Some(undo) = failed.progress.undone_by else {
            return format!("{undone}; etcdctl history shows whether the hosts have followed");
        };

        match self.follow_undo(hooks, failed.id, undo).await {
            Ok(()) if failed.has_caused_halt() => format!("{undone}, which has ended the halt"),
            Ok(()) => undone,
            Err(exit) => format!("{undone}, but after that: {}", exit.reason()),
        }
    }

    async fn follow_undo(
        &mut self,
        hooks: &AwaitedHooks,
        failed: u64,
        undo: u64,
    ) -> Result<(), Exit> {
        let counts = count_keys(self.session, undo).await?;
        self.report.add_change("undo", &counts, Some(failed))?;

        let mut deadline = WaitDeadline::new(self.limit);
        let mut followed = hooks.follow(self.session, undo, &mut deadline).await?;
        Box::pin(await_leftovers(self.session, hooks, &mut followed)).await;
        self.report_outcome("undoWait", true, &followed, &deadline)
            .await
    }

    /// Returns the status and advice for a change that has not succeeded, but whose values are still in effect.
    fn describe_standing(&self, followed: &FollowedChange) -> String {
        let id = followed.id;
        let is_own = self.change.id == Some(id);
        let wants_undo = self.verb
            == Verb::Apply {
                undo_on_failure: true,
            };

        if is_own && self.verb == Verb::Undo {
            return format!("the keys stay as change {id} has restored them");
        }

        // After a rebuild or a restore, an undo would retire running services.
        if self.is_site() && !wants_undo {
            return format!(
                "change {id} stays in effect; correct the cause, and apply the site again"
            );
        }

        let state = match &followed.progress.outcome {
            Some(ChangeOutcome::Failed {
                undo: AutomaticUndo::Declined { reason },
                ..
            }) => {
                // Do not suggest `etcdctl undo`, because whatever prevented the automatic undo may also apply to a
                // manual undo.
                return format!(
                    "change {id} was not undone, because {reason}; correct the cause, and apply the {} again",
                    self.noun()
                );
            }
            Some(ChangeOutcome::Failed { .. }) if wants_undo && !self.is_site() => {
                "was not undone, because it was made without --undo-on-failure"
            }
            Some(ChangeOutcome::Failed { .. }) => "was not undone",
            Some(_) | None if is_own && wants_undo && self.is_site() => {
                "is still in progress, and will be undone if it fails"
            }
            Some(_) | None if is_own && wants_undo => {
                "is still in progress, and --undo-on-failure stays in effect"
            }
            Some(_) | None => "is still in progress",
        };
        format!("change {id} {state}; to take it back, run etcdctl undo {id}")
    }

    /// Appends a note to `exit` that the change was written, and that only the wait has failed.
    fn explain_error(&self, exit: Exit) -> Exit {
        let done = match self.verb {
            Verb::Apply { .. } if self.is_site() => "the site is stored",
            Verb::Apply { .. } => "the keys are applied",
            Verb::Undo => "the change is undone",
        };
        add_note(
            exit,
            &format!("{done}, and only the wait has failed; see etcdctl rollout status"),
        )
    }
}

pub(super) fn add_note(mut exit: Exit, note: &str) -> Exit {
    exit.message += &format!("\n{note}");
    exit
}

/// Counts the keys that a recorded change has added, changed and removed.
async fn count_keys(session: &Session, id: u64) -> Result<AppliedChange, Exit> {
    // Fetch secret values too, because the old and new values show whether a key was added, changed
    // or removed. The values are not printed.
    let entry = session.client.fetch_secret_change(id).await?;
    let mut counts = AppliedChange {
        id: Some(id),
        index: entry.index,
        ..AppliedChange::default()
    };

    for diff in &entry.keys {
        match (&diff.before, &diff.after) {
            (None, Some(_)) => counts.added += 1,
            (Some(_), None) => counts.removed += 1,
            (Some(_), Some(_)) | (None, None) => counts.changed += 1,
        }
    }
    Ok(counts)
}
