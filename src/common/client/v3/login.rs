//! The token that stands for a user's name and password.

use std::sync::Mutex;
use std::time::Duration;

use hyper::header::HeaderValue;

use oxetcd_base::cluster::Address;
use oxetcd_base::proto::AuthenticateRequest;
use oxetcd_base::util::mutex::lock;

use super::error::{Error, invalid};
use super::table::Failed;
use crate::Client;
use crate::error::Failure;

/// etcd's text for a login while access control is off.
const NOT_ENABLED: &str = "etcdserver: authentication is not enabled";

/// The credentials of a client, and the result of its last login.
#[derive(Default)]
pub(crate) struct Login {
    credentials: Mutex<Option<AuthenticateRequest>>,
    token: Mutex<Token>,
    /// A token that the caller has obtained elsewhere. It takes the place of a login.
    given_token: Option<HeaderValue>,
}

#[derive(Default)]
enum Token {
    /// No login has succeeded yet.
    #[default]
    Missing,
    /// Access control was off. etcd then refuses any token.
    Unneeded,
    Issued(HeaderValue),
}

impl Login {
    /// Replaces the name and the password, and drops the token.
    pub(crate) fn set_user(&self, user: Option<(String, String)>) {
        *lock(&self.credentials) =
            user.map(|(name, password)| AuthenticateRequest { name, password });
        *lock(&self.token) = Token::Missing;
    }

    /// Returns the name and the password.
    pub(crate) fn user(&self) -> Option<(String, String)> {
        let user = lock(&self.credentials).clone()?;
        Some((user.name, user.password))
    }

    pub(crate) fn has_given_token(&self) -> bool {
        self.given_token.is_some()
    }

    /// Returns the token of the last login, or the given one.
    pub(crate) fn token(&self) -> Option<HeaderValue> {
        match &*lock(&self.token) {
            Token::Issued(token) => Some(token.clone()),
            Token::Missing | Token::Unneeded => self.given_token.clone(),
        }
    }

    /// Returns whether the next call must be preceded by a login.
    pub(super) fn is_due(&self) -> bool {
        lock(&self.credentials).is_some() && matches!(*lock(&self.token), Token::Missing)
    }

    /// Returns whether a login may resolve an error: the token has expired, or access control was turned on or off.
    pub(super) fn may_resolve(&self, error: &Error) -> bool {
        lock(&self.credentials).is_some()
            && (error.is_token_rejected() || error.is_permission_denied() && self.token().is_none())
    }
}

#[doc(hidden)]
impl Client {
    /// Sends `token`, such as a JWT, with each call of the v3 API. It is for a client without a user, and is never renewed.
    #[must_use]
    pub fn with_token(mut self, token: HeaderValue) -> Self {
        self.transport.login.given_token = Some(token);
        self
    }

    /// Logs in at the preferred member, if there is a user. Otherwise the first call does.
    ///
    /// # Errors
    ///
    /// As for [`Client::call`].
    pub async fn log_in_now(&self) -> Result<(), Error> {
        let Some(member) = self.members().into_iter().cycle().nth(self.preferred()) else {
            return Ok(());
        };
        let logged_in = self.log_in(&member, None).await;
        logged_in.map_err(|failed| failed.at(&member))
    }

    /// Gets a new token from a member. After a refusal it tries new credentials, if there are any.
    pub(super) async fn log_in(
        &self,
        member: &Address,
        limit: Option<Duration>,
    ) -> Result<(), Failed> {
        let mut reloads = self.reloads();
        loop {
            match self.authenticate(member, limit).await {
                Err(Failed::Refused(error))
                    if error.is_unauthorized() && self.has_new_credentials(&mut reloads) => {}
                result => return result,
            }
        }
    }

    async fn authenticate(&self, member: &Address, limit: Option<Duration>) -> Result<(), Failed> {
        let login = &self.transport.login;
        let Some(credentials) = lock(&login.credentials).clone() else {
            return Ok(());
        };
        // The observer is not told: it would print the password.
        let token = match self.exchange(member, &credentials, limit).await {
            Ok((_, response)) => {
                let token = HeaderValue::try_from(response.token);
                Token::Issued(token.map_err(|_| invalid(member, 200, "not a valid token"))?)
            }
            Err(Failed::Refused(error)) if error.message() == NOT_ENABLED => Token::Unneeded,
            // The call that needs the token was not sent.
            Err(Failed::Lost(failure)) => return Err(Failed::Lost(Failure::unsent(failure.cause))),
            Err(refused) => return Err(refused),
        };
        // The user may have been replaced meanwhile.
        if lock(&login.credentials).as_ref() == Some(&credentials) {
            *lock(&login.token) = token;
        }
        Ok(())
    }
}
