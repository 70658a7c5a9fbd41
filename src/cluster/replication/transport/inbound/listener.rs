//! The receiving side of a member: the links that its peers open, and what they send.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::timeout;
use tracing::{debug, warn};

use oxetcd_base::cluster::MemberId;
use oxetcd_base::metrics::rare;
use oxetcd_system::host::log_limit::{LogLimit, network};

use super::active_link::{self, ActiveLink};
use super::unauthenticated::Ticket;
use crate::consensus::message::{Body, Message, RaftKind};
use crate::transport::handshake::caller::{Caller, HELLO_TIMEOUT};
use crate::transport::handshake::hello::Hello;
use crate::transport::handshake::known_members::KnownMembers;
use crate::transport::handshake::refusal::{Place, Refusal, TwoProcesses};
use crate::transport::snapshot::transfer;
use crate::transport::timeouts::scaled;
use crate::transport::wire::cursor::Malformed;
use crate::transport::wire::frame::{FRAME_BYTES_MAX, Frame, FrameError};
use crate::transport::wire::kind::Kind;
use crate::transport::wire::message;
use crate::transport::wire::stream::Ended;
use crate::transport::{Handlers, Identity, Local, Purpose, Received, Report, Request, Stats};

/// Time for which a link for messages may be silent before it is closed; peers send a ping every second.
const IDLE_MAX: Duration = Duration::from_secs(4);

/// Number of KiB of messages of one peer that may be unhandled by the driver; the largest frame fits. Beyond that
/// the connection is not read, so the peer cannot send more.
const UNHANDLED_KIB_MAX: usize = FRAME_BYTES_MAX / 1024 + 1;

/// The longest body of a request, in bytes.
const REQUEST_BYTES_MAX: usize = 64 << 10;

/// The time for which a member's link stays open for a further administrative request.
pub const REQUEST_LINK_IDLE_MAX: Duration = Duration::from_secs(15);

/// Accepts the links of one member's peers.
pub struct Listener {
    local: Local,
    known: Arc<KnownMembers>,
    handlers: Handlers,
    stats: Arc<Stats>,
    unhandled_kib_max: usize,
    peers: Mutex<HashMap<MemberId, PeerState>>,
    /// Held while a snapshot is received: one at a time.
    snapshot_slot: Arc<Semaphore>,
    accepted: AtomicU64,
    /// By the address of the caller, and by its id if it proved to be a member.
    log_limit: LogLimit<(IpAddr, Option<MemberId>)>,
    closed: watch::Sender<bool>,
}

/// The state of one peer, across its links.
struct PeerState {
    /// Its current link for messages.
    link: Option<ActiveLink>,
    /// A permit per KiB of unhandled messages.
    unhandled: Arc<Semaphore>,
}

/// One accepted link for messages.
struct Accepted {
    link: u64,
    replaced: Arc<Notify>,
    unhandled: Arc<Semaphore>,
}

impl Listener {
    /// Creates a listener for the member `local`, whose peers are `known`. What they send goes to the `handlers`; `stats` counts
    /// it.
    pub fn new(
        local: Local,
        known: Arc<KnownMembers>,
        stats: Arc<Stats>,
        handlers: Handlers,
    ) -> Arc<Self> {
        Self::with_unhandled_max(local, known, stats, handlers, UNHANDLED_KIB_MAX)
    }

    /// Creates a listener as [`Listener::new`] does, with another limit on the unhandled messages of each peer.
    pub(in crate::transport) fn with_unhandled_max(
        local: Local,
        known: Arc<KnownMembers>,
        stats: Arc<Stats>,
        handlers: Handlers,
        unhandled_kib_max: usize,
    ) -> Arc<Self> {
        Arc::new(Self {
            local,
            known,
            handlers,
            stats,
            unhandled_kib_max,
            peers: Mutex::default(),
            snapshot_slot: Arc::new(Semaphore::new(1)),
            accepted: AtomicU64::new(0),
            log_limit: LogLimit::new(),
            closed: watch::Sender::new(false),
        })
    }

    /// Closes all links, and accepts no more.
    pub fn close(&self) {
        self.closed.send_replace(true);
    }

    /// Returns whether a member has a link for messages to this one now.
    pub fn is_linked(&self, id: MemberId) -> bool {
        self.peers()
            .get(&id)
            .is_some_and(|peer| peer.link.is_some())
    }

    /// Serves a link to its end. Before the caller is known to be a member nothing else has an effect, and the link keeps
    /// its `ticket`.
    ///
    /// # Errors
    ///
    /// The refusal, which was sent.
    pub(in crate::transport) async fn serve(
        self: Arc<Self>,
        mut caller: Caller,
        ticket: Ticket,
    ) -> Result<(), Refusal> {
        let slot = match self.check(&caller) {
            Ok(slot) => slot,
            Err(refusal) => {
                // The caller may be gone.
                let _ = caller.refuse(&self.local, &refusal).await;
                return Err(refusal);
            }
        };
        let mut closed = self.closed.subscribe();
        if caller.accept(&self.local).await.is_err() {
            return Ok(());
        }
        let (hello, source) = (caller.hello.clone(), caller.source);
        // A member may ask for its own removal, and waits for the response.
        let lasts = matches!(caller.hello.purpose, Purpose::Messages | Purpose::Snapshot);
        let serving = async {
            match (caller.hello.purpose, slot) {
                (Purpose::Messages, _) => {
                    drop(ticket);
                    self.serve_messages(caller).await
                }
                (Purpose::Snapshot, Some(slot)) => {
                    drop(ticket);
                    self.serve_snapshot(caller, slot).await
                }
                (Purpose::Join | Purpose::Administration, _) => {
                    self.serve_request(caller, ticket).await
                }
                (Purpose::AddressCheck | Purpose::Snapshot, _) => Ok(()),
            }
        };
        let ended = tokio::select! {
            ended = serving => ended,
            // The peer learns of its removal when it connects again.
            () = self.wait_for_removal(&hello), if lasts => Ok(()),
            _ = closed.wait_for(|closed| *closed) => Ok(()),
        };
        if let Err(ended) = ended {
            self.log_end(&hello, source, &ended);
        }
        Ok(())
    }

    /// Waits until the sender of `hello` is not a member any more: it was removed, or the member that admitted it was before its
    /// admission was applied.
    async fn wait_for_removal(&self, hello: &Hello) {
        let mut removed_ids = self.known.removed_ids();
        while removed_ids.changed().await.is_ok() {
            let cluster = self.local.cluster;
            if cluster.is_none_or(|cluster| self.known.check(cluster, hello).is_err()) {
                return;
            }
        }
        std::future::pending().await
    }

    /// Authorizes the purpose of the caller's link. Returns the slot for a snapshot.
    fn check(&self, caller: &Caller) -> Result<Option<OwnedSemaphorePermit>, Refusal> {
        let hello = &caller.hello;
        if let (Some(own), Some(theirs)) = (self.local.cluster, hello.identity.cluster)
            && own != theirs
        {
            return Err(Refusal::Cluster { own, theirs });
        }
        if let Some(expected) = hello.to.filter(|to| *to != self.local.id) {
            return Err(Refusal::Receiver {
                own: self.local.id,
                name: self.local.name.clone(),
                expected,
            });
        }
        if hello.identity.id == self.local.id {
            return Err(Refusal::OwnId(self.local.id));
        }
        if !hello.purpose.is_for_members() {
            return Ok(None);
        }
        let cluster = self
            .local
            .cluster
            .filter(|own| hello.identity.cluster == Some(*own));
        let cluster = cluster.ok_or(Refusal::NotAMember(hello.identity.id))?;
        self.known.check(cluster, hello)?;
        self.check_for_copy(caller)?;
        if hello.purpose != Purpose::Snapshot {
            return Ok(None);
        }
        let slot = self.snapshot_slot.clone().try_acquire_owned();
        slot.map(Some).map_err(|_| Refusal::SnapshotBusy)
    }

    /// Checks that no other process with the caller's key has a link. Of two processes, the leader continues, or the one
    /// that is linked to it.
    fn check_for_copy(&self, caller: &Caller) -> Result<(), Refusal> {
        let Identity { id, name, .. } = &caller.hello.identity;
        let place = place_of(caller);
        let mut peers = self.peers();
        let Some(link) = peers.get_mut(id).and_then(|peer| peer.link.as_mut()) else {
            return Ok(());
        };
        let is_certain = match link.identify(&place, Instant::now()) {
            active_link::Caller::Successor => return Ok(()),
            active_link::Caller::Unclear => false,
            active_link::Caller::Copy => {
                let leader = (self.handlers.leader)();
                leader == Some(self.local.id) || leader == Some(*id)
            }
        };
        Err(Refusal::Copy(Box::new(TwoProcesses {
            name: name.clone(),
            id: *id,
            first: link.place.clone(),
            caller: place,
            is_certain,
        })))
    }

    /// Registers a link for messages, which replaces the previous one of the same member.
    fn register(&self, id: MemberId, place: Place) -> Accepted {
        let number = self.accepted.fetch_add(1, Ordering::Relaxed);
        let mut peers = self.peers();
        let state = peers.entry(id).or_insert_with(|| PeerState {
            link: None,
            unhandled: Arc::new(Semaphore::new(self.unhandled_kib_max)),
        });
        let link = ActiveLink::new(number, place, Instant::now());
        let replaced = link.replaced.clone();
        if let Some(old) = state.link.replace(link) {
            old.replaced.notify_one();
        }
        Accepted {
            link: number,
            replaced,
            // The limit is that of the peer, not of the link.
            unhandled: state.unhandled.clone(),
        }
    }

    async fn serve_messages(&self, caller: Caller) -> Result<(), Ended> {
        let Identity { id, peer_url, .. } = &caller.hello.identity;
        let (id, peer_url) = (*id, peer_url.clone());
        let accepted = self.register(id, place_of(&caller));
        // Dropped with the future, when the link ends for whatever reason.
        let _registered = Registered {
            listener: self,
            id,
            link: accepted.link,
        };
        (self.handlers.inbox)(Report::AddressChanged { from: id, peer_url });
        tokio::select! {
            ended = self.receive_messages(caller, &accepted) => ended,
            () = accepted.replaced.notified() => Ok(()),
        }
    }

    /// Receives messages until the link ends.
    async fn receive_messages(&self, caller: Caller, accepted: &Accepted) -> Result<(), Ended> {
        let from = caller.hello.identity.id;
        let mut stream = caller.stream;
        stream.set_frame_bytes_max(FRAME_BYTES_MAX);
        stream.set_write_max(scaled(IDLE_MAX));
        loop {
            let frame = stream.next(scaled(IDLE_MAX)).await?;
            if let Some(link) = self
                .peers()
                .get_mut(&from)
                .and_then(|peer| peer.link.as_mut())
                .filter(|link| link.number == accepted.link)
            {
                link.record_frame(Instant::now());
            }
            if frame.kind == Kind::Ping {
                stream.send(Kind::Pong, &[]).await?;
            } else {
                self.handle_frame(frame, from, accepted).await?;
            }
        }
    }

    async fn handle_frame(
        &self,
        frame: Frame,
        from: MemberId,
        accepted: &Accepted,
    ) -> Result<(), Ended> {
        let bytes = frame.bytes();
        let body = message::read(frame.kind, frame.body).map_err(FrameError::from)?;
        let unexpected = |what| Err(FrameError::from(Malformed::Impossible(what)).into());
        let Some(body) = body else {
            return unexpected("a frame without a message");
        };
        if let Body::Raft(raft) = &body
            && raft.kind == RaftKind::Snapshot
        {
            return unexpected("a snapshot on a link for messages");
        }
        self.stats.received(from, &body, bytes, Instant::now());
        let kib = u32::try_from((bytes / 1024 + 1).min(self.unhandled_kib_max)).unwrap_or(1);
        let permit = accepted.unhandled.clone().acquire_many_owned(kib).await;
        // The semaphore is never closed.
        let permit = permit.map_err(|_| Ended::Closed)?;
        let message = Message {
            from,
            to: self.local.id,
            body,
        };
        (self.handlers.inbox)(Report::Received(Received { message, permit }));
        Ok(())
    }

    async fn serve_snapshot(
        &self,
        caller: Caller,
        slot: OwnedSemaphorePermit,
    ) -> Result<(), Ended> {
        let mut stream = caller.stream;
        stream.set_frame_bytes_max(FRAME_BYTES_MAX);
        let peer = &caller.hello.identity;
        let started = Instant::now();
        let _receiving = rare::raise(
            "etcd_network_snapshot_receive_inflights_total",
            &[&peer.name],
        );
        let received = transfer::receive(&mut stream, (peer, self.local.id), &self.handlers).await;
        let message = received.inspect_err(|ended| {
            warn!(peer = %peer.name, error = %ended, "snapshot not received");
            rare::count("etcd_network_snapshot_receive_failures", &[&peer.name]);
        })?;
        rare::count("etcd_network_snapshot_receive_success", &[&peer.name]);
        rare::observe(
            "etcd_network_snapshot_receive_total_duration_seconds",
            &[&peer.name],
            started,
        );

        let permit = slot;
        (self.handlers.inbox)(Report::Received(Received { message, permit }));
        // Respond only when the slot is free again, which shows that the driver has the snapshot. The sender then
        // continues with the entries after it. If those came first, their rejection would cause a second transfer.
        drop(self.snapshot_slot.acquire().await);
        stream.send(Kind::Stored, &[]).await
    }

    async fn serve_request(&self, mut caller: Caller, ticket: Ticket) -> Result<(), Ended> {
        let stream = &mut caller.stream;
        stream.set_frame_bytes_max(REQUEST_BYTES_MAX);
        // A request that arrives byte by byte has no more time than another one.
        let receiving = timeout(scaled(HELLO_TIMEOUT), stream.next(scaled(HELLO_TIMEOUT)));
        let frame = tokio::select! {
            frame = receiving => {
                frame.map_err(|_| crate::transport::timed_out("receiving the request"))??
            }
            () = ticket.closed() => return Ok(()),
        };
        // The request has its proof in it, which is checked before anything else.
        drop(ticket);
        self.respond(&mut caller, frame).await?;

        while caller.hello.purpose == Purpose::Administration {
            let frame = caller.stream.next(REQUEST_LINK_IDLE_MAX).await?;
            // Check the caller again, because it may have been removed since its last request.
            if self.check(&caller).is_err() {
                break;
            }
            self.respond(&mut caller, frame).await?;
        }

        let _ = caller.stream.shut_down().await;
        Ok(())
    }

    async fn respond(&self, caller: &mut Caller, frame: Frame) -> Result<(), Ended> {
        if frame.kind != Kind::Request {
            let what = "a frame that is not a request";
            return Err(FrameError::from(Malformed::Impossible(what)).into());
        }
        let response = (self.handlers.answer)(Request {
            purpose: caller.hello.purpose,
            caller: caller.hello.identity.clone(),
            binding: caller.binding,
            source: caller.source,
            is_loopback: caller.is_loopback,
            certificate: caller.stream.certificate(),
            body: frame.body,
        });
        caller.stream.send(Kind::Answer, &response.await).await
    }

    /// Logs the end of a link: a warning if the peer broke the protocol. A peer that merely disconnects
    /// is reported by this member's own link to it.
    fn log_end(&self, hello: &Hello, source: IpAddr, ended: &Ended) {
        let Identity { name, id, .. } = &hello.identity;
        match ended {
            Ended::ProtocolError(_) => {
                // Without proof of membership, the caller can choose any id.
                let member = hello.purpose.is_for_members().then_some(*id);
                if member.is_some() {
                    rare::count("etcd_network_peer_received_failures_total", &[name]);
                }
                let key = (network(source), member);
                if let Some(suppressed) = self.log_limit.allow(key, Instant::now()) {
                    warn!(peer = %name, %id, %source, error = %ended, suppressed, "link closed");
                }
            }
            Ended::Closed | Ended::Broken(_) => {
                debug!(peer = %name, reason = %ended, "link ended");
            }
        }
    }

    fn peers(&self) -> MutexGuard<'_, HashMap<MemberId, PeerState>> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn place_of(caller: &Caller) -> Place {
    Place {
        peer_url: caller.hello.identity.peer_url.clone(),
        source: caller.source,
    }
}

/// The registration of a link for messages; dropping it unregisters the link.
struct Registered<'a> {
    listener: &'a Listener,
    id: MemberId,
    link: u64,
}

impl Drop for Registered<'_> {
    fn drop(&mut self) {
        if let Some(state) = self.listener.peers().get_mut(&self.id)
            && state
                .link
                .as_ref()
                .is_some_and(|link| link.number == self.link)
        {
            state.link = None;
        }
    }
}
