//! Quotas: tokens from one address, and keys and bytes of a token.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use hyper::body::Body;
use hyper::{HeaderMap, Request};

use oxetcd_base::util::mutex::lock;
use oxetcd_system::config::TokenLimits;
use oxetcd_system::config::validate::service::REGISTRATION_BYTES_MAX;

use crate::http::Source;

/// The time for which created tokens are counted.
const PERIOD: Duration = Duration::from_secs(3600);

/// With more addresses than this, those whose period has ended are forgotten.
const ADDRESSES_KEPT: usize = 10_000;

/// The header in which a proxy names its client.
const FORWARDED_FOR: &str = "x-forwarded-for";

/// Counts what clients store.
pub(super) struct Quota {
    limits: TokenLimits,
    created: Mutex<HashMap<IpAddr, Created>>,
    /// Registrations that are being written, by token.
    pending: Mutex<HashMap<String, Size>>,
}

/// The tokens of an address.
struct Created {
    since: Instant,
    tokens: usize,
}

#[derive(Clone, Copy, Default)]
struct Size {
    keys: usize,
    bytes: usize,
}

/// A registration that is being written.
pub(super) struct Pending<'a> {
    quota: &'a Quota,
    token: String,
    bytes: usize,
}

/// A limit is reached.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Exceeded {
    /// Too many tokens were created from an address.
    #[error("{limit} tokens were created from {address} within an hour (-max-tokens-per-address); retry in {} min", .retry_after.as_secs().div_ceil(60))]
    Tokens {
        address: IpAddr,
        limit: usize,
        retry_after: Duration,
    },
    /// The token has this number of keys.
    #[error("the token has {0} keys (-max-token-keys)")]
    Keys(usize),
    /// The token would have more than this number of bytes.
    #[error("the token would be larger than {0} bytes (-max-token-bytes)")]
    Bytes(usize),
    /// The key begins with an underscore: listings would not show it.
    #[error("the only keys that begin with _ are _state and _config/size")]
    Hidden,
}

impl Quota {
    /// Nothing is counted yet.
    pub(super) fn new(limits: TokenLimits) -> Self {
        Self {
            limits,
            created: Mutex::default(),
            pending: Mutex::default(),
        }
    }

    /// Count a token that is created from `address`.
    ///
    /// # Errors
    ///
    /// [`Exceeded::Tokens`].
    pub(super) fn count_token(&self, address: IpAddr, now: Instant) -> Result<(), Exceeded> {
        let mut created = lock(&self.created);
        let is_counted = |created: &Created| now.duration_since(created.since) < PERIOD;
        if created.len() >= ADDRESSES_KEPT {
            created.retain(|_, created| is_counted(created));
        }
        let of_address = created
            .entry(address)
            .and_modify(|created| {
                if !is_counted(created) {
                    *created = Created {
                        since: now,
                        tokens: 0,
                    };
                }
            })
            .or_insert(Created {
                since: now,
                tokens: 0,
            });
        if of_address.tokens >= self.limits.per_address {
            return Err(Exceeded::Tokens {
                address,
                limit: self.limits.per_address,
                retry_after: PERIOD - now.duration_since(of_address.since),
            });
        }
        of_address.tokens += 1;
        Ok(())
    }

    /// Count a registration of `length` bytes at `key`, in a token with these keys. It counts until it is written.
    ///
    /// # Errors
    ///
    /// [`Exceeded::Keys`], [`Exceeded::Bytes`], [`Exceeded::Hidden`].
    pub(super) fn count_key(
        &self,
        token: &str,
        existing: &[(String, usize)],
        key: &str,
        length: usize,
    ) -> Result<Pending<'_>, Exceeded> {
        if key.starts_with('_') && !matches!(key, "_state" | "_config/size") {
            return Err(Exceeded::Hidden);
        }
        let bytes = key.len().saturating_add(length);
        let mut pending = lock(&self.pending);
        let mut size = pending.get(token).copied().unwrap_or_default();
        // The service itself creates the directory of the size.
        let existing = existing.iter();
        for (other, length) in existing.filter(|(other, _)| other != key && other != "_config") {
            size.keys += 1;
            size.bytes += other.len() + length;
        }
        if size.keys >= self.limits.keys {
            return Err(Exceeded::Keys(self.limits.keys));
        }
        if size.bytes.saturating_add(bytes) > self.limits.bytes {
            return Err(Exceeded::Bytes(self.limits.bytes));
        }
        let of_token = pending.entry(token.to_owned()).or_default();
        of_token.keys += 1;
        of_token.bytes += bytes;
        Ok(Pending {
            quota: self,
            token: token.to_owned(),
            bytes,
        })
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        let mut pending = lock(&self.quota.pending);
        if let Some(of_token) = pending.get_mut(&self.token) {
            of_token.keys -= 1;
            of_token.bytes -= self.bytes;
            if of_token.keys == 0 {
                pending.remove(&self.token);
            }
        }
    }
}

/// The address of a client: that which a proxy on this host names, or that of the connection.
pub(super) fn address(source: &Source, headers: &HeaderMap) -> IpAddr {
    let connected = match source {
        Source::Tcp { client, .. } => client.ip().to_canonical(),
        Source::Unix { .. } | Source::Internal => Ipv4Addr::LOCALHOST.into(),
    };
    let forwarded = headers
        .get_all(FORWARDED_FOR)
        .iter()
        .next_back()
        .filter(|_| source.is_local())
        .and_then(|list| list.to_str().ok()?.rsplit(',').next()?.trim().parse().ok());
    forwarded.unwrap_or(connected)
}

/// The length of what a request may store.
pub(super) fn length<B: Body>(request: &Request<B>) -> usize {
    let query = request.uri().query().map_or(0, str::len);
    let body = request.body().size_hint().exact();
    let body = body.map_or(REGISTRATION_BYTES_MAX, |length| {
        usize::try_from(length).unwrap_or(usize::MAX)
    });
    body.saturating_add(query)
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    fn quota() -> Quota {
        Quota::new(TokenLimits {
            per_address: 2,
            keys: 3,
            bytes: 100,
        })
    }

    #[test]
    fn tokens_are_counted_for_an_hour() {
        let (quota, start) = (quota(), Instant::now());
        let [one, other] = [1, 2].map(|last| IpAddr::from([10, 0, 0, last]));
        assert!(quota.count_token(one, start).is_ok());
        assert!(quota.count_token(one, start + PERIOD / 2).is_ok());
        let exceeded = quota.count_token(one, start + PERIOD / 2).expect_err("two");
        assert_eq!(
            exceeded.to_string(),
            "2 tokens were created from 10.0.0.1 within an hour (-max-tokens-per-address); retry in 30 min"
        );
        assert!(quota.count_token(other, start + PERIOD / 2).is_ok());
        assert!(quota.count_token(one, start + PERIOD).is_ok());
    }

    #[test]
    fn keys_and_bytes_of_a_token_are_limited() {
        let quota = quota();
        let existing = [("a".to_owned(), 40), ("b".to_owned(), 40)];
        let count = |key, length| quota.count_key("t", &existing, key, length);
        assert_eq!(count("c", 20).err(), Some(Exceeded::Bytes(100)));
        assert!(count("a", 58).is_ok(), "it replaces");
        let pending = count("c", 5).expect("room for one");
        assert_eq!(count("d", 1).err(), Some(Exceeded::Keys(3)));
        drop(pending);
        assert!(count("d", 1).is_ok() && lock(&quota.pending).is_empty());
        assert_eq!(count("_x", 1).err(), Some(Exceeded::Hidden));
        assert!(count("_state", 1).is_ok());
    }

    #[test]
    fn only_a_proxy_on_this_host_names_clients() {
        let source = |client: &str| Source::Tcp {
            client: client.parse().expect("an address"),
            server: "10.0.0.1:8087".parse().expect("an address"),
            certificate: None,
        };
        let mut headers = HeaderMap::new();
        let local = source("127.0.0.1:5000");
        assert_eq!(address(&local, &headers), IpAddr::from([127, 0, 0, 1]));
        headers.insert(FORWARDED_FOR, HeaderValue::from_static("1.1.1.1, 2.2.2.2"));
        assert_eq!(address(&local, &headers), IpAddr::from([2, 2, 2, 2]));
        assert_eq!(
            address(&source("10.0.0.2:5000"), &headers),
            IpAddr::from([10, 0, 0, 2])
        );
    }
}
