//! Composes the last line of a wait: what has become of the change, and what is in force.

use tokio::time::timeout;

use oxetcd_fleet::rollout::advice::format_undo;
use oxetcd_fleet::rollout::{AutomaticUndo, ChangeOutcome};
use oxetcd_rollout::verdict::find_decisive_change;

use super::ChangeWait;
use super::in_force::{
    describe_new_value, describe_restored_value, find_lack_of_trial, name_altered_hosts,
    name_applying_hosts,
};
use super::verb::Verb;
use crate::Exit;
use crate::wait::explain::RESPONSE_TIMEOUT;
use crate::wait::followed::FollowedChange;
use crate::wait::observer::Observer;

/// The verdict on a change that has not succeeded, but whose values are still stored.
struct Standing {
    /// The text that follows the summary of the change in the verdict.
    sequel: String,
    advice: Option<String>,
}

impl ChangeWait<'_> {
    /// Returns the verdict of a job whose keys are in force.
    pub(super) async fn describe_success(&self, observer: &Observer<'_>) -> String {
        let decisive = find_decisive_change(&observer.seen).and_then(|id| observer.find_change(id));
        let results = match (decisive, &observer.keys) {
            (Some(change), _) => change.progress.hooks.clone(),
            (None, Some(report)) => report.keys.list_results(),
            (None, None) => Vec::new(),
        };
        let hosts = name_applying_hosts(&results);

        let Some(id) = self.change.id else {
            return format!("{} on {hosts}.", self.describe_values());
        };
        let Some(decisive) = decisive else {
            if !results.is_empty() {
                return format!("{} on {hosts}.", self.describe_values());
            }
            return format!("Change {id} is stored, but no state hook watches its keys.");
        };
        if decisive.id != id {
            let later = decisive.id;
            return format!(
                "Change {id} is superseded by change {later}, which is in force on {hosts}."
            );
        }

        // A site lists the unchanged hosts in a table of its own.
        let altered = match name_altered_hosts(&results) {
            Some(sentence) if !self.hooks.is_site => format!(" {sentence}"),
            Some(_) | None => String::new(),
        };

        if self.verb == Verb::Undo {
            let values = self.describe_restored(id).await;
            return format!("Change {id} succeeded. {values} on {hosts}.{altered}");
        }
        if let Some(lack) = find_lack_of_trial(&results) {
            return format!("Change {id} is stored, but {lack}.");
        }
        if observer.seen.has_replaced_value() {
            return format!(
                "Change {id} succeeded on {hosts}, and a later change has replaced a value."
            );
        }
        format!(
            "Change {id} succeeded. {} on {hosts}.{altered}",
            self.describe_values()
        )
    }

    /// Builds the error for a change that has not succeeded. If the cluster has undone the change, first waits for that undo.
    pub(super) async fn explain_change(&mut self, observer: &Observer<'_>, id: u64) -> Exit {
        let Some(failed) = observer.find_change(id) else {
            return Exit::incomplete(format!("change {id} has not succeeded"));
        };
        let mut details = failed.explain(self.session, &observer.deadline).await;
        let mut verdict = format!("Change {id} {}", failed.summarize());

        if failed.is_undone_by_cluster() {
            verdict += &self.describe_undo(failed, &mut details).await;
        } else if failed.is_in_effect() {
            let Standing { sequel, advice } = self.describe_standing(failed);
            if let Some(advice) = advice
                && !details.contains(&advice)
            {
                details.push(advice);
            }

            let hosts = name_applying_hosts(&failed.progress.hooks);
            let stored = match self.describe_single_key() {
                Some(clause) if self.change.id == Some(id) => format!("{clause} in the store"),
                Some(_) | None => "Its values are in the store".to_owned(),
            };
            verdict += &format!("{sequel}. {stored}, and applied on {hosts}.");
        } else {
            verdict.push('.');
        }
        Exit::from_verdict(&details, &verdict)
    }

    /// Waits until the hosts have applied the automatic undo of a failed change. Returns the rest of
    /// the verdict, and adds to `details` why the undo has not succeeded.
    async fn describe_undo(
        &mut self,
        failed: &FollowedChange,
        details: &mut Vec<String>,
    ) -> String {
        let unknown = "; etcdctl history shows whether the hosts have followed.";
        let Some(undo) = failed.progress.undone_by else {
            return unknown.to_owned();
        };

        let observer = match self.follow_undo(failed.id, undo).await {
            Ok(observer) => observer,
            Err(exit) => {
                details.push(format!("cannot follow the undo: {}", exit.reason()));
                return unknown.to_owned();
            }
        };
        let id = find_decisive_change(&observer.seen).unwrap_or(undo);
        let Some(followed) = observer.find_change(id) else {
            return unknown.to_owned();
        };

        let hosts = name_applying_hosts(&followed.progress.hooks);
        if !followed.has_succeeded() {
            details.push(format!("after the undo, in change {id}:"));
            details.extend(followed.explain(self.session, &observer.deadline).await);
            return format!(
                ", but after that, change {id} {}. It is applied on {hosts}.",
                followed.summarize()
            );
        }
        if id != undo {
            return format!(". Change {id} has come since, and is in force on {hosts}.");
        }
        format!(". {} on {hosts}.", self.describe_restored(undo).await)
    }

    /// Returns a clause about the values of the job, which are in force.
    fn describe_values(&self) -> String {
        let single = self.describe_single_key();
        single.unwrap_or_else(|| format!("The {} is in force", self.noun()))
    }

    fn describe_single_key(&self) -> Option<String> {
        let wanted = self.file?.wanted;
        let (key, (_, value)) = wanted.single_key().zip(wanted.keys.first())?;
        Some(describe_new_value(key, value, self.session.hides_values()))
    }

    /// Returns a clause about the values that the change `undo` has restored.
    async fn describe_restored(&self, undo: u64) -> String {
        if self.hooks.is_site {
            return "The earlier version is in force again".to_owned();
        }

        // Only an undo of one key needs its values, and a file can have large ones.
        let has_one_key = match self.file {
            Some(file) => file.plan.keys.len() == 1,
            None => self.change.added + self.change.changed + self.change.removed == 1,
        };
        if has_one_key
            && let Ok(Ok(entry)) =
                timeout(RESPONSE_TIMEOUT, self.session.client.fetch_change(undo)).await
            && let Some(clause) = describe_restored_value(&entry, self.session.hides_values())
        {
            return clause;
        }
        "The earlier values are in force again".to_owned()
    }

    fn describe_standing(&self, followed: &FollowedChange) -> Standing {
        let id = followed.id;
        let is_own = self.change.id == Some(id);
        let wants_undo = self.verb
            == Verb::Apply {
                undo_on_failure: true,
            };

        if is_own && self.verb == Verb::Undo {
            return Standing {
                sequel: ". The keys stay as it has restored them".to_owned(),
                advice: None,
            };
        }

        // An undo would bring back the abandoned change after a revert, and would retire running
        // services after a rebuild or a restore.
        if self.verb == Verb::Revert || self.applies_site() && !wants_undo {
            return Standing {
                sequel: ". It stays in effect".to_owned(),
                advice: Some(self.advise_repetition()),
            };
        }

        let sequel = match &followed.progress.outcome {
            Some(ChangeOutcome::Failed {
                undo: AutomaticUndo::Declined { reason },
                ..
            }) => {
                // Do not suggest `etcdctl undo`, because whatever prevented the automatic undo may also apply to a
                // manual undo.
                return Standing {
                    sequel: format!(". It was not undone, because {reason}"),
                    advice: Some(self.advise_repetition()),
                };
            }
            Some(ChangeOutcome::Failed { .. }) if wants_undo && !self.applies_site() => {
                ". It was not undone, because it was made without --undo-on-failure"
            }
            Some(ChangeOutcome::Failed { .. } | ChangeOutcome::Succeeded) => ". It was not undone",
            Some(_) | None if is_own && wants_undo && self.applies_site() => {
                ", and will be undone if it fails"
            }
            Some(_) | None if is_own && wants_undo => ", and --undo-on-failure stays in effect",
            Some(_) | None => "",
        };
        Standing {
            sequel: sequel.to_owned(),
            advice: Some(format!("to take change {id} back: {}", format_undo(id))),
        }
    }
}
