//! Serving clients on this host through unix sockets: that of `-unix-socket`, and those of etcd's client URLs.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;

use oxetcd_system::limits::{Budget, Client, Resource};
use oxetcd_system::net::tls::{Acceptor, Alpn};

use super::accept::accept_all;
use super::protocols::certificate_of;
use super::serve::{log_failed_handshake, serve_protocols};
use crate::http::{Endpoint, ListenerOptions, Source};

/// The largest number of open connections; further ones wait to be accepted.
const CONNECTIONS_MAX: u32 = 1024;

/// The address of both ends of a connection at the socket of a client URL.
const LOOPBACK: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// Serves the current value of `endpoints`, as `serve` does for a port.
pub(crate) async fn serve_unix(
    listener: UnixListener,
    endpoints: watch::Receiver<Endpoint>,
    budget: Arc<Budget>,
    options: ListenerOptions,
) {
    // Clients of the port cannot use up the share of this address.
    let client = Client::new(budget, Ipv4Addr::UNSPECIFIED.into());
    let accept = async move || {
        let (stream, _) = listener.accept().await?;
        let uid = stream.peer_cred()?.uid();
        Ok((stream, Source::Unix { uid }))
    };
    accept_all(
        CONNECTIONS_MAX,
        endpoints,
        accept,
        |accepted, endpoint, permit| {
            let ((stream, source), client, options) = (accepted, client.clone(), options.clone());
            tokio::spawn(async move {
                serve_protocols(stream, source, endpoint, client, options).await;
                drop(permit);
            });
        },
    )
    .await;
}

/// Serves the socket of a `unix://` URL, or with `tls` that of a `unixs://` URL.
///
/// Its callers count as callers from loopback. As in etcd, root has no rights there that other users lack.
pub(crate) async fn serve_socket_url(
    listener: UnixListener,
    tls: Option<Acceptor>,
    endpoints: watch::Receiver<Endpoint>,
    budget: Arc<Budget>,
    options: ListenerOptions,
) {
    let client = Client::new(budget.clone(), LOOPBACK.ip());
    let connections_max = budget.limit(Resource::Connections).total;
    let connections_max = u32::try_from(connections_max).unwrap_or(u32::MAX);
    let accept = async move || listener.accept().await;
    accept_all(
        connections_max,
        endpoints,
        accept,
        |(stream, _), endpoint, permit| {
            // A connection that is refused is closed; the budget logs it.
            let Ok(share) = client.take(Resource::Connections, 1) else {
                return;
            };
            let serving = serve_as_loopback(
                stream,
                tls.clone(),
                endpoint,
                client.clone(),
                options.clone(),
            );
            tokio::spawn(async move {
                serving.await;
                drop((share, permit));
            });
        },
    )
    .await;
}

async fn serve_as_loopback(
    stream: UnixStream,
    tls: Option<Acceptor>,
    endpoint: Endpoint,
    client: Client,
    mut options: ListenerOptions,
) {
    let source = Source::Tcp {
        client: LOOPBACK,
        server: LOOPBACK,
        certificate: None,
    };
    let Some(tls) = tls else {
        options.certifies_administrators = false;
        return serve_protocols(stream, source, endpoint, client, options).await;
    };

    let alpn = if endpoint.refuses_http2() {
        Alpn::Http1First
    } else {
        Alpn::Http2First
    };
    let mut stop = endpoint.policy().stop.clone();
    let handshake = tokio::select! {
        biased;
        _ = stop.wait_for(|&stop| stop) => return,
        handshake = tls.negotiate(alpn, stream) => handshake,
    };
    let stream = match handshake {
        Ok(stream) => stream,
        Err(error) => return log_failed_handshake(Ok(LOOPBACK), &error),
    };

    let certificate = certificate_of(&stream);
    options.certifies_administrators &= certificate.is_some();
    let source = source.with_certificate(certificate.filter(|_| !options.ignores_common_names));
    serve_protocols(
        Box::new(tls.guard(stream)),
        source,
        endpoint,
        client,
        options,
    )
    .await;
}
