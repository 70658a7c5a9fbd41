//! Asks the local daemon for surveys of new connections during a turn. The rules that judge them are
//! in `oxetcd_rollout::host::contact`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use oxetcd_client::Client;
use oxetcd_client::report::survey_contact;
use oxetcd_fleet::report::TurnStep;
use oxetcd_rollout::host::contact::{ContactCheck, ContactPath, ContactVerdict};
use oxetcd_rollout::host::deployer::{Deployer, Trial, TrialKind};
use oxetcd_rollout::host::turn::TurnMachine;

use super::{Applier, ApplyError};

/// The pause between two surveys.
const SURVEY_PAUSE: Duration = Duration::from_secs(2);

/// The question that a turn has to answer about the host's contact with the cluster.
pub(crate) enum ContactWatch {
    Off,
    /// A change must keep open the paths that worked before it.
    Change {
        check: watch::Sender<ContactCheck>,
        /// The task that surveys from the end of the command on.
        surveys: JoinSet<()>,
    },
    /// A rollback may reopen this path.
    Rollback(ContactPath),
    /// The rollback has reopened its path.
    Regained,
}

impl ContactWatch {
    pub(crate) fn new(trial: &Trial, applier: &Applier) -> Self {
        if let Some(path) = trial.terms.lost_contact {
            return Self::Rollback(path);
        }
        let baseline = &applier.record.site.contact;
        if trial.kind != TrialKind::Change || baseline.is_empty() {
            return Self::Off;
        }

        let check = ContactCheck::new(baseline, applier.plan.contact_timeout());
        Self::Change {
            check: watch::Sender::new(check),
            surveys: JoinSet::new(),
        }
    }

    /// Follows `turn`, and fails once contact is lost. Call this before each decision of the turn.
    pub(crate) async fn poll(
        &mut self,
        turn: &TurnMachine,
        client: &Arc<Client>,
    ) -> Result<(), ApplyError> {
        match self {
            Self::Change { check, surveys } if turn.has_run_command() => {
                if surveys.is_empty() {
                    surveys.spawn_local(keep_surveying(Arc::clone(client), check.clone()));
                }
                if let ContactVerdict::Lost(path) = check.borrow().judge(Instant::now()) {
                    return Err(ApplyError::Contact(path));
                }
            }
            // Decide before the health check, which could last until an unrelated outage has ended.
            Self::Rollback(path) if turn.has_run_command() || turn.has_failed_command() => {
                let is_open = Box::pin(wait_for_recovery(client, *path)).await;
                *self = if is_open { Self::Regained } else { Self::Off };
            }
            Self::Off | Self::Change { .. } | Self::Rollback(_) | Self::Regained => {}
        }
        Ok(())
    }

    /// Waits for the verdict at the end of the turn of a change. It makes a new survey, because a
    /// unit may load its rules some time after its start.
    pub(crate) async fn confirm(&mut self, applier: &mut Applier) -> Result<(), ApplyError> {
        let Self::Change { check, surveys } = self else {
            return Ok(());
        };
        surveys.abort_all();

        wait_for_verdict(applier, check).await?;
        applier.record.site.contact.clear();
        Ok(())
    }
}

/// Fails if the steps of a change that ends before its command have closed a path.
pub(crate) async fn confirm_early(applier: &mut Applier) -> Result<(), ApplyError> {
    let baseline = &applier.record.site.contact;
    if baseline.is_empty() {
        return Ok(());
    }

    let check = ContactCheck::new(baseline, applier.plan.contact_timeout());
    wait_for_verdict(applier, &watch::Sender::new(check)).await
}

async fn wait_for_verdict(
    applier: &mut Applier,
    check: &watch::Sender<ContactCheck>,
) -> Result<(), ApplyError> {
    let client = Arc::clone(&applier.client);
    loop {
        applier.follow_during(survey(&client, check)).await;
        match check.borrow().judge(Instant::now()) {
            ContactVerdict::Intact => return Ok(()),
            ContactVerdict::Lost(path) => return Err(ApplyError::Contact(path)),
            ContactVerdict::Pending => applier.runner.output.begin_step(TurnStep::Contact),
        }

        if applier.is_stopping() {
            return Err(ApplyError::Interrupted);
        }
        applier.follow_during(sleep(SURVEY_PAUSE)).await;
    }
}

/// Records the paths that work before a change of a site's service. There are none if the local
/// daemon is down.
pub(crate) async fn note_baseline(applier: &mut Applier) {
    if applier.plan.hook.site.is_none() {
        return;
    }

    // Keep the recorded paths, because an earlier try may have closed them.
    let survey = survey_contact(&applier.client).await.unwrap_or_default();
    let baseline = &mut applier.record.site.contact;
    baseline.retain(|path| path.is_missing(&survey));
    baseline.extend(ContactPath::list_open(&survey));
}

/// Reduces the baseline to the paths that are lost, unless the change is unfinished. Later changes must
/// reopen those paths, because no rollback reverses a command such as `prepare`.
///
/// After a loss, the next try also repeats a `prepare` that has not passed.
pub(crate) async fn note_losses(applier: &mut Applier, trial: &Trial) {
    let mut has_loss = trial.findings.lost_contact.is_some() || trial.terms.lost_contact.is_some();

    let baseline = &mut applier.record.site.contact;
    if !baseline.is_empty()
        && !applier.record.is_command_pending
        && let Ok(survey) = survey_contact(&applier.client).await
    {
        baseline.retain(|path| path.is_missing(&survey));
        has_loss |= !baseline.is_empty();
    }

    if has_loss && let Some(command) = applier.plan.digest_prepare() {
        applier.record.preparation.suspect(&command);
        // Ignore an error, because a full disk must not prevent the rollback.
        let _ = applier.save().await;
    }
}

/// Tells `deployer` whether the host has contact, after a rollback or an interrupted change.
pub(crate) async fn survey_between_trials(deployer: &mut Deployer, applier: &mut Applier) {
    sleep(SURVEY_PAUSE).await;
    let survey = survey_contact(&applier.client).await.ok();
    let has_ended_wait = deployer.surveyed(survey.as_ref(), Instant::now());
    if has_ended_wait && let Some(survey) = survey {
        let baseline = &mut applier.record.site.contact;
        baseline.retain(|path| path.is_missing(&survey));
    }
}

async fn keep_surveying(client: Arc<Client>, check: watch::Sender<ContactCheck>) {
    loop {
        survey(&client, &check).await;
        sleep(SURVEY_PAUSE).await;
    }
}

async fn survey(client: &Client, check: &watch::Sender<ContactCheck>) {
    let began_at = Instant::now();
    if let Ok(survey) = Box::pin(survey_contact(client)).await {
        check.send_modify(|check| check.observe(&survey, began_at));
    }
}

/// Returns whether `path` opens soon enough for a rollback to be the cause.
async fn wait_for_recovery(client: &Client, path: ContactPath) -> bool {
    let deadline = Instant::now() + path.recovery_limit();
    while Instant::now() < deadline {
        let survey = survey_contact(client).await;
        if survey.is_ok_and(|survey| path.is_open(&survey)) {
            return true;
        }
        sleep(SURVEY_PAUSE).await;
    }
    false
}
