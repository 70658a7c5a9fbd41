//! The dispatch of links at the peer port. Their handler changes when a host joins a cluster, becomes a standby, or leaves.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Instant;

use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use tracing::{debug, warn};

use oxetcd_base::cluster::{Address, ClusterId, Member, peer_address};
use oxetcd_system::host::log_limit::{LogLimit, network};
use oxetcd_system::net::links::{Incoming, LinkTls};

use super::listener::Listener;
use super::unauthenticated::Ticket;
use crate::transport::handshake::caller::{Caller, HELLO_TIMEOUT, NoCaller};
use crate::transport::handshake::hello::Hello;
use crate::transport::handshake::refusal::Refusal;
use crate::transport::timeouts::scaled;
use crate::transport::wire::kind::Kind;
use crate::transport::{Local, Purpose};

/// A caller that claims to be a member of a cluster to which this host does not belong. The claim is not verified.
#[derive(Clone, Debug)]
pub struct ForeignMember {
    pub cluster: ClusterId,
    pub address: Address,
}

impl ForeignMember {
    fn from_caller(caller: &Caller) -> Option<Self> {
        let Hello {
            identity, purpose, ..
        } = &caller.hello;
        let address = peer_address(&identity.peer_url).ok()?;
        // A remote host must not direct this one to its own loopback, where fewer proofs are needed.
        let is_plausible =
            *purpose != Purpose::Join && (caller.is_loopback || !address.is_loopback());
        let cluster = identity.cluster.filter(|_| is_plausible)?;
        Some(Self { cluster, address })
    }
}

impl fmt::Display for ForeignMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cluster {} at {}", self.cluster, self.address)
    }
}

/// The option `-tls` of a host.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TlsMode {
    Off,
    Managed,
}

/// The peer port of this host, for links.
pub struct PeerPort {
    tls: LinkTls,
    /// None without `-tls`. A cluster with managed TLS admits no such host.
    pub tls_mode: Option<TlsMode>,
    dispatch: RwLock<Dispatch>,
    /// Notified when the host begins to join a cluster: then its port must be open.
    joining: Notify,
    foreign: watch::Sender<Option<ForeignMember>>,
    log_limit: LogLimit<IpAddr>,
}

/// The current owner of the port.
#[derive(Clone)]
struct Dispatch {
    role: Role,
    /// The identity with which the host asks to join a cluster: the leader checks that it responds at its address.
    joining: Option<Arc<Local>>,
    /// The digest of the addresses with which the host is ready to found a cluster.
    view: Option<u64>,
}

#[derive(Clone)]
enum Role {
    /// Not a member yet.
    Starting,
    /// A standby, which knows the leader or none.
    Standby(watch::Receiver<Option<Member>>),
    /// A member.
    Member(Arc<Listener>),
}

impl PeerPort {
    /// Creates the port of a host that is neither a member nor a standby yet.
    pub fn new(tls: LinkTls) -> Arc<Self> {
        Self::with_tls_mode(tls, None)
    }

    /// Creates the port as [`PeerPort::new`] does, for a host that may have `-tls`.
    pub fn with_tls_mode(tls: LinkTls, tls_mode: Option<TlsMode>) -> Arc<Self> {
        Arc::new(Self {
            tls,
            tls_mode,
            dispatch: RwLock::new(Dispatch {
                role: Role::Starting,
                joining: None,
                view: None,
            }),
            joining: Notify::new(),
            foreign: watch::Sender::new(None),
            log_limit: LogLimit::new(),
        })
    }

    /// Returns the TLS of links.
    pub fn tls(&self) -> &LinkTls {
        &self.tls
    }

    /// Presents the identity `local` to later address checks.
    pub fn join_as(&self, local: Local) {
        self.change(|dispatch| dispatch.joining = Some(Arc::new(local)));
        self.open();
    }

    /// Tells later address checks the digest of the addresses with which this host is ready to found a cluster.
    pub fn show_view(&self, view: Option<u64>) {
        self.change(|dispatch| dispatch.view = view);
    }

    /// Asks the server to open the port before this host is a member.
    pub fn open(&self) {
        self.joining.notify_one();
    }

    /// Subscribes to the latest caller from another cluster.
    pub fn foreign_members(&self) -> watch::Receiver<Option<ForeignMember>> {
        self.foreign.subscribe()
    }

    /// Waits until the host begins to join a cluster.
    pub async fn joining(&self) {
        self.joining.notified().await;
    }

    /// Redirects later callers to the leader.
    pub fn stand_by(&self, leader: watch::Receiver<Option<Member>>) {
        self.change(|dispatch| {
            *dispatch = Dispatch {
                role: Role::Standby(leader),
                joining: None,
                view: None,
            };
        });
    }

    /// Passes later links to the listener of a member.
    pub fn serve(&self, listener: Arc<Listener>) {
        self.change(|dispatch| {
            *dispatch = Dispatch {
                role: Role::Member(listener),
                joining: None,
                view: None,
            };
        });
    }

    fn change(&self, change: impl FnOnce(&mut Dispatch)) {
        change(
            &mut self
                .dispatch
                .write()
                .unwrap_or_else(PoisonError::into_inner),
        );
    }

    /// Takes over a connection between these addresses (the caller's first) that begins as a link. It keeps its `ticket`
    /// until a member has proved that it opened it. Must be called on a tokio runtime.
    pub fn take(self: &Arc<Self>, incoming: Incoming, ends: [SocketAddr; 2], ticket: Ticket) {
        let port = self.clone();
        tokio::spawn(async move {
            let [source, _] = ends;
            let read = timeout(
                scaled(HELLO_TIMEOUT),
                Caller::read(&port.tls, incoming, ends),
            );
            let caller = tokio::select! {
                caller = read => caller,
                () = ticket.closed() => return,
            };
            let caller = match caller {
                Ok(Ok(caller)) => caller,
                Ok(Err(error)) => return port.log_no_caller(source, &error),
                Err(_) => return debug!(%source, "link closed: no hello in time"),
            };
            let (name, id) = (caller.hello.identity.name.clone(), caller.hello.identity.id);
            let dispatch = port.dispatch.read();
            let dispatch = dispatch.unwrap_or_else(PoisonError::into_inner).clone();
            let foreign = ForeignMember::from_caller(&caller);
            let is_starting = matches!(dispatch.role, Role::Starting);
            let responded = match dispatch {
                Dispatch {
                    joining: Some(joining),
                    view,
                    ..
                } if caller.hello.purpose == Purpose::AddressCheck => {
                    handle_address_check(caller, &joining, view).await
                }
                Dispatch {
                    role: Role::Member(listener),
                    ..
                } => listener.serve(caller, ticket).await,
                Dispatch {
                    role: Role::Standby(leader),
                    ..
                } => {
                    let leader = leader
                        .borrow()
                        .as_ref()
                        .map(|leader| leader.peer_url.clone());
                    refuse(caller, Refusal::Standby(leader)).await
                }
                Dispatch {
                    role: Role::Starting,
                    ..
                } => refuse(caller, Refusal::Starting).await,
            };
            if foreign.is_some()
                && (is_starting || matches!(responded, Err(Refusal::Cluster { .. })))
            {
                port.foreign.send_replace(foreign);
            }
            if let Err(reason) = responded
                && let Some(suppressed) = port.log_limit.allow(network(source.ip()), Instant::now())
            {
                warn!(%source, peer = name, %id, %reason, suppressed, "link refused");
            }
        });
    }

    /// Logs a failed handshake, with a rate limit: any host can connect.
    fn log_no_caller(&self, source: SocketAddr, error: &NoCaller) {
        if let NoCaller::Ended(_) = error {
            debug!(%source, %error, "link closed before the hello");
        } else if let Some(suppressed) = self.log_limit.allow(network(source.ip()), Instant::now())
        {
            warn!(%source, %error, suppressed, "link refused");
        }
    }
}

/// Tells the port's later callers that this host is starting.
pub fn reset_port(port: &PeerPort) {
    port.change(|dispatch| {
        *dispatch = Dispatch {
            role: Role::Starting,
            joining: None,
            view: None,
        };
    });
}

/// Responds to an address check with the identity `local`, and with its `view` if it has one.
async fn handle_address_check(
    mut caller: Caller,
    local: &Local,
    view: Option<u64>,
) -> Result<(), Refusal> {
    // The caller may have disconnected.
    let _ = caller.accept(local).await;
    if let Some(view) = view {
        let _ = caller.stream.send(Kind::Answer, &view.to_le_bytes()).await;
    }
    let _ = caller.stream.shut_down().await;
    Ok(())
}

async fn refuse(mut caller: Caller, refusal: Refusal) -> Result<(), Refusal> {
    let _ = caller.refuse_without_hello(&refusal).await;
    // Both are a normal part of joining.
    if matches!(refusal, Refusal::Standby(_) | Refusal::Starting) {
        Ok(())
    } else {
        Err(refusal)
    }
}
