//! Serving clients on this host through a unix socket.

use std::net::Ipv4Addr;
use std::sync::Arc;

use tokio::net::UnixListener;
use tokio::sync::watch;

use oxetcd_system::limits::{Budget, Client};

use super::accept::accept_all;
use super::serve::serve_protocols;
use crate::http::{Endpoint, ListenerOptions, Source};

/// The largest number of open connections; further ones wait to be accepted.
const CONNECTIONS_MAX: u32 = 1024;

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
