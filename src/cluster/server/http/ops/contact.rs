//! `/v2/local/contact`: tests new connections between this host and its cluster.

use std::time::Duration;

use oxetcd_fleet::contact::{ContactSurvey, PortProbe};
use oxetcd_fleet::report::view::Presence;
use oxetcd_fleet::report::{Role, to_json};
use oxetcd_lifecycle::membership::contact::{RegisteredPort, ask_members, probe_until_open};

use crate::http::proxy::ProxyApi;
use crate::http::reply::{self, Reply};
use crate::http::{ApiState, Endpoint};

/// The silence after which a worker no longer counts as a witness. It exceeds the default
/// `health-timeout`, because a member that is cut off hears no worker during that time.
const WITNESS_SILENCE_MAX: Duration = Duration::from_secs(60);

pub(in crate::http) async fn respond(endpoint: &Endpoint, worker: Option<&ProxyApi>) -> Reply {
    let proxy = match endpoint {
        Endpoint::Member(_, api) => return reply::json(to_json(&survey_member(api).await)),
        Endpoint::Standby(_, standby) => standby.proxy.get().map(AsRef::as_ref),
        Endpoint::Joining(_) | Endpoint::Service(..) => worker,
    };
    match proxy {
        Some(proxy) => reply::json(to_json(&survey_proxy(proxy).await)),
        None => reply::leaderless(0),
    }
}

async fn survey_member(api: &ApiState) -> ContactSurvey {
    let own_id = api.member.id.to_short();
    let mut others = Vec::from_iter(api.service.applied().store.members().cloned());
    others.retain(|member| member.id != api.member.id);
    let ports = Vec::from_iter(others.iter().flat_map(RegisteredPort::list));

    // Ask the workers only as a last resort, because they respond no sooner than their next poll.
    let probing = async {
        let outbound = probe_until_open(&ports).await;
        if outbound.iter().any(PortProbe::is_open) {
            return (outbound, Vec::new());
        }
        (outbound, api.witnesses.ask(&own_id).await)
    };
    let ((outbound, mut from_workers), from_members) =
        tokio::join!(probing, ask_members(&api.administration, &others));

    // Workers never stand in for absent members, because a firewall may admit only members to a port.
    let (inbound, lateral) = if others.is_empty() {
        from_workers.retain(|probe| probe.member == own_id);
        (from_workers, Vec::new())
    } else {
        from_workers.retain(|probe| probe.member != own_id);
        (from_members, from_workers)
    };

    // Release the applied state before the hosts are listed, because a second read lock could deadlock.
    let has_leader = api.service.applied().raft_status.leader.is_some();
    ContactSurvey {
        outbound,
        inbound,
        lateral,
        has_leader,
        expects_survivor: has_recent_witness(api),
        is_only_host: others.is_empty() && !knows_other_host(api),
    }
}

/// Returns whether any host other than a member could still connect.
fn knows_other_host(api: &ApiState) -> bool {
    let hosts = api.administration.reports.list_hosts();
    hosts
        .iter()
        .any(|host| !host.role.is_member() && host.state != Presence::Revoked)
}

/// Returns whether a worker of this release has recently polled any member.
fn has_recent_witness(api: &ApiState) -> bool {
    let hosts = api.administration.reports.list_heard();
    hosts.iter().any(|host| {
        let can_witness =
            host.report.role == Role::Worker && host.report.version == env!("CARGO_PKG_VERSION");
        can_witness && host.age < WITNESS_SILENCE_MAX
    })
}

/// Tests only outbound connections, because no member connects to a worker or a standby.
async fn survey_proxy(proxy: &ProxyApi) -> ContactSurvey {
    let ports = proxy.upstream.member_ports.borrow().clone();
    let outbound = probe_until_open(&ports).await;
    ContactSurvey {
        outbound,
        has_leader: proxy.upstream.route.borrow().fault.is_none(),
        expects_survivor: ports.iter().any(|port| port.member != ports[0].member),
        ..ContactSurvey::default()
    }
}
