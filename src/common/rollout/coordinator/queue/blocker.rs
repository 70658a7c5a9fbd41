//! Defines and formats the reasons why a turn, a reboot or a drain must wait.

use std::fmt;

use oxetcd_fleet::rollout::progress::{INCOMPLETE_REPORT_ADVICE, UNREPORTED};
use oxetcd_fleet::rollout::state::{FollowerName, Health, SetAside};
use oxetcd_fleet::rollout::{ListedBlocker, Obstacle, OutCause};

/// The way in which a host that is no primary will get its turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Prospect {
    /// It has its turn, or waits for something that will end.
    Underway,
    /// It has given its turn back, as for a failing balancer, and asks again after a pause.
    Postponed,
    /// Only its own request is missing, which may never come.
    Due,
    /// A fault of its own, such as a full disk, keeps it from trying a change that no host has tried.
    Faulty,
}

/// The reason why a turn, a reboot or a drain must wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Blocker {
    /// A reason such as a halt or another host's turn.
    Obstacle(Obstacle),
    /// The waiting host has one of the last healthy instances of `service`, and so must not go down.
    LastInstance {
        service: String,
        /// Another host, whose instance of `service` is unavailable.
        host: String,
        /// The health of the unavailable instance.
        health: Health,
        /// The turn, drain or reboot that made the instance unavailable, if any.
        cause: Option<OutCause>,
        /// The `min-healthy` that is not met, or `None` for the default of one instance.
        shortage: Option<Shortage>,
    },
    /// `service` could not spare the waiting host even if all its instances were healthy.
    ImpossibleMinimum {
        service: String,
        shortage: Shortage,
    },
    /// It is not yet known whether `service` is redundant. Several hosts announce it, but until
    /// their next health checks, one announcement could be left over from a failover.
    UnknownRedundancy {
        service: String,
    },
    /// The change has not yet succeeded on any host, and `host` is trying it first.
    Canary {
        host: String,
    },
    /// The waiting host is a voter, a turn has ended with its host, and the voter `host` is not live.
    MissingVoter {
        host: String,
    },
    /// The waiting host is a voter, `voter` is not live, and the worker `host` has yet to try the change.
    WorkerFirst {
        host: String,
        voter: String,
    },
    /// The waiting host is in its turn, and `host` is running `before-start`.
    BeforeStart {
        host: String,
    },
    /// The author of the change has chosen `host` to try it first.
    ChosenFirst {
        host: String,
    },
    /// The waiting host has the primary, and `host` needs its turn first.
    Replica {
        host: String,
        prospect: Prospect,
    },
    /// `host` has the primary of `service`, and would keep that role after a drain.
    HasPrimary {
        service: String,
        host: String,
    },
    /// `host` is in its turn with the primary.
    Primary {
        host: String,
    },
    /// The primary may have moved since the last results of its check.
    UnknownPrimary,
    /// A service is down, or may be down, on a host that has already applied the change.
    LostService {
        host: String,
        key: String,
        health: Health,
    },
    FailingFollower {
        follower: FollowerName,
        key: String,
    },
    /// A follower of the instance `key` is stopped or silent, and may soon be back.
    AbsentFollower {
        follower: FollowerName,
        key: String,
    },
    /// No other healthy instance of `service` is on a follower's list.
    LastListed {
        follower: FollowerName,
        service: String,
        /// A host whose instance is on the list, and is on its way back.
        returning: Option<String>,
        /// Whether the follower is stopped or silent. Otherwise its template skips the other instances.
        is_absent: bool,
    },
    /// The waiting host has already failed to apply this change, and the rollout continues without
    /// that host.
    SetAside(SetAside),
    /// The leader was just elected, and is still waiting for the hosts' status reports.
    NewLeader,
    Paused,
}

/// The numbers of a service's instances, if too few would remain for the `min-healthy` of `hook`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Shortage {
    pub(super) hook: String,
    pub(super) required: usize,
    pub(super) remaining: usize,
    pub(super) expected: usize,
}

impl Blocker {
    /// Returns the host that causes the wait, if any.
    pub(super) fn host(&self) -> Option<&str> {
        match self {
            Self::Obstacle(obstacle) => obstacle.host(),
            Self::LastInstance { host, .. }
            | Self::Canary { host }
            | Self::MissingVoter { host }
            | Self::WorkerFirst { host, .. }
            | Self::BeforeStart { host }
            | Self::ChosenFirst { host }
            | Self::Replica { host, .. }
            | Self::Primary { host }
            | Self::LastListed {
                returning: Some(host),
                ..
            }
            | Self::LostService { host, .. } => Some(host),
            Self::FailingFollower { follower, .. }
            | Self::AbsentFollower { follower, .. }
            | Self::LastListed { follower, .. } => Some(&follower.host),
            Self::ImpossibleMinimum { .. }
            | Self::HasPrimary { .. }
            | Self::UnknownRedundancy { .. }
            | Self::UnknownPrimary
            | Self::SetAside(_)
            | Self::NewLeader
            | Self::Paused => None,
        }
    }

    /// Returns a stable identifier for the cause of the wait, such as `halted`. The API reports it
    /// as [`ListedBlocker::kind`].
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Obstacle(Obstacle::Halted { .. }) => "halted",
            Self::Obstacle(Obstacle::Busy { .. }) => "busy",
            Self::Obstacle(Obstacle::Precedence { .. }) => "precedence",
            Self::Obstacle(Obstacle::Recursive { .. }) => "recursive",
            Self::Obstacle(Obstacle::Rebooting) => "rebooting",
            Self::Obstacle(Obstacle::Out { .. }) => "out",
            Self::Obstacle(Obstacle::Drained) => "drained",
            Self::LastInstance {
                shortage: Some(_), ..
            }
            | Self::ImpossibleMinimum { .. } => "min-healthy",
            Self::Obstacle(Obstacle::LastInstance { .. }) | Self::LastInstance { .. } => {
                "last-instance"
            }
            Self::UnknownRedundancy { .. } => "unknown-redundancy",
            Self::Canary { .. } => "canary",
            Self::MissingVoter { .. } => "missing-voter",
            Self::WorkerFirst { .. } => "worker-first",
            Self::BeforeStart { .. } => ListedBlocker::BEFORE_START,
            Self::ChosenFirst { .. } => "chosen-first",
            Self::Replica { .. } => "primary-last",
            Self::Primary { .. } => "primary-alone",
            Self::HasPrimary { .. } => "primary",
            Self::UnknownPrimary => "unknown-primary",
            Self::LostService { .. } => "lost-service",
            Self::FailingFollower { .. } => "failing-follower",
            Self::AbsentFollower { .. } => "absent-follower",
            Self::LastListed { .. } => "last-listed-instance",
            Self::SetAside(_) => ListedBlocker::SET_ASIDE,
            Self::NewLeader => ListedBlocker::NEW_LEADER,
            Self::Paused => ListedBlocker::PAUSED,
        }
    }

    /// Converts this blocker to the closest [`Obstacle`], on which a host acts. `waiter` is the waiting host's name.
    pub(super) fn to_obstacle(&self, waiter: &str) -> Obstacle {
        if let Self::Obstacle(obstacle) = self {
            obstacle.clone()
        } else if let Self::Replica {
            host,
            prospect: Prospect::Due,
        } = self
        {
            Obstacle::Precedence { host: host.clone() }
        } else if let Self::LastInstance {
            service,
            host,
            cause: Some(cause),
            shortage: None,
            ..
        } = self
        {
            Obstacle::LastInstance {
                service: service.clone(),
                host: host.clone(),
                cause: cause.clone(),
            }
        } else {
            Obstacle::Busy {
                host: self.host().unwrap_or(waiter).to_owned(),
                namesake: false,
            }
        }
    }
}

impl fmt::Display for Blocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Obstacle(obstacle) => obstacle.fmt(f),

            Self::LastInstance {
                service,
                host,
                health,
                cause,
                shortage: Some(shortage),
            } => {
                match cause {
                    Some(cause) => write!(f, "{host} {cause}")?,
                    None => f.write_str(&describe_health(host, "the instance", *health))?,
                }
                write!(
                    f,
                    ", and {service} must keep {} of {} instances healthy (`min-healthy` of the hook {})",
                    shortage.required, shortage.expected, shortage.hook
                )
            }
            Self::ImpossibleMinimum { service, shortage } => write!(
                f,
                "{service} must keep {} instances healthy, but has only {}; add instances, or lower `min-healthy` in the hook {}",
                shortage.required, shortage.expected, shortage.hook
            ),
            Self::LastInstance {
                host,
                cause: Some(_),
                ..
            } => self.to_obstacle(host).fmt(f),
            Self::LastInstance {
                service,
                host,
                health,
                cause: None,
                shortage: None,
            } => {
                write!(
                    f,
                    "{}, and no other instance of {service} is healthy",
                    describe_health(host, "the instance", *health)
                )
            }
            Self::UnknownRedundancy { service } => write!(
                f,
                "{service} has a new instance, and the next health checks show whether the service is redundant"
            ),

            Self::ChosenFirst { host } => write!(f, "{host} was chosen to try this change first"),
            Self::Replica { host, prospect } => {
                let state = match prospect {
                    Prospect::Underway | Prospect::Due => "has not finished its turn",
                    Prospect::Postponed => "has postponed its turn",
                    Prospect::Faulty => "cannot begin its turn; repair or drain that host",
                };
                write!(f, "the primary goes last, and {host} {state}")
            }
            Self::HasPrimary { service, host } => {
                write!(f, "{host} has the primary of {service}; switch over first")
            }
            Self::Primary { host } => {
                write!(f, "{host} has the turn of the primary, which goes alone")
            }
            Self::UnknownPrimary => f.write_str("the next checks show which host is the primary"),
            Self::MissingVoter { host } => write!(
                f,
                "a host was lost during its turn, so members wait until the voter {host} is back or replaced"
            ),
            Self::WorkerFirst { host, voter } => write!(
                f,
                "the worker {host} tries this change first, because the voter {voter} is down"
            ),
            Self::BeforeStart { host } => write!(f, "{host} is running before-start"),
            Self::Canary { host } => write!(
                f,
                "{host} has the turn, and no host has passed this change yet"
            ),
            Self::LostService {
                host,
                key,
                health: Health::Failed,
            } => write!(f, "{host} has lost /{key} since it applied the change"),
            Self::LostService { host, key, health } => write!(
                f,
                "{} after the change",
                describe_health(host, &format!("/{key}"), *health)
            ),

            Self::FailingFollower { follower, key } if follower.hook == UNREPORTED => write!(
                f,
                "the report of {} is incomplete, and may lack a subscriber of /{key}; {INCOMPLETE_REPORT_ADVICE}",
                follower.host
            ),
            Self::FailingFollower { follower, key } => write!(
                f,
                "{follower} is failing, and would keep sending traffic to /{key}"
            ),
            Self::AbsentFollower { follower, key } => write!(
                f,
                "{follower} is stopped or silent, and would keep sending traffic to /{key}"
            ),
            Self::LastListed {
                follower,
                service,
                is_absent: false,
                ..
            } => write!(
                f,
                "{follower} skips every other healthy instance of {service}; see etcdctl host show {}",
                follower.host
            ),
            Self::LastListed {
                follower, service, ..
            } => write!(
                f,
                "{follower} is stopped or silent, and has confirmed no other healthy instance of {service}"
            ),

            Self::SetAside(cause) => write!(
                f,
                "this host is set aside, because {}",
                describe_set_aside(*cause)
            ),
            Self::Paused => f.write_str("the rollout is paused"),
            Self::NewLeader => {
                f.write_str("the leader is new, and waits for the reports of the hosts")
            }
        }
    }
}

/// Returns whether an instance that is unavailable for `cause` is expected back without an operator.
pub(super) fn is_temporary(cause: Option<&OutCause>) -> bool {
    matches!(
        cause,
        Some(OutCause::Turn { .. } | OutCause::Reboot | OutCause::Resumed)
    )
}

/// Describes the state of an unhealthy service instance, for use in messages.
pub(crate) fn describe_health(host: &str, instance: &str, health: Health) -> String {
    let state = match health {
        Health::Silent => return format!("{host} is silent"),
        Health::Settling => "has not reached its subscribers yet",
        Health::Suspect => "is not confirmed by its health check",
        Health::Failed => "is down",
        Health::Stopped => "was stopped",
        Health::Healthy => "is not ready yet",
        Health::Disconnected | Health::Withdrawn | Health::TakenOver | Health::Released => {
            "is not announced"
        }
    };
    format!("{instance} on {host} {state}")
}

/// Returns the reason why a host's failure does not halt the rollout.
pub(crate) fn describe_set_aside(cause: SetAside) -> &'static str {
    match cause {
        SetAside::WasDown => "its service was down before the change",
        SetAside::SharedFailure => "hosts without the change failed at the same time",
        SetAside::KnownGood => "it failed with values that the fleet has run before",
    }
}
