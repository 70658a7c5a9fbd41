//! Opens new connections to the members' registered addresses, for this host or as a witness.
//!
//! No request names an address, so a caller cannot make a witness connect anywhere else.

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::time::timeout;

use oxetcd_base::cluster::{Address, Member, MemberId, Refusal, peer_address};
use oxetcd_fleet::contact::{MemberPort, PortProbe, PortState, WITNESS_TIMEOUT};
use oxetcd_fleet::report::to_json;
use oxetcd_system::net::{ConnectError, check_reach};

use super::Administration;
use super::requests::decode_response;

/// The request on an administration link that makes its receiver connect to both ports of the sender.
pub(super) const WITNESS: u8 = 19;

#[derive(Clone, Debug)]
pub struct RegisteredPort {
    /// The member's ID, as `/v2/members` shows it.
    pub member: String,
    pub port: MemberPort,
    pub address: Address,
}

impl RegisteredPort {
    pub fn list(member: &Member) -> Vec<Self> {
        let addresses = [
            (MemberPort::Client, Address::parse(&member.client_url).ok()),
            (MemberPort::Peer, peer_address(&member.peer_url).ok()),
        ];
        let ports = addresses.into_iter().filter_map(|(port, address)| {
            Some(Self {
                member: member.id.to_short(),
                port,
                address: address?,
            })
        });
        ports.collect()
    }

    async fn probe(&self) -> PortProbe {
        let state = match check_reach(&self.address).await {
            Ok(()) => PortState::Open,
            Err(ConnectError::Refused) => PortState::Refused,
            Err(_) => PortState::Unreachable,
        };
        PortProbe {
            member: self.member.clone(),
            port: self.port,
            state,
        }
    }
}

pub async fn probe_all(ports: &[RegisteredPort]) -> Vec<PortProbe> {
    join_all(ports.iter().map(RegisteredPort::probe)).await
}

/// Probes `ports` until a client port and a peer port have connected.
pub async fn probe_until_open(ports: &[RegisteredPort]) -> Vec<PortProbe> {
    let probes = ports.iter().map(|port| async { vec![port.probe().await] });
    collect_until_open(probes.collect()).await
}

/// Asks `witnesses` to connect to this member. One that is absent adds no probe.
pub async fn ask_members(administration: &Administration, witnesses: &[Member]) -> Vec<PortProbe> {
    let requests = witnesses.iter().map(|witness| async {
        let probes = ask_member(administration, witness).await;
        probes.unwrap_or_default()
    });
    collect_until_open(requests.collect()).await
}

/// Handles the [`WITNESS`] request of the member `caller`. It needs no quorum.
pub(super) async fn respond(
    administration: &Administration,
    caller: MemberId,
) -> Result<Bytes, Refusal> {
    let ports = {
        let applied = administration.handle.applied();
        let member = applied.store.members().find(|member| member.id == caller);
        RegisteredPort::list(member.ok_or(Refusal::UnknownMember)?)
    };
    Ok(to_json(&probe_all(&ports).await).into())
}

async fn ask_member(administration: &Administration, witness: &Member) -> Option<Vec<PortProbe>> {
    let links = &administration.reports.links;
    let asking = links.ask(&administration.local, witness, &[WITNESS], WITNESS_TIMEOUT);
    let (response, _) = timeout(WITNESS_TIMEOUT, Box::pin(asking)).await.ok()??;

    let (json, _) = decode_response(&response)?;
    serde_json::from_slice(json.ok()?).ok()
}

/// Collects probes until both kinds of port have connected, so that a dead member delays no turn.
async fn collect_until_open(
    mut pending: FuturesUnordered<impl Future<Output = Vec<PortProbe>>>,
) -> Vec<PortProbe> {
    let mut probes = Vec::new();
    while let Some(finished) = pending.next().await {
        probes.extend(finished);
        if MemberPort::ALL.iter().all(|port| port.is_open_in(&probes)) {
            break;
        }
    }
    probes
}
