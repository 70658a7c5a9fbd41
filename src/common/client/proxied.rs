//! Members behind a reverse proxy, which replaces headers, may buffer streams, and has outages of its own.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use oxetcd_base::cluster::Address;
use oxetcd_base::util::backoff::Backoff;
use oxetcd_base::util::mutex::lock;
use oxetcd_system::net::http::OWN_SERVER;

use super::answer::parse_release;
use super::fault::is_proxy_outage;
use super::response::Response;
use super::{Answer, Client};

/// The time for which a patient client repeats a request.
const PATIENCE: Duration = Duration::from_secs(20);

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(500));

impl Answer {
    /// Returns whether a proxy has sent it in place of a member, whose errors are JSON.
    pub(super) fn is_proxy_outage(&self) -> bool {
        is_proxy_outage(self.status) && !(self.is_oxetcd && self.body.starts_with(b"{"))
    }
}

#[doc(hidden)]
impl Client {
    /// Repeats requests during an outage of a proxy. Only for a command whose writes may be applied twice.
    pub fn with_patience(self, is_patient: bool) -> Self {
        Self { is_patient, ..self }
    }

    /// Returns whether a caller with timeouts of its own should go on after `elapsed`, since a proxy has an outage.
    pub fn is_awaiting_proxy(&self, elapsed: Duration) -> bool {
        self.has_proxy_outage.load(Ordering::Relaxed) && elapsed < PATIENCE
    }

    /// Makes an attempt; if the client is patient, again while its result `is_outage`.
    pub(super) async fn outlast_proxy<F: Future>(
        &self,
        attempt: impl Fn() -> F,
        is_outage: fn(&F::Output) -> bool,
    ) -> F::Output {
        let (started, mut backoff) = (Instant::now(), BACKOFF);
        loop {
            let first = self.preferred();
            let result = attempt().await;
            if !self.is_patient || !is_outage(&result) || started.elapsed() > PATIENCE {
                return result;
            }
            let count = self.members().len().max(1);
            if self.preferred() % count == first % count {
                self.prefer_next();
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    pub(super) fn note_proxy(&self, responder: &Address, response: &Response) {
        // A worker puts its own release there, and passes streams on at once.
        let server = response.headers.get("server");
        let is_replaced = server.and_then(parse_release).is_none();
        if is_replaced && response.headers.contains_key(OWN_SERVER) && !self.is_proxy(responder) {
            lock(&self.proxies).push(responder.clone());
        }
    }

    /// Returns whether a proxy at this address has changed the response of a member.
    pub(super) fn is_proxy(&self, address: &Address) -> bool {
        lock(&self.proxies).contains(address)
    }
}
