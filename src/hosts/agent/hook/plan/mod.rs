//! Resolves a hook's definition into its *plan*: the settings with which it runs on this host.
//!
//! - This file has the plan of an event hook or `exec-watch`, and `state` has that of a state hook.
//! - `units` has the types in which a plan holds the decisions about its units.
//! - `guards` says what the turns and the rollback cover, and `turn_refusal` why a host takes no turns.
//! - `owners` accepts the owners that a step has yet to create.
//! - `effective` completes a definition with what only this host knows.
//! - `resolver` and `secrecy_cache` are the caches that a plan keeps between renderings.

mod effective;
mod guards;
pub(crate) mod owners;
mod resolver;
mod secrecy_cache;
pub(crate) mod state;
mod turn_refusal;
pub(crate) mod units;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use oxetcd_hookfile::schema::directory::{HookDirectory, HookError};
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::script::to_shell_text;
use oxetcd_hookfile::schema::turn::ShowOutput;
use oxetcd_template::watched::subject::Subject;

use crate::hook::process::command::CommandSpec;
use crate::hook::process::user::{User, UserError};
use state::StatePlan;

/// The default timeout of a hook's command.
pub(super) const TIMEOUT: Duration = Duration::from_secs(300);

/// The resolved, ready-to-run settings of a hook.
#[derive(Clone)]
pub enum HookPlan {
    /// An event hook, which runs its command for each change.
    Events(Plan),
    /// A state hook, which keeps files or a service in sync with the keys.
    State(Box<StatePlan>),
}

/// The settings of an event hook or `exec-watch`: which keys to watch, and which command to run for each change.
#[derive(Clone)]
pub struct Plan {
    /// The hook's name, for messages; none for `exec-watch`.
    pub name: Option<String>,
    pub subject: Subject,
    /// The index after which to start watching, or `None` for the current index. Ignored if the
    /// state file records where to resume.
    pub after: Option<u64>,
    /// Whether the command runs for existing keys at start.
    pub initial: bool,
    pub rules: Rules,
    pub spec: Arc<CommandSpec>,
    pub on_failure: OnFailure,
    /// Whether to log a line when the command exits with a non-zero code. Other failures, such as a
    /// timeout, are logged regardless.
    pub prints_codes: bool,
    /// The users who may see the output of a failed command.
    pub show_output: ShowOutput,
    pub state: Option<PathBuf>,
}

/// The options that control when an event hook's commands run and are retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    pub concurrency: usize,
    /// The time for which a key must stay unchanged before the command runs for its latest change.
    /// Zero runs the command for every change.
    pub debounce: Duration,
    pub retries: u32,
}

/// The action to take when a command has failed and has no retries left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFailure {
    /// No action is configured. Continue after a failure, but exit with code 1 if the command
    /// cannot be started, as etcd 0.4 does.
    Unset,
    /// Print the failure and continue.
    Continue,
    /// Continue, but stay failing until the command succeeds for the same key.
    Keep,
    /// Stop the hook with the failed command's exit code. The change is not recorded as handled.
    Stop,
}

/// The reason why a hook cannot be started.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    /// The hook's file is unreadable, unsafe or invalid.
    #[error("{0}")]
    File(HookError),
    /// The hook's command cannot run as the configured `user`. Holds the hook's name and the
    /// reason.
    #[error("{0}: error: {1}")]
    User(String, UserError),
    /// The hook has a recognized mistake, such as template braces in a command. Holds the hook's name and the reason.
    #[error("{0}: error: {1}")]
    Mistake(String, String),
}

impl HookPlan {
    /// Reads the named hook's file and builds its plan. `state` is the directory for state files.
    ///
    /// # Errors
    ///
    /// [`PlanError::File`] if the hook's file was refused, [`PlanError::User`] if it names an unknown user.
    pub fn read(hooks: &HookDirectory, name: &str, state: &Path) -> Result<Self, PlanError> {
        let hook = hooks.read(name).map_err(PlanError::File)?;
        Self::new(name, &hook, hooks.path(), state)
    }

    /// Builds the runtime settings of a hook. `directory` contains the hook file, and `state` is
    /// the directory for its state file.
    ///
    /// # Errors
    ///
    /// [`PlanError::Mistake`] if the hook has a recognized mistake, and the errors of [`Self::resolve`].
    pub(super) fn new(
        name: &str,
        hook: &Hook,
        directory: &Path,
        state: &Path,
    ) -> Result<Self, PlanError> {
        if let Some(mistake) = hook.list_refusals().into_iter().next() {
            return Err(PlanError::Mistake(name.to_owned(), mistake.text));
        }
        Self::resolve(name, hook, directory, state)
    }

    /// Builds the runtime settings of a definition that has already run on this host.
    ///
    /// # Errors
    ///
    /// [`PlanError::User`] if the hook names an unknown user, or a user that this process may not
    /// run commands as.
    pub(super) fn resolve(
        name: &str,
        hook: &Hook,
        directory: &Path,
        state: &Path,
    ) -> Result<Self, PlanError> {
        let failed = |error| PlanError::User(name.to_owned(), error);
        let spec = CommandSpec::from_hook(hook).map_err(failed)?;

        if hook.is_by_state() {
            let state = state.join(format!("{name}.rendered"));
            let plan = StatePlan::before_prepare(name, hook, spec, directory, state);
            return plan.map(Box::new).map(Self::State).map_err(failed);
        }

        let state = state.join(format!("{name}.state"));
        Ok(Self::Events(Plan::from_hook(name, hook, spec, state)))
    }

    pub fn spec(&self) -> &CommandSpec {
        match self {
            Self::Events(plan) => &plan.spec,
            Self::State(plan) => &plan.spec,
        }
    }

    /// Returns all keys or subtrees that the hook watches.
    pub fn subjects(&self) -> Vec<Subject> {
        match self {
            Self::Events(plan) => vec![plan.subject.clone()],
            Self::State(plan) => plan.subjects(),
        }
    }

    /// Returns the first key or subtree that the hook watches.
    pub(crate) fn subject(&self) -> &Subject {
        match self {
            Self::Events(plan) => &plan.subject,
            Self::State(plan) => &plan.subject,
        }
    }
}

impl Plan {
    fn from_hook(name: &str, hook: &Hook, spec: CommandSpec, state: PathBuf) -> Self {
        Self {
            name: Some(name.to_owned()),
            subject: hook.subject(),
            after: None,
            initial: hook.initial,
            rules: Rules {
                concurrency: hook.concurrency.into(),
                debounce: hook.debounce,
                retries: hook.retries,
            },
            spec: Arc::new(spec),
            on_failure: if hook.stops {
                OnFailure::Stop
            } else if hook.keeps_failures {
                OnFailure::Keep
            } else {
                OnFailure::Continue
            },
            prints_codes: true,
            show_output: hook.turn.show_output,
            state: Some(state),
        }
    }
}

impl CommandSpec {
    fn from_hook(hook: &Hook) -> Result<Self, UserError> {
        Ok(Self {
            words: hook.words.iter().map(OsString::from).collect(),
            environment: hook.environment.clone(),
            user: hook.user.as_deref().map(User::find).transpose()?,
            json: hook.json,
            timeout: Some(hook.timeout.unwrap_or(TIMEOUT)),
            stops_at_failure: to_shell_text(&hook.words).is_some_and(|text| hook.is_script(text)),
        })
    }
}
