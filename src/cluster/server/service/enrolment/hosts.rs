//! Enrols and revokes hosts.
//!
//! [`Service::add_client`] and [`Service::change_hosts`] do not check permissions. The request
//! handler must check for [`Need::ChangeCluster`](oxetcd_base::access::Need) first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tracing::info;

use oxetcd_base::access::hosts::{
    Enrolment, HostChange, HostIdentity, HostRefusal, Hosts, KeyId, Terms, TokenValidity, UsedToken,
};
use oxetcd_base::access::{Principal, ROOT};
use oxetcd_base::cluster::join_token::{Claims, InvalidToken, JoinToken, P256Key, ShortId};
use oxetcd_base::util::mutex::lock;
use oxetcd_base::util::tick::wait_for_tick;
use oxetcd_lifecycle::membership::Administration;
use oxetcd_lifecycle::membership::enrolment::TokenState;
use oxetcd_lifecycle::membership::presence::{KEYS_MAX, Presence};
use oxetcd_replication::consensus::authorship::{AUTHOR, find_author_or_member};
use oxetcd_replication::consensus::{Refused, Role};
use oxetcd_store::codec::encode_host_change;
use oxetcd_system::net::managed::MemberTls;
use oxetcd_system::net::tls;

use super::last_use::Uses;
use super::vouchers::Grant;
use crate::service::rollouts::record_error::RecordError;
use crate::service::{Service, unix_time};

/// How long the leader must have heard nothing from a host before a worker with a different key
/// pair may enrol under the same name.
pub(super) const SILENCE: Duration = Duration::from_secs(60);

/// The interval at which a follower forwards the workers' check-ins to the leader. A check-in is
/// the periodic request with which a worker stays enrolled.
const RELAY_INTERVAL: Duration = Duration::from_secs(2);

/// The rate limit for new enrolments at one member.
const ENROLMENTS: Rate = Rate {
    burst: 500,
    interval: Duration::from_millis(100),
};

/// The rate limit for updates to an existing enrolment. It applies to each host separately, so that
/// no host can starve the others.
const UPDATES: Rate = Rate {
    burst: 16,
    interval: Duration::from_secs(10),
};

/// The maximum delay before closing the connections of a host that has lost access. The host's
/// requests are already refused during the delay.
const CLOSE_DELAY: Duration = Duration::from_millis(200);

/// How long this member waits for its own store to catch up with an enrolment that another member
/// has just committed.
pub(crate) const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// This member's local state for managed TLS. It is not replicated.
pub(in crate::service) struct Registrar {
    pub(in crate::service) tls: Arc<MemberTls>,
    pub(super) uses: Uses,
    pub(in crate::service) administration: Administration,
    activity: Mutex<Activity>,
    /// A channel that makes open connections recheck their access whenever its value changes. The
    /// value consists of:
    ///
    /// 1. The number of times that a host has lost access.
    /// 2. The number of times that the peer secrets were replaced.
    /// 3. Whether access control is on.
    /// 4. The IDs of the hosts' expired TLS keys.
    epoch: watch::Sender<(u64, u64, bool, Vec<KeyId>)>,
}

#[derive(Default)]
struct Activity {
    /// When each host last checked in, directly or through another member. Indexed by the ID of the
    /// host's TLS key.
    ///
    /// For a host that has not checked in, this is when `is_silent` first asked about it.
    heard: BTreeMap<KeyId, Instant>,
    /// The time at which each rate limiter's token bucket will be full again. Each enrolled host
    /// has its own bucket, indexed by the ID of its TLS key. New enrolments share the bucket at
    /// `None`.
    refilled_at: BTreeMap<Option<KeyId>, Instant>,
}

/// A token bucket rate limit: up to `burst` operations at once, refilled by one per `interval`.
struct Rate {
    burst: u32,
    interval: Duration,
}

/// A worker's request to enrol, or the periodic request with which it stays enrolled.
pub(crate) struct Application {
    /// The ID of the public key with which the worker authenticated in the TLS handshake.
    pub(crate) key: KeyId,
    pub(crate) name: String,
    pub(crate) token: Option<String>,
    pub(crate) cas: BTreeSet<ShortId>,
    pub(crate) endorsements: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum HostError {
    #[error(transparent)]
    Refused(#[from] HostRefusal),
    #[error(transparent)]
    InvalidToken(#[from] InvalidToken),
    #[error(
        "the join token was not made from a secret of this cluster, or was altered: make another with etcdctl token new"
    )]
    ForeignToken,
    #[error("the join token {0} has expired: make another with etcdctl token new")]
    ExpiredToken(ShortId),
    #[error("a join token cannot give the role root")]
    RootToken,
    #[error(
        "the host {0} has no CA of the current secrets: give a worker a new join token, or repeat etcdctl host add for a client"
    )]
    LacksCa(String),
    #[error(
        "the certificate of {0} has expired: renew it with etcdctl host add {0} --ttl DURATION"
    )]
    Expired(String),
    #[error("the lifetime of a certificate must be at most 100 years, or 0 for no limit")]
    LongLifetime,
    #[error(
        "{0} was revoked, but could enrol again with its join token: first run etcdctl token revoke {1}, or allow that with etcdctl host forget --force"
    )]
    ValidToken(String, ShortId),
    #[error(
        "the name {0} is in use; it passes to this host once the leader has heard nothing from the other for {seconds} s",
        seconds = SILENCE.as_secs()
    )]
    NameInUse(String),
    #[error(
        "access control is disabled, so a member with -tls managed serves no host: run etcdctl auth enable as root on a member"
    )]
    Unprotected,
    #[error("only a holder of the current secret can replace it")]
    Unapproved,
    /// The obstacles to a replacement of the secret.
    #[error("{0}")]
    NotReplaceable(String),
    #[error("too many enrolments, or changes of this host; try again")]
    TooFast,
    /// The request lost a race with another update to the list of enrolled hosts.
    #[error("{0}")]
    Overtaken(String),
    #[error(transparent)]
    Tls(#[from] tls::Error),
    #[error("cluster unavailable: {0:?}")]
    Unavailable(Refused),
}

impl From<RecordError> for HostError {
    fn from(error: RecordError) -> Self {
        if let RecordError::Unavailable(refused) = error {
            return Self::Unavailable(refused);
        }
        Self::Overtaken(error.to_string())
    }
}

impl From<Refused> for HostError {
    fn from(refused: Refused) -> Self {
        Self::Unavailable(refused)
    }
}

impl Registrar {
    pub(in crate::service) fn new(tls: Arc<MemberTls>, administration: Administration) -> Self {
        Self {
            tls,
            uses: Uses::default(),
            administration,
            activity: Mutex::default(),
            epoch: watch::Sender::default(),
        }
    }

    fn note_check_in(&self, key: KeyId) {
        self.activity().heard.insert(key, Instant::now());
    }

    fn activity(&self) -> MutexGuard<'_, Activity> {
        lock(&self.activity)
    }
}

impl Activity {
    /// Returns whether the enrolled host with the public key `key` has been silent for at least
    /// [`SILENCE`]. Only the time since this member became the leader counts.
    fn is_silent(&mut self, key: KeyId, time_as_leader: Duration, now: Instant) -> bool {
        // If the leader has no check-in from this host, measure the silence from now. Another
        // member may have only just enrolled the host.
        let heard = *self.heard.entry(key).or_insert(now);
        now.duration_since(heard).min(time_as_leader) >= SILENCE
    }

    /// Checks the rate limit for creating or updating a host's enrolment. If the request is
    /// allowed, counts it and returns true.
    ///
    /// `enrolled` is the ID of the host's TLS key, or `None` for a new host.
    fn admit_update(&mut self, enrolled: Option<KeyId>, now: Instant) -> bool {
        let Rate { burst, interval } = if enrolled.is_some() {
            UPDATES
        } else {
            ENROLMENTS
        };
        let refilled_at = self.refilled_at.entry(enrolled).or_insert(now);
        let next = now.max(*refilled_at) + interval;
        let is_allowed = next - now <= burst * interval;
        if is_allowed {
            *refilled_at = next;
        }
        is_allowed
    }
}

impl Service {
    pub(crate) fn hosts(&self) -> Hosts {
        self.applied().store.hosts().clone()
    }

    /// Returns whether the identity with which the caller connected is still valid.
    pub(crate) fn admits(&self, caller: &Principal) -> bool {
        // A member that has just caught up may have accepted a standby's certificate from a dropped secret.
        let has_dropped_secret =
            matches!(caller, Principal::Root) && self.has_only_dropped_secrets();
        !has_dropped_secret && self.applied().store.hosts().admits(caller)
    }

    /// Returns the key and the certificate with which this member connects to the others, if it uses managed TLS.
    pub(crate) fn export_credentials(&self) -> Option<String> {
        self.registrar().ok()?.tls.connector.export_credentials()
    }

    /// Returns the public keys of this member's CAs, with the current CA first. The list is empty
    /// without managed TLS.
    pub(crate) fn cas(&self) -> Vec<P256Key> {
        self.registrar()
            .map(|registrar| registrar.tls.cas())
            .unwrap_or_default()
    }

    /// Returns the name and enrolment of the host with this public key. Fails in these cases:
    ///
    /// - The key is unknown or no longer valid.
    /// - Access control is off.
    /// - The host's enrolment lists none of the cluster's current CAs.
    pub(crate) fn find_host(&self, key: KeyId) -> Result<(String, Enrolment), HostError> {
        let hosts = self.hosts();
        let (name, host) = hosts.find_record(key)?;
        if host.is_expired(unix_time()) {
            return Err(HostError::Expired(name.to_owned()));
        }

        let enrolment = &host.enrolment;
        if !self.has_access_control() {
            return Err(HostError::Unprotected);
        }
        let has_current_ca = self.cas().iter().any(|ca| enrolment.cas.contains(&ca.id()));
        if !has_current_ca {
            return Err(HostError::LacksCa(name.to_owned()));
        }
        Ok((name.to_owned(), enrolment.clone()))
    }

    /// Waits until a connected host loses its access, so that the caller can close the connection.
    ///
    /// `is_admitted` must return whether the host still has access. It is called again whenever
    /// [`Service::follow_withdrawals`] detects that any host may have lost access.
    pub(crate) async fn wait_for_withdrawal(&self, is_admitted: impl Fn(&Self) -> bool) {
        let Ok(registrar) = self.registrar() else {
            return;
        };
        let mut epoch = registrar.epoch.subscribe();
        while is_admitted(self) && epoch.changed().await.is_ok() {}
    }

    /// Wakes the callers of [`Service::wait_for_withdrawal`] whenever a host may have lost access,
    /// so that they can close that host's connections. A host can lose access when its rights are
    /// removed, its TLS key expires, or the cluster's secrets change.
    ///
    /// Returns immediately if managed TLS is off.
    pub(crate) async fn follow_withdrawals(self: Arc<Self>) {
        while let Ok(registrar) = self.registrar() {
            let hosts = self.hosts();
            let now = unix_time();
            let expired = hosts.iter().filter(|(_, host)| host.is_expired(now));
            let epoch = (
                hosts.withdrawals,
                registrar.tls.count_replacements(),
                self.has_access_control(),
                expired
                    .map(|(_, host)| host.enrolment.identity.key)
                    .collect(),
            );

            if *registrar.epoch.borrow() != epoch {
                registrar.epoch.send_replace(epoch);
                let mut activity = registrar.activity();
                activity.heard.retain(|key, _| hosts.find(*key).is_ok());
                let now = Instant::now();
                activity
                    .refilled_at
                    .retain(|_, refilled_at| *refilled_at > now);
            }

            drop(hosts);
            wait_for_tick(CLOSE_DELAY).await;
        }
    }

    /// Periodically tells the leader which workers have checked in with this member, because a
    /// worker may be unable to reach the leader itself. Returns immediately if managed TLS is off.
    pub(crate) async fn relay_check_ins(self: Arc<Self>) {
        let mut since = Instant::now();
        while let Ok(registrar) = self.registrar() {
            wait_for_tick(RELAY_INTERVAL).await;

            let since = std::mem::replace(&mut since, Instant::now());
            let keys: Vec<_> = (registrar.activity().heard.iter())
                .filter(|(_, heard)| **heard >= since)
                .map(|(key, _)| *key)
                .collect();
            for keys in keys.chunks(KEYS_MAX) {
                // Ignore a failure to reach the leader. Each worker contacts this member again
                // within seconds, so a later message to the leader will list it again.
                let request = Presence::Heard(keys.to_vec());
                let _ = registrar.administration.send_presence(&request).await;
            }
        }
    }

    /// Handles a follower's message about which workers are alive:
    ///
    /// - `Heard` lists the workers that have checked in. Records them, and returns false.
    /// - `IsSilent` asks whether one worker has stopped checking in. Returns the answer.
    ///
    /// Does nothing and returns false if this member is not the leader.
    pub(crate) fn handle_presence(&self, request: &Presence) -> bool {
        let time_as_leader = self.find_time_as_leader();
        let now = Instant::now();

        // Accept relayed worker check-ins only on the leader. A follower would record them as new
        // and relay them again, which would make the workers seem more recently active than they
        // are.
        if time_as_leader.is_zero() {
            return false;
        }
        let Some(registrar) = &self.registrar else {
            return false;
        };

        let mut activity = registrar.activity();
        match request {
            Presence::Heard(keys) => {
                activity.heard.extend(keys.iter().map(|key| (*key, now)));
                false
            }
            Presence::IsSilent(key) => activity.is_silent(*key, time_as_leader, now),
        }
    }

    /// Asks the leader whether an enrolled host has stopped checking in. `key` is the ID of the
    /// host's TLS key.
    async fn is_silent(&self, key: KeyId) -> Result<bool, HostError> {
        let request = Presence::IsSilent(key);
        let sending = self.registrar()?.administration.send_presence(&request);
        let response = sending.await.map_err(|_| Refused::NoLeader)?;
        Ok(response.unwrap_or_else(|| self.handle_presence(&request)))
    }

    /// Enrols a worker, or records that an enrolled host is alive.
    ///
    /// A host that is already enrolled does not need a join token. If it sends a new token that
    /// cannot be accepted, the call still succeeds, and returns the token's error as
    /// `Ok(Some(error))`.
    pub(crate) async fn check_in(
        &self,
        application: &Application,
    ) -> Result<Option<HostError>, HostError> {
        let Application {
            key,
            name,
            token,
            cas,
            ..
        } = application;

        let known = match self.find_applicant(application) {
            Ok((enrolled_name, _)) if enrolled_name != *name => {
                return Err(HostRefusal::OtherName(enrolled_name).into());
            }
            Ok((_, known)) => known,
            Err(HostError::LacksCa(_)) if let Some(token) = &token => {
                let claims = self.verify_join_token(token)?;
                return self.enrol(application, claims.into()).await.map(|()| None);
            }
            Err(unknown @ HostError::Refused(HostRefusal::UnknownKey)) => {
                let claims =
                    (token.as_deref()).map_or(Err(unknown), |text| self.verify_join_token(text));
                let grant = claims.map(Grant::from).or_else(|error| {
                    let voucher = self.redeem_voucher(*key, name, &application.endorsements);
                    voucher.ok_or(error)
                })?;
                return self.enrol(application, grant).await.map(|()| None);
            }
            Err(error) => {
                // If the host is refused because access control is off (`Unprotected`), still
                // record that it is alive. The host is not at fault, so it must not lose its name
                // to another host.
                if matches!(error, HostError::Unprotected) {
                    self.registrar()?.note_check_in(*key);
                }
                return Err(error);
            }
        };

        self.registrar()?.note_check_in(*key);
        self.restore_drain(name, *key).await?;
        if known.cas != *cas && !self.hosts().cas.has_dropped_all(cas) {
            self.admit_update(Some(*key))?;
            self.commit(&HostChange::Confirm(*key, cas.clone())).await?;
        }

        if let Some(Ok(claims)) = token.as_deref().map(|text| self.verify_join_token(text)) {
            self.record_later_token(*key, claims).await?;
        }

        let checked = token
            .as_deref()
            .map(|text| self.check_new_token(text, &known));
        Ok(checked.and_then(Result::err))
    }

    /// Records that an enrolled worker has presented an additional join token.
    ///
    /// The token is recorded even if it is for another role. If the worker is revoked later, the
    /// cluster must know every token with which the worker could enrol again.
    async fn record_later_token(&self, key: KeyId, claims: Claims) -> Result<(), HostError> {
        let Claims {
            id,
            role,
            ca,
            expiry,
        } = claims;
        let is_known = self.hosts().find_record(key)?.1.tokens().contains(&id);
        if is_known {
            return Ok(());
        }

        self.admit_update(Some(key))?;
        let validity = Some(TokenValidity {
            ca: ca.id(),
            expiry,
        });
        let change = HostChange::RecordToken(key, id, UsedToken { role, validity });
        self.commit(&change).await
    }

    /// Finds the stored enrolment of the host that sent `application`.
    fn find_applicant(&self, application: &Application) -> Result<(String, Enrolment), HostError> {
        let key = application.key;
        let tls = &self.registrar()?.tls;

        let found = self.find_host(key);
        // The stored enrolment might list no current CA, for example because a backup from before a
        // secret rotation was restored. Accept the host anyway if its request proves that it has
        // received a current CA. The proof is a MAC from `endorse`.
        if let Err(HostError::LacksCa(_)) = found
            && let Ok((name, known)) = self.hosts().find(key)
        {
            let given = tls.find_endorsers(application.endorsements.concat().as_bytes(), key);
            if !given.is_disjoint(&application.cas) {
                return Ok((name.to_owned(), known.clone()));
            }
        }
        found
    }

    /// Returns proofs that the host with `key` has received the cluster's CAs. Each proof is a MAC
    /// of `key`, and there is one for each peer secret.
    ///
    /// The proofs let the cluster accept the host even if its stored enrolment lists only obsolete
    /// CAs, for example after a restore from backup. A worker whose token is superseded also gets a voucher.
    pub(crate) fn endorse(&self, key: KeyId) -> BTreeSet<String> {
        let Ok(registrar) = self.registrar() else {
            return BTreeSet::new();
        };
        let mut endorsements = registrar.tls.endorse(key);
        endorsements.extend(self.issue_voucher(key));
        endorsements
    }

    /// Validates the join token that an already enrolled host sends when it checks in with the
    /// cluster. Always accepts the token with which the host originally enrolled.
    fn check_new_token(&self, text: &str, known: &Enrolment) -> Result<(), HostError> {
        if Some(JoinToken::parse(text)?.claims.id) == known.token {
            return Ok(());
        }

        let Claims { id, role, .. } = self.verify_join_token(text)?;
        if self.hosts().revoked_tokens.contains(&id) {
            Err(HostRefusal::RevokedToken(id).into())
        } else if role == known.identity.role {
            Ok(())
        } else {
            Err(HostRefusal::OtherRole(known.identity.role.clone()).into())
        }
    }

    async fn enrol(&self, application: &Application, grant: Grant) -> Result<(), HostError> {
        let Application { key, name, cas, .. } = application;
        let Grant {
            token: id,
            role,
            validity,
        } = grant;

        // Wait until this member has applied all committed writes, so that its host records are
        // current. Even a leader needs this, because it may have been deposed.
        self.barrier().await?;

        let holder = self
            .hosts()
            .get(name)
            .map(|host| host.enrolment.identity.key);
        let replaces = holder.filter(|holder| holder != key);
        let change = HostChange::Enrol {
            name: name.clone(),
            enrolment: Enrolment {
                identity: HostIdentity { key: *key, role },
                token: Some(id),
                cas: cas.clone(),
            },
            replaces,
            terms: Some(Terms {
                time: unix_time(),
                token: Some(validity),
                ..Terms::default()
            }),
        };

        self.try_change(&change)?;
        if !self.has_access_control() {
            return Err(HostError::Unprotected);
        }

        let reports = &self.registrar()?.administration.reports;
        reports.wait_for_standbys().await;
        self.check_name_is_free(reports, name).await?;
        if let Some(holder) = replaces
            && !self.is_silent(holder).await?
        {
            return Err(HostError::NameInUse(name.clone()));
        }

        self.admit_update(holder.filter(|holder| holder == key))?;
        // Drain first, so that a returning worker never announces its services.
        self.restore_drain(name, *key).await?;
        self.commit(&change).await?;
        info!(name, token = %id, is_reinstalled = replaces.is_some(), "host enrolled");
        Ok(())
    }

    /// Fails if deleting the record of the revoked host `name` would let the host enrol again, for
    /// example with a join token that is still valid.
    pub(crate) fn check_forgettable(&self, name: &str) -> Result<(), HostError> {
        let hosts = self.hosts();
        let Some(host) = hosts.get(name).filter(|host| host.is_revoked) else {
            return Ok(());
        };

        for id in host.tokens() {
            if let TokenState::Valid | TokenState::Unknown = self.rate_token(&hosts, id) {
                return Err(HostError::ValidToken(name.to_owned(), id));
            }
        }
        Ok(())
    }

    /// Returns the state of a join token as this member sees it, such as valid, revoked or expired.
    pub(crate) fn rate_token(&self, hosts: &Hosts, id: ShortId) -> TokenState {
        let cas = self.cas();
        match hosts.used_tokens.get(&id).and_then(|used| used.validity) {
            _ if hosts.revoked_tokens.contains(&id) => TokenState::Revoked,
            Some(token) if token.expiry.is_some_and(|expiry| expiry <= unix_time()) => {
                TokenState::Expired
            }
            Some(token) if cas.iter().any(|ca| ca.id() == token.ca) => TokenState::Valid,
            Some(_) if !cas.is_empty() => TokenState::Superseded,
            Some(_) | None => TokenState::Unknown,
        }
    }

    /// Validates a change of the enrolled hosts against the local store, and then commits it
    /// through Raft.
    pub(crate) async fn change_hosts(&self, change: &HostChange) -> Result<(), HostError> {
        self.try_change(change)?;
        self.commit(change).await
    }

    /// Dry-runs `change` on a clone of the store, so that the caller gets a refusal as a typed
    /// `HostRefusal`.
    fn try_change(&self, change: &HostChange) -> Result<(), HostRefusal> {
        let mut trial = self.applied().store.clone();
        trial.change_hosts(change)
    }

    async fn commit(&self, change: &HostChange) -> Result<(), HostError> {
        let writing = self.handle.write_encoded(encode_host_change(change));
        let written = AUTHOR.scope(find_author_or_member(), writing).await?;
        written
            .result
            .map(drop)
            .map_err(|error| HostError::Overtaken(error.cause))
    }

    fn verify_join_token(&self, text: &str) -> Result<Claims, HostError> {
        let token = JoinToken::parse(text)?;
        if !self.registrar()?.tls.verifies(&token) {
            return Err(HostError::ForeignToken);
        }

        let claims = token.claims;
        let now = unix_time();
        if claims.expiry.is_some_and(|expiry| expiry <= now) {
            return Err(HostError::ExpiredToken(claims.id));
        }
        if claims.role == ROOT {
            return Err(HostError::RootToken);
        }
        Ok(claims)
    }

    /// Returns how long this member has been the leader, or zero if it is not the leader.
    fn find_time_as_leader(&self) -> Duration {
        let applied = self.applied();
        match applied.raft_status.role {
            Role::Leader => applied
                .origin
                .elapsed()
                .saturating_sub(applied.raft_status.led_since),
            Role::Follower | Role::Candidate => Duration::ZERO,
        }
    }

    pub(super) fn admit_update(&self, enrolled: Option<KeyId>) -> Result<(), HostError> {
        let is_allowed = self
            .registrar()?
            .activity()
            .admit_update(enrolled, Instant::now());
        if is_allowed {
            Ok(())
        } else {
            Err(HostError::TooFast)
        }
    }

    pub(in crate::service) fn registrar(&self) -> Result<&Registrar, HostRefusal> {
        self.registrar.as_ref().ok_or(HostRefusal::NotManaged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_counts_only_while_this_member_leads_and_listens() {
        let (mut activity, key, start) = (Activity::default(), KeyId([1; 32]), Instant::now());
        let (long, second) = (10 * SILENCE, Duration::from_secs(1));
        assert!(!activity.is_silent(key, long, start), "never heard of");
        assert!(!activity.is_silent(key, long, start + SILENCE - second));
        assert!(activity.is_silent(key, long, start + SILENCE));
        assert!(
            !activity.is_silent(key, SILENCE - second, start + long),
            "a new leader"
        );
        assert!(
            !activity.is_silent(key, Duration::ZERO, start + long),
            "a follower"
        );
        activity.heard.insert(key, start + long - second);
        assert!(
            !activity.is_silent(key, long, start + long),
            "it has checked in"
        );
    }

    #[test]
    fn enrolments_have_a_burst_and_a_rate() {
        let (mut activity, start) = (Activity::default(), Instant::now());
        let mut count = |key, now| {
            (0..1000)
                .filter(|_| activity.admit_update(key, now))
                .count()
        };
        for key in [1, 2] {
            assert_eq!(count(Some(KeyId([key; 32])), start), 16);
        }
        assert_eq!(count(None, start), 500);
        assert_eq!(count(None, start + Duration::from_secs(1)), 10);
        assert_eq!(count(None, start + Duration::from_secs(3600)), 500);
    }
}
