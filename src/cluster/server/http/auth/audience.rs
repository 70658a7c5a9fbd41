//! The callers that a port serves without a certificate.
//!
//! A port listens on all interfaces by default, so that containers reach it through their bridge, and a cloud may translate
//! a public address to a private one. The address at which a connection arrives therefore proves nothing, and the caller's
//! own address decides.

use std::net::ToSocketAddrs;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use oxetcd_base::cluster::Address;
use oxetcd_system::net::exposure::is_public;

/// The longest time for which a caller waits for the lookup of the host names in the options.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The addresses that the options name for a port. They decide whether it is meant for public callers.
pub(crate) struct Audience {
    /// The option with which an operator admits public callers.
    pub(super) option: &'static str,
    /// The advertised addresses and the bind addresses.
    named: Vec<Address>,
    /// Hosts that are served in any case.
    pub(super) peers: Vec<Address>,
    /// Whether the port is meant for public callers. It stays empty while a host name cannot be resolved.
    is_public: OnceLock<bool>,
    /// Allows one lookup at a time, because any stranger can cause one.
    lookup: Arc<Mutex<()>>,
}

impl Audience {
    pub(crate) fn new(option: &'static str, named: Vec<Address>, peers: Vec<Address>) -> Arc<Self> {
        Arc::new(Self {
            option,
            named,
            peers,
            is_public: OnceLock::new(),
            lookup: Arc::default(),
        })
    }

    /// Returns whether the options name a public or a wildcard address. It blocks while it resolves host names.
    pub(crate) fn resolve(&self) -> bool {
        if let Some(is_public) = self.is_public.get() {
            return *is_public;
        }

        let mut is_resolved = true;
        for address in &self.named {
            let Ok(mut found) = (address.without_zone().host, 0).to_socket_addrs() else {
                is_resolved = false;
                continue;
            };
            if found.any(|socket| is_public(socket.ip()) || socket.ip().is_unspecified()) {
                return *self.is_public.get_or_init(|| true);
            }
        }

        // Try again later after a failure, because DNS may not work yet at boot.
        if is_resolved {
            let _ = self.is_public.set(false);
        }
        false
    }

    /// Returns the result of [`Audience::resolve`] without blocking, or false if it takes too long.
    pub(crate) async fn includes_public(self: &Arc<Self>) -> bool {
        if let Some(is_public) = self.is_public.get() {
            return *is_public;
        }

        let resolving = async {
            let (audience, turn) = (self.clone(), self.lookup.clone().lock_owned().await);
            spawn_blocking(move || {
                let _turn = turn;
                audience.resolve()
            })
            .await
        };
        matches!(timeout(LOOKUP_TIMEOUT, resolving).await, Ok(Ok(true)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_public_or_a_wildcard_address_admits_public_callers() {
        for (named, expected) in [
            ("10.0.0.5 127.0.0.1 100.64.0.5 localhost", false),
            ("[fd00::5] [fe80::5%lo] [::1] [::ffff:10.0.0.5]", false),
            ("10.0.0.5 203.0.113.5", true),
            ("[::ffff:203.0.113.5]", true),
            ("[2001:db8::5]", true),
            ("10.0.0.5 0.0.0.0", true),
            ("[::]", true),
        ] {
            let parse = |text| Address::parse_with_port(text, 4001).expect(text);
            let audience = Audience::new("", named.split(' ').map(parse).collect(), Vec::new());
            assert_eq!(audience.resolve(), expected, "{named}");
        }
    }
}
