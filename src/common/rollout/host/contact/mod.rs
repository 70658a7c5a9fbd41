//! Decides whether a host has lost contact with its cluster during a turn. It does no I/O.
//!
//! Open connections survive most changes of a firewall, so only new connections are evidence.

#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use oxetcd_fleet::contact::{ContactSurvey, MemberPort, PortProbe, PortState};

/// The shortest limit for a loss, whatever `health-timeout` says.
const LIMIT_MIN: Duration = Duration::from_secs(10);

/// The limit while a lost quorum would look the same as a lockout. It outlasts an outage of a minute.
const OUTAGE_LIMIT: Duration = Duration::from_secs(70);

/// The time after a rollback's command within which contact must return for the change to be blamed.
/// It is short, because an outage that ends by itself in this time is blamed too.
const RECOVERY_LIMIT: Duration = Duration::from_secs(5);

/// The same time for an inbound path, whose witness may first have to reconnect.
const WITNESSED_RECOVERY_LIMIT: Duration = Duration::from_secs(15);

/// A kind of connection. It works as long as it works with any other host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ContactPath {
    Inbound(MemberPort),
    Outbound(MemberPort),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContactVerdict {
    /// No path that worked before the turn is known to be closed.
    Intact,
    /// A path is closed, and still has time to return.
    Pending,
    Lost(ContactPath),
}

/// The state machine that compares the surveys after a turn's command with the one before the turn.
#[derive(Debug)]
pub struct ContactCheck {
    /// The paths that worked before the turn, each with the time since which it has been closed.
    paths: Vec<(ContactPath, Option<Instant>)>,
    limit: Duration,
    has_been_intact: bool,
    may_be_outage: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PathState {
    Open,
    Closed,
    /// No witness has responded, or no member remains to connect to.
    Unknown,
}

impl ContactPath {
    pub fn list_open(survey: &ContactSurvey) -> Vec<Self> {
        let inbound = MemberPort::ALL.map(Self::Inbound);
        let outbound = MemberPort::ALL.map(Self::Outbound);
        let paths = inbound.into_iter().chain(outbound);
        paths.filter(|path| path.is_open(survey)).collect()
    }

    pub fn is_open(self, survey: &ContactSurvey) -> bool {
        self.rate(survey) == PathState::Open
    }

    /// Returns whether a path that has worked before is not known to work again.
    pub fn is_missing(self, survey: &ContactSurvey) -> bool {
        match self.rate(survey) {
            PathState::Open => false,
            PathState::Closed => true,
            // A member that has become the only one has no outbound path to wait for.
            PathState::Unknown if survey.outbound.is_empty() && !survey.inbound.is_empty() => false,
            // Wait for silent witnesses until they are forgotten, because a firewall may have silenced them.
            PathState::Unknown => !survey.is_only_host,
        }
    }

    /// Returns the time within which a rollback must reopen the path for the change to be blamed.
    pub fn recovery_limit(self) -> Duration {
        match self {
            Self::Inbound(_) => WITNESSED_RECOVERY_LIMIT,
            Self::Outbound(_) => RECOVERY_LIMIT,
        }
    }

    pub fn describe_loss(self) -> &'static str {
        match self {
            Self::Inbound(MemberPort::Client) => "no host can connect to this member's client port",
            Self::Inbound(MemberPort::Peer) => "no host can connect to this member's peer port",
            Self::Outbound(MemberPort::Client) => {
                "this host can connect to no member's client port"
            }
            Self::Outbound(MemberPort::Peer) => "this host can connect to no member's peer port",
        }
    }

    fn rate(self, survey: &ContactSurvey) -> PathState {
        let (port, probes) = match self {
            Self::Inbound(port) => (port, &survey.inbound),
            Self::Outbound(port) => (port, &survey.outbound),
        };
        let is_evidence = |probe: &PortProbe| probe.port == port && !is_gone(&probe.member, survey);

        if port.is_open_in(probes) {
            PathState::Open
        } else if probes.iter().any(is_evidence) {
            PathState::Closed
        } else {
            PathState::Unknown
        }
    }
}

impl ContactCheck {
    pub fn new(baseline: &[ContactPath], health_timeout: Duration) -> Self {
        Self {
            paths: baseline.iter().map(|path| (*path, None)).collect(),
            limit: health_timeout.max(LIMIT_MIN),
            has_been_intact: false,
            may_be_outage: false,
        }
    }

    /// Records a survey that began at `began_at`, after the turn's command.
    pub fn observe(&mut self, survey: &ContactSurvey, began_at: Instant) {
        // A sole member has no member to connect to. If its change cuts it off, the only sign is
        // that all workers fall silent at once.
        let is_alone = survey.inbound.is_empty() && survey.outbound.is_empty();
        let has_silenced_workers = is_alone && !self.has_been_intact;

        for (path, closed_since) in &mut self.paths {
            let is_closed = match (path.rate(survey), *path) {
                (PathState::Closed, _) => true,
                (PathState::Unknown, ContactPath::Inbound(_)) => {
                    closed_since.is_some() || has_silenced_workers
                }
                (PathState::Open, _) | (PathState::Unknown, ContactPath::Outbound(_)) => false,
            };
            *closed_since = is_closed.then(|| closed_since.unwrap_or(began_at));
        }
        self.has_been_intact |= self.paths.iter().all(|(_, since)| since.is_none());

        // Stopped daemons refuse connections. Silence implies a lockout only if a host should respond.
        let mut outbound = survey.outbound.iter();
        let is_refused = outbound.any(|probe| probe.state == PortState::Refused);
        let mut all_probes = survey.outbound.iter().chain(&survey.lateral);
        let is_any_running = survey.has_leader || all_probes.any(PortProbe::is_open);
        self.may_be_outage = !is_any_running && (is_refused || !survey.expects_survivor);
    }

    pub fn judge(&self, now: Instant) -> ContactVerdict {
        let mut verdict = ContactVerdict::Intact;
        for &(path, closed_since) in &self.paths {
            let Some(since) = closed_since else {
                continue;
            };
            if now.saturating_duration_since(since) >= self.find_limit(path) {
                return ContactVerdict::Lost(path);
            }
            verdict = ContactVerdict::Pending;
        }
        verdict
    }

    fn find_limit(&self, path: ContactPath) -> Duration {
        match path {
            // Let a member roll back before the hosts that cannot reach it suspect their own changes.
            ContactPath::Inbound(_) => (self.limit / 2).max(LIMIT_MIN),
            ContactPath::Outbound(_) if self.may_be_outage => self.limit.max(OUTAGE_LIMIT),
            ContactPath::Outbound(_) => self.limit,
        }
    }
}

/// Returns whether a worker has reached no port of `member` either.
fn is_gone(member: &str, survey: &ContactSurvey) -> bool {
    let mut probes = survey.lateral.iter().filter(|probe| probe.member == member);
    probes.clone().next().is_some() && !probes.any(PortProbe::is_open)
}
