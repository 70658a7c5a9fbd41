//! The task that runs one hook and restarts it after an error.

use std::cell::Cell;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use oxetcd_client::Client;

use crate::hook::event_hook::run::{RunError, run};
use crate::hook::keys::feed::Feeds;
use crate::hook::plan::HookPlan;
use crate::hook::process::shutdown::Stage;
use crate::hook::state_hook;
use crate::hook::status::notify::Notify;

/// The delay before restarting a hook after an error, such as an unusable state file or a refused watch.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// A cluster client and its key subscriptions. State hooks that use the same client share the
/// subscriptions.
#[derive(Clone)]
pub(crate) struct Connection {
    pub(crate) client: Arc<Client>,
    feeds: Rc<Feeds>,
}

impl Connection {
    pub(crate) fn new(client: Arc<Client>) -> Self {
        Self {
            client,
            feeds: Rc::default(),
        }
    }
}

pub(super) struct HookTask {
    pub(crate) name: String,
    pub(crate) plan: HookPlan,
    pub(crate) is_from_key: bool,
    /// Whether the user named exactly one hook to run. If so, an error in the hook ends the
    /// process.
    pub(super) is_single: bool,
    pub(crate) directory: PathBuf,
    pub(crate) state: PathBuf,
    pub(crate) connection: Connection,
    pub(crate) stage: watch::Receiver<Stage>,
    /// Whether the first rollback of a failed change is due or running. The hook sets this.
    pub(crate) is_rolling_back: Rc<Cell<bool>>,
    pub(crate) notify: Rc<Notify>,
    /// A wakeup for the background task that unregisters this host from obsolete rollouts.
    pub(crate) leaving: Rc<tokio::sync::Notify>,
}

impl HookTask {
    /// Runs the hook until it is stopped, and returns its name and its exit code.
    pub(crate) async fn run(mut self) -> (String, Result<u8, RunError>) {
        loop {
            let lacked_turns = self.lacks_turns();
            let ended = self.run_once().await;
            self.notify
                .update(&self.name, |status| status.has_lock = false);

            // A hook also exits once its `prepare` has created a missing owner.
            let lacked_owner = matches!(&self.plan, HookPlan::State(plan) if plan.lacks_owner);
            // And it exits when it loses or regains its turns.
            let has_other_turns = self.lacks_turns() != lacked_turns;
            let may_restart = (self.is_from_key || lacked_owner || has_other_turns)
                && *self.stage.borrow() == Stage::Running;
            match ended {
                // The hook exited because its rollout or rollback settings were edited, and this
                // loop will restart it. Wake the task that unregisters this host from obsolete
                // rollouts, in case the hook has left its old rollout.
                Ok(0) if may_restart => self.leaving.notify_one(),

                Err(error) if !self.is_single => {
                    self.report_error(&error);
                    let stopped = self.stage.wait_for(|stage| *stage > Stage::Running);
                    if tokio::time::timeout(RETRY_AFTER, stopped).await.is_ok() {
                        return (self.name, Ok(0));
                    }
                }
                ended => return (self.name, ended),
            }
        }
    }

    fn lacks_turns(&self) -> bool {
        matches!(&self.plan, HookPlan::State(plan) if plan.turn_refusal.find().is_some())
    }

    async fn run_once(&self) -> Result<u8, RunError> {
        let Connection { client, feeds } = self.connection.clone();
        let stage = self.stage.clone();
        let notify = Rc::clone(&self.notify);

        match self.plan.for_run(&self.directory, &self.state) {
            HookPlan::Events(plan) => run(plan, client, stage, notify).await,
            HookPlan::State(plan) => {
                let is_rolling_back = Rc::clone(&self.is_rolling_back);
                state_hook::run::run(*plan, &feeds, client, stage, notify, is_rolling_back).await
            }
        }
    }

    fn report_error(&self, error: &RunError) {
        let seconds = RETRY_AFTER.as_secs();
        self.notify.log(
            Some(&self.name),
            &format!("{error}; starting again in {seconds} s"),
        );

        self.notify
            .update(&self.name, |status| status.fail_to_start("cannot start"));
        self.notify.mark_started(&self.name);
    }
}
