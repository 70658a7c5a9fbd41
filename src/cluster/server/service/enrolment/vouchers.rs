//! Lets a worker enrol in a rebuilt cluster after the secret of its join token was replaced.
//!
//! A *voucher* repeats the claims of that token under the current secret, for one key and one name. The worker stores it and
//! sends it back among its endorsements, which workers of all releases treat as opaque text.

use oxetcd_base::access::hosts::{KeyId, TokenValidity};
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
    /// Returns a voucher for the worker with this key, unless it has a token of the current secret, or none that would
    /// still be valid.
    pub(super) fn issue_voucher(&self, key: KeyId) -> Option<String> {
        let tls = &self.registrar().ok()?.tls;
        let current = tls.cas().first()?.id();
        let hosts = self.hosts();
        let (name, host) = hosts.find_record(key).ok()?;
        let role = &host.enrolment.identity.role;

        let mut grant = None;
        for token in host.tokens() {
            let Some(used) = hosts.used_tokens.get(&token) else {
                continue;
            };
            match used.validity {
                Some(validity) if validity.ca == current => return None,
                Some(validity) if used.role == *role && !hosts.revoked_tokens.contains(&token) => {
                    grant = Some((token, validity));
                }
                Some(_) | None => {}
            }
        }

        let (token, TokenValidity { ca, expiry }) = grant?;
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
        let expiry = Some(expiry.parse::<u64>().ok()?).filter(|time| *time != 0);

        // The cluster that has issued the voucher lacks the worker only after `host forget`, which must keep it out.
        let is_forgotten = self.find_cluster_id()? == cluster;
        if is_forgotten || expiry.is_some_and(|expiry| expiry <= unix_time()) {
            return None;
        }
        Some(Grant {
            token: ShortId::parse(token)?,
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
