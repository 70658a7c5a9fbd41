//! The results of new connections between a host and its cluster. The host's daemon gathers them, and
//! a turn judges them.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The endpoint at which a daemon makes a [`ContactSurvey`] for root on its own host.
pub const CONTACT_PATH: &str = "/v2/local/contact";

/// The time that a witness gets to respond.
pub const WITNESS_TIMEOUT: Duration = Duration::from_secs(6);

/// The header of a worker's poll. In a response it has the number of the round for which the member
/// needs a witness, and in a request the [`WitnessReport`].
pub const WITNESS_HEADER: &str = "x-oxetcd-witness";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ContactSurvey {
    /// The connections from this host to the members, except to itself.
    pub outbound: Vec<PortProbe>,
    /// The connections from witnesses to this host, if it is a member.
    pub inbound: Vec<PortProbe>,
    /// The connections from a worker to the other members, if this member has reached none of them.
    pub lateral: Vec<PortProbe>,
    /// Whether the daemon has a leader, possibly through connections that were already open.
    pub has_leader: bool,
    /// Whether this host would still hear from another one after a loss of the quorum: a member from
    /// a worker, or a worker from the minority of the members.
    pub expects_survivor: bool,
    /// Whether this is a sole member that knows of no other host, not even a silent one.
    pub is_only_host: bool,
}

/// One new connection to a member's registered address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortProbe {
    /// The member's ID, as `/v2/members` shows it.
    pub member: String,
    pub port: MemberPort,
    pub state: PortState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberPort {
    Client,
    Peer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PortState {
    Open,
    /// The daemon is stopped, or a firewall rejects the connection.
    Refused,
    Unreachable,
}

/// A worker's connections to all members.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WitnessReport {
    pub round: u64,
    pub probes: Vec<PortProbe>,
}

impl PortProbe {
    pub fn is_open(&self) -> bool {
        self.state == PortState::Open
    }
}

impl MemberPort {
    pub const ALL: [Self; 2] = [Self::Client, Self::Peer];

    pub fn is_open_in(self, probes: &[PortProbe]) -> bool {
        probes
            .iter()
            .any(|probe| probe.port == self && probe.is_open())
    }
}
