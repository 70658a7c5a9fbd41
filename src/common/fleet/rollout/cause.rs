//! The type of a hook's failure. Programs decide by it, and only show the text beside it.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct FailureCause {
    pub kind: CauseKind,
    pub step: TurnStep,
    /// The path that the host could not write, or refused to replace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The number of the system's error, as on Linux.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub errno: Option<i32>,
    /// The time limit that has expired.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit_ms: Option<u64>,
    /// The result of the last health check, in the steps `Health` and `Hold`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<HealthResult>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CauseKind {
    /// A template has called `fail`, whose message the reason quotes.
    FailCall,
    /// The step's command has exceeded its time limit.
    Timeout,
    /// A path could not be written.
    Write,
    /// A site would replace a file that it has not written.
    ForeignFile,
    /// The user or the group of an `owner` does not exist.
    MissingOwner,
    /// systemd could not start a unit with its new files, so none was restarted.
    InvalidUnit,
    /// A service has ended after its start.
    ServiceDied,
    /// Any other failure of the step, such as a command's exit status.
    #[default]
    #[serde(other)]
    Other,
}

/// The result of a failed health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HealthResult {
    /// A unit is not active, or keeps crashing.
    InactiveUnit,
    /// Nothing listens on the port.
    ClosedPort,
    /// The port is open, but not at the host's address.
    OtherAddress,
    /// The service has not responded in time, or has responded with 502, 503 or 504.
    Unavailable,
    /// The `health` command has run, and has failed.
    FailedCommand,
    /// Any other result, such as the status 500 or a command that the shell cannot run.
    #[serde(other)]
    Other,
}

/// A part of a host's work on a change, in the order of a turn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TurnStep {
    Template,
    Packages,
    Users,
    Prepare,
    Check,
    Withdrawal,
    Files,
    Tmpfiles,
    Sysctl,
    BeforeStart,
    /// The `command` of a hook, or a call of `systemctl` whose verb is not known.
    Command,
    Restart,
    Reload,
    AfterStart,
    Health,
    Hold,
    Return,
    /// The wait for new connections between the host and the cluster.
    Contact,
    /// A step that this release does not know.
    #[default]
    #[serde(other)]
    Other,
}

impl FailureCause {
    pub fn new(kind: CauseKind, step: TurnStep) -> Self {
        Self {
            kind,
            step,
            ..Self::default()
        }
    }
}

impl HealthResult {
    /// Returns whether a correct service can give this result while it is still starting.
    pub fn may_be_starting(self) -> bool {
        matches!(
            self,
            Self::ClosedPort | Self::Unavailable | Self::FailedCommand
        )
    }
}

impl TurnStep {
    /// Returns the step that runs the command `name`, by which a failure's reason calls it too.
    pub fn of_command(name: &str) -> Option<Self> {
        match name {
            "packages" => Some(Self::Packages),
            "systemd-sysusers" => Some(Self::Users),
            "prepare" => Some(Self::Prepare),
            "check" => Some(Self::Check),
            "systemd-tmpfiles" => Some(Self::Tmpfiles),
            "systemd-sysctl" => Some(Self::Sysctl),
            "before-start" => Some(Self::BeforeStart),
            "after-start" => Some(Self::AfterStart),
            _ => None,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Template => "templates",
            Self::Packages => "packages",
            Self::Users => "users",
            Self::Prepare => "prepare",
            Self::Check => "check",
            Self::Withdrawal => "withdrawal",
            Self::Files => "files",
            Self::Tmpfiles => "tmpfiles",
            Self::Sysctl => "sysctl",
            Self::BeforeStart => "before-start",
            Self::Command => "command",
            Self::Restart => "restart",
            Self::Reload => "reload",
            Self::AfterStart => "after-start",
            Self::Health => "health",
            Self::Hold => "hold",
            Self::Return => "return",
            Self::Contact => "contact",
            Self::Other => "another step",
        }
    }

    /// Returns the coarser name under which the API shows a failure of this step.
    pub fn to_failure_name(self) -> &'static str {
        match self {
            Self::Template => "template",
            Self::Packages | Self::Users | Self::Prepare => "prepare",
            Self::Withdrawal => "withdraw",
            Self::Files => "write",
            Self::Tmpfiles
            | Self::Sysctl
            | Self::BeforeStart
            | Self::Command
            | Self::Restart
            | Self::Reload
            | Self::AfterStart => "command",
            Self::Health => "verify",
            Self::Check | Self::Hold | Self::Return | Self::Contact => self.name(),
            Self::Other => "",
        }
    }
}
