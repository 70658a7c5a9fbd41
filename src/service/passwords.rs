//! Passwords: hashing is slow on purpose, so a verified password is cached for a while.

use std::collections::HashMap;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use argon2::password_hash::SaltString;
use argon2::password_hash::rand_core::OsRng;
use argon2::{Argon2, PasswordHash, PasswordHasher, PasswordVerifier};
use tokio::sync::{AcquireError, OnceCell, Semaphore};

use crate::access::User;

/// The number of concurrent hashes: each takes 19 MiB and some 20 ms of CPU time.
const HASHES_MAX: usize = 2;

/// The timeout for getting a permit.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The time for which a verified password stays cached after its last use.
const CACHE_TTL: Duration = Duration::from_secs(60);

/// A hash that no password has. It is verified for a name without a user, so that the response time does not tell
/// which names exist.
const NOBODY: &str = "$argon2id$v=19$m=19456,t=2,p=1$bm9ib2R5IGhhcyB0aGlz$\
                      AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

/// Too many passwords are waiting to be hashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Busy;

/// Hashes and verifies passwords.
pub(crate) struct Passwords {
    permits: Arc<Semaphore>,
    /// One permit per address, so one client cannot starve others.
    permits_of_addresses: Mutex<HashMap<IpAddr, Arc<Semaphore>>>,
    /// The verifications in progress.
    running: Mutex<HashMap<Login, Weak<Verification>>>,
    /// By user.
    verified: Mutex<HashMap<String, Verified>>,
    /// Secret keys of this process, for [`Passwords::digest`].
    keys: [RandomState; 2],
}

/// A user's name, its password number, and the digest of the password that was sent.
type Login = (String, Option<u64>, [u64; 2]);

/// The result that all simultaneous requests with the same [`Login`] share.
type Verification = OnceCell<Result<bool, Busy>>;

/// A password that was verified.
struct Verified {
    digest: [u64; 2],
    /// The user's password number at that time.
    number: u64,
    /// When it was last used.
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
    /// Hash a new password with a random salt.
    ///
    /// # Errors
    ///
    /// [`Busy`].
    pub(crate) async fn hash(&self, password: String) -> Result<String, Busy> {
        let hash = move || {
            let salt = SaltString::generate(&mut OsRng);
            let hash = Argon2::default().hash_password(password.as_bytes(), &salt);
            hash.map(|hash| hash.to_string())
        };
        // It fails only for parameters that are not valid, and with the default ones for a password above 4 GiB.
        self.run_limited(None, hash).await?.map_err(|_| Busy)
    }

    /// Whether this is the password of the user called `name`; false without a user. A client at `address` shows it.
    ///
    /// # Errors
    ///
    /// [`Busy`].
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
        let verification = self.join((
            name.to_owned(),
            user.map(|user| user.password_number),
            digest,
        ));
        // Another verification may have ended in between.
        let verify = || async move {
            Ok(is_cached() || self.verify_hash(name, user, password, address).await?)
        };
        *Box::pin(verification.get_or_init(verify)).await
    }

    /// Returns the running verification of a login, or a new one.
    fn join(&self, login: Login) -> Arc<Verification> {
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        let found = running.get(&login).and_then(Weak::upgrade);
        found
            .filter(|found| !found.initialized())
            .unwrap_or_else(|| {
                let new = Arc::default();
                running.retain(|_, other| other.strong_count() > 0);
                running.insert(login, Arc::downgrade(&new));
                new
            })
    }

    /// Computes the hash, and caches a success.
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
            // That of a user who came from etcd.
            if hash.starts_with("$2") {
                return bcrypt::verify(&password, &hash).unwrap_or(false);
            }
            let hash = PasswordHash::new(&hash);
            let verified =
                hash.and_then(|hash| Argon2::default().verify_password(password.as_bytes(), &hash));
            verified.is_ok()
        };
        let is_valid = self.run_limited(address, verify).await?;
        let Some(user) = user.filter(|_| is_valid) else {
            return Ok(false);
        };
        let verified = Verified {
            digest,
            number: user.password_number,
            used: Instant::now(),
        };
        let mut all = self.verified.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, other| other.used.elapsed() < CACHE_TTL);
        all.insert(name.to_owned(), verified);
        Ok(true)
    }

    /// Whether the password was verified, and has not changed since.
    fn is_cached(&self, name: &str, user: &User, digest: [u64; 2]) -> bool {
        let mut all = self.verified.lock().unwrap_or_else(PoisonError::into_inner);
        let verified = all.get_mut(name).filter(|verified| {
            verified.digest == digest
                && verified.number == user.password_number
                && verified.used.elapsed() < CACHE_TTL
        });
        let Some(verified) = verified else {
            return false;
        };
        // Clients that are active do not wait behind others that guess passwords.
        verified.used = Instant::now();
        true
    }

    /// 128 bits that cannot be predicted without the keys.
    fn digest(&self, password: &str) -> [u64; 2] {
        self.keys.each_ref().map(|key| key.hash_one(password))
    }

    /// Runs slow work on another thread, once it has the permits.
    async fn run_limited<T: Send + 'static>(
        &self,
        address: Option<IpAddr>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Busy> {
        let own = address.map(|address| self.permits_of(address));
        let permit = async {
            let own = match own {
                Some(own) => Some(own.acquire_owned().await?),
                None => None,
            };
            Ok::<_, AcquireError>((own, self.permits.clone().acquire_owned().await?))
        };
        let permit = tokio::time::timeout(WAIT_MAX, permit).await;
        let permit = permit.map_err(|_| Busy)?.map_err(|_| Busy)?;
        // The permit is kept by the thread: the request may be dropped before the work is done.
        let work = move || {
            let _permit = permit;
            work()
        };
        tokio::task::spawn_blocking(work).await.map_err(|_| Busy)
    }

    fn permits_of(&self, address: IpAddr) -> Arc<Semaphore> {
        let all = &self.permits_of_addresses;
        let mut all = all.lock().unwrap_or_else(PoisonError::into_inner);
        // Those that nobody uses any more.
        all.retain(|_, permits| Arc::strong_count(permits) > 1);
        let own = all.entry(address);
        own.or_insert_with(|| Arc::new(Semaphore::new(1))).clone()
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
