//! Enrols a worker in a cluster that uses managed TLS.
//!
//! The worker sends a periodic request, the *check-in*, to a member. A check-in enrols the worker
//! if the cluster does not know it, as on first start or after a restore. It also keeps the
//! worker's name reserved, and fetches the new CAs after a secret rotation.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Request, StatusCode};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::{info, warn};

use oxetcd_base::access::hosts::check_name;
use oxetcd_base::cluster::Address;
use oxetcd_base::cluster::join_token::{JoinToken, P256Key, ShortId};
use oxetcd_base::cluster::secret::Secret;
use oxetcd_base::util::backoff::jitter;
use oxetcd_lifecycle::bootstrap::TokenDirectory;
use oxetcd_lifecycle::membership::enrolment::{CheckIn, ENROLMENT_PATH, Verdict};
use oxetcd_replication::transport::http::{ANSWER_BYTES_MAX, CONNECT_TIMEOUT};
use oxetcd_replication::transport::timeouts::scaled;
use oxetcd_replication::wal::{ENROLMENT_FILE, RealDisk, load_enrolment, save_enrolment};
use oxetcd_system::config::MemberConfig;
use oxetcd_system::host::Failure;
use oxetcd_system::host::log_limit::RepeatFilter;
use oxetcd_system::net::http::Connection;
use oxetcd_system::net::managed::{Ca, HostKey};
use oxetcd_system::net::tls::{self, Connector};
use oxetcd_system::net::{ConnectError, ConnectOptions, ProxyRule, names};

use super::tracker::list_registered;
use crate::http::proxy::{Route, Upstream};
use crate::server::managed::read_token;

/// The interval at which a worker confirms its enrolment with a member. After four missed
/// intervals, another host may take the worker's name.
const INTERVAL: Duration = Duration::from_secs(15);

/// The retry interval for confirming a worker's enrolment, while the members refuse the worker or
/// are unreachable.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The timeout for a check-in, the periodic request with which a worker stays enrolled. It is
/// longer than the member's own timeout for handling that request.
const TIMEOUT: Duration = Duration::from_secs(7);

/// The format version of the enrolment file in the data directory.
const FORMAT: u64 = 1;

/// A worker's credentials, and the state of the background task that keeps the worker enrolled.
pub(super) struct Enrolment {
    /// The connector for all connections to members.
    pub(super) tls: Connector,
    disk: RealDisk,
    record: Record,
    /// Whether `record` has been written to disk. A new name or token is saved only after a member
    /// accepts the worker, so that a misconfigured start cannot overwrite valid credentials.
    is_saved: bool,
    token: Option<JoinToken>,
    peers: Vec<Address>,
    discovery: Option<TokenDirectory>,
    refusal: watch::Sender<Option<String>>,
}

/// The worker's credentials, as stored in the enrolment file in the data directory.
struct Record {
    name: String,
    key: HostKey,
    /// The public keys of the CAs that the worker trusts.
    cas: Vec<P256Key>,
    /// MACs, issued by members, that prove that this worker has received the CAs in `cas`.
    ///
    /// Members reject a worker unless their records show that it has received a current CA.
    /// Restoring an old backup can make those records outdated, so members also accept this proof.
    endorsements: BTreeSet<String>,
    /// The id of the last join token used, to detect that the worker was given a new token.
    token: Option<ShortId>,
}

impl Enrolment {
    /// Loads the worker's credentials, or generates new ones. Returns `None` if the worker has
    /// neither a join token nor stored credentials.
    pub(super) fn open(config: &MemberConfig, disk: RealDisk) -> Result<Option<Self>, Failure> {
        let token = read_token(config, |warning| warn!("{warning}"))?;
        let stored = load_enrolment(&disk)?.map(|bytes| {
            Record::decode(&bytes).ok_or_else(|| {
                Failure::Directory(format!(
                    "{} is damaged, or of a later release: remove it, and this worker enrols again with its join token",
                    config.data_dir.join(ENROLMENT_FILE).display()
                ))
            })
        });
        let stored = stored.transpose()?;

        if stored.is_none() && token.is_none() {
            let why =
                "-tls managed: a worker needs -join-token-file, or the credential etcd.join-token";
            return if config.managed.is_on {
                Err(Failure::Options(why.to_owned()))
            } else {
                Ok(None)
            };
        }

        let failed = |error: tls::Error| Failure::Other(error.to_string());
        let saved = stored.as_ref().map(Record::encode);
        let mut record = match stored {
            // Keep the enrolled name even if the machine's hostname has changed, unless the
            // operator has explicitly configured a different name.
            Some(stored) if stored.name == config.name || config.can_keep_name() => stored,
            Some(stored) if token.is_none() => {
                return Err(Failure::Options(format!(
                    "-name: this worker is enrolled as {}; keep that name, or give it a join token to enrol as {}",
                    stored.name, config.name
                )));
            }
            // Generate a new host key on the first start. Do so after a name change too, because
            // the data directory may be a clone that holds another host's key.
            stored => Record {
                name: config.name.clone(),
                key: HostKey::generate().map_err(failed)?,
                token: stored.as_ref().and_then(|old| old.token),
                cas: stored.map_or_else(Vec::new, |old| old.cas),
                endorsements: BTreeSet::new(),
            },
        };
        check_name(&record.name).map_err(|error| Failure::Options(format!("-name: {error}")))?;

        // Reset the trusted CAs only for a new token. A token that was used before could name a CA
        // that the members have since retired.
        if let Some(JoinToken { claims, .. }) = &token
            && record.token != Some(claims.id)
        {
            record.token = Some(claims.id);
            // Trust only the CA named in the new join token, because an earlier CA may belong to a
            // stolen cluster secret. The thief could use that CA to pose as a member and receive
            // the new token.
            record.cas = vec![claims.ca];
        }

        let encoded = record.encode();
        if saved.is_none() {
            save_enrolment(&disk, &encoded)?;
        }

        let tls = Connector::required();
        record
            .key
            .configure(&tls, &record.name, &record.cas)
            .map_err(failed)?;

        Ok(Some(Self {
            tls,
            disk,
            record,
            is_saved: saved.is_none_or(|saved| saved == encoded),
            token,
            peers: config.peers.clone(),
            discovery: crate::server::tls::token_directory(config)?,
            refusal: watch::Sender::new(Some("not enrolled yet".to_owned())),
        }))
    }

    /// Warns if `secrets` includes the cluster's secret, which grants far more rights than a worker
    /// needs.
    pub(super) fn warn_of_secret(&self, secrets: &[Secret]) {
        let mut cas = secrets.iter().flat_map(Ca::derive);
        if cas.any(|ca| self.record.cas.contains(&ca.key)) {
            warn!(
                "this worker has the secret of the cluster, which gives all rights and which it does not need: remove \
                 -peer-secret-file, or the credential etcd.peer-secret"
            );
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.record.name
    }

    /// Subscribes to the outcome of the worker's latest attempt to enrol or stay enrolled. The
    /// value is an error message, or `None` after a success.
    pub(super) fn refusal(&self) -> watch::Receiver<Option<String>> {
        self.refusal.subscribe()
    }

    /// Checks in with a member periodically, to stay enrolled and to receive new CAs. Never
    /// returns.
    pub(super) async fn run(mut self, upstream: Arc<Upstream>) {
        let mut warnings = RepeatFilter::default();
        let mut routes = upstream.route.subscribe();

        loop {
            let route = routes.borrow().clone();
            let verdict = self.check_in(&upstream, route.members.clone()).await;
            let mut is_done = !verdict.cas.is_empty();
            if is_done {
                if self.refusal.send_replace(None).is_some() {
                    info!(name = self.record.name, "enrolled");
                }
                let unused = verdict.message.into_iter();
                let unused = unused.map(|why| format!("the new join token is not used: {why}"));
                let mut problems: Vec<_> = unused.collect();
                match self.trust(&verdict.cas, verdict.endorsements) {
                    // If the CAs have changed, send the next request soon, to tell the members
                    // which CAs this worker now trusts.
                    Ok(has_changed) => is_done = !has_changed,
                    Err(error) => problems.push(format!("the enrolment is not saved: {error}")),
                }
                let warning = problems.join("; ");
                if warnings.is_new(&warning) && !warning.is_empty() {
                    warn!("{warning}");
                }
            } else {
                self.refusal.send_replace(verdict.message);
            }

            tokio::time::sleep(RETRY_INTERVAL / 2 + jitter(RETRY_INTERVAL / 2)).await;
            if is_done {
                let is_due = |new: &Route| new.fault.is_some() || *new != route;
                let _ = timeout(
                    INTERVAL.saturating_sub(RETRY_INTERVAL),
                    routes.wait_for(is_due),
                )
                .await;
            }
        }
    }

    /// Asks the cluster to accept or confirm this worker's enrolment. Tries the known members, then
    /// the configured peers, then the hosts found by discovery.
    ///
    /// Returns the first acceptance or refusal. If no host gives either, returns a refusal that
    /// lists the errors.
    async fn check_in(&self, upstream: &Upstream, members: Vec<Address>) -> Verdict {
        // If all known members are unresponsive, skip each `-peers` address that has the same host
        // as a member, because it would time out too.
        let is_stalled = |member| upstream.dialer.is_stalled(member);
        let is_stall = !members.is_empty() && members.iter().all(is_stalled);
        let is_worth_asking = |peer: &Address| {
            let host = peer.to_numeric().host;
            !is_stall
                || members
                    .iter()
                    .all(|member| member.to_numeric().host != host)
        };

        let mut reasons = Vec::new();
        let mut verdict = self.ask_any(upstream, members.clone(), &mut reasons).await;
        if verdict.is_none() {
            let mut peers = names::resolve(&self.peers).await;
            peers.retain(is_worth_asking);
            if peers.iter().any(|peer| peer.ip.is_some()) {
                names::sort_by_reach(&mut peers).await;
            }
            verdict = self.ask_any(upstream, peers, &mut reasons).await;
        }
        if let (None, Some(tokens)) = (&verdict, &self.discovery) {
            let mut registered = list_registered(tokens).await.unwrap_or_else(|error| {
                reasons.push((tokens.url().service.clone(), error));
                Vec::new()
            });
            names::sort_by_reach(&mut registered).await;
            verdict = self.ask_any(upstream, registered, &mut reasons).await;
        }
        let Some(mut verdict) = verdict else {
            return Verdict {
                message: Some(describe_failures(&reasons)),
                ..Verdict::default()
            };
        };
        if verdict.cas.is_empty() {
            verdict.message = Some(format!(
                "enrolment refused: {}",
                verdict.message.unwrap_or_default()
            ));
        }
        verdict
    }

    /// Tries `addresses` in order until a member accepts or refuses this worker. Adds each failure
    /// to `reasons`, and skips addresses that are already listed there.
    async fn ask_any(
        &self,
        upstream: &Upstream,
        addresses: Vec<Address>,
        reasons: &mut Vec<(Address, io::Error)>,
    ) -> Option<Verdict> {
        for address in addresses {
            if reasons
                .iter()
                .any(|(failed, _)| failed.is_same_endpoint(&address))
            {
                continue;
            }
            match timeout(scaled(TIMEOUT), self.ask(upstream, &address))
                .await
                .unwrap_or_else(|late| Err(late.into()))
            {
                Ok(verdict) => return Some(verdict),
                Err(error) => reasons.push((address, error)),
            }
        }
        None
    }

    /// Asks the member at `address` to confirm this worker's enrolment. Includes the join token if
    /// the cluster does not currently accept the worker.
    async fn ask(&self, upstream: &Upstream, address: &Address) -> io::Result<Verdict> {
        if upstream.dialer.is_stalled(address) {
            return Err(io::ErrorKind::TimedOut.into());
        }

        let Record { name, key, cas, .. } = &self.record;
        let is_due =
            |token: &&JoinToken| self.refusal.borrow().is_some() && cas.contains(&token.claims.ca);
        if let Some(token) = self.token.as_ref().filter(is_due) {
            // When sending the join token, trust only the CA that the token names. If the peer
            // secret behind another CA was stolen, the thief could pose as a member and obtain the
            // token.
            let pinned = Connector::required();
            key.configure(&pinned, name, &[token.claims.ca])
                .map_err(io::Error::other)?;
            match connect(address, &pinned).await {
                Ok(connection) => return self.send(connection, Some(token)).await,
                // The member might no longer use the join token's CA. Fall through to a request
                // that trusts all known CAs, but does not reveal the token.
                Err(ConnectError::Tls(..)) if cas.len() > 1 => {}
                Err(error) => return Err(error.into()),
            }
        }

        if let Some(mut connection) = upstream.dialer.find_shared(address) {
            let response = connection.fetch(self.make_request(None)?).await?;
            return read_verdict(response.status(), response.body());
        }
        self.send(connect(address, &self.tls).await?, None).await
    }

    /// Sends an enrolment request over a dedicated `connection`. This works even before the worker
    /// is enrolled, when it cannot use its shared connection.
    async fn send(
        &self,
        mut connection: Connection,
        token: Option<&JoinToken>,
    ) -> io::Result<Verdict> {
        let response = connection.send(self.make_request(token)?).await;
        let (head, body) = response.map_err(io::Error::other)?.into_parts();

        let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
        read_verdict(head.status, &body.map_err(io::Error::other)?.to_bytes())
    }

    fn make_request(&self, token: Option<&JoinToken>) -> io::Result<Request<Full<Bytes>>> {
        let body = serde_json::to_vec(&CheckIn {
            name: self.record.name.clone(),
            token: token.map(JoinToken::to_text),
            cas: self
                .record
                .cas
                .iter()
                .map(|ca| ca.id().to_string())
                .collect(),
            endorsements: self.record.endorsements.iter().cloned().collect(),
        })?;
        let request = Request::post(ENROLMENT_PATH).body(Full::from(body));
        request.map_err(io::Error::other)
    }

    /// Replaces the trusted CAs with `keys`, after saving them to disk. Returns whether the set of
    /// CAs changed.
    fn trust(&mut self, keys: &[String], endorsements: BTreeSet<String>) -> io::Result<bool> {
        let cas: Option<Vec<_>> = keys.iter().map(|key| P256Key::parse(key)).collect();
        let cas = cas.ok_or(io::ErrorKind::InvalidData)?;
        let record = &mut self.record;
        if !endorsements.is_empty() && endorsements != record.endorsements {
            record.endorsements = endorsements;
            self.is_saved = false;
        }
        let is_same = cas.len() == record.cas.len() && cas.iter().all(|ca| record.cas.contains(ca));
        if is_same && self.is_saved {
            return Ok(false);
        }
        let old = std::mem::replace(&mut record.cas, cas);
        if let Err(error) = save_enrolment(&self.disk, &record.encode()) {
            record.cas = old;
            return Err(io::Error::other(error));
        }
        self.is_saved = true;
        record
            .key
            .configure(&self.tls, &record.name, &record.cas)
            .map_err(io::Error::other)?;
        info!(count = record.cas.len(), "CAs of the members recorded");
        Ok(!is_same)
    }
}

/// Parses the response to a worker's request to enrol or to stay enrolled. Fails if the server
/// neither accepted nor refused the worker, for example because the server is not a member.
fn read_verdict(status: StatusCode, body: &[u8]) -> io::Result<Verdict> {
    let verdict: Verdict = serde_json::from_slice(body).unwrap_or_default();
    if status.is_success() || status.is_client_error() {
        return Ok(verdict);
    }

    let reason = verdict
        .message
        .unwrap_or_else(|| "it is not a member".to_owned());
    Err(io::Error::other(reason))
}

async fn connect(address: &Address, tls: &Connector) -> Result<Connection, ConnectError> {
    let options = ConnectOptions {
        timeout: scaled(CONNECT_TIMEOUT),
        keepalive: None,
    };
    Connection::open(address, tls, &ProxyRule::Direct, options).await
}

/// Builds the error message for when this worker could not check in with any member. Addresses with
/// the same error are grouped.
fn describe_failures(failures: &[(Address, io::Error)]) -> String {
    let mut groups = BTreeMap::<_, BTreeSet<_>>::new();
    let mut advice = "";
    for (address, error) in failures {
        let group = groups.entry(error.to_string()).or_default();
        group.insert(address.to_numeric().to_string());
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
        if matches!(cause, Some(ConnectError::Tls(..))) {
            advice = "; do the members run with -tls managed?";
        }
    }
    let reasons = groups
        .into_iter()
        .map(|(reason, group)| format!("{}: {reason}", Vec::from_iter(group).join(", ")));
    let reasons = reasons.collect::<Vec<_>>().join("; ");
    format!("no member accepts this worker: {reasons}{advice}")
}

impl Record {
    fn encode(&self) -> Vec<u8> {
        let record = json!({
            "format": FORMAT,
            "name": self.name,
            "key": self.key.to_pem(),
            "cas": self.cas.iter().map(P256Key::to_string).collect::<Vec<_>>(),
            "endorsements": self.endorsements,
            "token": self.token.map(|id| id.to_string()),
        });
        format!("{record}\n").into_bytes()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let record: Value = serde_json::from_slice(bytes).ok()?;
        let cas = record["cas"]
            .as_array()
            .filter(|cas| !cas.is_empty() && record["format"] == FORMAT)?;
        Some(Self {
            name: record["name"].as_str()?.to_owned(),
            key: HostKey::from_pem(record["key"].as_str()?)?,
            cas: cas
                .iter()
                .map(|ca| P256Key::parse(ca.as_str()?))
                .collect::<Option<_>>()?,
            endorsements: serde_json::from_value(record["endorsements"].clone())
                .unwrap_or_default(),
            token: Some(ShortId::parse(record["token"].as_str()?)?),
        })
    }
}
