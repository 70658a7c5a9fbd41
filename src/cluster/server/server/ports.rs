//! A server's listening ports.
//!
//! A port is bound early in startup, but accepts connections only once it has a request handler (an
//! `Endpoint`). It stays open when the handler is replaced.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use futures_util::future::join_all;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket, UnixListener, lookup_host};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tracing::{info, warn};

use oxetcd_base::cluster::Address;
use oxetcd_system::config::{Listen, MemberConfig, PortAddress, SocketUrl};
use oxetcd_system::host::Failure;
use oxetcd_system::limits::Budget;
use oxetcd_system::net::exposure::{self, Listener, PortKind, is_public};

use super::{audiences, unix_socket};
use crate::http::{self, Audience, Endpoint, ListenerOptions, Protocols};

/// The length of a port's accept queue.
const BACKLOG: u32 = 1024;

/// A set of listening sockets that serve the same endpoint.
pub(crate) struct Port {
    flag: &'static str,
    kind: PortKind,
    runtime: Handle,
    protocols: Protocols,
    /// The listener for `-unix-socket`, which serves the same API as the TCP listeners. `show`
    /// takes it from this field when the port starts accepting connections.
    socket: Option<std::os::unix::net::UnixListener>,
    /// The listeners of the `unix` and `unixs` client URLs, held here until the port opens.
    url_sockets: Vec<(SocketUrl, std::os::unix::net::UnixListener)>,
    /// The task that serves `socket` until the port opens.
    early_serving: JoinSet<()>,
    /// The extra sockets bound for `-v3-addr`, held here until the port opens.
    v3_sockets: Vec<TcpSocket>,
    /// The addresses of the listeners that answer `/version` in the v3 format.
    v3_listeners: Vec<SocketAddr>,
    plain_listeners: Vec<SocketAddr>,
    /// The callers that the port is meant for; none if it serves every address.
    audience: Option<Arc<Audience>>,
    /// The same for the listeners of `-v3-addr`.
    v3_audience: Option<Arc<Audience>>,
    /// The base options, which `options_at` adjusts for each TCP listener.
    pub(super) options: ListenerOptions,
    budget: Arc<Budget>,
    state: State,
}

enum State {
    /// A port that is bound on all its addresses but is not listening yet, so no client can
    /// connect.
    Reserved(Vec<TcpSocket>),
    /// A listening socket inherited from systemd. Connections wait in its accept queue until the
    /// daemon starts serving.
    Inherited(std::net::TcpListener),
    /// An open port. Holds a channel for replacing the port's request handler, and the task that
    /// serves the port's connections.
    Open(watch::Sender<Endpoint>, JoinHandle<()>),
    Failed,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum PortError {
    #[error("cannot listen on {listen}: {}", explain_bind(.error, .flag))]
    Bind {
        listen: Listen,
        flag: &'static str,
        error: io::Error,
    },
    #[error("{flag}: cannot resolve the host {host}: {error}")]
    UnknownHost {
        host: String,
        flag: &'static str,
        error: io::Error,
    },
    #[error("cannot listen on {at}: {error}")]
    Open {
        /// The socket's address, or else the name of the option that configures the socket, such as
        /// `-unix-socket`.
        at: String,
        error: io::Error,
    },
    #[error("cannot use the inherited socket for {flag}: {error}")]
    Inherited {
        flag: &'static str,
        error: io::Error,
    },
    #[error("cannot read the port of a socket: {0}")]
    UnknownPort(io::Error),
}

fn explain_bind(error: &io::Error, flag: &str) -> String {
    if error.kind() != io::ErrorKind::AddrNotAvailable {
        return format!("{error} (is another etcd running? choose another address with {flag})");
    }

    let bind_flag = match flag.strip_suffix("-addr") {
        // These options have no `-bind-addr` counterpart, so suggest the option itself.
        None | Some("-metrics") => flag.to_owned(),
        Some("-v3") => "-bind-addr".to_owned(),
        Some(prefix) => format!("{prefix}-bind-addr"),
    };
    format!(
        "this host does not have that address (set {flag} to one of its addresses, or listen on all of them with \
         0.0.0.0 in {bind_flag})"
    )
}

impl From<PortError> for Failure {
    fn from(error: PortError) -> Self {
        Self::Other(error.to_string())
    }
}

impl Port {
    /// Binds a port without listening, so that no other process can take it and no client can connect yet. Uses the
    /// `inherited` listener instead, if there is one.
    ///
    /// `flag` names the port's option in messages, and `budget` limits the resources that its clients may use.
    ///
    /// # Errors
    ///
    /// [`PortError::Bind`] or [`PortError::UnknownHost`].
    pub(crate) async fn reserve(
        inherited: Option<std::net::TcpListener>,
        listen: &Listen,
        flag: &'static str,
        runtime: Handle,
        protocols: Protocols,
        budget: Arc<Budget>,
    ) -> Result<Self, PortError> {
        let state = match inherited {
            Some(listener) => {
                warn_if_wider(&listener, listen, flag);
                State::Inherited(listener)
            }
            None => State::Reserved(bind(listen, flag).await?),
        };

        Ok(Self {
            flag,
            kind: PortKind::Client,
            runtime,
            protocols,
            socket: None,
            url_sockets: Vec::new(),
            early_serving: JoinSet::new(),
            v3_sockets: Vec::new(),
            v3_listeners: Vec::new(),
            plain_listeners: Vec::new(),
            audience: None,
            v3_audience: None,
            options: ListenerOptions::default(),
            budget,
            state,
        })
    }

    /// Declares that this is not a client port.
    pub(super) fn with_kind(self, kind: PortKind) -> Self {
        Self { kind, ..self }
    }

    /// Sets the callers that the port is meant for.
    pub(crate) async fn with_audience(self, audience: Option<Arc<Audience>>) -> Self {
        // The default of a socket unit is a wildcard, so only a public address there shows the operator's intent.
        if let State::Inherited(listener) = &self.state
            && listener
                .local_addr()
                .is_ok_and(|bound| is_public(bound.ip()))
        {
            return self;
        }

        let audience = keep_if_private(audience).await;
        Self { audience, ..self }
    }

    /// Disables TLS on each address of `listen` that is also in `plain`.
    pub(super) fn without_tls_at(mut self, listen: &Listen, plain: &[Address]) -> Self {
        if let State::Reserved(sockets) = &self.state {
            let pairs = listen.addresses().iter().zip(sockets);
            let chosen = pairs.filter(|(address, _)| plain.contains(address));
            self.plain_listeners = chosen.flat_map(|(_, socket)| socket.local_addr()).collect();
        }
        self
    }

    /// Configures this port for clients, using the etcd 3 compatibility options, such as whether to
    /// serve the v2 API.
    pub(super) async fn for_clients(mut self, config: &MemberConfig) -> Self {
        let etcd3 = &config.etcd3;
        let hosts = &etcd3.host_whitelist;
        self.options = ListenerOptions {
            has_v3_version: config.is_etcd3,
            hides_v2: !etcd3.has_v2,
            hides_gateway: !etcd3.has_gateway,
            ignores_common_names: !etcd3.has_certificate_users,
            // With managed TLS, the handshake accepts a client certificate from any issuer. Merely
            // presenting a certificate must therefore not grant administrator rights.
            certifies_administrators: config.is_etcd3 && !config.managed.is_on,
            hosts: (!hosts.is_empty()).then(|| hosts.as_slice().into()),
            ..ListenerOptions::default()
        };

        self.without_tls_at(&config.client.listen, &etcd3.plain_clients)
            .with_audience(audiences::of_clients(config))
            .await
    }

    fn options_at(&self, address: io::Result<SocketAddr>) -> ListenerOptions {
        let is_among = |listeners: &[SocketAddr]| {
            address
                .as_ref()
                .is_ok_and(|address| listeners.contains(address))
        };

        let mut options = self.options.clone();
        options.has_v3_version |= is_among(&self.v3_listeners);
        options.is_plain = self.protocols.tls.is_none() || is_among(&self.plain_listeners);
        if !options.is_plain {
            // With TLS, skip the `Host` header allowlist, which protects against DNS rebinding. The
            // server's certificate already limits which names clients can use.
            options.hosts = None;
        }

        if !self.needs_certificate(&options) {
            options.audience = if is_among(&self.v3_listeners) {
                self.v3_audience.clone()
            } else {
                self.audience.clone()
            };
        }
        options
    }

    /// Makes this port also serve the addresses of `-v3-addr`, and returns the URL to advertise for
    /// them. Binds a new socket only for an address that the port's existing sockets do not cover.
    /// The port must not be open yet.
    ///
    /// # Errors
    ///
    /// As for [`Port::reserve`].
    async fn add_v3(&mut self, address: &PortAddress) -> Result<String, PortError> {
        const FLAG: &str = "-v3-addr";
        let existing: Vec<SocketAddr> = match &self.state {
            State::Reserved(sockets) => sockets.iter().flat_map(TcpSocket::local_addr).collect(),
            State::Inherited(listener) => listener.local_addr().into_iter().collect(),
            State::Open(..) | State::Failed => Vec::new(),
        };

        let mut shared = Vec::new();
        let mut missing = Vec::new();
        let wanted = match &address.listen {
            Listen::At(addresses) => addresses.as_slice(),
            Listen::Everywhere { port } => {
                shared.extend(existing.iter().filter(|bound| bound.port() == *port));
                &[]
            }
        };

        for v3_address in wanted {
            let resolved = lookup_host((v3_address.host.as_str(), v3_address.port)).await;
            let resolved: Vec<_> = resolved.into_iter().flatten().collect();
            let serves = |bound: &&SocketAddr| resolved.iter().any(|new| overlaps(**bound, *new));
            let before = shared.len();
            shared.extend(existing.iter().filter(serves));
            if shared.len() == before {
                missing.push(v3_address.clone());
            }
        }

        // A listener that serves both addresses is public if either of them is.
        if shared.is_empty() || self.audience.is_some() {
            self.v3_audience = keep_if_private(Some(audiences::of_v3_clients(address))).await;
        }

        self.v3_sockets = if shared.is_empty() {
            bind(&address.listen, FLAG).await?
        } else {
            bind(&Listen::At(missing), FLAG).await?
        };

        let bound = self.v3_sockets.iter().flat_map(TcpSocket::local_addr);
        self.v3_listeners = bound.chain(shared).collect();
        let first = self.v3_listeners.first().copied();
        advertised_url(address, first.ok_or(io::ErrorKind::NotFound.into()))
    }

    /// Reserves `-v3-addr`, if it is set, as an additional address of the client port. Returns the
    /// URL of that address.
    ///
    /// # Errors
    ///
    /// As for [`Port::reserve`]. If `-v3-addr` was left at its default, the error is logged and
    /// `None` is returned instead.
    pub(super) async fn reserve_v3(
        &mut self,
        config: &MemberConfig,
    ) -> Result<Option<String>, PortError> {
        let Some(address) = &config.v3 else {
            return Ok(None);
        };

        match self.add_v3(address).await {
            Ok(url) => {
                info!("v3 clients at {url} ({})", address.listen);
                Ok(Some(url))
            }
            Err(error) if config.is_v3_default => {
                warn!(%error, "default v3 address skipped: set -v3-addr to another one, or to off");
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the limits that all clients of this port share, such as the limits on open
    /// connections and watches.
    pub(super) fn budget(&self) -> Arc<Budget> {
        self.budget.clone()
    }

    /// Opens the unix sockets that the options name.
    ///
    /// # Errors
    ///
    /// [`Failure`]: a path is in use, or cannot become a socket.
    pub(super) fn with_sockets(mut self, config: &MemberConfig) -> Result<Self, Failure> {
        for url in &config.etcd3.client_sockets {
            self.url_sockets
                .push((url.clone(), unix_socket::open_url(url)?));
            info!("clients at {}", url.url());
        }
        self.socket = unix_socket::open_configured(config.unix_socket.as_ref())?;
        Ok(self)
    }

    /// Serves `endpoint` at the unix socket until the port opens. Otherwise its clients wait in the accept queue.
    ///
    /// # Errors
    ///
    /// [`PortError::Open`]: the socket cannot be used.
    pub(super) fn show_at_socket(&mut self, endpoint: Endpoint) -> Result<(), PortError> {
        let Some(socket) = &self.socket else {
            return Ok(());
        };

        let _runtime_guard = self.runtime.enter();
        let socket = socket.try_clone().and_then(UnixListener::from_std);
        let socket = socket.map_err(describe_socket_error)?;
        let budget = self.budget.clone();
        self.early_serving.spawn(async move {
            let (_endpoint_sender, endpoints) = watch::channel(endpoint);
            http::serve_unix(socket, endpoints, budget, ListenerOptions::default()).await;
        });
        Ok(())
    }

    /// Returns the advertised URL. Port 0 is replaced by the port that the kernel assigned.
    ///
    /// # Errors
    ///
    /// [`PortError::UnknownPort`]: the assigned port cannot be read from the socket.
    pub(crate) fn url(&self, address: &PortAddress) -> Result<String, PortError> {
        match &self.state {
            State::Reserved(sockets) if !sockets.is_empty() => {
                advertised_url(address, sockets[0].local_addr())
            }
            State::Inherited(listener) => advertised_url(address, listener.local_addr()),
            State::Reserved(_) | State::Open(..) | State::Failed => Ok(address.advertised.url()),
        }
    }

    /// Makes `endpoint` the handler for all subsequent requests on this port. The first call opens
    /// the port.
    ///
    /// # Errors
    ///
    /// - [`PortError::Open`]: a socket cannot start listening.
    /// - [`PortError::Inherited`]: the socket inherited from systemd cannot be used.
    pub(crate) fn show(&mut self, endpoint: Endpoint) -> Result<(), PortError> {
        if let State::Open(endpoint_sender, _) = &self.state {
            endpoint_sender.send_replace(endpoint);
            return Ok(());
        }

        self.early_serving.abort_all();
        let _runtime_guard = self.runtime.enter();
        let mut listeners = match std::mem::replace(&mut self.state, State::Failed) {
            State::Reserved(sockets) => {
                let opened = sockets.into_iter().map(|socket| open(socket, self.flag));
                opened.collect::<Result<Vec<_>, _>>()?
            }
            State::Inherited(listener) => {
                let flag = self.flag;
                let inherited = |error| PortError::Inherited { flag, error };
                vec![TcpListener::from_std(listener).map_err(inherited)?]
            }
            State::Open(..) | State::Failed => return Ok(()),
        };
        for socket in self.v3_sockets.drain(..) {
            listeners.push(open(socket, "-v3-addr")?);
        }

        let (endpoint_sender, endpoints) = watch::channel(endpoint);
        let socket = self.socket.take().map(UnixListener::from_std).transpose();
        let socket = socket.map_err(describe_socket_error)?;

        let protocols = self.protocols.clone();
        let budget = self.budget.clone();
        let socket_options = ListenerOptions {
            proxy: self.options.proxy.clone(),
            reporter: self.options.reporter.clone(),
            ..ListenerOptions::default()
        };
        let listeners = listeners.into_iter().map(|listener| {
            let options = self.options_at(listener.local_addr());
            self.record_if_open(&listener, &options);
            (listener, options)
        });
        let listeners = listeners.collect();

        let mut at_urls = Vec::new();
        for (url, listener) in self.url_sockets.drain(..) {
            let at = url.url();
            let listener = UnixListener::from_std(listener);
            let listener = listener.map_err(|error| PortError::Open { at, error })?;
            let tls = protocols.tls.clone().filter(|_| url.tls);
            let options = ListenerOptions {
                is_plain: !url.tls,
                hosts: self.options.hosts.clone().filter(|_| !url.tls),
                ..self.options.clone()
            };
            at_urls.push(http::serve_socket_url(
                listener,
                tls,
                endpoints.clone(),
                budget.clone(),
                options,
            ));
        }

        let serving = self.runtime.spawn(async move {
            let at_socket = async {
                if let Some(socket) = socket {
                    http::serve_unix(socket, endpoints.clone(), budget.clone(), socket_options)
                        .await;
                }
            };
            let at_port = http::serve(listeners, endpoints.clone(), protocols, budget.clone());
            tokio::join!(at_port, at_socket, join_all(at_urls));
        });
        self.state = State::Open(endpoint_sender, serving);
        Ok(())
    }

    fn needs_certificate(&self, options: &ListenerOptions) -> bool {
        let tls = self.protocols.tls.as_ref().filter(|_| !options.is_plain);
        tls.is_some_and(|tls| tls.managed.is_some() || !tls.is_trusted(&[]))
    }

    /// Records a listener that serves any caller, so that its public addresses can be reported.
    fn record_if_open(&self, listener: &TcpListener, options: &ListenerOptions) {
        let is_open = options.audience.is_none() && !self.needs_certificate(options);
        if is_open && let Ok(bound) = listener.local_addr() {
            exposure::record(Listener {
                kind: self.kind,
                bound,
                is_v6_only: SockRef::from(listener).only_v6().unwrap_or(false),
            });
        }
    }

    /// Stops accepting connections, and waits for the open ones to end.
    pub(crate) async fn close(self) {
        if let State::Open(endpoint_sender, serving) = self.state {
            drop(endpoint_sender);
            // Ignore a join error, because the port is closed even if the task panicked.
            let _ = serving.await;
        }
    }
}

fn describe_socket_error(error: io::Error) -> PortError {
    PortError::Open {
        at: "-unix-socket".to_owned(),
        error,
    }
}

/// Returns `audience`, unless it is known to include every caller.
async fn keep_if_private(audience: Option<Arc<Audience>>) -> Option<Arc<Audience>> {
    if audience.as_ref()?.includes_public().await {
        return None;
    }
    audience
}

/// Returns whether sockets at these addresses would compete for the same connections.
fn overlaps(left: SocketAddr, right: SocketAddr) -> bool {
    // Let the IPv6 wildcard cover both families, because `[::]` accepts IPv4 too.
    let covers = |wide: SocketAddr, narrow: SocketAddr| {
        wide.ip().is_unspecified() && (wide.is_ipv6() || narrow.is_ipv4())
    };
    left.port() == right.port()
        && (left.ip() == right.ip() || covers(left, right) || covers(right, left))
}

/// Warns if an inherited socket is reachable from the network although the options specify only loopback addresses.
fn warn_if_wider(inherited: &std::net::TcpListener, listen: &Listen, flag: &str) {
    if let (Listen::At(wanted), Ok(actual)) = (listen, inherited.local_addr())
        && wanted.iter().all(|address| address.is_loopback())
        && !actual.ip().to_canonical().is_loopback()
    {
        warn!(
            "the inherited socket listens on {actual}, where other hosts can connect, although {flag} is on loopback \
             ({listen}); disable the socket unit or change its ListenStream="
        );
    }
}

async fn bind(listen: &Listen, flag: &'static str) -> Result<Vec<TcpSocket>, PortError> {
    let failed = |listen: &Listen, error| PortError::Bind {
        listen: listen.clone(),
        flag,
        error,
    };

    let addresses = match listen {
        Listen::Everywhere { port } => {
            let wildcards = [
                SocketAddr::from(([0_u16; 8], *port)),
                SocketAddr::from(([0_u8; 4], *port)),
            ];
            let socket = bind_first(wildcards, false).map_err(|error| failed(listen, error))?;
            return Ok(vec![socket]);
        }
        Listen::At(addresses) => addresses,
    };

    let mut sockets: Vec<TcpSocket> = Vec::new();
    for address in addresses {
        // For port 0, reuse the first socket's port, so that all addresses share one port number.
        let chosen = sockets.first().and_then(|first| first.local_addr().ok());
        let port = match (address.port, chosen) {
            (0, Some(chosen)) => chosen.port(),
            (port, _) => port,
        };

        let resolved = lookup_host((address.host.as_str(), port)).await;
        let resolved = resolved.map_err(|error| PortError::UnknownHost {
            host: address.host.clone(),
            flag,
            error,
        })?;

        let has_ipv4 = addresses
            .iter()
            .any(|other| other.port == address.port && other.host.parse::<Ipv4Addr>().is_ok());
        let may_fall_back = address.host == "::" && !has_ipv4;
        let ipv4_fallback = may_fall_back.then_some(SocketAddr::from(([0_u8; 4], port)));
        let socket = bind_first(resolved.chain(ipv4_fallback), has_ipv4);
        let listen = || Listen::At(vec![address.clone()]);
        sockets.push(socket.map_err(|error| failed(&listen(), error))?);
    }
    Ok(sockets)
}

/// Binds a socket to the first of `addresses` that works, so that a host without IPv6 can fall back
/// to IPv4.
fn bind_first(
    addresses: impl IntoIterator<Item = SocketAddr>,
    is_v6_only: bool,
) -> io::Result<TcpSocket> {
    let mut last_error = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for address in addresses {
        let socket = if address.is_ipv4() {
            TcpSocket::new_v4()
        } else {
            TcpSocket::new_v6()
        };

        let bound = socket.and_then(|socket| {
            if address.is_ipv6() {
                // Set explicitly whether `[::]` also accepts IPv4, because the default depends on
                // the sysctl `net.ipv6.bindv6only`.
                SockRef::from(&socket).set_only_v6(is_v6_only)?;
            }

            // Use SO_REUSEADDR only as a fallback, because it lets another process bind the port
            // before this socket listens. On some kernels, that risk remains even after the option
            // is cleared.
            if socket.bind(address).is_err() {
                // Retry with SO_REUSEADDR, because the previous process's connections may still be closing.
                socket.set_reuseaddr(true)?;
                socket.bind(address)?;
                socket.set_reuseaddr(false)?;
            }
            Ok(socket)
        });

        match bound {
            Ok(socket) => return Ok(socket),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

fn open(socket: TcpSocket, flag: &str) -> Result<TcpListener, PortError> {
    let at = socket
        .local_addr()
        .map_or_else(|_| flag.to_owned(), |address| address.to_string());
    let opened = socket.set_reuseaddr(true);
    let opened = opened.and_then(|()| socket.listen(BACKLOG));
    opened.map_err(|error| PortError::Open { at, error })
}

fn advertised_url(
    address: &PortAddress,
    bound: io::Result<SocketAddr>,
) -> Result<String, PortError> {
    let advertised = &address.advertised;
    if advertised.port != 0 {
        return Ok(advertised.url());
    }

    let port = bound.map_err(PortError::UnknownPort)?.port();
    Ok(advertised.with_port(port).url())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn no_other_process_gets_a_reserved_port() {
        let reserved = bind_first([SocketAddr::from(([127, 0, 0, 1], 0))], false);
        let reserved = reserved.expect("a port");
        let address = reserved.local_addr().expect("bound");
        let other = bind_first([address], false).map(drop);
        let error = other.expect_err("the port is taken");
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
        open(reserved, "-addr").expect("it is still there");
    }
}
