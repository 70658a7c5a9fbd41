//! The hosts that are enrolled with managed TLS, and the revoked tokens. Hosts have a namespace of their own, apart from users.
//!
//! Times are seconds since 1970, by the clock of the member that proposed them.

use std::collections::{BTreeMap, BTreeSet};

use imbl::{OrdMap, OrdSet};

pub use super::caller::{HostIdentity, KeyId};
use super::cas::CaRecord;
use super::{Permissions, Principal};
use crate::cluster::join_token::{P256Key, ShortId};

/// The largest number of hosts, and of revoked tokens.
pub const HOSTS_MAX: usize = 10_000;

/// The number of revoked keys of forgotten hosts at which no further revoked host can be forgotten.
const REVOKED_KEYS_MAX: usize = 10 * HOSTS_MAX;

/// The number of earlier keys that a host's record keeps refusing.
const DISPLACED_MAX: usize = 16;

/// The longest name of a host, as in DNS.
const NAME_BYTES_MAX: usize = 253;

/// The facts that an enrolment records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Enrolment {
    pub identity: HostIdentity,
    /// The token that enrolled a worker's key; none for a client that an administrator added.
    pub token: Option<ShortId>,
    /// The CAs that the host has. Members that have none of them refuse it.
    pub cas: BTreeSet<ShortId>,
}

/// The record of a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    pub enrolment: Enrolment,
    pub is_revoked: bool,
    /// The keys of its earlier installations, the oldest first.
    pub displaced: Vec<KeyId>,
    pub details: KeyDetails,
}

/// The facts about a host's current key that are recorded from cluster version 5 on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyDetails {
    pub enrolled: Option<u64>,
    pub last_used: Option<u64>,
    pub expiry: Option<u64>,
    /// The key of a client, for renewing its certificate.
    pub public_key: Option<P256Key>,
    /// The CAs that a renewal has added, until the client connects with the files of that renewal.
    pub undelivered: BTreeSet<ShortId>,
    /// The valid tokens that a worker has shown, besides the one that enrolled its key.
    pub later_tokens: BTreeSet<ShortId>,
}

/// The fields of [`HostChange::Enrol`] that need cluster version 5.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    pub time: u64,
    pub expiry: Option<u64>,
    pub public_key: Option<P256Key>,
    pub token: Option<TokenValidity>,
}

/// The claims of a token that limit its validity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TokenValidity {
    pub ca: ShortId,
    pub expiry: Option<u64>,
}

/// A token that a host has shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsedToken {
    pub role: String,
    /// None if it was used only below cluster version 5.
    pub validity: Option<TokenValidity>,
}

/// The replicated state of managed TLS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hosts {
    /// Whether [`HostChange::Secure`] was applied.
    pub is_managed: bool,
    /// The number of times that a key has lost its rights.
    pub withdrawals: u64,
    pub revoked_tokens: OrdSet<ShortId>,
    /// The keys of hosts that were revoked and then forgotten. Empty below cluster version 5, as are the used tokens.
    pub revoked_keys: OrdSet<KeyId>,
    pub used_tokens: OrdMap<ShortId, UsedToken>,
    pub cas: CaRecord,
    by_name: OrdMap<String, Host>,
    /// The host of each key, current or displaced.
    names: OrdMap<KeyId, String>,
}

/// A change of the hosts, as it is in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HostChange {
    /// Enables access control, takes all rights from `guest`, and creates those of the roles that are missing. Acts once,
    /// and again after access control was disabled.
    Secure(BTreeMap<String, Permissions>),
    /// Adds a host, or updates the one with the same key or with the key `replaces`.
    Enrol {
        name: String,
        enrolment: Enrolment,
        replaces: Option<KeyId>,
        terms: Option<Terms>,
    },
    /// Records the CAs of the host with this key.
    Confirm(KeyId, BTreeSet<ShortId>),
    /// Refuses a host's name and key.
    Revoke(String),
    /// Removes a host. From cluster version 5 on, the keys of a revoked one stay refused.
    Forget(String),
    /// Refuses further enrolments with a token.
    RevokeToken(ShortId),
    /// Records when keys were last used.
    RecordUse(Vec<(KeyId, u64)>),
    /// Records the public key and the CAs of the certificate with which a client has connected.
    RecordCertificate(KeyId, P256Key, BTreeSet<ShortId>),
    /// Records another token that the worker with this key has shown.
    RecordToken(KeyId, ShortId, UsedToken),
    /// Records the CAs of a majority of the members, which may drop older ones.
    RecordCas(Vec<ShortId>),
    /// Drops CAs in favour of `current`. The hosts that have one of them stay admitted.
    ReplaceCas {
        current: ShortId,
        dropped: BTreeSet<ShortId>,
    },
}

/// The reason for refusing a host, or a change of the hosts.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostRefusal {
    #[error("this cluster does not use managed TLS: start its members with -tls managed")]
    NotManaged,
    #[error(
        "the name of a host must have 1 to {NAME_BYTES_MAX} ASCII letters, digits and - _ . @, and begin with a letter or a digit"
    )]
    InvalidName,
    #[error(
        "{0} is a member: give the host another name, or remove the member with etcdctl member remove"
    )]
    Member(String),
    #[error("there is no host {0}")]
    UnknownHost(String),
    #[error(
        "this key is not enrolled: a worker needs a join token, a standby the current secret, and another client a certificate from etcdctl host add"
    )]
    UnknownKey,
    #[error("the role {0} does not exist: create it with etcdctl role add")]
    UnknownRole(String),
    #[error("the host {0} was revoked; etcdctl host forget frees its name for a new key")]
    Revoked(String),
    #[error(
        "this key was revoked for good: reinstall a worker, or remove the file enrolment from its data directory and restart it; give another client a new key with etcdctl host add"
    )]
    RevokedKey,
    #[error(
        "the cluster has reached its limit of {REVOKED_KEYS_MAX} revoked keys: leave this host revoked, and use another name"
    )]
    TooManyRevokedKeys,
    /// Only the replay of an old log gives this refusal.
    #[error("the cluster version does not support this change")]
    OldVersion,
    #[error("the secret was dropped, and never works again: use the current one")]
    DroppedSecret,
    #[error("the join token {0} was revoked: make another with etcdctl token new")]
    RevokedToken(ShortId),
    #[error(
        "another installation has taken over the name {0}: give this host another name, or run etcdctl host forget"
    )]
    Displaced(String),
    #[error("this key is enrolled as {0}")]
    OtherName(String),
    #[error(
        "this host is enrolled with the role {0}: etcdctl host forget lets it enrol with another"
    )]
    OtherRole(String),
    #[error(
        "the name {0} is taken by another key: choose another name, or run etcdctl host forget"
    )]
    NameTaken(String),
    #[error(
        "the cluster has reached its limit of {HOSTS_MAX} hosts or revoked tokens; etcdctl host forget removes a host"
    )]
    TooMany,
}

impl HostChange {
    /// Returns whether it has the dates, lifetimes or certificates of an enrolment.
    pub fn has_terms(&self) -> bool {
        matches!(
            self,
            Self::Enrol { terms: Some(_), .. }
                | Self::RecordUse(_)
                | Self::RecordCertificate(..)
                | Self::RecordToken(..)
        )
    }
}

impl Hosts {
    /// Returns the hosts, by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&String, &Host)> {
        self.by_name.iter()
    }

    /// Returns the host with this name.
    pub fn get(&self, name: &str) -> Option<&Host> {
        self.by_name.get(name)
    }

    /// Returns the name and the enrolment of the host with this key, unless the key is refused.
    pub fn find(&self, key: KeyId) -> Result<(&str, &Enrolment), HostRefusal> {
        self.find_record(key)
            .map(|(name, host)| (name, &host.enrolment))
    }

    /// Returns the name and the record of the host with this key, unless the key is refused.
    pub fn find_record(&self, key: KeyId) -> Result<(&str, &Host), HostRefusal> {
        let name = match self.names.get(&key) {
            Some(name) => name,
            None if self.revoked_keys.contains(&key) => return Err(HostRefusal::RevokedKey),
            None => return Err(HostRefusal::UnknownKey),
        };
        let host = self.by_name.get(name).ok_or(HostRefusal::UnknownKey)?;
        if host.is_revoked {
            Err(HostRefusal::Revoked(name.clone()))
        } else if host.enrolment.identity.key != key {
            Err(HostRefusal::Displaced(name.clone()))
        } else {
            Ok((name, host))
        }
    }

    /// Returns the host whose current key this is, revoked or not.
    pub fn find_holder(&self, key: KeyId) -> Option<&Host> {
        let host = self.by_name.get(self.names.get(&key)?);
        host.filter(|host| host.enrolment.identity.key == key)
    }

    /// Returns false for a host that has lost its key or its role since it connected, and true for all other callers.
    pub fn admits(&self, caller: &Principal) -> bool {
        let Principal::Host(host) = caller else {
            return true;
        };
        (self.find(host.key)).is_ok_and(|(_, enrolment)| enrolment.identity == **host)
    }

    /// Carries out [`HostChange::Enrol`]. A worker passes its name only to a worker with the same role. A key keeps the
    /// role and the token that enrolled it, so that a leaked token can be traced to all its hosts.
    pub fn enrol(
        &mut self,
        name: &str,
        new: &Enrolment,
        replaces: Option<KeyId>,
        terms: Option<&Terms>,
    ) -> Result<(), HostRefusal> {
        check_name(name)?;
        if self.cas.has_dropped_all(&new.cas) {
            return Err(HostRefusal::DroppedSecret);
        }
        match self.find(new.identity.key) {
            Ok((own, _)) if own != name => return Err(HostRefusal::OtherName(own.to_owned())),
            Ok(_) | Err(HostRefusal::UnknownKey) => {}
            Err(refusal) => return Err(refusal),
        }
        if let Some(token) = new.token.filter(|id| self.revoked_tokens.contains(id)) {
            return Err(HostRefusal::RevokedToken(token));
        }
        let (mut enrolment, mut displaced) = (new.clone(), Vec::new());
        if let Some(host) = self.by_name.get(name) {
            let (old, is_worker) = (&host.enrolment.identity, host.enrolment.token.is_some());
            if host.is_revoked {
                return Err(HostRefusal::Revoked(name.to_owned()));
            }
            let is_reinstalled = old.key != new.identity.key;
            let may_replace =
                is_worker && replaces == Some(old.key) && old.role == new.identity.role;
            if is_worker != new.token.is_some() || is_reinstalled && !may_replace {
                return Err(HostRefusal::NameTaken(name.to_owned()));
            }
            if !is_reinstalled {
                if old.role != new.identity.role {
                    return Err(HostRefusal::OtherRole(old.role.clone()));
                }
                enrolment.token = host.enrolment.token;
            }
            displaced.clone_from(&host.displaced);
            displaced.extend(is_reinstalled.then_some(old.key));
            self.withdrawals += u64::from(*old != new.identity);
            if displaced.len() > DISPLACED_MAX {
                self.names.remove(&displaced.remove(0));
            }
        } else if self.by_name.len() >= HOSTS_MAX {
            return Err(HostRefusal::TooMany);
        }
        let old = self.find_record(new.identity.key).ok().map(|(_, old)| old);
        let mut details = old.map(|old| old.details.clone()).unwrap_or_default();
        if let Some(terms) = terms {
            let later = new.token.filter(|_| new.token != enrolment.token);
            details.later_tokens.extend(later);
            details.expiry = terms.expiry;
            details.public_key = terms.public_key.or(details.public_key);
            match old {
                None => details.enrolled = Some(terms.time),
                Some(old) if new.token.is_none() => {
                    details.undelivered = &new.cas - &(&old.enrolment.cas - &details.undelivered);
                }
                Some(_) => {}
            }
        }
        let host = Host {
            enrolment,
            is_revoked: false,
            displaced,
            details,
        };
        self.insert(name.to_owned(), host);
        Ok(())
    }

    /// Records the token of an enrolment.
    pub fn record_token(&mut self, enrolment: &Enrolment, validity: Option<TokenValidity>) {
        let Some(id) = enrolment.token else {
            return;
        };
        let validity = validity.or_else(|| self.used_tokens.get(&id)?.validity);
        let role = enrolment.identity.role.clone();
        self.insert_token(id, UsedToken { role, validity });
    }

    /// Carries out [`HostChange::RecordToken`].
    pub fn record_later_token(
        &mut self,
        key: KeyId,
        id: ShortId,
        token: &UsedToken,
    ) -> Result<(), HostRefusal> {
        let name = self.find(key)?.0.to_owned();
        self.require(&name)?.details.later_tokens.insert(id);
        self.insert_token(id, token.clone());
        Ok(())
    }

    /// Adds a used token. When the list is full, only the tokens that enrolled the current hosts are kept.
    fn insert_token(&mut self, id: ShortId, token: UsedToken) {
        if self.used_tokens.len() >= 2 * HOSTS_MAX {
            let kept = self.by_name.values().filter_map(|host| {
                let id = host.enrolment.token?;
                Some((id, self.used_tokens.get(&id)?.clone()))
            });
            self.used_tokens = kept.collect();
        }
        self.used_tokens.insert(id, token);
    }

    /// Records the tokens of the hosts that were enrolled below cluster version 5.
    pub fn record_earlier_tokens(&mut self) {
        for (_, host) in self.by_name.clone() {
            self.record_token(&host.enrolment, None);
        }
    }

    /// Carries out [`HostChange::RecordUse`], also for a host that was revoked since.
    pub fn record_use(&mut self, uses: &[(KeyId, u64)]) {
        for (key, time) in uses {
            let host = self
                .names
                .get(key)
                .and_then(|name| self.by_name.get_mut(name));
            if let Some(host) = host.filter(|host| host.enrolment.identity.key == *key) {
                host.details.last_used = host.details.last_used.max(Some(*time));
            }
        }
    }

    /// Carries out [`HostChange::RecordCertificate`].
    pub fn record_certificate(
        &mut self,
        key: KeyId,
        public_key: P256Key,
        cas: &BTreeSet<ShortId>,
    ) -> Result<(), HostRefusal> {
        let name = self.find(key)?.0.to_owned();
        let details = &mut self.require(&name)?.details;
        details.public_key = Some(public_key);
        details.undelivered.retain(|ca| !cas.contains(ca));
        Ok(())
    }

    /// Carries out [`HostChange::Confirm`].
    pub fn confirm(&mut self, key: KeyId, cas: &BTreeSet<ShortId>) -> Result<(), HostRefusal> {
        let name = self.find(key)?.0.to_owned();
        // A worker that was absent during a replacement reports only dropped CAs, and must keep its admission.
        if !self.cas.has_dropped_all(cas) {
            self.require(&name)?.enrolment.cas.clone_from(cas);
        }
        Ok(())
    }

    /// Carries out [`HostChange::ReplaceCas`].
    pub fn replace_cas(
        &mut self,
        current: ShortId,
        dropped: &BTreeSet<ShortId>,
    ) -> Result<(), HostRefusal> {
        if self.cas.dropped.contains(&current) || dropped.contains(&current) {
            return Err(HostRefusal::DroppedSecret);
        }

        for (name, mut host) in self.by_name.clone() {
            if !host.enrolment.cas.is_disjoint(dropped) {
                host.enrolment.cas.insert(current);
                self.by_name.insert(name, host);
            }
        }
        self.cas.dropped.extend(dropped);
        self.cas.listed = vec![current];
        Ok(())
    }

    /// Carries out [`HostChange::Revoke`].
    pub fn revoke(&mut self, name: &str) -> Result<(), HostRefusal> {
        self.require(name)?.is_revoked = true;
        self.withdrawals += 1;
        Ok(())
    }

    /// Carries out [`HostChange::Forget`]. If revocation `is_final`, the keys of a revoked host stay refused.
    pub fn forget(&mut self, name: &str, is_final: bool) -> Result<(), HostRefusal> {
        let host = self.require(name)?.clone();
        if host.is_revoked && is_final {
            if self.revoked_keys.len() >= REVOKED_KEYS_MAX {
                return Err(HostRefusal::TooManyRevokedKeys);
            }
            self.revoked_keys.extend(host.keys());
        }
        for key in host.keys() {
            self.names.remove(&key);
        }
        self.by_name.remove(name);
        self.withdrawals += 1;
        Ok(())
    }

    /// Carries out [`HostChange::RevokeToken`].
    pub fn revoke_token(&mut self, id: ShortId) -> Result<(), HostRefusal> {
        if self.revoked_tokens.len() >= HOSTS_MAX && !self.revoked_tokens.contains(&id) {
            return Err(HostRefusal::TooMany);
        }
        self.revoked_tokens.insert(id);
        Ok(())
    }

    /// Stores a record without any check.
    pub fn insert(&mut self, name: String, host: Host) {
        for key in host.keys() {
            self.names.insert(key, name.clone());
        }
        self.by_name.insert(name, host);
    }

    fn require(&mut self, name: &str) -> Result<&mut Host, HostRefusal> {
        check_name(name)?;
        let host = self.by_name.get_mut(name);
        host.ok_or_else(|| HostRefusal::UnknownHost(name.to_owned()))
    }
}

impl Host {
    /// Returns whether the host has enrolled with a join token, and is not revoked.
    pub fn is_valid_worker(&self) -> bool {
        self.enrolment.token.is_some() && !self.is_revoked
    }

    /// Returns whether the host is a worker that is forgotten when it is gone. A revoked one stays on record.
    pub fn is_ephemeral(&self) -> bool {
        self.enrolment.token.is_some_and(ShortId::is_ephemeral) && !self.is_revoked
    }

    /// Returns whether the lifetime of its key has ended.
    pub fn is_expired(&self, now: u64) -> bool {
        self.details.expiry.is_some_and(|expiry| expiry <= now)
    }

    /// Returns whether the host cannot verify members that have these CAs.
    pub fn lacks_ca(&self, current: &BTreeSet<ShortId>) -> bool {
        let listed = &self.enrolment.cas & current;
        // A CA is listed as soon as it is issued. If a CA was dropped since then, only a connection shows its delivery.
        let has_lost_ca = !self.enrolment.cas.is_subset(current);
        listed.is_empty() || has_lost_ca && listed.is_subset(&self.details.undelivered)
    }

    /// Returns the token that enrolled its key, and the later ones.
    pub fn tokens(&self) -> Vec<ShortId> {
        let later = self.details.later_tokens.iter().copied();
        self.enrolment.token.into_iter().chain(later).collect()
    }

    fn keys(&self) -> impl Iterator<Item = KeyId> {
        let current = self.enrolment.identity.key;
        self.displaced.iter().copied().chain([current])
    }
}

/// Checks the name of a host. Holders of tokens choose names, which operators then see and type.
pub fn check_name(name: &str) -> Result<(), HostRefusal> {
    let is_valid = name.len() <= NAME_BYTES_MAX
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.@".contains(c));
    is_valid.ok_or(HostRefusal::InvalidName)
}
