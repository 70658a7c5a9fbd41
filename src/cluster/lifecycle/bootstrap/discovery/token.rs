//! The directory of a discovery token at the discovery service, as 0.4 uses it: members register there, the one that
//! creates `_state` founds the cluster, and the others find its members.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use form_urlencoded::Serializer;
use futures_util::future::join_all;
use hyper::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::time::Instant;
use tracing::{debug, info, warn};

use oxetcd_base::cluster::{Address, MemberId, MemberSpec, peer_address};
use oxetcd_base::util::backoff::Backoff;
use oxetcd_client::error_code::{COMPARE_FAILED, NODE_EXISTS, NOT_FOUND};
use oxetcd_client::{Answer, ApiError, Body, Cause, Client, Error, Node, Request};
use oxetcd_system::config::DiscoveryUrl;
use oxetcd_system::net::tls::Connector;
use oxetcd_system::net::{ConnectError, ProxyRule};

/// The time to live of a registration: a week, in seconds.
pub(super) const TTL_SECONDS: u64 = 7 * 24 * 3600;

/// The time between two renewals of a registration: an eighth of its time to live.
const RENEW_EVERY: Duration = Duration::from_secs(TTL_SECONDS / 8);

/// The time to the next attempt after a renewal that failed.
const RENEW_RETRY: Duration = Duration::from_secs(60);

/// Timeout for one request.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The first and the longest pause between two attempts to reach the service.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The characters of a name that are escaped.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// The time that a registered member may take to start.
pub(super) const STARTING_MAX: Duration = Duration::from_secs(60);

/// The directory of a token.
pub struct TokenDirectory {
    url: DiscoveryUrl,
    client: Client,
    /// Whether this process has registered its member.
    registered: AtomicBool,
}

/// A failed request to the discovery service.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// It cannot be reached, or has an error of its own: a retry may help.
    #[error("{0}")]
    Unavailable(Error),
    /// It does not know the token at this URL.
    #[error(
        "{0} is not a token known to the discovery service: it may have expired (request a new one)"
    )]
    UnknownToken(String),
    /// It refuses the request.
    #[error("the discovery service refused {0}: {1}")]
    Refused(String, ApiError),
    /// This URL is not the directory of a token.
    #[error("{0} is not a discovery token: {1}")]
    NotAToken(String, Error),
    /// Another member that is running has registered this name with this peer URL.
    #[error(
        "the name {0} belongs to a living member, which registered with the discovery token as {1}: choose \
         another -name"
    )]
    NameTaken(String, String),
}

impl TokenError {
    /// Whether a retry may help.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Unavailable(_))
    }
}

/// Whether this member created `_state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// It did, just now.
    Created,
    /// It existed before.
    Existed,
    /// Perhaps: the request was sent, and no answer came.
    Unknown,
}

/// The registration of another member with the same token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The member's name.
    name: String,
    /// The value, which is the member's peer URL.
    url: String,
    /// The member's peer address.
    pub address: Address,
    /// The time since it was written or renewed.
    pub age: Duration,
}

/// Pauses between attempts to reach the service, each twice as long as the last, and logged.
pub(super) struct ServiceRetry(Backoff);

impl Default for ServiceRetry {
    fn default() -> Self {
        Self(Backoff::new(PAUSE_MIN, PAUSE_MAX))
    }
}

impl ServiceRetry {
    /// Log the reason, and wait.
    pub(super) async fn pause(&mut self, url: &DiscoveryUrl, reason: &str) {
        let delay = self.0.next_delay();
        let retry_in = format!("{}s", delay.as_secs());
        let (url, reason) = (url.to_redacted(), url.redact(reason));
        warn!(%url, %retry_in, reason, "discovery service unavailable");
        tokio::time::sleep(delay).await;
    }
}

impl TokenDirectory {
    /// The directory at `url`, which is connected to by `tls` if it is `https`.
    pub fn new(url: DiscoveryUrl, tls: Connector) -> Self {
        let client = Client::new(vec![url.service.clone()]).with_tls(tls);
        Self {
            url,
            client,
            registered: AtomicBool::new(false),
        }
    }

    /// Reaches the service through the proxy that `rule` selects.
    pub fn with_proxy(mut self, rule: ProxyRule) -> Self {
        self.client = self.client.with_proxy(rule);
        self
    }

    /// Its URL.
    pub fn url(&self) -> &DiscoveryUrl {
        &self.url
    }

    /// Register this member for `TTL_SECONDS`. The entry of another member of the same name is replaced only if that
    /// member is gone; then its peer URL is returned.
    ///
    /// # Errors
    ///
    /// `TokenError`.
    pub async fn register(&self, spec: &MemberSpec) -> Result<Option<String>, TokenError> {
        let ttl = TTL_SECONDS.to_string();
        let form = [("ttl", ttl.as_str()), ("value", &spec.peer_url)];
        let path = self.path_of(&spec.name);
        loop {
            let new = format!("{path}?prevExist=false");
            let answer = self.write(&new, &form).await;
            let answer = answer.map_err(TokenError::Unavailable)?;
            let exists =
                matches!(answer.event(), Err(Error::Api(error)) if error.error_code == NODE_EXISTS);
            if !exists {
                self.check(answer)?;
                self.registered.store(true, Ordering::Relaxed);
                return Ok(None);
            }
            let name = utf8_percent_encode(&spec.name, ESCAPED);
            let Some(entry) = self.read(&format!("/{name}")).await? else {
                // It expired in the meantime.
                continue;
            };
            let before = entry.value.clone().unwrap_or_default();
            if before != spec.peer_url {
                self.wait_until_gone(&entry, spec).await?;
            }
            let replacing = [form[0], form[1], ("prevValue", before.as_str())];
            let answer = self.write(&path, &replacing).await;
            let answer = answer.map_err(TokenError::Unavailable)?;
            // Unless another member was faster.
            if !matches!(answer.event(), Err(Error::Api(error)) if error.error_code == COMPARE_FAILED)
            {
                self.check(answer)?;
                self.registered.store(true, Ordering::Relaxed);
                return Ok(Some(before).filter(|before| *before != spec.peer_url));
            }
        }
    }

    /// Wait until the member of an entry is known to be gone: nothing listens at its peer address, and it registered so
    /// long ago that it is not starting.
    ///
    /// # Errors
    ///
    /// [`TokenError::NameTaken`]: it is running.
    async fn wait_until_gone(&self, entry: &Node, spec: &MemberSpec) -> Result<(), TokenError> {
        let Some(other) = parse_registration(entry) else {
            return Ok(());
        };
        let begun = Instant::now();
        loop {
            if is_running(&other.address, &spec.name).await {
                let url = entry.value.clone().unwrap_or_default();
                return Err(TokenError::NameTaken(spec.name.clone(), url));
            }
            if other.age + begun.elapsed() >= STARTING_MAX {
                info!(name = %spec.name, address = %other.address, "registration of a member that is gone replaced");
                return Ok(());
            }
            tokio::time::sleep(PAUSE_MIN).await;
        }
    }

    /// Restore the registration that [`TokenDirectory::register`] replaced, unless it changed meanwhile.
    pub async fn restore(&self, spec: &MemberSpec, before: &str) {
        let ttl = TTL_SECONDS.to_string();
        let form = [
            ("prevValue", spec.peer_url.as_str()),
            ("ttl", &ttl),
            ("value", before),
        ];
        if let Err(error) = self.write(&self.path_of(&spec.name), &form).await {
            // The other member renews its registration itself.
            debug!(%error, "registration of another member not restored");
        }
    }

    /// Try to create `_state`, as the member `id`.
    ///
    /// # Errors
    ///
    /// `TokenError`.
    pub async fn claim(&self, id: MemberId) -> Result<Claim, TokenError> {
        let path = format!("{}/_state?prevExist=false", self.url.path);
        // 0.4 writes `started` only; the id is for a member that stops before it has founded the cluster.
        let value = claim_of(id);
        let answer = match self.write(&path, &[("value", &value)]).await {
            Ok(answer) => answer,
            Err(Error::NoResponse { .. }) => return Ok(Claim::Unknown),
            Err(error) => return Err(TokenError::Unavailable(error)),
        };
        match answer.event() {
            Err(Error::Api(error)) if error.error_code == NODE_EXISTS => Ok(Claim::Existed),
            _ => self.check(answer).map(|_| Claim::Created),
        }
    }

    /// Whether the member `id` created `_state`.
    ///
    /// # Errors
    ///
    /// `TokenError`.
    pub(crate) async fn is_claimed_by(&self, id: MemberId) -> Result<bool, TokenError> {
        let holder = self.read("/_state?consistent=true&quorum=true").await?;
        Ok(holder.and_then(|node| node.value) == Some(claim_of(id)))
    }

    /// List the registrations of the other members.
    ///
    /// # Errors
    ///
    /// `TokenError`.
    pub async fn list_others(&self, spec: &MemberSpec) -> Result<Vec<Registration>, TokenError> {
        let mut listed = self.list_all().await?;
        listed.retain(|other| other.name != spec.name && !spec.is_at(&other.address));
        Ok(listed)
    }

    /// Lists all registrations.
    ///
    /// # Errors
    ///
    /// `TokenError`.
    pub async fn list_all(&self) -> Result<Vec<Registration>, TokenError> {
        let query = "?consistent=true&recursive=true&sorted=false";
        let directory = self.read(query).await?.unwrap_or_default();
        let mut listed = Vec::new();
        for node in directory.nodes {
            let name = node.key.rsplit('/').next().unwrap_or_default();
            if name.starts_with('_') {
                continue;
            }
            match parse_registration(&node) {
                Some(entry) => listed.push(entry),
                None => {
                    warn!(url = %self.url.to_redacted(), name, "registration without a valid peer URL ignored")
                }
            }
        }
        Ok(listed)
    }

    /// Lists the registrations, after registering the member of `own` again if the service has lost it.
    ///
    /// # Errors
    ///
    /// `TokenError`.
    pub async fn list_repaired(&self, own: &MemberSpec) -> Result<Vec<Registration>, TokenError> {
        let listed = self.list_all().await?;
        if listed.iter().any(|entry| entry.name == own.name) {
            return Ok(listed);
        }

        self.register(own).await?;
        info!(url = %self.url.to_redacted(), "registered with the discovery service again");
        self.list_all().await
    }

    /// Removes the registrations of hosts that are gone: they are not at one of the `members`, have had the time to start,
    /// and do not respond. A standby that was only cut off registers again.
    pub async fn remove_gone(&self, listed: &[Registration], members: &[Address]) {
        let is_candidate = |entry: &&Registration| {
            let is_member = members
                .iter()
                .any(|member| member.is_same_endpoint(&entry.address));
            !is_member && entry.age >= STARTING_MAX
        };
        let removals = listed.iter().filter(is_candidate).map(async |entry| {
            if is_running(&entry.address, &entry.name).await {
                return;
            }

            // Compare the value, because a new host may have taken the name meanwhile.
            let url = utf8_percent_encode(&entry.url, NON_ALPHANUMERIC);
            let request = Request {
                method: Method::DELETE,
                timeout: Some(ANSWER_TIMEOUT),
                ..Request::page(&format!("{}?prevValue={url}", self.path_of(&entry.name)))
            };
            if self.client.send(&request).await.is_ok_and(|answer| answer.is_success()) {
                info!(name = entry.name, address = %entry.address, "registration of a host that is gone removed");
            }
        });
        join_all(removals).await;
    }

    /// Returns whether a host has claimed the token, in order to found its cluster.
    ///
    /// # Errors
    ///
    /// `TokenError`.
    pub(super) async fn is_claimed(&self) -> Result<bool, TokenError> {
        Ok(self.read("/_state").await?.is_some())
    }

    /// Read the number of members that the cluster is to have, if it is set.
    ///
    /// # Errors
    ///
    /// `TokenError`.
    pub async fn read_size(&self) -> Result<Option<u64>, TokenError> {
        let Some(text) = self
            .read("/_config/size")
            .await?
            .and_then(|node| node.value)
        else {
            return Ok(None);
        };
        let size = text.trim().parse();
        if size.is_err() {
            warn!(url = %self.url.to_redacted(), value = text, "_config/size is not a number, ignored");
        }
        Ok(size.ok())
    }

    /// Keep the member registered for as long as this runs. One that is not registered yet sends all requests of a
    /// start, as 0.4 does when it restarts.
    pub async fn keep_registered(&self, spec: &MemberSpec, id: Option<MemberId>) {
        let mut backoff = ServiceRetry::default();
        while !self.registered.load(Ordering::Relaxed) {
            match self.send_start_requests(spec, id).await {
                Ok(()) => {
                    info!(url = %self.url.to_redacted(), "registered with the discovery service")
                }
                Err(TokenError::Unavailable(error)) => {
                    backoff.pause(&self.url, &error.to_string()).await;
                }
                Err(
                    error @ (TokenError::UnknownToken(_)
                    | TokenError::Refused(..)
                    | TokenError::NotAToken(..)
                    | TokenError::NameTaken(..)),
                ) => {
                    warn!(%error, "not registered with the discovery service");
                    break;
                }
            }
        }
        let mut wait = RENEW_EVERY;
        loop {
            tokio::time::sleep(wait).await;
            wait = match self.register(spec).await {
                Ok(_) => RENEW_EVERY,
                Err(error) => {
                    warn!(url = %self.url.to_redacted(), %error, "registration not renewed");
                    RENEW_RETRY
                }
            };
        }
    }

    /// Send the requests of a start; their answers do not matter any more.
    async fn send_start_requests(
        &self,
        spec: &MemberSpec,
        id: Option<MemberId>,
    ) -> Result<(), TokenError> {
        self.register(spec).await?;
        if let Some(id) = id {
            self.claim(id).await?;
        }
        self.list_others(spec).await.map(|_| ())
    }

    /// The path of a member's registration.
    fn path_of(&self, name: &str) -> String {
        let name = utf8_percent_encode(name, ESCAPED);
        format!("{}/{name}", self.url.path)
    }

    async fn write(&self, target: &str, form: &[(&str, &str)]) -> Result<Answer, Error> {
        let request = Request {
            method: Method::PUT,
            target: target.to_owned(),
            body: Some(Body::Form(encode_form(form))),
            timeout: Some(ANSWER_TIMEOUT),
            idempotency_key: None,
        };
        self.client.send(&request).await
    }

    /// Read the node at a path below the token's, with a query; none if there is no such key.
    async fn read(&self, target: &str) -> Result<Option<Node>, TokenError> {
        let request = Request {
            timeout: Some(ANSWER_TIMEOUT),
            ..Request::page(&format!("{}{target}", self.url.path))
        };
        let answer = self.client.send(&request).await;
        let answer = answer.map_err(TokenError::Unavailable)?;
        match answer.event() {
            Err(Error::Api(error)) if error.error_code == NOT_FOUND => Ok(None),
            _ => self.check(answer).map(|event| Some(event.node)),
        }
    }

    /// The event in an answer to a valid request.
    fn check(&self, answer: Answer) -> Result<oxetcd_client::Event, TokenError> {
        let (status, url) = (answer.status, self.url.to_redacted());
        let event = answer.event();
        if status >= 500 {
            return event.map_err(TokenError::Unavailable);
        }
        event.map_err(|error| match error {
            Error::Api(api) if status == 404 && api.error_code == NOT_FOUND => {
                TokenError::UnknownToken(url)
            }
            Error::Api(mut api) => {
                api.cause = self.url.redact(&api.cause);
                TokenError::Refused(url, api)
            }
            error @ (Error::NoMember(_)
            | Error::NoResponse { .. }
            | Error::InvalidResponse { .. }) => TokenError::NotAToken(url, error),
        })
    }
}

/// Whether a member of this name is at a peer address. A server that does not tell its name counts as that member.
async fn is_running(address: &Address, name: &str) -> bool {
    let client = Client::new(vec![address.clone()]);
    match client.send(&Request::page("/name")).await {
        Ok(answer) if answer.is_success() => answer.body == name.as_bytes(),
        Ok(_) => true,
        Err(Error::NoMember(tried)) => tried.iter().any(|(_, cause)| {
            let is_unreachable =
                matches!(cause, Cause::Connect(error) if !matches!(error, ConnectError::Tls(..)));
            !is_unreachable
        }),
        Err(Error::NoResponse { .. } | Error::Api(_) | Error::InvalidResponse { .. }) => true,
    }
}

fn encode_form(form: &[(&str, &str)]) -> Bytes {
    let mut fields = Serializer::new(String::new());
    fields.extend_pairs(form);
    Bytes::from(fields.finish())
}

fn claim_of(id: MemberId) -> String {
    format!("started by {id}")
}

fn parse_registration(node: &Node) -> Option<Registration> {
    let address = peer_address(node.value.as_deref()?).ok()?;
    let left = node.ttl.and_then(|ttl| u64::try_from(ttl).ok());
    // Without a time to live no member renews it: it counts as old.
    let age = TTL_SECONDS.saturating_sub(left.unwrap_or(0));
    Some(Registration {
        name: node.key.rsplit('/').next()?.to_owned(),
        url: node.value.clone()?,
        address,
        age: Duration::from_secs(age),
    })
}
