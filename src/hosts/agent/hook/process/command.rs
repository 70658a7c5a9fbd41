//! Runs a hook's command as a child process, and terminates it on timeout or shutdown.
//!
//! Each command leads its own process group, so that a timeout also kills its children. The
//! command's output goes to the stdout and stderr of this process.

use std::ffi::{OsStr, OsString};
use std::fmt;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::watch;
use tokio::time::sleep;

use oxetcd_fleet::report::HealthResult;
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::script::to_shell_text;
use oxetcd_system::host::log_queue::Stream;
use oxetcd_system::host::program::{self, CODE_NOT_EXECUTABLE, CODE_NOT_FOUND, Obstacle};

use super::environment::Variables;
use super::open_files::with_original_limit;
use super::shutdown::{KILL_AFTER, Stage};
use super::unconfined;
use super::user::User;
use crate::hook::status::tail::OutputTail;
use crate::inherit::set_environment;
use crate::lock::CODE_SIGNALLED;

/// The exit code that `timeout(1)` returns for a command that took too long.
const CODE_TIMED_OUT: u8 = 124;

/// The environment variables that hold or point to this process's credentials. A command that runs
/// as another user does not inherit them.
const CREDENTIALS: [&str; 11] = [
    "ETCDCTL_USER",
    "ETCDCTL_PASSWORD",
    "ETCDCTL_AUTH_JWT_TOKEN",
    "ETCDCTL_CERT",
    "ETCDCTL_KEY",
    "ETCDCTL_USERNAME",
    "ETCDCTL_PASSWORD_FILE",
    "ETCDCTL_CERT_FILE",
    "ETCDCTL_KEY_FILE",
    "ETCDCTL_CONFIG",
    "CREDENTIALS_DIRECTORY",
];

/// The command that a hook or `exec-watch` runs, with its environment, user and timeout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandSpec {
    /// The program and its arguments. Empty for a state hook that has no `command`.
    pub words: Vec<OsString>,
    pub environment: Vec<(String, String)>,
    /// The user that runs the command; `None` for the user of this process.
    pub user: Option<User>,
    /// Whether the event is written to the command's stdin, as JSON.
    pub json: bool,
    pub timeout: Option<Duration>,
    /// Whether the words are a script for `/bin/sh -c` that stops at its first failure.
    pub stops_at_failure: bool,
}

/// The environment and stdin for one run of a hook's command.
#[derive(Clone, Debug, Default)]
pub(crate) struct Input {
    /// Default environment variables, which [`CommandSpec::environment`] may override.
    pub(crate) context: Vec<(&'static str, String)>,
    /// Variables that take precedence over the command's configured environment.
    pub(crate) variables: Variables,
    /// The data for the command's stdin; `None` for `/dev/null`.
    pub(crate) stdin: Option<Bytes>,
    /// The buffer that captures the end of the command's output, for failure reports.
    pub(crate) tail: Option<OutputTail>,
    /// The transient systemd unit in which the command runs. It needs `tail`, and has no stdin.
    pub(crate) unit: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandMissing {
    #[error("command {0} is not executable")]
    NotExecutable(String),
    #[error("command {0} not found")]
    NotFound(String),
    #[error("command {0} cannot be started: {1}")]
    Interpreter(String, Obstacle),
}

impl CommandSpec {
    /// Returns another command with the same user, environment and timeout.
    pub(crate) fn with_words(&self, words: &[impl AsRef<OsStr>]) -> Self {
        Self {
            words: words.iter().map(OsString::from).collect(),
            stops_at_failure: false,
            ..self.clone()
        }
    }

    /// Returns the command `words` of `hook`, with the same user, environment and timeout.
    pub(crate) fn with_command_of(&self, hook: &Hook, words: &[String]) -> Self {
        Self {
            stops_at_failure: to_shell_text(words).is_some_and(|text| hook.is_script(text)),
            ..self.with_words(words)
        }
    }

    /// Returns the program name, for messages.
    pub(crate) fn name(&self) -> String {
        let first = self.words.first();
        first.map_or_default(|word| word.to_string_lossy().into_owned())
    }

    /// Checks that the command's program could be started now.
    ///
    /// # Errors
    ///
    /// The program or its interpreter is missing, or is not executable.
    pub fn check(&self) -> Result<(), CommandMissing> {
        let first = self.words.first();
        match first.and_then(|word| program::find_obstacle(word, self.find_search_path())) {
            None => Ok(()),
            Some(Obstacle::Missing) => Err(CommandMissing::NotFound(self.name())),
            Some(Obstacle::NotExecutable) => Err(CommandMissing::NotExecutable(self.name())),
            Some(obstacle @ Obstacle::Interpreter(_)) => {
                Err(CommandMissing::Interpreter(self.name(), obstacle))
            }
        }
    }

    /// Returns the command's own `PATH`, if it has one.
    fn find_search_path(&self) -> Option<&OsStr> {
        let (_, value) = self.environment.iter().rfind(|(name, _)| name == "PATH")?;
        Some(OsStr::new(value))
    }

    /// Adds the cause to an exit with which a shell or a wrapper says that it cannot start a program.
    fn explain(&self, outcome: Outcome, tail: Option<&OutputTail>) -> Outcome {
        let Outcome::Exited(code @ 1..) = outcome else {
            return outcome;
        };

        let words = self
            .words
            .iter()
            .map(|word| word.to_string_lossy().into_owned());
        let output = tail.map(OutputTail::peek).unwrap_or_default();
        match program::explain_exit(
            &Vec::from_iter(words),
            self.find_search_path(),
            code,
            &output,
        ) {
            Some(cause) => Outcome::ExitedBecause { code, cause },
            None => outcome,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Exited(i32),
    /// The command was killed by a signal that this process did not send.
    Signalled(i32),
    /// The command exceeded this timeout and was terminated.
    TimedOut(Duration),
    /// The command was terminated because this process is stopping.
    Stopped,
    /// The command succeeded, but a program does not run with its new configuration. Holds the reason.
    NotLoaded(String),
    /// The command succeeded, but a program has rejected the reload, and keeps running as before.
    Rejected(String),
    /// The command could not be started. `found` tells whether its program exists.
    NotStarted {
        program: String,
        found: bool,
        cause: String,
    },
    /// The command was not started, because it cannot receive its event. Holds the reason.
    Refused(String),
    /// The command has exited with `code` for a known cause, such as a missing program or unit.
    ExitedBecause {
        code: i32,
        cause: String,
    },
    /// The health check of a site's service has failed. It counts as the exit code 1, as in `etcdctl site probe`.
    Unhealthy(HealthResult),
    /// A step of a site's turn, such as `before-start`, has failed. Holds its name, and how the step ended.
    InStep(&'static str, Box<Outcome>),
    /// The result of the command is unknown. Holds the reason.
    Lost(String),
}

impl Outcome {
    pub(crate) fn is_success(&self) -> bool {
        *self == Self::Exited(0)
    }

    pub(crate) fn is_timeout(&self) -> bool {
        if let Self::InStep(_, outcome) = self {
            return outcome.is_timeout();
        }
        matches!(self, Self::TimedOut(_))
    }

    pub(crate) fn require_success(self) -> Result<(), Self> {
        if self.is_success() { Ok(()) } else { Err(self) }
    }

    /// Returns the exit code that a shell would report for this outcome.
    pub(crate) fn code(&self) -> u8 {
        match self {
            Self::Exited(code) | Self::ExitedBecause { code, .. } => {
                u8::try_from(*code).unwrap_or(u8::MAX)
            }
            Self::Signalled(signal) => u8::try_from(CODE_SIGNALLED + signal).unwrap_or(u8::MAX),
            Self::TimedOut(_) => CODE_TIMED_OUT,
            Self::NotLoaded(_) | Self::Rejected(_) | Self::Unhealthy(_) => 1,
            Self::InStep(_, outcome) => outcome.code(),
            Self::Stopped => {
                u8::try_from(CODE_SIGNALLED + Signal::SIGTERM as i32).unwrap_or(u8::MAX)
            }
            Self::NotStarted { found: true, .. } | Self::Refused(_) | Self::Lost(_) => {
                CODE_NOT_EXECUTABLE
            }
            Self::NotStarted { found: false, .. } => CODE_NOT_FOUND,
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exited(code) => write!(f, "exited with code {code}"),
            Self::Unhealthy(_) => Self::Exited(1).fmt(f),
            Self::Signalled(signal) => match Signal::try_from(*signal) {
                Ok(signal) => write!(f, "was killed by {signal}"),
                Err(_) => write!(f, "was killed by signal {signal}"),
            },
            Self::TimedOut(limit) => {
                write!(f, "timed out after {} s", limit.as_secs_f64())
            }
            Self::Stopped => write!(f, "was terminated at shutdown"),
            Self::NotLoaded(reason) | Self::Rejected(reason) => {
                write!(f, "succeeded, but {reason}")
            }
            Self::NotStarted { program, cause, .. } => {
                write!(f, "cannot be started: {program}: {cause}")
            }
            Self::Refused(reason) => write!(f, "was not started: {reason}"),
            Self::ExitedBecause { code, cause } => write!(f, "exited with code {code}: {cause}"),
            Self::InStep(step, outcome) => write!(f, "failed, because `{step}` {outcome}"),
            Self::Lost(reason) => write!(f, "has an unknown result: {reason}"),
        }
    }
}

impl Outcome {
    /// Describes the outcome in a few words, for a status line.
    pub(crate) fn summary(&self) -> String {
        match self {
            Self::Exited(code) => format!("exit {code}"),
            Self::Unhealthy(_) => Self::Exited(1).summary(),
            Self::Signalled(signal) => Signal::try_from(*signal)
                .map_or_else(|_| format!("signal {signal}"), |signal| signal.to_string()),
            Self::TimedOut(limit) => format!("timeout after {} s", limit.as_secs_f64()),
            Self::Stopped => String::from("terminated"),
            Self::NotLoaded(reason) | Self::Rejected(reason) | Self::Refused(reason) => {
                reason.clone()
            }
            Self::NotStarted { program, cause, .. } => {
                format!("{program} cannot be started: {cause}")
            }
            Self::ExitedBecause { code, cause } => format!("exit {code}: {cause}"),
            Self::InStep(step, outcome) => format!("{step}: {}", outcome.summary()),
            Self::Lost(reason) => format!("unknown result: {reason}"),
        }
    }
}

/// Runs a command until it exits, times out or is terminated at shutdown.
pub(crate) async fn run(
    spec: Arc<CommandSpec>,
    input: Input,
    stage: watch::Receiver<Stage>,
) -> Outcome {
    let tail = input.tail.clone();
    let event = input.stdin.clone().unwrap_or_default();
    let mut child = match spawn(&spec, input) {
        Ok(child) => child,
        Err(outcome) => return outcome,
    };

    let stdout = child.stdout.take();
    let stderr = child.stderr.take();
    let waiting = wait(child, &spec, &event, stage);
    let Some(tail) = tail else {
        return spec.explain(waiting.await, None);
    };

    let has_ended = watch::Sender::new(false);
    let waiting = async {
        let outcome = waiting.await;
        has_ended.send_replace(true);
        outcome
    };

    let stdout = tail.relay(stdout, Stream::Stdout, has_ended.subscribe());
    let stderr = tail.relay(stderr, Stream::Stderr, has_ended.subscribe());
    let outcome = Box::pin(async { tokio::join!(waiting, stdout, stderr).0 }).await;
    if !matches!(outcome, Outcome::Exited(_)) {
        tail.discard_unfinished_line();
    }
    spec.explain(outcome, Some(&tail))
}

async fn wait(
    mut child: Child,
    spec: &CommandSpec,
    event: &[u8],
    mut stage: watch::Receiver<Stage>,
) -> Outcome {
    let stdin = child.stdin.take();

    let limit = spec.timeout.unwrap_or(Duration::MAX);
    let outcome = tokio::select! {
        status = child.wait() => return to_outcome(status),
        () = write_event(stdin, event) => Outcome::Stopped,
        () = sleep(limit) => Outcome::TimedOut(limit),
        _ = stage.wait_for(|stage| *stage >= Stage::Terminating) => Outcome::Stopped,
    };
    let end = terminate(&mut child, stage).await;

    // Many programs exit with 0 on SIGTERM, which does not show that they have finished their work in time.
    if end.is_success() && !outcome.is_timeout() {
        return end;
    }
    outcome
}

fn spawn(spec: &CommandSpec, input: Input) -> Result<Child, Outcome> {
    let mut words = spec.words.clone();
    if spec.stops_at_failure {
        words.insert(1, OsString::from("-e"));
    }
    if let Some(user) = &spec.user {
        words = user.wrap_command(&words);
    }
    if let Some(unit) = &input.unit {
        words = unconfined::wrap_command(unit, &words);
    }

    let mut words = words.into_iter();
    let first = words.next().unwrap_or_default();
    let mut command = Command::new(&first);

    let stdin = match input.stdin {
        Some(_) => Stdio::piped(),
        None => Stdio::null(),
    };
    command.args(words).stdin(stdin).process_group(0);
    if input.tail.is_some() {
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
    }

    let user = spec.user.as_ref();
    set_environment(&mut command, user.map(|user| &user.account));
    if user.is_some_and(|user| user.is_other) {
        for name in CREDENTIALS {
            command.env_remove(name);
        }
    }

    command.envs(input.context);
    command.envs(spec.environment.iter().map(|(name, value)| (name, value)));
    for (name, _) in &input.variables.left_out {
        command.env_remove(name);
    }
    command.envs(input.variables.set);

    with_original_limit(|| command.spawn()).map_err(|error| Outcome::NotStarted {
        program: first.to_string_lossy().into_owned(),
        found: error.kind() != io::ErrorKind::NotFound,
        cause: program::explain_error(&first, spec.find_search_path(), &error),
    })
}

/// Writes the event to the command's stdin. Ignores errors, because the command need not read its
/// input.
///
/// Never returns, so that the caller's `select!` keeps waiting for the command after the write.
async fn write_event(input: Option<ChildStdin>, event: &[u8]) {
    if let Some(mut input) = input {
        let _ = input.write_all(event).await;
        let _ = input.write_all(b"\n").await;
        drop(input);
    }
    std::future::pending().await
}

/// Terminates a command and its process group, and returns how the command has ended.
async fn terminate(child: &mut Child, mut stage: watch::Receiver<Stage>) -> Outcome {
    let group = child.id().map(|id| Pid::from_raw(id.cast_signed()));
    send_signal(group, Signal::SIGTERM);
    tokio::select! {
        _ = child.wait() => {}
        () = sleep(KILL_AFTER) => {}
        _ = stage.wait_for(|stage| *stage >= Stage::Killing) => {}
    }

    // Kill the group even if the command has exited, because its children may still be running.
    send_signal(group, Signal::SIGKILL);
    to_outcome(child.wait().await)
}

/// Signals a process group. Ignores errors, because the group may already be gone.
fn send_signal(group: Option<Pid>, signal: Signal) {
    if let Some(group) = group {
        let _ = killpg(group, signal);
    }
}

fn to_outcome(status: io::Result<ExitStatus>) -> Outcome {
    match status {
        Ok(status) => match (status.code(), status.signal()) {
            (Some(code), _) => Outcome::Exited(code),
            (None, signal) => Outcome::Signalled(signal.unwrap_or_default()),
        },
        Err(error) => Outcome::Lost(error.to_string()),
    }
}
