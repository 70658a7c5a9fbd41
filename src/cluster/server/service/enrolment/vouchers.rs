//! Lets a worker enrol again without a valid join token: in a rebuilt cluster after the secret of its token was replaced, or as
//! an ephemeral worker that was forgotten.
//!
//! A *voucher* repeats the claims of that token under the current secret, for one key and one name. The worker stores it and
//! sends it back among its endorsements, which workers of all releases treat as opaque text.

use oxetcd_base::access::hosts::{Host, Hosts, KeyId, TokenValidity};
use oxetcd_base::cluster::join_token::{Claims, ShortId};

use crate::service::{Service, unix_time};

/// The start of a voucher. `CLUSTER:TOKEN:CA:EXPIRY:ROLE` and a MAC follow, with a space between them.
const PREFIX: &str = "urn:oxetcd:voucher:";

/// The claims with which a worker may enrol.
pub(in crate::service) struct Grant {
    pub(in crate::service) token: ShortId,
    pub(in crate::service) role: String,
    pub(super) validity: TokenValidity,
}

impl From<Claims> for Grant {
    fn from(claims: Claims) -> Self {
        Self {
            token: claims.id,
            role: claims.role,
            validity: TokenValidity {
                ca: claims.ca.id(),
                expiry: claims.expiry,
            },
        }
    }
}

impl Service {
    /// Returns a voucher for the worker with this key, if it may need one.
    pub(super) fn issue_voucher(&self, key: KeyId) -> Option<String> {
        let tls = &self.registrar().ok()?.tls;
        let current = tls.cas().first()?.id();
        let hosts = self.hosts();
        let (name, host) = hosts.find_record(key).ok()?;
        let role = &host.enrolment.identity.role;

        let (token, TokenValidity { ca, expiry }) = select_token(&hosts, host, current)?;
        let cluster = self.find_cluster_id()?;
        let claims = format!("{cluster}:{token}:{ca}:{}:{role}", expiry.unwrap_or(0));
        let mac = tls.vouch(key, name, &claims)?;
        Some(format!("{PREFIX}{claims} {mac}"))
    }

    /// Returns the claims of the voucher among a worker's endorsements, if it is valid.
    pub(super) fn redeem_voucher(
        &self,
        key: KeyId,
        name: &str,
        endorsements: &[String],
    ) -> Option<Grant> {
        let voucher = endorsements
            .iter()
            .find_map(|text| text.strip_prefix(PREFIX))?;
        let (claims, mac) = voucher.rsplit_once(' ')?;

        let tls = &self.registrar().ok()?.tls;
        if !tls.has_vouched(key, name, claims, mac) {
            return None;
        }

        let fields = Vec::from_iter(claims.splitn(5, ':'));
        let [cluster, token, ca, expiry, role] = fields[..] else {
            return None;
        };
        let token = ShortId::parse(token)?;
        let expiry = Some(expiry.parse::<u64>().ok()?).filter(|time| *time != 0);

        // The cluster that has issued the voucher lacks a permanent worker only after `host forget`, which must keep it out.
        let is_forgotten = self.find_cluster_id()? == cluster;
        let has_expired = expiry.is_some_and(|expiry| expiry <= unix_time());
        if !token.is_ephemeral() && (is_forgotten || has_expired) {
            return None;
        }
        Some(Grant {
            token,
            role: role.to_owned(),
            validity: TokenValidity {
                ca: ShortId::parse(ca)?,
                expiry,
            },
        })
    }

    fn find_cluster_id(&self) -> Option<String> {
        let registrar = self.registrar().ok()?;
        registrar.administration.reports.find_cluster_id()
    }
}

/// Selects the token whose claims the voucher of `host` repeats. `current` is the CA of the current secret.
///
/// A worker gets no voucher if it has a token of that secret which is permanent, or for another role. It enrols with that token.
fn select_token(hosts: &Hosts, host: &Host, current: ShortId) -> Option<(ShortId, TokenValidity)> {
    let mut selected = None;
    for token in host.tokens() {
        let Some(used) = hosts.used_tokens.get(&token) else {
            continue;
        };
        let has_role = used.role == host.enrolment.identity.role;
        match used.validity {
            Some(validity) if validity.ca == current && !(token.is_ephemeral() && has_role) => {
                return None;
            }
            Some(validity) if has_role && !hosts.revoked_tokens.contains(&token) => {
                selected = Some((token, validity));
            }
            Some(_) | None => {}
        }
    }
    selected
}
