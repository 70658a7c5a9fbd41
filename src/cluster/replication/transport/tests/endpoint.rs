//! A member's transport, with the test as its driver.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::sync::watch;
use tokio::time::timeout;

use oxetcd_base::cluster::{ClusterId, Member, MemberId};

use crate::consensus::message::{Body, Message};
pub(crate) use crate::transport::loopback::{local, serve};
use crate::transport::{
    Handlers, Inbox, KnownMembers, Listener, Local, OpenSnapshot, PeerPort, Peers, ReceiveSnapshot,
    Received, Report, Stats,
};

/// A timeout that is much longer than any step.
pub(super) const PATIENCE: Duration = Duration::from_secs(20);

/// The members that every listener knows at first.
const KNOWN: std::ops::Range<u64> = 1..9;

/// Returns the member `local` as it is on record.
fn member(local: &Local, peer_url: String) -> Member {
    Member {
        id: local.id,
        key: local.key.public(),
        name: local.name.clone(),
        client_url: "http://127.0.0.1:1".to_owned(),
        peer_url,
    }
}

/// A member.
pub(super) struct Endpoint {
    pub(super) local: Local,
    pub(super) peers: Peers,
    pub(super) stats: Arc<Stats>,
    pub(super) port: u16,
    pub(super) listener: Arc<Listener>,
    known: Arc<KnownMembers>,
    handlers: Handlers,
    peer_port: Arc<PeerPort>,
    reports: UnboundedReceiver<Report>,
    gone: watch::Sender<BTreeSet<MemberId>>,
}

impl Endpoint {
    /// Creates a member without peers and snapshots.
    pub(super) async fn new(cluster: u64, id: u64) -> Self {
        let none: OpenSnapshot = Arc::new(|_| Err(io::Error::other("no snapshot here")));
        let refuse: ReceiveSnapshot = Arc::new(|_, _, _| Err(io::Error::other("no room here")));
        Self::with(cluster, id, none, refuse, 65_537).await
    }

    /// Returns a member that names this peer URL, without peers and snapshots.
    pub(super) async fn at(cluster: u64, id: u64, peer_url: &str) -> Self {
        let mut local = local(cluster, id);
        peer_url.clone_into(&mut local.peer_url);
        let none: OpenSnapshot = Arc::new(|_| Err(io::Error::other("no snapshot here")));
        let refuse: ReceiveSnapshot = Arc::new(|_, _, _| Err(io::Error::other("no room here")));
        Self::of(local, none, refuse, 65_537).await
    }

    pub(super) async fn with(
        cluster: u64,
        id: u64,
        open: OpenSnapshot,
        receive: ReceiveSnapshot,
        unhandled_kib: usize,
    ) -> Self {
        Self::of(local(cluster, id), open, receive, unhandled_kib).await
    }

    async fn of(
        local: Local,
        open: OpenSnapshot,
        receive: ReceiveSnapshot,
        unhandled_kib: usize,
    ) -> Self {
        let cluster = local.cluster.map_or(0, ClusterId::get);
        // Each leads, to its own knowledge.
        let leader = local.id;
        let (sender, reports) = unbounded_channel();
        let inbox: Inbox = Arc::new(move |report| {
            let _ = sender.send(report);
        });
        let stats = Arc::new(Stats::default());
        let gone = watch::Sender::default();
        let known = KnownMembers::new(gone.subscribe());
        let others = KNOWN.map(|id| self::local(cluster, id));
        let others = others.map(|other| member(&other, other.peer_url.clone()));
        known.set(&others.collect::<Vec<_>>());
        let handlers = Handlers {
            inbox: inbox.clone(),
            receive,
            is_leader: Arc::new(|_, term| term == 1),
            leader: Arc::new(move || Some(leader)),
            answer: Arc::new(|request| Box::pin(async move { request.body.to_vec() })),
        };
        let listener = Listener::with_unhandled_max(
            local.clone(),
            known.clone(),
            stats.clone(),
            handlers.clone(),
            unhandled_kib,
        );
        let peer_port = PeerPort::new(local.tls.clone());
        peer_port.serve(listener.clone());
        let port = serve(peer_port.clone()).await;
        let peers = Peers::new(
            local.clone(),
            known.clone(),
            Handle::current(),
            inbox,
            open,
            stats.clone(),
        );
        Self {
            local,
            peers,
            stats,
            port,
            listener,
            known,
            handlers,
            peer_port,
            reports,
            gone,
        }
    }

    pub(super) fn member(&self) -> Member {
        member(&self.local, format!("http://127.0.0.1:{}", self.port))
    }

    /// Sends `body` to `to`.
    pub(super) fn send(&mut self, to: &Endpoint, body: Body) {
        self.peers.send(Message {
            from: self.local.id,
            to: to.local.id,
            body,
        });
    }

    /// Returns the next report.
    pub(super) async fn report(&mut self) -> Report {
        let report = timeout(PATIENCE, self.reports.recv()).await;
        report.expect("a report in time").expect("the inbox lives")
    }

    /// Returns the next report within a moment, other than of an address.
    pub(super) async fn report_soon(&mut self) -> Option<Report> {
        loop {
            let soon = timeout(Duration::from_millis(50), self.reports.recv()).await;
            match soon.ok().flatten() {
                Some(Report::AddressChanged { .. }) => {}
                report => return report,
            }
        }
    }

    /// Returns the next message, with its permit.
    pub(super) async fn received(&mut self) -> Received {
        loop {
            match self.report().await {
                Report::Received(received) => return received,
                Report::Unreachable(_)
                | Report::ConnectionRefused(_)
                | Report::AddressChanged { .. }
                | Report::Removed(_)
                | Report::IsCopy { .. }
                | Report::SnapshotDamaged(_)
                | Report::SnapshotSent { .. } => {}
            }
        }
    }

    /// Marks a member as removed, at this one.
    pub(super) fn forget(&self, member: &Endpoint) {
        self.gone.send_modify(|gone| {
            gone.insert(member.local.id);
        });
    }

    /// Sends `body` to `to` until it is received: repeatedly while there is no link.
    pub(super) async fn send_until_received(&mut self, to: &mut Endpoint, body: Body) -> Message {
        for _ in 0..400 {
            self.send(to, body.clone());
            if let Some(Report::Received(received)) = to.report_soon().await {
                return received.into_parts().0;
            }
        }
        panic!("{:?} did not get there", body);
    }

    /// Restart: close all links, and start a new listener.
    pub(super) fn restart(&mut self) {
        let fresh = Listener::new(
            self.local.clone(),
            self.known.clone(),
            self.stats.clone(),
            self.handlers.clone(),
        );
        self.peer_port.serve(fresh.clone());
        std::mem::replace(&mut self.listener, fresh).close();
    }
}

/// An index, and the received bytes.
pub(super) type Image = (u64, Vec<u8>);

/// Received snapshots, in memory.
#[derive(Clone, Default)]
pub(super) struct Stored(pub(super) Arc<std::sync::Mutex<Vec<Image>>>);

impl Stored {
    pub(super) fn receive(&self) -> ReceiveSnapshot {
        let stored = self.0.clone();
        Arc::new(move |meta, _, bytes| {
            let mut body = Vec::new();
            bytes.read_to_end(&mut body)?;
            stored.lock().expect("no panic").push((meta.index, body));
            Ok(())
        })
    }
}
