//! Replacing the user and the certificates of a running client.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::header::HeaderValue;
use tokio::sync::watch;

use oxetcd_base::util::mutex::lock;
use oxetcd_system::net::tls::Connector;

use super::Client;

/// A function that reads the credentials again; it returns none if they are unchanged or unusable.
pub(crate) type ReadCredentials = Box<dyn FnMut() -> Option<Credentials> + Send>;

/// The means by which a client identifies itself and verifies its servers.
#[derive(Clone)]
pub struct Credentials {
    /// The name and the password.
    pub user: Option<(String, String)>,
    pub tls: Connector,
}

#[doc(hidden)]
impl Client {
    /// Sets the source of [`Client::reload_credentials`].
    pub fn set_credential_source(&self, source: ReadCredentials) {
        *lock(&self.credential_source) = Some(source);
    }

    /// Reads the credentials again, for all further requests. Returns whether they have changed.
    pub fn reload_credentials(&self) -> bool {
        let read = lock(&self.credential_source)
            .as_mut()
            .and_then(|read| read());
        let Some(Credentials { user, tls }) = read else {
            return false;
        };
        self.set_user(user);
        *lock(&self.transport.tls) = tls;
        self.transport.pool.clear();
        self.transport.channels.clear();
        self.reloads.send_replace(());
        true
    }

    /// Reads the credentials again after a refusal. Returns whether they have changed since `reloads` last saw them,
    /// possibly for a concurrent request.
    pub(super) fn has_new_credentials(&self, reloads: &mut watch::Receiver<()>) -> bool {
        self.reload_credentials();
        reloads.borrow_and_update().has_changed()
    }

    /// Reads the credentials again if the client certificate has expired.
    pub(super) fn replace_expired_certificate(&self) {
        let has_expired = lock(&self.transport.tls).has_expired();
        if has_expired {
            self.reload_credentials();
        }
    }

    /// Notifies of each change of the credentials. An open watch keeps the old ones.
    pub fn reloads(&self) -> watch::Receiver<()> {
        self.reloads.subscribe()
    }

    pub(super) fn set_user(&self, user: Option<(String, String)>) {
        *lock(&self.transport.authorization) = user.as_ref().and_then(|(name, password)| {
            let encoded = STANDARD.encode(format!("{name}:{password}"));
            // Base64 is always valid in a header.
            HeaderValue::try_from(format!("Basic {encoded}")).ok()
        });
        self.transport.login.set_user(user);
    }

    /// Returns whether requests have a user.
    pub(super) fn has_user(&self) -> bool {
        self.transport.has_user()
    }
}
