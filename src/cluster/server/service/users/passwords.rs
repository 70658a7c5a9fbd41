//! Password hashing and verification. Hashing is deliberately slow, so successful verifications are cached briefly.

use std::collections::HashMap;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use argon2::{Argon2, PasswordHash, PasswordHasher, PasswordVerifier};
use tokio::sync::{AcquireError, OnceCell, Semaphore};

use oxetcd_base::access::User;
use oxetcd_base::util::mutex::lock;

/// The maximum number of concurrent hash computations. Each takes 19 MiB and about 20 ms of CPU time.
const HASHES_MAX: usize = 2;

/// How long a request may wait for its password hashing to start, when `HASHES_MAX` or the
/// per-address limit is reached.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The time for which a verified password stays cached after its last use.
const CACHE_TTL: Duration = Duration::from_secs(60);

/// A dummy hash that matches no password. Logins of unknown users are verified against it, so that the response time
/// does not reveal which users exist.
const NOBODY: &str = "$argon2id$v=19$m=19456,t=2,p=1$bm9ib2R5IGhhcyB0aGlz$\
                      AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

/// The error returned when too many passwords are waiting to be hashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Busy;

/// A password hasher and verifier, with a concurrency limit and a cache.
pub(crate) struct Passwords {
    permits: Arc<Semaphore>,
    /// One single-permit semaphore per client IP address, so that one client cannot use up all of
    /// `permits`.
    permits_of_addresses: Mutex<HashMap<IpAddr, Arc<Semaphore>>>,
    /// The password checks in progress, so that identical concurrent logins can share one check.
    running: Mutex<HashMap<Login, Weak<Verification>>>,
    /// The cache of verified passwords, by user name.
    verified: Mutex<HashMap<String, Verified>>,
    /// Random per-process hash keys for [`Passwords::digest`].
    keys: [RandomState; 2],
}

/// A login attempt: the user name, the user's password version, and the digest of the submitted password.
type Login = (String, Option<u64>, [u64; 2]);

/// The result shared by concurrent requests with the same [`Login`].
type Verification = OnceCell<Result<bool, Busy>>;

/// A cache entry for a successfully verified password.
struct Verified {
    digest: [u64; 2],
    /// The user's password version at the time of verification.
    number: u64,
    used: Instant,
}

impl Default for Passwords {
    fn default() -> Self {
        Self {
            permits: Arc::new(Semaphore::new(HASHES_MAX)),
            permits_of_addresses: Mutex::default(),
            running: Mutex::default(),
            verified: Mutex::default(),
            keys: [RandomState::new(), RandomState::new()],
        }
    }
}

impl Passwords {
    /// Hashes a new password with a random salt.
    ///
    /// # Errors
    ///
    /// [`Busy`]: the request timed out while waiting for other passwords to be hashed.
    pub(crate) async fn hash(&self, password: String) -> Result<String, Busy> {
        let hash = move || {
            let hash = Argon2::default().hash_password(password.as_bytes());
            hash.map(|hash| hash.to_string())
        };

        // Map a hashing error to `Busy` too, because it is too rare to need its own error type.
        // With Argon2's default parameters, hashing fails only for a password above 4 GiB, or without random numbers.
        self.run_limited(None, hash).await?.map_err(|_| Busy)
    }

    /// Returns whether `password` is correct for the user `name`. Returns false for an unknown
    /// user, for whom `user` is `None`.
    ///
    /// `address` is the client's IP address, used to limit concurrent verifications per address.
    ///
    /// # Errors
    ///
    /// [`Busy`]: the request timed out while waiting for other passwords to be hashed.
    pub(crate) async fn verify(
        &self,
        name: &str,
        user: Option<&User>,
        password: String,
        address: Option<IpAddr>,
    ) -> Result<bool, Busy> {
        let digest = self.digest(&password);
        let is_cached = || user.is_some_and(|user| self.is_cached(name, user, digest));
        if is_cached() {
            return Ok(true);
        }

        let verification = self.join_verification((
            name.to_owned(),
            user.map(|user| user.password_number),
            digest,
        ));

        // Check the cache again, because another verification may have finished in the meantime.
        let verify = || async move {
            Ok(is_cached() || self.verify_hash(name, user, password, address).await?)
        };
        *Box::pin(verification.get_or_init(verify)).await
    }

    /// Returns the shared result for `login`, so that identical concurrent logins compute only one hash.
    fn join_verification(&self, login: Login) -> Arc<Verification> {
        let mut running = lock(&self.running);
        if let Some(verification) = running.get(&login).and_then(Weak::upgrade)
            && !verification.initialized()
        {
            return verification;
        }

        let verification: Arc<Verification> = Arc::default();
        running.retain(|_, other| other.strong_count() > 0);
        running.insert(login, Arc::downgrade(&verification));
        verification
    }

    /// Verifies a password against the user's stored hash, and caches the result if it matches.
    async fn verify_hash(
        &self,
        name: &str,
        user: Option<&User>,
        password: String,
        address: Option<IpAddr>,
    ) -> Result<bool, Busy> {
        let digest = self.digest(&password);
        let hash = user.map_or(NOBODY, |user| &user.password).to_owned();
        let verify = move || {
            // Accept bcrypt hashes too, because users imported from etcd have them.
            if hash.starts_with("$2") {
                return bcrypt::verify(&password, &hash).unwrap_or(false);
            }

            PasswordHash::new(&hash).is_ok_and(|hash| {
                Argon2::default()
                    .verify_password(password.as_bytes(), &hash)
                    .is_ok()
            })
        };

        let is_valid = self.run_limited(address, verify).await?;
        if !is_valid {
            return Ok(false);
        }
        let Some(user) = user else {
            return Ok(false);
        };

        let verified = Verified {
            digest,
            number: user.password_number,
            used: Instant::now(),
        };
        let mut entries = lock(&self.verified);
        entries.retain(|_, other| other.used.elapsed() < CACHE_TTL);
        entries.insert(name.to_owned(), verified);
        Ok(true)
    }

    /// Returns whether this password was verified recently and has not changed since. A hit refreshes the cache entry.
    fn is_cached(&self, name: &str, user: &User, digest: [u64; 2]) -> bool {
        let mut entries = lock(&self.verified);
        let verified = entries.get_mut(name).filter(|verified| {
            verified.digest == digest
                && verified.number == user.password_number
                && verified.used.elapsed() < CACHE_TTL
        });
        let Some(verified) = verified else {
            return false;
        };

        // Extend the cache entry's lifetime, so that an active client needs no new hash
        // computation. That computation could queue behind clients that are guessing passwords.
        verified.used = Instant::now();
        true
    }

    /// Returns a keyed 128-bit digest of a password. Only this process knows the hash keys, so
    /// others cannot predict the digest.
    fn digest(&self, password: &str) -> [u64; 2] {
        self.keys.each_ref().map(|key| key.hash_one(password))
    }

    /// Runs `work`, which hashes a password, on a blocking thread. At most one such job runs per
    /// client address, and at most `HASHES_MAX` in total. Fails with `Busy` if the job cannot start
    /// within `WAIT_MAX`.
    async fn run_limited<T: Send + 'static>(
        &self,
        address: Option<IpAddr>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Busy> {
        let address_permits = address.map(|address| self.permits_of(address));
        let permit = async {
            let address_permit = match address_permits {
                Some(permits) => Some(permits.acquire_owned().await?),
                None => None,
            };
            Ok::<_, AcquireError>((address_permit, self.permits.clone().acquire_owned().await?))
        };
        let permit = tokio::time::timeout(WAIT_MAX, permit).await;
        let permit = permit.map_err(|_| Busy)?.map_err(|_| Busy)?;

        // Hold the permit on the blocking thread, so that the work still counts against the limits
        // if the request is cancelled.
        let work = move || {
            let _permit = permit;
            work()
        };
        tokio::task::spawn_blocking(work).await.map_err(|_| Busy)
    }

    fn permits_of(&self, address: IpAddr) -> Arc<Semaphore> {
        let mut by_address = lock(&self.permits_of_addresses);
        // Drop unused semaphores, so that the map does not grow with every client address.
        by_address.retain(|_, permits| Arc::strong_count(permits) > 1);

        by_address
            .entry(address)
            .or_insert_with(|| Arc::new(Semaphore::new(1)))
            .clone()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[tokio::test]
    async fn a_password_is_verified_once_and_until_it_changes() {
        let passwords = Passwords::default();
        let hash = passwords.hash("secret".to_owned()).await.expect("hashed");
        assert!(hash.starts_with("$argon2id$"));
        let mut user = User {
            password: hash,
            password_number: 1,
            roles: BTreeSet::new(),
        };
        let verify = async |user: Option<&User>, password: &str| {
            passwords.verify("u", user, password.to_owned(), None).await
        };
        assert_eq!(verify(Some(&user), "wrong").await, Ok(false));
        assert_eq!(verify(None, "secret").await, Ok(false));
        assert_eq!(verify(Some(&user), "secret").await, Ok(true));
        user.password = "not a hash".to_owned();
        assert_eq!(verify(Some(&user), "secret").await, Ok(true), "cached");
        assert_eq!(verify(Some(&user), "wrong").await, Ok(false));
        user.password_number = 2;
        assert_eq!(verify(Some(&user), "secret").await, Ok(false), "changed");
    }

    #[tokio::test]
    async fn an_address_that_tries_many_passwords_does_not_delay_another() {
        let passwords = Arc::new(Passwords::default());
        let [busy, other] = [1, 2].map(|last| Some(IpAddr::from([10, 0, 0, last])));
        let tries: Vec<_> = (0..100)
            .map(|number| {
                let passwords = passwords.clone();
                tokio::spawn(
                    async move { passwords.verify("u", None, format!("{number}"), busy).await },
                )
            })
            .collect();
        tokio::task::yield_now().await;
        let verified = passwords.verify("u", None, String::from("x"), other).await;
        assert_eq!(verified, Ok(false));
        assert!(tries.iter().filter(|one| one.is_finished()).count() < 50);
        tries.iter().for_each(tokio::task::JoinHandle::abort);
    }

    #[tokio::test]
    async fn simultaneous_logins_share_one_hash() {
        let passwords = Passwords::default();
        let user = User {
            password: passwords.hash("secret".to_owned()).await.expect("hashed"),
            password_number: 1,
            roles: BTreeSet::new(),
        };
        let logins = (0..400_u32).map(|client| {
            passwords.verify(
                "u",
                Some(&user),
                "secret".to_owned(),
                Some(client.to_be_bytes().into()),
            )
        });
        // Closed once the first login has its permit, so a second hash would fail.
        passwords.permits.forget_permits(HASHES_MAX - 1);
        let close = async { passwords.permits.close() };
        let (results, ()) =
            futures_util::future::join(futures_util::future::join_all(logins), close).await;
        assert_eq!(results, [Ok(true); 400]);
    }

    #[test]
    fn nobody_has_a_hash_that_takes_as_long() {
        let hash = PasswordHash::new(NOBODY).expect("a hash");
        let params = argon2::Params::try_from(&hash).expect("parameters");
        let default = argon2::Params::default();
        assert_eq!(params.m_cost(), default.m_cost());
        assert_eq!(params.t_cost(), default.t_cost());
        assert!(hash.salt.is_some() && hash.hash.is_some());
    }
}
