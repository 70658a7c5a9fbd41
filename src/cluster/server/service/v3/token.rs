//! The tokens that `Authenticate` issues: `NAME.EXPIRY.SIGNATURE`.
//!
//! The signing key is derived from the user's password hash, which is salted and replicated. Every member can therefore
//! verify a token without a write to the log. Changing the password or removing the user invalidates the token.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;

use oxetcd_base::access::{NO_PASSWORD, Principal, Rules, User};
use oxetcd_base::util::mutex::lock;

/// The default lifetime of a login token, in seconds.
const LIFETIME: u64 = 3600;

/// The default idle timeout of a login token, in seconds. A member still accepts an expired token
/// if the token was last used on that member within this time.
///
/// etcd also extends a token on each use. Many clients rely on that, and never log in again.
const IDLE_MAX: u64 = 300;

/// The maximum number of tokens whose last use is tracked. Using a tracked token extends its life.
/// Tokens beyond this limit expire on schedule, even while in use.
const IN_USE_MAX: usize = 65_536;

/// The issuer and verifier of v3 login tokens.
pub(crate) struct Tokens {
    /// The time from issuing a token to its expiry, in seconds. It is the configured token TTL, or
    /// [`LIFETIME`] by default.
    lifetime: u64,
    idle_max: u64,
    in_use: Mutex<InUse>,
}

/// The kind of request that carries a login token. It determines whether an expired token is
/// accepted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TokenUse {
    /// A lease renewal, which is accepted even with an expired token.
    ///
    /// Older etcd releases ignore the token on renewals, and clients rely on that. For example, if
    /// a member refused the token, Patroni older than 4.1 would demote its primary instead of
    /// logging in again.
    Renewal,
    Other,
}

/// A record of recently used login tokens that are near or past their expiry. It keeps a token from
/// expiring while a client is still using it.
#[derive(Default)]
struct InUse {
    /// The Unix time of each token's last use, keyed by its signature.
    last_use: HashMap<Vec<u8>, u64>,
    pruned_at: u64,
}

fn derive_key(user: &User) -> Option<hmac::Key> {
    if user.password == NO_PASSWORD {
        return None;
    }

    let secret = format!("oxetcd token 1 {} {}", user.password_number, user.password);
    Some(hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()))
}

impl Tokens {
    /// Creates a token issuer. If `ttl` is set, a token expires after being unused for that long, as in etcd.
    pub(crate) fn new(ttl: Option<Duration>) -> Self {
        let seconds = ttl.map(|ttl| ttl.as_secs().max(1));
        Self {
            lifetime: seconds.unwrap_or(LIFETIME),
            idle_max: seconds.unwrap_or(IDLE_MAX),
            in_use: Mutex::default(),
        }
    }

    /// Issues a signed login token, or returns `None` if the user has no password. `now` is in
    /// seconds since 1970.
    pub(super) fn issue(&self, name: &str, user: &User, now: u64) -> Option<String> {
        let claims = format!("{}.{}", URL_SAFE_NO_PAD.encode(name), now + self.lifetime);
        let signature = hmac::sign(&derive_key(user)?, claims.as_bytes());
        Some(format!("{claims}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }

    /// Returns the user that a token identifies, or `None` if the token is not valid for `usage`.
    pub(super) fn verify(
        &self,
        (token, usage): (&str, TokenUse),
        rules: &Rules,
        now: u64,
    ) -> Option<Principal> {
        let (claims, signature) = token.rsplit_once('.')?;
        let (name, expiry) = claims.split_once('.')?;
        let name = String::from_utf8(URL_SAFE_NO_PAD.decode(name).ok()?).ok()?;

        let user = rules.users.get(&name)?;
        let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
        hmac::verify(&derive_key(user)?, claims.as_bytes(), &signature).ok()?;

        let expiry: u64 = expiry.parse().ok()?;
        let is_far_from_expiry = now + self.idle_max < expiry;
        let is_valid = is_far_from_expiry
            || self.record_use(signature, now < expiry, now)
            || usage == TokenUse::Renewal;
        let password = user.password_number;
        is_valid.then_some(Principal::User { name, password })
    }

    /// Returns whether a login token is accepted, and if so records the use. An expired token is
    /// still accepted if its last recorded use was at most `idle_max` seconds ago.
    fn record_use(&self, signature: Vec<u8>, is_unexpired: bool, now: u64) -> bool {
        let mut in_use = lock(&self.in_use);
        let is_recent = |used: u64| now.abs_diff(used) <= self.idle_max;
        if !is_recent(in_use.pruned_at) {
            in_use.last_use.retain(|_, used| is_recent(*used));
            in_use.pruned_at = now;
        }

        let was_used = in_use
            .last_use
            .get(&signature)
            .is_some_and(|used| is_recent(*used));
        let may_start_tracking = is_unexpired && in_use.last_use.len() < IN_USE_MAX;
        if was_used || may_start_tracking {
            in_use.last_use.insert(signature, now);
        }
        was_used || is_unexpired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(password: &str) -> Rules {
        let user = User {
            password: password.to_owned(),
            password_number: 1,
            roles: Default::default(),
        };
        Rules {
            users: ["alice", "root"]
                .map(|name| (name.to_owned(), user.clone()))
                .into(),
            ..Rules::default()
        }
    }

    #[test]
    fn a_token_outlives_its_expiry_only_while_it_is_used() {
        let (rules, here, elsewhere) = (rules("hash"), Tokens::new(None), Tokens::new(None));
        let token = Tokens::new(None)
            .issue("alice", &rules.users["alice"], 0)
            .expect("a token");
        let is_valid = |tokens: &Tokens, now| {
            tokens
                .verify((&token, TokenUse::Other), &rules, now)
                .is_some()
        };
        for now in (0..=2 * LIFETIME).step_by(299) {
            assert!(is_valid(&here, now), "{now}");
        }
        let renewal = elsewhere.verify((&token, TokenUse::Renewal), &rules, LIFETIME);
        assert!(renewal.is_some() && !is_valid(&elsewhere, LIFETIME));
        assert!(!is_valid(&here, 2 * LIFETIME + IDLE_MAX + 1));
    }

    #[test]
    fn a_changed_token_and_one_without_a_secret_are_invalid() {
        let (tokens, old) = (Tokens::new(None), rules("hash"));
        let token = Tokens::new(None)
            .issue("alice", &old.users["alice"], 0)
            .expect("a token");
        assert_eq!(
            tokens.verify((&token, TokenUse::Other), &rules("new hash"), 0),
            None
        );
        for changed in [
            token.replace("YWxpY2U", "cm9vdA"),
            token.replace(".3600.", ".9600."),
            "..".to_owned(),
        ] {
            assert_eq!(
                tokens.verify((&changed, TokenUse::Renewal), &old, 0),
                None,
                "{changed}"
            );
        }
        let open = rules(NO_PASSWORD);
        assert_eq!(
            Tokens::new(None).issue("root", &open.users["root"], 0),
            None
        );
    }
}
