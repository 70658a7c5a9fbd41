//! A member's response to a request for its metrics.

use jiff::Timestamp;

use oxetcd_system::net::explain::Expired;

use super::metrics::Metrics;
use crate::membership::status::MemberStatus;

/// The advice for hosts that belong to different clusters.
pub const SPLIT_ADVICE: &str = "decide which cluster to keep, export what you need from the other, and let its hosts join with empty data directories";

/// The name of a member, and its response.
pub struct MemberAnswer {
    pub name: String,
    pub answer: Result<Report, Absence>,
}

/// The metrics of a member at one moment.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub metrics: Metrics,
    /// The seconds by which its clock is ahead of this host's.
    pub clock_ahead: f64,
    /// The way by which it responded.
    pub route: Route,
}

/// A way to reach a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Route {
    /// Its client URL.
    #[default]
    Direct,
    /// Another member passes the request on.
    Relayed,
    /// Another member knows its Raft state only, because one of the two cannot relay.
    Summary,
}

/// The reason why there is no report of a member.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Absence {
    #[error("{0}")]
    Unreachable(String),
    /// It is unreachable because a certificate has expired.
    #[error("{0}")]
    Expired(String, Expired),
    /// Another cluster responds at its address.
    #[error("{0}")]
    Foreign(String),
    /// It takes part in Raft, but no TLS connection to it succeeds.
    #[error("it runs, but has only a dropped secret, so no other host can connect to it")]
    DroppedSecret,
    /// The server responds, and does not have the endpoint.
    #[error("it has no {0}: not a member of oxetcd")]
    Unsupported(String),
}

impl Absence {
    pub fn new(cause: String, expired: Option<Expired>) -> Self {
        match expired {
            Some(expired) => Self::Expired(cause, expired),
            None => Self::Unreachable(cause),
        }
    }

    /// Returns whether the member itself did not respond.
    pub fn is_absent(&self) -> bool {
        !matches!(self, Self::Unsupported(_))
    }

    /// Returns the member's state for a table.
    pub fn state(&self) -> &'static str {
        match self {
            Self::Foreign(_) => "other cluster",
            Self::DroppedSecret => "dropped secret",
            Self::Unreachable(_) | Self::Expired(..) | Self::Unsupported(_) => "no answer",
        }
    }
}

impl Report {
    /// Creates the report of a member of which only the Raft state is known.
    pub fn from_status(status: &MemberStatus) -> Self {
        let mut metrics = Metrics::default();
        metrics.push("oxetcd_leader_info", Some(("leader", &status.leader)), 1.0);
        metrics.push("oxetcd_build_info", Some(("version", &status.version)), 1.0);
        metrics.push(
            "oxetcd_alarm",
            Some(("alarm", "CORRUPT")),
            status.diverged.into(),
        );

        let now = Timestamp::now().as_second().unsigned_abs();
        for (name, number) in [
            ("etcd_server_is_leader", u64::from(status.state == "leader")),
            ("etcd_server_is_learner", u64::from(!status.votes)),
            (
                "etcd_server_has_leader",
                u64::from(!status.leader.is_empty()),
            ),
            ("etcd_server_proposals_applied_total", status.raft_index),
            ("oxetcd_raft_term", status.term),
            ("oxetcd_store_index", status.etcd_index),
            ("oxetcd_clock_timestamp_seconds", now),
            (
                "process_start_time_seconds",
                now.saturating_sub(status.uptime),
            ),
        ] {
            metrics.push(name, None, number as f64);
        }

        Self {
            metrics,
            clock_ahead: 0.0,
            route: Route::Summary,
        }
    }

    /// Names the peers at which the member `name` has found another cluster, if there are any.
    pub fn describe_foreign_peers(&self, name: &str) -> Option<String> {
        let addresses = self.metrics.label("oxetcd_foreign_peers", "addresses");
        (!addresses.is_empty())
            .then(|| format!("{name} finds another cluster at its peers {addresses}"))
    }
}
