//! Replaces the cluster's secret, and keeps a dropped secret out of use.
//!
//! The log has only the ids of CAs. The request handler must check for [`Need::ChangeCluster`](oxetcd_base::access::Need) first.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tracing::{info, warn};

use oxetcd_base::access::hosts::{HostChange, Terms};
use oxetcd_base::cluster::join_token::{P256Key, ShortId};
use oxetcd_base::cluster::secret::Secret;
use oxetcd_base::util::tick::wait_for_tick;
use oxetcd_lifecycle::membership::keyring::MemberKeyring;
use oxetcd_lifecycle::membership::replacement::{MemberSecrets, SecretList};
use oxetcd_system::host::log_limit::RepeatFilter;

use super::hosts::HostError;
use crate::service::{Service, unix_time};

/// The longest time for which a member accepts a secret after it has applied the entry that drops it.
const DROP_DELAY: Duration = Duration::from_millis(200);

/// The interval at which a member compares its secrets with the cluster's record.
const RECORD_INTERVAL: Duration = Duration::from_secs(1);

impl Service {
    /// Asks all members which secrets they have.
    pub(crate) async fn list_secrets(&self) -> Result<SecretList, HostError> {
        Ok(self.registrar()?.administration.ask_for_secrets(None).await)
    }

    /// Has all members accept `new` beside their secrets.
    ///
    /// A current secret must approve it, because the secret gives more rights than the role `root`.
    pub(crate) async fn add_secret(&self, new: &Secret, approval: &str) -> Result<(), HostError> {
        let registrar = self.registrar()?;
        if !registrar.tls.has_approved(new, approval) {
            return Err(HostError::Unapproved);
        }

        // Ask first, so that an absent member leaves all others unchanged.
        check_replaceable(&self.list_secrets().await?)?;
        check_replaceable(&registrar.administration.ask_for_secrets(Some(new)).await)
    }

    /// Drops all secrets but that of the CA `current`, which all members must have.
    pub(crate) async fn drop_other_secrets(&self, current: ShortId) -> Result<(), HostError> {
        let list = self.list_secrets().await?;
        check_replaceable(&list)?;

        let mut dropped = BTreeSet::new();
        for member in &list.members {
            let cas = parse_cas(member);
            if !cas.contains(&current) {
                let why = format!("{}: it lacks the new secret", member.name);
                return Err(HostError::NotReplaceable(why));
            }
            dropped.extend(cas);
        }
        dropped.remove(&current);

        if !dropped.is_empty() {
            self.record_undelivered(current, &dropped).await?;
            self.change_hosts(&HostChange::ReplaceCas { current, dropped })
                .await?;
            info!(ca = %current, "secret replaced");
        }
        Ok(())
    }

    /// Records the CA `current` as undelivered for each client that has only `dropped` ones.
    ///
    /// The drop lists `current` for every host, so that an absent worker can return and fetch it. Other clients cannot
    /// fetch it, and without this record they would look like those that have received it.
    async fn record_undelivered(
        &self,
        current: ShortId,
        dropped: &BTreeSet<ShortId>,
    ) -> Result<(), HostError> {
        for (name, host) in self.hosts().iter() {
            let mut enrolment = host.enrolment.clone();
            let is_client = enrolment.token.is_none() && !host.is_revoked;
            if !is_client || enrolment.cas.is_disjoint(dropped) || !enrolment.cas.insert(current) {
                continue;
            }

            let renewal = HostChange::Enrol {
                name: name.clone(),
                enrolment,
                replaces: None,
                terms: Some(Terms {
                    time: unix_time(),
                    expiry: host.details.expiry,
                    ..Terms::default()
                }),
            };
            match self.change_hosts(&renewal).await {
                // A client that cannot be renewed, such as one without a role, must not keep a stolen secret in use.
                Ok(()) | Err(HostError::Refused(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns whether the cluster has dropped all of this member's secrets, which its keyring may not have noticed yet.
    pub(super) fn has_only_dropped_secrets(&self) -> bool {
        let applied = self.applied();
        let record = &applied.store.hosts().cas;
        !record.dropped.is_empty() && record.has_dropped_all(&self.list_ca_ids())
    }

    /// Removes the secrets that the cluster drops from this member's keyring. Returns at once without managed TLS.
    pub(crate) async fn follow_dropped_secrets(self: Arc<Self>) {
        let mut followed = None;
        let mut warnings = RepeatFilter::default();

        while self.registrar().is_ok() {
            let count = self.applied().store.hosts().cas.dropped.len();
            if followed != Some(count) {
                match self.drop_recorded_secrets().await {
                    Ok(()) => followed = Some(count),
                    Err(error) if warnings.is_new(&error.to_string()) => {
                        warn!(%error, "dropped secrets not recorded in the data directory");
                    }
                    Err(_) => {}
                }
            }
            wait_for_tick(DROP_DELAY).await;
        }
    }

    /// Removes the secrets that the cluster has dropped so far from this member's keyring.
    pub(crate) async fn drop_recorded_secrets(&self) -> io::Result<()> {
        let registrar = self.registrar().ok();
        let own = registrar.and_then(|registrar| registrar.administration.keyring.clone());
        let Some(MemberKeyring { keyring, disk }) = own else {
            return Ok(());
        };

        let dropped = self.hosts().cas.dropped;
        spawn_blocking(move || keyring.drop_secrets(&dropped, &disk))
            .await?
            .map_err(io::Error::other)
    }

    /// Records the secrets on which a majority of the members agrees, so that the cluster also drops a secret that the
    /// operator removes from their files. Returns at once without managed TLS.
    pub(crate) async fn record_secrets(self: Arc<Self>) {
        while let Ok(registrar) = self.registrar() {
            wait_for_tick(RECORD_INTERVAL).await;

            let own = self.list_ca_ids();
            if !self.differs_from_record(&own) {
                continue;
            }

            let members = registrar.administration.ask_for_secrets(None).await.members;
            let own_set = BTreeSet::from_iter(own.iter().copied());
            let agreeing = members.iter().filter(|member| parse_cas(member) == own_set);
            let is_majority = 2 * agreeing.count() > members.len();

            // Another member may have recorded the same meanwhile. After a failure, the next round tries again.
            if is_majority
                && self.differs_from_record(&own)
                && self.change_hosts(&HostChange::RecordCas(own)).await.is_ok()
            {
                info!(count = own_set.len(), "CAs of the secrets recorded");
            }
        }
    }

    /// Returns whether the cluster could record these CAs now, and has other ones on record.
    fn differs_from_record(&self, cas: &[ShortId]) -> bool {
        let applied = self.applied();
        let hosts = applied.store.hosts();

        let can_record = hosts.is_managed && applied.raft_status.leader.is_some();
        let is_usable = !cas.is_empty() && !cas.iter().any(|ca| hosts.cas.dropped.contains(ca));
        can_record && is_usable && !hosts.cas.lists(cas)
    }

    fn list_ca_ids(&self) -> Vec<ShortId> {
        self.cas().iter().map(P256Key::id).collect()
    }
}

fn check_replaceable(list: &SecretList) -> Result<(), HostError> {
    let obstacles = list.list_obstacles();
    if obstacles.is_empty() {
        return Ok(());
    }
    Err(HostError::NotReplaceable(obstacles.join("; ")))
}

fn parse_cas(member: &MemberSecrets) -> BTreeSet<ShortId> {
    let ids = member.cas.iter();
    ids.filter_map(|id| ShortId::parse(id)).collect()
}
