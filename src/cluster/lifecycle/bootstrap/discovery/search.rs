//! Finding a cluster by a discovery token: the first member with the token founds it, the others join.
//!
//! An interruption at any point does no harm: the data directory has its id before `_state` is created, which names
//! that id, so the member that was stopped before it founded the cluster founds it when it is started again.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use oxetcd_base::cluster::{Address, MemberId, MemberSpec, peer_address};
use oxetcd_base::util::backoff::Backoff;
use oxetcd_replication::wal::{DataDir, Founding};
use oxetcd_system::config::MemberConfig;
use oxetcd_system::host::Failure;

use super::token::{Claim, STARTING_MAX, ServiceRetry, TokenDirectory, TokenError};
use crate::bootstrap::found::{InitialCluster, found_cluster};
use crate::bootstrap::join::{JoinAttempt, join_or_stand_by, try_to_join};
use crate::bootstrap::local::{Contacts, Started, get_or_create_id, keep_token, to_history_limits};
use crate::bootstrap::survey::{Survey, Verdict};
use crate::membership::PeerAccess;
use crate::membership::admission_policy::is_loopback;
use crate::membership::client::{JoinFailure, RetryPolicy, list_reasons};

/// The first pause between two attempts to join; each is twice as long as the last, up to `-retry-interval`.
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// The search of one member for its cluster.
pub(in crate::bootstrap) struct Search<'a> {
    pub(in crate::bootstrap) tokens: &'a TokenDirectory,
    pub(in crate::bootstrap) config: &'a MemberConfig,
    pub(in crate::bootstrap) spec: MemberSpec,
    /// The TLS settings and proofs for the members.
    pub(in crate::bootstrap) access: PeerAccess,
}

/// The registration of this member.
enum Registered {
    /// It succeeded; the peer URL that was registered under its name before.
    Yes(Option<String>),
    /// The token cannot be used, but there are peers to ask instead.
    No,
}

impl Search<'_> {
    /// Found the cluster or join it; join by `-peers` where the service is unavailable.
    ///
    /// # Errors
    ///
    /// [`Failure::Other`]: the token cannot be used, no member with it admits this one, or the data directory cannot be
    /// written; [`Failure::Options`]: the other hosts could not join the cluster that this one would found; [`Failure`] as for founding or joining a cluster.
    pub(in crate::bootstrap) async fn run(
        self,
        mut directory: DataDir,
    ) -> Result<Started, Failure> {
        self.check_before_registering().await?;

        let is_new = directory.identity().is_none();
        let id = get_or_create_id(&mut directory, &self.spec.name, Founding::Discovery)?;
        keep_token(&mut directory, &self.access)?;
        let Registered::Yes(before) = self.register().await? else {
            return self.join_peers(directory).await;
        };
        let mut known = self.config.peers.clone();
        if self.is_first(id, is_new).await? {
            let size = self.read_size().await?;
            // The service may have lost `_state` while the cluster runs.
            let (registered, _) = self.find_peers(None).await?;
            let survey = Survey {
                config: self.config,
                access: &self.access,
                spec: &self.spec,
                required: &registered,
                founder: None,
            };
            match survey.run(&directory).await? {
                Verdict::Found(_) => {
                    self.check_admission(size)?;
                    return self.found(directory, size);
                }
                Verdict::Join(peers) => known = peers,
            }
        }
        self.join(directory, before, &known).await
    }

    /// Makes the check of [`Self::check_admission`] while a refusal still leaves the token unused.
    async fn check_before_registering(&self) -> Result<(), Failure> {
        if self.can_admit_others() {
            return Ok(());
        }

        let mut backoff = ServiceRetry::default();
        loop {
            match self.tokens.is_claimed().await {
                Ok(false) => return self.check_admission(self.read_size().await?),
                // Another host is the founder, and its options decide who may join.
                Ok(true) => return Ok(()),
                Err(error) if error.is_temporary() && !self.has_peers() => {
                    self.pause_or_fail(&mut backoff, error).await?;
                }
                // The registration reports the error, or joins by `-peers`.
                Err(_) => return Ok(()),
            }
        }
    }

    /// Refuses to found a cluster of `size` members that would serve alone, because no other host could join it.
    fn check_admission(&self, size: Option<u64>) -> Result<(), Failure> {
        match size.or(self.config.cluster_size) {
            Some(size @ 2..) if !self.can_admit_others() => Err(Failure::Options(format!(
                "the discovery token {} is for {size} members, but the others could not join this host, because a token that \
                 is short or in a keys API is no secret. On every host, append the same #KEY of 16 or more random characters to \
                 the URL, or set -peer-secret-file; etcdctl secret new makes either. No cluster was founded",
                self.tokens.url().to_redacted()
            ))),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns whether a cluster that this host founds would admit another host with the same options.
    fn can_admit_others(&self) -> bool {
        let config = self.config;
        let has_secret = !self.access.known_secrets().is_empty();

        // A cluster with etcd 3's options accepts none of these.
        let has_weaker_proof = !config.peer_allowed_names.is_empty()
            || config.cluster_size.is_some() && self.has_peers()
            || is_loopback(&self.spec.peer_url) && is_loopback(&self.spec.client_url);
        has_secret || config.peer_open_join || has_weaker_proof && !config.is_etcd3
    }

    fn has_peers(&self) -> bool {
        self.config.peers.iter().any(|peer| !self.spec.is_at(peer))
    }

    async fn register(&self) -> Result<Registered, Failure> {
        let has_peers = self.has_peers();
        let mut backoff = ServiceRetry::default();
        loop {
            match self.tokens.register(&self.spec).await {
                Ok(before) => {
                    info!(url = %self.tokens.url().to_redacted(), "registered with the discovery service");
                    return Ok(Registered::Yes(before));
                }
                Err(error) if has_peers && !matches!(error, TokenError::NameTaken(..)) => {
                    let url = self.tokens.url().to_redacted();
                    warn!(%url, %error, "discovery failed, joining by -peers");
                    return Ok(Registered::No);
                }
                Err(error) => self.pause_or_fail(&mut backoff, error).await?,
            }
        }
    }

    /// Whether this member is the first with its token. One with an id that `is_new` is only if it creates `_state`.
    async fn is_first(&self, id: MemberId, is_new: bool) -> Result<bool, Failure> {
        let mut may_have_claimed = !is_new;
        let mut backoff = ServiceRetry::default();
        loop {
            let is_first = match self.tokens.claim(id).await {
                Ok(Claim::Existed) if may_have_claimed => self.tokens.is_claimed_by(id).await,
                Ok(Claim::Existed) => Ok(false),
                Ok(Claim::Created) => Ok(true),
                Ok(Claim::Unknown) => {
                    may_have_claimed = true;
                    let reason = "no answer to the request for _state";
                    backoff.pause(self.tokens.url(), reason).await;
                    continue;
                }
                Err(error) => Err(error),
            };
            match is_first {
                Ok(is_first) => return Ok(is_first),
                Err(error) => self.pause_or_fail(&mut backoff, error).await?,
            }
        }
    }

    async fn read_size(&self) -> Result<Option<u64>, Failure> {
        let mut backoff = ServiceRetry::default();
        loop {
            match self.tokens.read_size().await {
                Ok(size) => return Ok(size),
                Err(error) if error.is_temporary() => {
                    self.pause_or_fail(&mut backoff, error).await?;
                }
                Err(error) => {
                    warn!(%error, "cluster size unknown");
                    return Ok(None);
                }
            }
        }
    }

    fn found(self, directory: DataDir, size: Option<u64>) -> Result<Started, Failure> {
        let initial = InitialCluster::new(self.config, Founding::Discovery, size);
        info!(name = %self.spec.name, "first member with its discovery token");
        let limits = to_history_limits(self.config);
        let member = found_cluster(directory, self.spec, initial, limits)?;
        Ok(Started::Member(Box::new(member)))
    }

    /// Asks the `known` and the registered hosts, until one of them admits this member.
    async fn join(
        self,
        mut directory: DataDir,
        before: Option<String>,
        known: &[Address],
    ) -> Result<Started, Failure> {
        let started = Instant::now();
        let mut backoff = Backoff::new(PAUSE_MIN, self.config.retry_interval.max(PAUSE_MIN));
        let mut last_reason = String::new();
        loop {
            let (peers, may_be_starting) = self.find_peers(before.as_deref()).await?;
            let peers = self.spec.list_others([], &[known, &peers].concat());
            let (contacts, limits) = (self.contacts(peers), to_history_limits(self.config));
            let attempt = try_to_join(
                directory,
                self.spec.clone(),
                contacts,
                RetryPolicy::ONCE,
                limits,
            );
            let failure = match attempt.await? {
                JoinAttempt::Started(started) => return Ok(started),
                JoinAttempt::Failed(back, failure) => {
                    directory = *back;
                    failure
                }
            };
            let is_refused = failure.refusal().is_some();
            if is_refused || started.elapsed() >= self.timeout(may_be_starting) {
                if let Some(before) = &before {
                    self.tokens.restore(&self.spec, before).await;
                }
                return Err(self.explain(failure).into());
            }
            // The first member may be starting at the same time: the first reasons say no more than that.
            let reason = describe(&failure);
            if reason != last_reason {
                info!(name = %self.spec.name, reason, "waiting to be admitted");
                last_reason = reason;
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// The peers to ask, and whether one of them may still be starting.
    async fn find_peers(&self, before: Option<&str>) -> Result<(Vec<Address>, bool), Failure> {
        let mut backoff = ServiceRetry::default();
        let others = loop {
            match self.tokens.list_others(&self.spec).await {
                Ok(others) => break others,
                Err(error) => self.pause_or_fail(&mut backoff, error).await?,
            }
        };
        let may_be_starting = others.iter().any(|other| other.age < STARTING_MAX);
        let mut peers: Vec<Address> = others.into_iter().map(|other| other.address).collect();
        // A living member may have had this member's name.
        let namesake = before.and_then(|url| peer_address(url).ok());
        let namesake = namesake.filter(|address| !self.spec.is_at(address));
        peers.extend(namesake.filter(|address| !peers.contains(address)));
        Ok((peers, may_be_starting))
    }

    /// Wait after an error that may be over later; fail with any other.
    async fn pause_or_fail(
        &self,
        backoff: &mut ServiceRetry,
        error: TokenError,
    ) -> Result<(), Failure> {
        if !error.is_temporary() {
            return Err(error.to_string().into());
        }
        backoff.pause(self.tokens.url(), &error.to_string()).await;
        Ok(())
    }

    /// Returns the time limit for joining.
    fn timeout(&self, may_be_starting: bool) -> Duration {
        let MemberConfig {
            retry_attempts_max,
            retry_interval,
            ..
        } = self.config;
        match (*retry_attempts_max, may_be_starting) {
            (0, _) => Duration::MAX,
            (attempts, false) => retry_interval.saturating_mul(attempts),
            (attempts, true) => retry_interval.saturating_mul(attempts).max(STARTING_MAX),
        }
    }

    fn explain(&self, failure: JoinFailure) -> String {
        let url = self.tokens.url().to_redacted();
        let advice = "if the cluster is lost, start a new one with a new token";
        match failure {
            JoinFailure::Unavailable { reasons, .. } if reasons.is_empty() => format!(
                "the discovery token was used before, and no other member is registered with it now \
                 ({url}): {advice}"
            ),
            JoinFailure::Unavailable { reasons, .. } => format!(
                "the discovery token {url} was used before, and none of the members registered with it \
                 admitted this one ({}): {advice}",
                list_reasons(&reasons)
            ),
            JoinFailure::NotAMember { at, answer } => format!(
                "{at}, which is registered with the discovery token {url}, is not a member of a cluster that \
                 can be joined: {answer}"
            ),
            refused @ JoinFailure::Refused { .. } => refused.to_string(),
        }
    }

    async fn join_peers(self, directory: DataDir) -> Result<Started, Failure> {
        let others = self.spec.list_others([], &self.config.peers);
        let retry = RetryPolicy {
            attempts: self.config.retry_attempts_max,
            interval: self.config.retry_interval,
        };
        let (contacts, limits) = (self.contacts(others), to_history_limits(self.config));
        join_or_stand_by(directory, self.spec, contacts, retry, limits).await
    }

    fn contacts(&self, peers: Vec<Address>) -> Contacts {
        let access = self.access.clone();
        Contacts { access, peers }
    }
}

/// Describes why the host is not admitted yet.
fn describe(failure: &JoinFailure) -> String {
    match failure {
        JoinFailure::Unavailable { reasons, .. } if reasons.is_empty() => {
            "no other member is registered".to_owned()
        }
        JoinFailure::Unavailable { reasons, .. } => list_reasons(reasons),
        JoinFailure::Refused { .. } | JoinFailure::NotAMember { .. } => failure.to_string(),
    }
}
