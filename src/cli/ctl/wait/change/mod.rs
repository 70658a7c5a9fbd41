//! The `--wait` option of `apply` and `undo`.
//!
//! The leader records the outcome of each change, and performs any
//! automatic undo. The `Observer` polls until the job has a verdict, and this module reports it.
//! `verdict` composes the last line from the words of `in_force`.

pub(crate) mod in_force;
pub(crate) mod instances;
pub(crate) mod interruption;
mod leftovers;
pub(crate) mod report;
mod running_units;
pub(crate) mod verb;
mod verdict;

use std::time::Duration;

use serde_json::json;

use oxetcd_base::api::Api;
use oxetcd_fleet::history::{AppliedChange, ByteString};
use oxetcd_fleet::rollout::advice::format_host_command;
use oxetcd_fleet::rollout::{ChangeProgress, HookResult, HookStage, KeyScope};
use oxetcd_fleet::services::view::ServiceView;
use oxetcd_rollout::verdict::{
    AwaitedInstances, ChangeFault, ChangeRole, ChangeVerdict, Goal, Job, Question, ValueLoss,
    find_decisive_change,
};

use self::instances::explain_down;
use self::interruption::{PendingWork, set_pending};
use self::leftovers::report_leftovers;
use self::report::ChangeReport;
use self::running_units::report_running_units;
use self::verb::Verb;
use super::applied_file::AppliedFile;
use super::deadline::WaitDeadline;
use super::explain::describe;
use super::follow::{AwaitedHooks, explain_lagging};
use super::followed::FollowedChange;
use super::observer::Observer;
use super::progress::{print_progress, print_warning};
use crate::Exit;
use crate::frame::session::Session;
use crate::frame::terminal::diff::to_safe_line;
use crate::frame::terminal::live::can_redraw;

pub(crate) struct ChangeWait<'a> {
    pub(crate) session: &'a Session,
    pub(crate) hooks: &'a AwaitedHooks,
    pub(crate) verb: Verb,
    pub(crate) change: &'a AppliedChange,
    /// The file of an apply. An undo has no values besides those of its change.
    pub(crate) file: Option<&'a AppliedFile<'a>>,
    pub(crate) limit: Option<Duration>,
    pub(crate) report: &'a mut ChangeReport,
}

/// The state of a site whose keys are in force.
pub(crate) struct AppliedSite {
    /// The results of the job's change, and of the services that have caught up with earlier ones.
    pub(crate) results: Vec<HookResult>,
    pub(crate) view: ServiceView,
    /// The error for the instances that stay down.
    pub(crate) health: Result<(), Exit>,
}

/// Finds the hooks that watch `prefixes`, and fails if there are none. Call this before writing
/// the change, because the error tells the user that nothing was changed.
pub(crate) async fn find_hooks(
    session: &Session,
    api: Api,
    prefixes: &[String],
) -> Result<AwaitedHooks, Exit> {
    let found = Box::pin(AwaitedHooks::find(session, api, prefixes)).await;
    let note = "nothing was changed, since --wait found no rollout or hook to follow";
    found.map_err(|exit| exit.with_note(note))
}

impl<'a> ChangeWait<'a> {
    /// Waits until the keys are in force on the hosts. Fails with an explanation if they are not.
    pub(crate) async fn follow(&mut self, deadline: WaitDeadline) -> Result<(), Exit> {
        let job = self.to_job();
        let mut observer = Observer::new(self.session, self.hooks, self.file, job, deadline);

        if let Some(fault) = self.await_fault(&mut observer).await? {
            return Err(self.explain_fault(&observer, fault).await);
        }
        let verdict = Box::pin(self.describe_success(&observer)).await;
        self.report.set_verdict(verdict);
        Ok(())
    }

    /// Does the same as [`Self::follow`], and also waits for the instances of `site`.
    pub(crate) async fn follow_site(
        &mut self,
        site: &str,
        deadline: WaitDeadline,
    ) -> Result<AppliedSite, Exit> {
        let job = Job {
            lists_effects: true,
            instances: Some(AwaitedInstances {
                site: site.to_owned(),
                only: None,
            }),
            ..self.to_job()
        };
        let mut observer = Observer::new(self.session, self.hooks, self.file, job, deadline);

        let health = match self.await_fault(&mut observer).await? {
            Some(fault @ ChangeFault::Instances) => Err(self.explain_fault(&observer, fault).await),
            Some(fault) => return Err(self.explain_fault(&observer, fault).await),
            None => Ok(()),
        };
        Ok(AppliedSite {
            results: observer.seen.list_results(),
            view: observer.seen.instances().cloned().unwrap_or_default(),
            health,
        })
    }

    fn to_job(&self) -> Job {
        Job {
            goal: match self.verb {
                Verb::Apply { .. } | Verb::Revert => Goal::File,
                Verb::Undo => Goal::Undo,
            },
            change: self.change.id,
            start: self.hooks.start.clone(),
            allows_no_hooks: self.hooks.is_site,
            ..Job::default()
        }
    }

    fn noun(&self) -> &'static str {
        self.file.map_or("file", AppliedFile::noun)
    }

    /// Returns whether this applies a site. It then undoes a failure by default, and prints its own summary of the hosts.
    fn applies_site(&self) -> bool {
        self.file.is_some_and(|file| file.is_site)
    }

    fn applies_single_key(&self) -> bool {
        self.file
            .is_some_and(|file| file.wanted.single_key().is_some())
    }

    /// Waits for the verdict, and reports the state of the hosts. Returns the fault unless the keys are in force.
    async fn await_fault(
        &mut self,
        observer: &mut Observer<'_>,
    ) -> Result<Option<ChangeFault>, Exit> {
        let display = self.hooks.to_display(self.session);
        let ended = display.during(Box::pin(observer.await_verdict())).await;
        set_pending(None);

        let find = |id: Option<u64>| observer.find_change(id?);
        if let Some(own) = find(self.change.id)
            && let Some(applied) = find(observer.seen.find_own_change())
        {
            let mut unwatched = own.progress.unwatched.clone();
            if self.hooks.is_site {
                // Some keys of a site are meant for no hook, such as the list of its hosts.
                unwatched.clear();
            }
            self.report_gaps(&applied.progress, unwatched);
        }

        if let Some(decisive) = find(find_decisive_change(&observer.seen)) {
            // The error of a change that has not succeeded has the states of its hosts.
            let mut hosts = String::new();
            if decisive.has_succeeded() {
                hosts = self.select_hosts(decisive.format_hosts(), true);
            }
            let is_undo = self.verb == Verb::Undo;
            self.report_change("wait", &hosts, is_undo, decisive)
                .await?;
        } else if let Some(keys) = &observer.keys {
            let hosts = self.select_hosts(keys.format_hosts(), keys.to_result().is_ok());
            let json = keys.to_json(self.session).await;
            self.report.add("wait", &hosts, json)?;
        }

        match ended {
            Ok(verdict) => Ok(verdict.into_fault()),
            Err((question, exit)) => Err(self.explain_unanswered(observer, question, exit)),
        }
    }

    /// Builds the error for a fault. If the cluster has undone the change, first waits for that undo.
    async fn explain_fault(&mut self, observer: &Observer<'_>, fault: ChangeFault) -> Exit {
        if let Some(waited) = &observer.keys
            && let Err(exit) = waited.to_result()
        {
            return self.explain_keys(exit);
        }

        let exit = match fault {
            ChangeFault::Change(id) => return Box::pin(self.explain_change(observer, id)).await,
            ChangeFault::Halted | ChangeFault::Reversed(_) => {
                unreachable!("only the present keys have this fault")
            }
            ChangeFault::Unconfirmed => {
                return Exit::incomplete("no host has confirmed the keys: start or resume a host");
            }
            ChangeFault::Undone { id, by } => {
                Exit::incomplete(format!("change {id} was undone by change {by}"))
            }
            ChangeFault::OtherChange(id) => {
                let reason = Box::pin(self.describe_other_change(observer, id)).await;
                note_success(observer, self.explain_missing(&reason))
            }
            ChangeFault::Lagging { is_overdue } => {
                let summary = if is_overdue {
                    let state = observer.deadline.describe();
                    format!("the rollout of its other keys is {state}")
                } else {
                    "not all hooks have applied its other keys".to_owned()
                };
                let lagging = observer.seen.lagging_results();
                let causes = Box::pin(explain_lagging(self.session, lagging)).await;
                let reason = [vec![summary], causes].concat().join("\n");
                note_success(observer, self.explain_missing(&reason))
            }
            ChangeFault::LostValue(key, loss) => self.explain_missing(&describe_loss(&key, loss)),
            ChangeFault::Instances => {
                let view = observer.seen.instances();
                Exit::incomplete(view.map(explain_down).unwrap_or_default())
            }
        };

        // These faults come after a success, which the report already has.
        self.report.mark_incomplete();
        exit
    }

    /// Says why change `id` has not succeeded.
    async fn describe_change(&self, observer: &Observer<'_>, id: u64) -> String {
        let Some(change) = observer.find_change(id) else {
            return format!("change {id} has not succeeded");
        };
        let mut lines = vec![format!("change {id} {}", change.summarize())];
        lines.extend(change.explain(self.session, &observer.deadline).await);
        lines.join("\n")
    }

    /// Says why the change `id` of another job is not in force. First waits for its automatic undo,
    /// because the rollout stays halted until the hosts have that undo.
    async fn describe_other_change(&self, observer: &Observer<'_>, id: u64) -> String {
        let other = observer.find_change(id);
        let state = match other {
            Some(other) if other.progress.is_undone() => "was undone",
            Some(other) if other.progress.is_in_progress() => "is still in progress",
            Some(_) | None => "has not succeeded",
        };
        let cause = self.describe_change(observer, id).await;
        let noun = self.noun();
        let overlap = if self.applies_single_key() {
            "has written this key".to_owned()
        } else {
            format!("has keys of this {noun}")
        };
        let reason = format!("{cause}\nchange {id} {state}, and it {overlap}");

        let undone = other.filter(|other| other.is_undone_by_cluster());
        let Some(undo) = undone.and_then(|other| other.progress.undone_by) else {
            return reason;
        };

        let heading = format!("following change {undo}, which undoes change {id}");
        print_progress(self.session, &heading);
        let fault = match self.await_undo(id, undo).await {
            Ok((_, ChangeVerdict::InForce)) => return reason,
            Ok((waited, _)) => {
                let decisive = find_decisive_change(&waited.seen).unwrap_or(undo);
                self.describe_change(&waited, decisive).await
            }
            Err(exit) => exit.reason().to_owned(),
        };
        format!("{reason}\nafter that undo: {fault}")
    }

    /// Adds to `exit`, the failure of the present keys, what has become of the job's change.
    fn explain_keys(&self, exit: Exit) -> Exit {
        let summary = self.summarize_missing();
        let Some(id) = self.change.id else {
            let exit = exit.with_note("etcdctl history lists the earlier changes");
            return exit.with_verdict(&format!("{summary} This run changed no key."));
        };
        exit.with_verdict(&format!(
            "{summary} Change {id} was not undone, because the failure is about other keys."
        ))
    }

    /// Builds the error for values that are not in force, although the job's change has not failed.
    fn explain_missing(&self, reason: &str) -> Exit {
        let details = [reason.to_owned(), self.advise_repetition()];
        Exit::from_verdict(&details, &self.summarize_missing())
    }

    fn summarize_missing(&self) -> String {
        if self.applies_single_key() {
            return "The value is not in force on all hosts.".to_owned();
        }
        format!("Not all of the {} is in force.", self.noun())
    }

    fn advise_repetition(&self) -> String {
        if self.applies_single_key() {
            return "correct the cause, and write the key again".to_owned();
        }
        format!("correct the cause, and apply the {} again", self.noun())
    }

    /// Adds to the error of a request what is known about the change.
    fn explain_unanswered(
        &mut self,
        observer: &Observer<'_>,
        question: Question,
        exit: Exit,
    ) -> Exit {
        self.report.mark_incomplete();

        match question {
            Question::Effects | Question::Instances => exit,
            Question::Change(_, ChangeRole::OtherKeys)
            | Question::Overlap(_)
            | Question::Present
            | Question::Lagging => note_success(observer, self.explain_error(exit)),
            Question::Change(..)
            | Question::Leftovers(_)
            | Question::Keys
            | Question::Reversals
            | Question::OtherJobs
            | Question::Values => self.explain_error(exit),
        }
    }

    /// Drops the states of the hosts after a success that has a summary of its own.
    fn select_hosts(&self, lines: String, has_succeeded: bool) -> String {
        if has_succeeded && self.applies_site() {
            return String::new();
        }
        lines
    }

    /// Warns about the parts of the change that `--wait` cannot verify: hooks that could not be
    /// checked because their host is too old, and changed prefixes that no hook watches.
    fn report_gaps(&mut self, progress: &ChangeProgress, mut unwatched: Vec<String>) {
        for HookResult {
            host, group, stage, ..
        } in &progress.hooks
        {
            if *stage != HookStage::Unchecked {
                continue;
            }

            let show = format_host_command("show", host);
            let warning = format!(
                "{}: the change was not checked on {host}; see {show}",
                describe(group)
            );
            print_warning(self.session, &warning);

            let scope = KeyScope {
                api: group.api,
                keys: vec![group.key.clone()],
                recursive: true,
            };
            unwatched.retain(|prefix| !scope.overlaps(group.api, prefix));
        }

        for prefix in &unwatched {
            let warning = format!("no state hook watches the changed keys of {prefix}");
            print_warning(self.session, &warning);
        }

        self.report.add_json("unwatched", json!(unwatched));
    }

    /// Adds the states of a change's hooks to the report, with `hosts` as their text, and warns of what the change has left behind.
    async fn report_change(
        &mut self,
        field: &str,
        hosts: &str,
        is_undo: bool,
        followed: &FollowedChange,
    ) -> Result<(), Exit> {
        let json = followed.to_json(self.session).await;
        self.report.add(field, hosts, json)?;
        report_leftovers(self.session, &followed.progress, self.report);

        if followed.has_succeeded() {
            let results = &followed.progress.hooks;
            Box::pin(report_running_units(
                self.session,
                results,
                is_undo,
                self.report,
            ))
            .await;
        }
        Ok(())
    }

    /// Waits for the automatic undo of the change `failed`, and adds that undo to the report.
    async fn follow_undo(&mut self, failed: u64, undo: u64) -> Result<Observer<'a>, Exit> {
        set_pending(Some(PendingWork::Undo(failed)));
        let counts = count_keys(self.session, undo).await?;
        if can_redraw() {
            self.report.add_json("undo", json!(counts));
        } else {
            // In a log, this line separates the progress of the undo from that of the change.
            self.report.add_change("undo", &counts, Some(failed))?;
        }

        let (observer, _) = self.await_undo(failed, undo).await?;
        let id = find_decisive_change(&observer.seen).unwrap_or(undo);
        if let Some(followed) = observer.find_change(id) {
            self.report_change("undoWait", "", true, followed).await?;
        }
        Ok(observer)
    }

    /// Waits for the verdict on `undo`, which takes back the change `failed`.
    async fn await_undo(
        &self,
        failed: u64,
        undo: u64,
    ) -> Result<(Observer<'a>, ChangeVerdict), Exit> {
        set_pending(Some(PendingWork::Undo(failed)));
        let job = Job {
            goal: Goal::Outcome,
            change: Some(undo),
            ..Job::default()
        };
        let deadline = WaitDeadline::new(self.limit);
        let mut observer = Observer::new(self.session, self.hooks, None, job, deadline);
        let display = self.hooks.to_display(self.session);
        let ended = display.during(Box::pin(observer.await_verdict())).await;
        set_pending(None);

        let verdict = ended.map_err(|(_, exit)| exit)?;
        Ok((observer, verdict))
    }

    /// Appends a note to `exit` that the change was written, and that only the wait has failed.
    fn explain_error(&self, exit: Exit) -> Exit {
        let done = match self.verb {
            Verb::Apply { .. } | Verb::Revert if self.applies_site() => "the site is stored",
            Verb::Apply { .. } | Verb::Revert => "the keys are applied",
            Verb::Undo => "the change is undone",
        };
        exit.with_note(&format!(
            "{done}, and only the wait has failed; see etcdctl rollout status"
        ))
    }
}

/// Adds a note if the job's change has succeeded, so that `exit` is about the other keys of its file.
fn note_success(observer: &Observer<'_>, exit: Exit) -> Exit {
    match find_decisive_change(&observer.seen) {
        Some(id) => exit.with_note(&format!("change {id} has succeeded, and was not undone")),
        None => exit,
    }
}

fn describe_loss(key: &ByteString, loss: ValueLoss) -> String {
    let reason = match loss {
        ValueLoss::Unrecorded => "a write that the history lacks has replaced its value".to_owned(),
        ValueLoss::Undone(id) => format!("its value is from change {id}, which was undone"),
        ValueLoss::Replaced(id) => {
            format!("change {id} has replaced its value, and has not succeeded")
        }
    };
    format!("{}: {reason}", to_safe_line(key))
}

/// Counts the keys that a recorded change has added, changed and removed.
pub(crate) async fn count_keys(session: &Session, id: u64) -> Result<AppliedChange, Exit> {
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
