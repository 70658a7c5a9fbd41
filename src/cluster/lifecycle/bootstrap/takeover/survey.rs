//! The states of the other hosts, fetched from their peer ports, and their description for the operator.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::Duration;

use futures_util::future::join_all;
use http_body_util::Full;
use hyper::{Request, Uri};
use serde_json::Value;

use oxetcd_base::cluster::{Address, peer_address};
use oxetcd_base::util::plural::counted;
use oxetcd_replication::transport::http;
use oxetcd_system::config::MemberConfig;
use oxetcd_system::net::ConnectError;
use oxetcd_system::net::tls::Connector;

use super::election::{Phase, State, find_best};
use crate::membership::api::TAKEOVER_PATH;
use crate::upstream::etcd_data::{Member, Summary};

/// The responses of one round.
#[derive(Default)]
pub(super) struct Survey {
    /// The hosts of the same etcd cluster that run oxetcd.
    confirmed: Vec<(Address, State)>,
    missing: Vec<(Address, Missing)>,
}

/// The reason why a host does not count. Its text follows the host's name.
#[derive(Debug, thiserror::Error)]
pub(super) enum Missing {
    #[error("still runs etcd")]
    RunsEtcd,
    #[error("does not respond ({0})")]
    Unreachable(#[from] http::Failure),
    #[error("is up, but TLS fails ({0})")]
    Handshake(http::Failure),
    #[error("takes no part (status {0})")]
    Status(u16),
    #[error("sends a state that is not valid ({0})")]
    Malformed(#[from] serde_json::Error),
    #[error("has the data of another etcd cluster")]
    OtherCluster,
}

impl Survey {
    /// Asks the members in the log of this host and in those of the previous round, and the `configured` peers.
    pub(super) async fn repeat(
        &self,
        tls: &Connector,
        own: &State,
        configured: &[Address],
        timeout: Duration,
    ) -> Self {
        let states = self.confirmed.iter().map(|(_, state)| state).chain([own]);
        let members = states.flat_map(|state| &state.data.members);
        let others = members.filter(|member| member.id != own.data.member);
        // The log of a member that was added and never reached its cluster names nobody.
        let configured = configured.iter().filter(|_| own.data.members.len() != 1);
        let mut addresses: Vec<Address> = Vec::new();
        for address in others.flat_map(list_addresses).chain(configured.cloned()) {
            if !addresses.iter().any(|one| one.is_same_endpoint(&address)) {
                addresses.push(address);
            }
        }
        let responses = join_all(addresses.iter().map(|address| ask(tls, address, timeout))).await;
        let mut survey = Self::default();
        for (address, response) in addresses.into_iter().zip(responses) {
            match response {
                Ok(state) if state.data.cluster != own.data.cluster => {
                    survey.missing.push((address, Missing::OtherCluster));
                }
                Ok(state) if state.data.member == own.data.member => {}
                Ok(state) => survey.confirmed.push((address, state)),
                Err(reason) => survey.missing.push((address, reason)),
            }
        }
        survey
    }

    pub(super) fn states(&self) -> Vec<State> {
        let states = self.confirmed.iter().map(|(_, state)| state.clone());
        states.collect()
    }

    /// Returns the addresses of the hosts that have founded the cluster, or know its founder.
    pub(super) fn list_decided(&self) -> Vec<Address> {
        let decided = (self.confirmed.iter()).filter(|(_, state)| state.phase > Phase::Waiting);
        decided.map(|(address, _)| address.clone()).collect()
    }

    /// Returns the addresses of the hosts that have served clients.
    pub(super) fn list_serving(&self) -> impl Iterator<Item = &Address> {
        let serving = (self.confirmed.iter()).filter(|(_, state)| state.phase == Phase::Serving);
        serving.map(|(address, _)| address)
    }

    /// Names the voters that run etcd, if they are a majority.
    pub(super) fn describe_etcd_quorum(&self, own: &State) -> Option<String> {
        let runs_etcd =
            |voter: &&Member| matches!(self.find_reason(voter), Some(Missing::RunsEtcd));
        let voters: Vec<_> = own
            .voters()
            .filter(runs_etcd)
            .map(describe_member)
            .collect();
        (voters.len() > own.voters().count() / 2)
            .then(|| format!("etcd has a quorum on {}", voters.join(", ")))
    }

    /// Names the hosts whose logs end at the same entry, but whose data differs, as after crashes of etcd 3.4.
    pub(super) fn describe_differing_copies(&self, own: &State) -> Option<String> {
        let hosts = || {
            self.confirmed
                .iter()
                .map(|(_, state)| &state.data)
                .chain([&own.data])
        };
        let differing = hosts().filter(|one| {
            hosts().any(|other| other.last == one.last && other.writes != one.writes)
        });
        let copies: BTreeSet<String> = differing
            .map(|data| {
                let (name, writes) = (name_member(own, data.member), data.writes);
                let hash =
                    writes.v3_hash ^ writes.v2_hash ^ writes.members_hash ^ writes.access_revision;
                format!(
                    "{name} has revision {} and hash {hash:x} at entry {}",
                    writes.revision, data.last.index
                )
            })
            .collect();
        (!copies.is_empty()).then(|| {
            format!(
                "etcd's copies of the data differ: {}. All members get the founder's copy: check your keys, and keep etcd's files",
                Vec::from_iter(copies).join("; ")
            )
        })
    }

    /// Returns why a member does not count; none if it does, or was not asked.
    pub(super) fn find_reason(&self, member: &Member) -> Option<&Missing> {
        let addresses = list_addresses(member);
        let is_own = |address| addresses.iter().any(|one| one.is_same_endpoint(address));
        let found = self.missing.iter().filter(|(address, _)| is_own(address));
        let reasons = found.map(|(_, reason)| reason);
        reasons.min_by_key(|reason| !matches!(reason, Missing::RunsEtcd))
    }

    /// Describes in one line whom this host waits for.
    pub(super) fn describe(&self, own: &State) -> String {
        let hosts = || self.confirmed.iter().map(|(_, state)| state).chain([own]);
        let newest = find_best(hosts()).unwrap_or(own);
        let is_confirmed = |member: &&Member| hosts().any(|host| host.data.member == member.id);
        let (confirmed, missing): (Vec<&Member>, Vec<&Member>) =
            newest.voters().partition(is_confirmed);
        let majority = newest.voters().count() / 2 + 1;
        let may_run_etcd = missing.iter().filter(|member| {
            matches!(
                self.find_reason(member),
                None | Some(Missing::RunsEtcd | Missing::Handshake(_))
            )
        });
        let etcds = may_run_etcd.count();
        let advice = match majority.saturating_sub(confirmed.len()) {
            _ if etcds > majority || newest.data.members.is_empty() => String::new(),
            // An etcd without a leader cancels its watches, also during the 7 s that it takes to stop while it has any.
            _ if etcds == majority => String::from(
                "; the next switch ends etcd's quorum: stop all remaining etcds together, kill them after 1 s, and switch their hosts",
            ),
            0 => String::from("; no client is served meanwhile"),
            lacking => format!(
                "; NO CLIENT IS SERVED, since etcd has no quorum either: switch {} now{}",
                counted(lacking, "more voter", "more voters"),
                if etcds > 0 {
                    ", and stop all remaining etcds"
                } else {
                    ""
                }
            ),
        };
        let missing = missing.iter().map(|member| {
            let reason = self.find_reason(member);
            let reason = reason.map_or_else(|| "has not responded".to_owned(), Missing::to_string);
            format!("; {} {reason}", describe_member(member))
        });
        let awaited = match own.founder {
            Some(founder) if founder.member == own.data.member => String::from("votes"),
            Some(founder) => format!(
                "{}, which founds the cluster",
                name_member(newest, founder.member)
            ),
            None => String::from("a majority"),
        };
        format!(
            "taking over from etcd, waiting for {awaited}: {} of {} voters run oxetcd{}{advice}",
            confirmed.len(),
            newest.voters().count(),
            missing.collect::<String>()
        )
    }
}

/// Returns the name and address of a member in the log of a host.
pub(super) fn name_member(host: &State, id: u64) -> String {
    let member = host.data.members.iter().find(|member| member.id == id);
    member.map_or_else(|| format!("member {id:x}"), describe_member)
}

/// Returns the valid peer addresses of a member.
pub(super) fn list_addresses(member: &Member) -> Vec<Address> {
    let urls = member.peer_urls.iter();
    urls.filter_map(|url| peer_address(url).ok()).collect()
}

pub(super) fn describe_member(member: &Member) -> String {
    let name = Some(member.name.as_str()).filter(|name| !name.is_empty());
    let text = format!(
        "{} ({})",
        name.unwrap_or("an unstarted member"),
        member.peer_urls.join(", ")
    );
    text.escape_debug().to_string()
}

/// Returns whether a request over TLS has failed after the host accepted the connection.
fn is_tls_failure(failure: &http::Failure) -> bool {
    let http::Failure::Unreachable(error) = failure else {
        return true;
    };
    let connecting = error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<ConnectError>());
    error.kind() != ErrorKind::TimedOut
        && connecting.is_none_or(|error| matches!(error, ConnectError::Tls(..)))
}

/// Asks a running etcd for the ids and the members that this host's data would name. The rest of the summary is empty.
pub(super) async fn ask_for_members(
    tls: &Connector,
    config: &MemberConfig,
    timeout: Duration,
) -> Option<Summary> {
    let own = &config.peer.advertised;
    // On loopback it may be a default, and the port of another etcd.
    let first = Some(own).filter(|own| !own.is_loopback());
    for address in first.into_iter().chain(&config.peers) {
        if let Ok(response) = fetch(tls, address, "/members", timeout).await
            && let Some(summary) = parse_members(&response, config)
        {
            return Some(summary);
        }
    }
    None
}

fn parse_members(response: &http::Answer, config: &MemberConfig) -> Option<Summary> {
    let mut members = Vec::new();
    for mut one in serde_json::from_slice::<Vec<Value>>(&response.body).ok()? {
        members.push(Member {
            id: one["id"].as_u64()?,
            name: one["name"].as_str().unwrap_or_default().to_owned(),
            peer_urls: serde_json::from_value(one["peerURLs"].take()).ok()?,
            is_learner: one["isLearner"] == true,
        });
    }
    let is_own = |address: &Address| address.is_same_endpoint(&config.peer.advertised);
    let by_url = members
        .iter()
        .find(|one| list_addresses(one).iter().any(is_own));
    let member = by_url
        .or_else(|| members.iter().find(|one| one.name == config.name))?
        .id;
    let cluster = response.headers.get("x-etcd-cluster-id")?.to_str().ok()?;
    Some(Summary {
        cluster: u64::from_str_radix(cluster, 16).ok()?,
        member,
        members,
        ..Summary::default()
    })
}

async fn fetch(
    tls: &Connector,
    address: &Address,
    path: &'static str,
    timeout: Duration,
) -> Result<http::Answer, http::Failure> {
    let mut request = Request::new(Full::default());
    *request.uri_mut() = Uri::from_static(path);
    http::request(tls, address, request, timeout).await
}

/// Returns the state of the host at `address`.
async fn ask(tls: &Connector, address: &Address, timeout: Duration) -> Result<State, Missing> {
    let get = |path| fetch(tls, address, path, timeout);
    let response = match get(TAKEOVER_PATH).await {
        Err(failure) if address.tls && is_tls_failure(&failure) => {
            return Err(Missing::Handshake(failure));
        }
        response => response?,
    };
    if response.status.is_success() {
        return Ok(serde_json::from_slice(&response.body)?);
    }
    let version = serde_json::from_slice::<Value>(&get("/version").await?.body);
    if version.is_ok_and(|version| version["etcdserver"].is_string()) {
        return Err(Missing::RunsEtcd);
    }
    Err(Missing::Status(response.status.as_u16()))
}
