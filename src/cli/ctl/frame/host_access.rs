//! Lets root use etcd's commands at the members' ports, with the certificate that the host has for managed TLS.
//!
//! That certificate is in no file. The daemon gives it to root at its socket, and it stays in memory.

use std::time::Duration;

use futures_util::future::select_ok;
use tokio::time::timeout;

use oxetcd_base::cluster::Address;
use oxetcd_client::{Client, LocalDaemon, Request};
use oxetcd_fleet::fallback::{FALLBACK_PATH, Fallback};
use oxetcd_system::net::managed::import_credentials;
use oxetcd_system::net::tls::Connector;
use oxetcd_system::net::{ConnectOptions, open_duplex};

use super::session::{self, Session};
use crate::{Exit, GlobalOptions};

/// The timeout for the daemon's response, and for a handshake with an endpoint.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The members' endpoints and this host's credentials, which the daemon gives only to root.
pub(crate) struct HostAccess(Fallback);

impl HostAccess {
    /// Asks the daemon whose socket is among the `endpoints`. Returns `None` without one, and for any user but root.
    pub(crate) async fn fetch_at_endpoint(endpoints: &[Address]) -> Option<Self> {
        let socket = endpoints.iter().find(|endpoint| endpoint.is_socket())?;
        Self::fetch(socket.clone()).await
    }

    async fn fetch(socket: Address) -> Option<Self> {
        let (client, request) = (Client::new(vec![socket]), Request::page(FALLBACK_PATH));
        let answer = timeout(TIMEOUT, client.send(&request)).await.ok()?.ok()?;
        if !answer.is_success() {
            return None;
        }
        serde_json::from_slice(&answer.body).ok().map(Self)
    }

    /// Returns the URLs of all members, if the daemon is a worker or a standby.
    pub(crate) fn list_forwarded_members(&self) -> Option<Vec<String>> {
        if !self.0.is_forwarding {
            return None;
        }

        let has_tls = self.0.credentials.is_some();
        let members = self.0.members.iter().flat_map(|url| Address::parse(url));
        let to_url = |member: Address| {
            let tls = member.tls || has_tls;
            member.with_tls(tls).url()
        };
        let mut urls = Vec::from_iter(members.map(to_url));
        urls.sort();
        Some(urls)
    }

    /// Returns a connector that shows the host's certificate, and accepts only the members of the host's cluster.
    fn to_connector(&self) -> Option<Connector> {
        import_credentials(self.0.credentials.as_deref()?)
    }

    /// Makes `global` use the host's certificate, if there is one and the operator has given none.
    fn lend_to(&self, global: &mut GlobalOptions) {
        if !has_own_tls(global)
            && let Some(tls) = self.to_connector()
        {
            global.tls = tls;
            global.asks_for_tls = true;
            global.acts_as_host = true;
            global.credential_files = None;
        }
    }
}

impl Session {
    /// Returns this session, whose new clients show the host's certificate unless the operator gave one.
    pub(crate) fn with_host_access(mut self, access: &HostAccess) -> Self {
        access.lend_to(&mut self.global);
        self
    }
}

fn has_own_tls(global: &GlobalOptions) -> bool {
    global.asks_for_tls || global.site.is_some()
}

/// Returns `global` with TLS and the host's certificate, if root has named members of this host's cluster without a
/// certificate. For any other endpoints, it stays as it is.
pub(crate) fn adopt_for_endpoints(global: &GlobalOptions) -> Result<GlobalOptions, Exit> {
    let mut global = global.clone();
    let needs_no_certificate = global.members.iter().any(Address::is_socket)
        || global
            .endpoints
            .iter()
            .any(|url| url.starts_with("http://"));
    if global.members.is_empty() || needs_no_certificate || has_own_tls(&global) {
        return Ok(global);
    }
    let Some(socket) = LocalDaemon::default_socket(false) else {
        return Ok(global);
    };

    let with_tls = |member: &Address| member.clone().with_tls(true);
    let secured = Vec::from_iter(global.members.iter().map(with_tls));
    session::block_on(None, async {
        if let Some(access) = HostAccess::fetch(socket).await
            && let Some(tls) = access.to_connector()
            && is_any_accepted(&secured, &tls).await
        {
            access.lend_to(&mut global);
            global.members = secured;
        }
        Ok::<(), Exit>(())
    })?;
    Ok(global)
}

/// Returns whether `tls` completes a handshake with one of the `endpoints`, of which there must be at least one.
async fn is_any_accepted(endpoints: &[Address], tls: &Connector) -> bool {
    let options = ConnectOptions {
        timeout: TIMEOUT,
        keepalive: None,
    };
    let handshakes = endpoints
        .iter()
        .map(|endpoint| Box::pin(open_duplex(endpoint, tls, options)));
    select_ok(handshakes).await.is_ok()
}
