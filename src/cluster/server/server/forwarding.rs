//! Forwards a standby's client requests to the members, with the same code that a worker uses.

use std::sync::Arc;

use tokio::sync::watch;
use tracing::warn;

use oxetcd_base::cluster::Member;
use oxetcd_system::config::{MemberConfig, TlsFiles};
use oxetcd_system::net::roles::can_be_client;
use oxetcd_system::net::tls::{Acceptor, Connector, Error, Trust};

use super::Tls;
use super::proxy::Tracker;
use crate::http::StandbyPages;
use crate::http::proxy::{ProxyApi, ProxyRenewals};

/// Starts forwarding a standby's requests to the members. Forwarding continues until the standby
/// stops.
pub(super) fn start(
    config: &MemberConfig,
    tls: &Tls,
    standby: &StandbyPages,
    leader: watch::Receiver<Option<Member>>,
) {
    let (connector, reloads) = if let Some(managed) = &tls.managed {
        // Forward requests with this host's certificate, so they run with this host's rights. That
        // is safe, because with managed TLS a standby forwards only requests from its local Unix
        // socket.
        let mut connector = managed.tls.connector.clone();
        connector.is_required = true;
        (connector, None)
    } else {
        let port = tls.client.as_ref().or(tls.peer.as_ref());
        match open_connector(config) {
            Ok(connector) => (connector, port.map(Acceptor::reloads)),
            Err(error) => return warn!(reason = %error, "standby cannot forward v3 calls"),
        }
    };

    let tracker = Tracker::of_standby(config, standby.cluster(), leader, connector.clone());
    standby.proxy.get_or_init(|| {
        Arc::new(ProxyApi {
            name: config.name.clone(),
            url: config.client.advertised.url(),
            is_read_only: false,
            request_bytes: config.etcd3.limits.request_bytes,
            is_standby: true,
            hides_v2: !config.etcd3.has_v2,
            renewals: ProxyRenewals::default(),
            peer_host: Some(config.peer.advertised.host.clone()),
            policy: standby.policy().clone(),
            upstream: tracker.upstream.clone(),
        })
    });

    let mut stop = standby.policy().stop.clone();
    tokio::spawn(async move {
        tokio::select! {
            _ = stop.wait_for(|&stop| stop) => {}
            () = tracker.run() => {}
            Some(()) = follow_reloads(connector, reloads) => {}
        }
    });
}

/// Returns the TLS connector with which this standby forwards its clients' requests to the members.
///
/// The connector presents a client certificate only if this standby requires certificates from all
/// of its own clients. This keeps anonymous callers from acting under the standby's certificate.
fn open_connector(config: &MemberConfig) -> Result<Connector, Error> {
    let read_ca = |files: &Option<TlsFiles>| files.as_ref()?.ca.clone();
    match (read_ca(&config.client_tls), read_ca(&config.peer_tls)) {
        (Some(ca), _) => {
            let mut candidates = [&config.client_tls, &config.peer_tls].into_iter().flatten();
            let is_all_tls = config.etcd3.plain_clients.is_empty()
                && config.etcd3.client_sockets.iter().all(|socket| socket.tls);
            let identity = candidates.find(|files| can_be_client(files) && is_all_tls);
            Connector::open(Trust::Only(ca), identity.cloned())
        }
        (None, peer_ca) => {
            // In addition to the system's CAs and any peer CA, trust the certificate chain that
            // this host serves to its own clients. The members may serve the same certificate, or
            // one from the same CA.
            let own_certificate = config.client_tls.iter().map(|files| files.cert.clone());
            let files: Vec<_> = own_certificate.chain(peer_ca).collect();
            if files.is_empty() {
                return Ok(Connector::default());
            }
            Connector::open_pinning(Trust::SystemAnd(files), None)
        }
    }
}

/// Reloads the connector's certificates whenever `reloads` changes, until that channel closes.
/// Returns at once if `reloads` is `None`.
async fn follow_reloads(connector: Connector, reloads: Option<watch::Receiver<u64>>) -> Option<()> {
    let mut reloads = reloads?;
    loop {
        reloads.changed().await.ok()?;
        if let Err(error) = connector.reload() {
            warn!(%error, "certificates for forwarding not reloaded");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use oxetcd_system::config::{Action, read_action};
    use oxetcd_testing::authority::Authority;

    use super::*;

    #[tokio::test]
    async fn a_standby_with_a_plain_listener_shows_no_certificate() {
        let folder = tempfile::tempdir().expect("a folder");
        let authority = Authority::new(folder.path());
        let (cert, key) = authority.sign("host");
        for (urls, is_accepted) in [
            ("https://127.0.0.1:1", true),
            ("https://127.0.0.1:1,http://127.0.0.1:2", false),
        ] {
            let flags = [
                String::from("-config="),
                format!("--data-dir={}/data", folder.path().display()),
                format!("--listen-client-urls={urls}"),
                format!("--cert-file={}", cert.display()),
                format!("--key-file={}", key.display()),
                format!("--trusted-ca-file={}", authority.certificate().display()),
            ];
            let action = read_action(flags.map(OsString::from), &Default::default());
            let Action::Run { config, .. } = action.expect("valid") else {
                panic!("it does not run");
            };
            let standby = open_connector(&config).expect("valid files");
            let member = Acceptor::open(config.client_tls.expect("TLS")).expect("valid files");
            let (near, far) = tokio::io::duplex(1 << 16);
            let (_connected, accepted) =
                tokio::join!(standby.connect("localhost", near), member.accept(far));
            assert_eq!(accepted.is_ok(), is_accepted, "{urls}");
        }
    }
}
