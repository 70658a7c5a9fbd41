//! The status of this member, and that of the whole cluster as this member sees it.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::join_all;
use hyper::HeaderMap;
use hyper::header::AUTHORIZATION;
use jiff::Timestamp;
use serde::Serialize;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::{KeyRange, Permission};
use oxetcd_base::cluster::Member;
use oxetcd_lifecycle::membership::status::{MemberStatus, request_status};

use crate::http::ApiState;
use crate::http::reply::{self, Reply};
use crate::http::v2::about::find_leader;
use crate::http::v2::stats;

/// Cache lifetime of the other members' responses: however many browsers show them, the members are asked at
/// most once in this time.
const KEPT: Duration = Duration::from_secs(1);

/// Minimum timeout for the linearizable read that is measured; slow links get two election timeouts.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The last responses of all members.
pub(crate) struct Survey {
    /// One round of requests at a time; others wait for its responses.
    rounds: Semaphore,
    latest: watch::Sender<Option<(Instant, Arc<ClusterStatus>)>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ConsoleStatus<'a> {
    /// Whether the console offers to change keys.
    edit: bool,
    /// Whether access control is enabled.
    access_control: bool,
    /// The user who sent the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<&'a str>,
    /// The enrolled client or host that sent it.
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate: Option<CertificateHolder>,
    /// Whether the caller is an administrator without a name, as at the unix socket.
    is_root: bool,
    /// Patterns of the keys that the caller may read.
    may_read: BTreeSet<String>,
    v3: V3Status,
    #[serde(flatten)]
    cluster: &'a ClusterStatus,
}

#[derive(Serialize)]
struct CertificateHolder {
    name: String,
    role: String,
}

/// The caller's rights in the v3 keyspace.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct V3Status {
    edit: bool,
    may_read: Vec<EncodedRange>,
}

/// A range of v3 keys, in base64.
#[derive(PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct EncodedRange {
    key: String,
    range_end: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ClusterStatus {
    /// The member that responds.
    member: String,
    /// The milliseconds since this member started; rates are computed from it.
    elapsed: f64,
    /// Reads of keys at this member since it started.
    reads: u64,
    /// Changes of the tree since this member started, plus the v3 revisions.
    writes: u64,
    /// Latency of a linearizable read at this member, in milliseconds; absent after a timeout.
    #[serde(skip_serializing_if = "Option::is_none")]
    read_latency: Option<f64>,
    members: Vec<MemberReport>,
}

/// A member's response.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MemberReport {
    name: String,
    #[serde(rename = "clientURL")]
    client_url: String,
    /// The time until it responded, in milliseconds; absent for the member that asks.
    #[serde(skip_serializing_if = "Option::is_none")]
    round_trip: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<MemberStatus>,
    /// The reason for a missing status.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

impl Default for Survey {
    fn default() -> Self {
        Self {
            rounds: Semaphore::new(1),
            latest: watch::Sender::new(None),
        }
    }
}

/// Returns the status of this member.
pub(crate) fn member(api: &ApiState) -> Reply {
    reply::json_line(&own(api))
}

/// Returns the status of all members, and what the caller may do. Members that do not respond within a second are listed with
/// the reason.
///
/// Keys can be changed in the console if the member is started so, or by a user who has logged in there.
pub(crate) async fn console(api: &ApiState, caller: &Principal, request: &HeaderMap) -> Reply {
    let Some(cluster) = cluster(api).await else {
        return reply::unmade(api.index());
    };
    let rules = api.service.rules();
    let permissions = rules.permissions(caller);
    let may_read = permissions.expand_readable(api.service.applied().store.subject(caller).host);
    let has_logged_in = rules.enabled && request.contains_key(AUTHORIZATION);
    let may_edit = api.member.console_edits || has_logged_in;
    let user = match caller {
        Principal::User { name, .. } => Some(name.as_str()),
        Principal::Anonymous | Principal::Root | Principal::Host(_) => None,
    };
    reply::json_line(&ConsoleStatus {
        edit: !permissions.write.is_empty() && may_edit,
        access_control: rules.enabled,
        user,
        certificate: find_certificate_holder(api, caller),
        is_root: *caller == Principal::Root,
        may_read,
        v3: v3_status(api, caller, may_edit),
        cluster: &cluster,
    })
}

fn find_certificate_holder(api: &ApiState, caller: &Principal) -> Option<CertificateHolder> {
    let Principal::Host(identity) = caller else {
        return None;
    };
    let (name, _) = api.service.find_host(identity.key).ok()?;
    let role = identity.role.clone();
    Some(CertificateHolder { name, role })
}

fn v3_status(api: &ApiState, caller: &Principal, may_edit: bool) -> V3Status {
    let view = api.service.applied();
    let Ok(rights) = view.store.rights(caller) else {
        return V3Status::default();
    };
    let all = rights.is_all().then(|| KeyRange::prefix(b""));
    let readable = all
        .iter()
        .map(Cow::Borrowed)
        .chain(rights.granted(Permission::Read));
    let mut may_read: Vec<_> = readable
        .map(|range| EncodedRange {
            key: STANDARD.encode(&range.key),
            range_end: STANDARD.encode(&range.end),
        })
        .collect();
    may_read.dedup();
    let may_write = rights.is_all() || rights.granted(Permission::Write).next().is_some();
    V3Status {
        edit: may_edit && may_write,
        may_read,
    }
}

/// Returns the last responses of all members, or new ones; none if the member is stopping.
async fn cluster(api: &ApiState) -> Option<Arc<ClusterStatus>> {
    let _round = api.survey.rounds.acquire().await.ok()?;
    let kept = api.survey.latest.borrow().clone();
    if let Some((at, status)) = kept
        && at.elapsed() < KEPT
    {
        return Some(status);
    }
    let status = Arc::new(survey(api).await);
    let kept = Some((Instant::now(), status.clone()));
    api.survey.latest.send_replace(kept);
    Some(status)
}

/// Asks all members.
async fn survey(api: &ApiState) -> ClusterStatus {
    let (members, counters, revision, elapsed) = {
        let view = api.service.applied();
        let members: Vec<Member> = view.store.members().cloned().collect();
        let revision = view.store.keyspace().revision().unsigned_abs();
        (
            members,
            view.store.counters(),
            revision,
            view.origin.elapsed(),
        )
    };
    let reports = join_all(members.into_iter().map(|member| ask(api, member)));
    let (read_latency, mut members) = tokio::join!(measure_read(api), reports);
    members.sort_by(|one, other| one.name.cmp(&other.name));
    ClusterStatus {
        member: api.member.name.clone(),
        elapsed: milliseconds(elapsed),
        reads: counters.gets_success + counters.gets_fail,
        writes: stats::changes(&counters) + revision.saturating_sub(1),
        read_latency,
        members,
    }
}

/// Fetches the status of one member; that of this member needs no request.
async fn ask(api: &ApiState, member: Member) -> MemberReport {
    let started = Instant::now();
    let (status, round_trip) = if member.id == api.member.id {
        (Ok(own(api)), None)
    } else {
        let status = request_status(&api.member.tls, &member.peer_url).await;
        (status, Some(milliseconds(started.elapsed())))
    };
    let (status, error) = match status {
        Ok(MemberStatus { id, .. }) if id != member.id.to_string() => {
            let error = format!("the host at its address is member {id} of another cluster");
            (None, Some(error))
        }
        Ok(status) => (Some(status), None),
        Err(error) => (None, Some(error.to_string())),
    };
    MemberReport {
        name: member.name,
        client_url: member.client_url,
        round_trip: round_trip.filter(|_| status.is_some()),
        status,
        error,
    }
}

/// Returns the time of a linearizable read, which waits for a response of a quorum.
pub(super) async fn measure_read(api: &ApiState) -> Option<f64> {
    let started = Instant::now();
    let limit = READ_TIMEOUT.max(2 * api.policy.metrics.election_timeout);
    let read = timeout(limit, api.service.barrier()).await;
    matches!(read, Ok(Ok(()))).then(|| milliseconds(started.elapsed()))
}

fn own(api: &ApiState) -> MemberStatus {
    let view = api.service.applied();
    let status = view.raft_status;
    let leader = find_leader(&view);
    let uptime = Timestamp::now().duration_since(api.member.started);
    MemberStatus {
        name: api.member.name.clone(),
        id: api.member.id.to_string(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        state: stats::state(status.role).to_owned(),
        votes: view.is_voter(api.member.id),
        leader: leader.map(|leader| leader.name).unwrap_or_default(),
        term: status.term,
        raft_index: view.raft_index,
        etcd_index: view.store.index(),
        diverged: status.diverged,
        uptime: u64::try_from(uptime.as_secs()).unwrap_or(0),
    }
}

fn milliseconds(duration: Duration) -> f64 {
    // To the microsecond; the rest would be noise.
    (duration.as_secs_f64() * 1e6).round() / 1e3
}
