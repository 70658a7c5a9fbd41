//! The reasons why a change fails on a host.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use oxetcd_fleet::report::REFUSAL;
use oxetcd_hookfile::render::PrepareError;
use oxetcd_rollout::host::contact::ContactPath;
use oxetcd_rollout::host::turn::Loss;
use oxetcd_system::host::systemd::UnitFault;

use crate::hook::output::WriteError;
use crate::hook::process::command::Outcome;
use crate::hook::process::user::UserError;
use crate::hook::record::registration::REQUEST_TIMEOUT;
use crate::hook::status::tail::OutputTail;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ApplyError {
    #[error("{0}")]
    Prepare(Arc<PrepareError>),
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The files were left unchanged, because the hook's keys may be incomplete, for example after
    /// it has lost permission to read some of them. Holds the reason.
    #[error("nothing was changed: {0}")]
    Held(String),
    #[error("cannot write the state file {0}: {1}")]
    Record(PathBuf, std::io::Error),
    /// A template's check command rejected the new file. Holds the file's destination path, and how
    /// the command ended.
    #[error("the check of the new {0} {1}; no file was replaced")]
    Check(String, Outcome),
    #[error("the check of the new files {0}; restored the old files, and ran no command")]
    HookCheck(Outcome),
    #[error("the check {0}; ran no command")]
    CheckWithoutFiles(Outcome),
    #[error(
        "{0}; correct that line, or create what it names in `prepare`; restored the old files, and ran no command"
    )]
    Unit(Box<UnitFault>),
    /// A site would replace a file that no hook has written. `diff` may contain secrets.
    #[error("{path} {refusal}; {remedy}", refusal = REFUSAL)]
    Foreign {
        path: PathBuf,
        diff: String,
        remedy: &'static str,
    },
    /// A command that precedes the files has failed. Holds its name, such as `prepare`.
    #[error("{0} {1}; no file was replaced")]
    PrepareCommand(&'static str, Outcome),
    /// Packages cannot be installed, although no command has failed. Holds the reason.
    #[error("packages: {0}")]
    Packages(String),
    #[error("{0}; create it before the files are written, or correct `owner`")]
    MissingOwner(UserError),
    #[error("the owners of the files exist now; starting again")]
    NewOwner,
    /// The hook's command failed. Holds the command's name and how it ended.
    #[error("{0} {1}")]
    Command(String, Outcome),
    /// `verify` did not pass in time. Holds the timeout, and how the last run of `verify` ended.
    #[error("verify did not pass within {seconds} s: it {1}", seconds = .0.as_secs_f64())]
    Verify(Duration, Outcome),
    /// `verify` passed at first, but failed after this many seconds.
    #[error("verify passed for only {0} s: then it {1}")]
    Relapse(u64, Outcome),
    #[error("{0}")]
    Return(Loss),
    #[error("{} any more; the firewall must admit new connections to both ports of the members, and their replies", .0.describe_loss())]
    Contact(ContactPath),
    /// The hook's command was not started, for a reason unrelated to the change. For example, the
    /// service's announcement could not be withdrawn.
    #[error("postponed: {0}")]
    Postponed(String),
    #[error(
        "cancelled the change, because the keys or the hook have changed; no file was replaced"
    )]
    Cancelled,
    #[error("stopped waiting for the service, because a key change alters the rendered files")]
    Superseded,
    #[error("stopped before the files had passed; going on at the next start")]
    Interrupted,
    /// The thread that writes the files panicked.
    #[error("cannot write the files: {0}")]
    Lost(#[from] tokio::task::JoinError),
}

impl ApplyError {
    /// Returns the error in a few words, for a status line.
    pub(crate) fn summary(&self) -> String {
        match self {
            Self::Prepare(error) if matches!(**error, PrepareError::Claim(_)) => error.to_string(),
            Self::Prepare(error) if matches!(**error, PrepareError::Copy(_)) => {
                String::from("keys not copied")
            }
            Self::Prepare(error) => match (error.fail_message(), error.describe_kind()) {
                (Some(message), _) => format!("template: {message}"),
                (None, Some(kind)) => format!("template not rendered: {kind}"),
                (None, None) => String::from("template not rendered"),
            },

            Self::Write(error) => format!("file not written: {error}"),
            Self::Record(..) | Self::Postponed(_) | Self::Cancelled | Self::Superseded => {
                self.to_string()
            }

            Self::Relapse(seconds, outcome) => format!(
                "verify: {} after passing for {seconds} s",
                outcome.summary()
            ),
            Self::Return(Loss::Died(_)) => String::from("a service has died"),
            Self::Return(Loss::Missing(_)) => String::from("a service is not announced again"),
            Self::Return(Loss::NotArrived(_)) => String::from("a service is not announced"),
            Self::Return(loss @ Loss::Refused(_)) => loss.to_string(),
            Self::Contact(path) => format!("contact: {}", path.describe_loss()),

            Self::Lost(_) => String::from("file not written"),
            Self::Held(_) => String::from("files kept, because keys are missing"),

            Self::Check(_, outcome)
            | Self::HookCheck(outcome)
            | Self::CheckWithoutFiles(outcome) => {
                format!("check: {}", outcome.summary())
            }
            Self::Unit(fault) => fault.to_string(),
            Self::PrepareCommand(name, outcome) => format!("{name}: {}", outcome.summary()),
            Self::Foreign { .. } | Self::Packages(_) | Self::MissingOwner(_) | Self::NewOwner => {
                self.to_string()
            }
            Self::Command(_, outcome) => outcome.summary(),
            Self::Verify(_, outcome) => format!("verify: {}", outcome.summary()),
            Self::Interrupted => String::from("interrupted"),
        }
    }

    /// Returns the output of the failed step. For a step without output, returns the error message instead.
    pub(crate) fn take_output(&self, output: &OutputTail) -> String {
        let is_cut_short = matches!(self, Self::Interrupted | Self::Superseded);
        if !is_cut_short && self.outcome().is_none() {
            output.take();
            output.push(self.to_string().as_bytes());
        }
        output.take()
    }

    /// Returns the setting whose time limit has expired, if that is the cause.
    pub(crate) fn find_expired_limit(&self, is_of_site: bool) -> Option<&'static str> {
        if matches!(self, Self::Verify(..)) {
            return Some(if is_of_site {
                "health-timeout"
            } else {
                "verify-timeout"
            });
        }

        if matches!(self, Self::Relapse(..)) {
            return None;
        }
        self.outcome()?.is_timeout().then_some("timeout")
    }

    /// Returns whether the error is a local disk problem: a full disk, or a state file that cannot be written.
    pub(crate) fn is_of_disk(&self) -> bool {
        matches!(self, Self::Record(..))
            || matches!(self, Self::Write(error) if error.is_disk_full())
    }

    /// Returns whether a command was terminated because the process that runs the hooks is shutting
    /// down.
    pub(crate) fn is_shutdown(&self) -> bool {
        matches!(
            self,
            Self::Check(_, Outcome::Stopped)
                | Self::HookCheck(Outcome::Stopped)
                | Self::CheckWithoutFiles(Outcome::Stopped)
                | Self::PrepareCommand(_, Outcome::Stopped)
                | Self::Command(_, Outcome::Stopped)
                | Self::Interrupted
        )
    }

    /// Returns whether the turn has failed, instead of being put off until the host can take it.
    pub(crate) fn fails_turn(&self) -> bool {
        let is_put_off = matches!(
            self,
            Self::Held(_)
                | Self::NewOwner
                | Self::Postponed(_)
                | Self::Cancelled
                | Self::Superseded
        );
        !is_put_off && !self.is_of_disk() && !self.is_shutdown()
    }

    /// Returns the exit code of a hook that ends with this error.
    pub(crate) fn code(&self) -> u8 {
        self.outcome().map_or(1, Outcome::code)
    }

    /// Returns how the failed command has ended, if a command has failed.
    fn outcome(&self) -> Option<&Outcome> {
        match self {
            Self::Check(_, outcome)
            | Self::HookCheck(outcome)
            | Self::CheckWithoutFiles(outcome)
            | Self::Command(_, outcome)
            | Self::PrepareCommand(_, outcome)
            | Self::Verify(_, outcome)
            | Self::Relapse(_, outcome) => Some(outcome),
            Self::Prepare(_)
            | Self::Write(_)
            | Self::Held(_)
            | Self::Record(..)
            | Self::Foreign { .. }
            | Self::Unit(_)
            | Self::Packages(_)
            | Self::MissingOwner(_)
            | Self::NewOwner
            | Self::Return(_)
            | Self::Contact(_)
            | Self::Postponed(_)
            | Self::Cancelled
            | Self::Superseded
            | Self::Interrupted
            | Self::Lost(_) => None,
        }
    }
}

/// Runs disk I/O on a blocking thread.
pub(crate) async fn in_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, WriteError> + Send + 'static,
) -> Result<T, ApplyError> {
    Ok(tokio::task::spawn_blocking(work).await??)
}

/// Awaits a request to the cluster. If it fails, postpones the change with "cannot `purpose`".
pub(crate) async fn request_or_postpone<T>(
    purpose: &str,
    request: impl Future<Output = Result<T, impl ToString>>,
) -> Result<T, ApplyError> {
    let cause = match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Ok(Ok(response)) => return Ok(response),
        Ok(Err(error)) => error.to_string(),
        Err(_) => String::from("no response"),
    };
    Err(ApplyError::Postponed(format!("cannot {purpose}: {cause}")))
}
