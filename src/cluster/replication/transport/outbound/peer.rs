//! The task of one peer: keeps a link to it, and sends the driver's messages.

use std::io::ErrorKind;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

use oxetcd_base::cluster::{Address, MemberId};
use oxetcd_base::metrics::rare;
use oxetcd_base::util::backoff::Backoff;
use oxetcd_system::host::log_limit::RepeatFilter;

use super::queue::Queue;
use crate::consensus::message::Body;
use crate::transport::handshake::dial::{DialError, Target, dial};
use crate::transport::handshake::version::ask_version;
use crate::transport::http::Failure;
use crate::transport::timeouts::scaled;
use crate::transport::wire::cursor::Malformed;
use crate::transport::wire::frame::{self, FrameError, TooLarge};
use crate::transport::wire::kind::Kind;
use crate::transport::wire::stream::{BATCH_BYTES_MAX, Ended, FrameStream};
use crate::transport::{Inbox, Link, Local, Purpose, Report, Stats, stats};

/// The pause after a connection is lost; doubled after each further failure. It is short compared with the
/// heartbeat interval, so that a restarted peer misses few heartbeats.
const PAUSE_MIN: Duration = Duration::from_millis(10);

/// A connection that lasted this long resets the pause.
const STEADY_AFTER: Duration = Duration::from_secs(1);

/// The time that a peer has to accept its first connection before a failure is a warning. Members start at different
/// times, and a new member is added before it accepts links.
const FIRST_CONNECTION_GRACE: Duration = Duration::from_secs(10);

/// The timeout for writing a batch; after it the connection is closed.
const WRITE_MAX: Duration = Duration::from_secs(5);

/// The longest time between two pings.
const PING_EVERY: Duration = Duration::from_secs(1);

/// Time by which a ping is advanced if it can go with a message, such as a heartbeat: then it wakes neither member.
const PING_EARLY: Duration = Duration::from_millis(200);

/// The timeout for the response to a ping. A host that lost power does not close its connections.
const PONG_WAIT: Duration = Duration::from_secs(3);

/// Returns the longest pause between two attempts to reach a peer. A host listens for longer before it founds a cluster.
pub fn redial_interval(address: &Address) -> Duration {
    Duration::from_millis(if address.is_loopback() { 100 } else { 500 })
}

/// The task's state.
pub(in crate::transport) struct Peer {
    local: Arc<Local>,
    id: MemberId,
    target: watch::Receiver<Target>,
    queue: Queue,
    inbox: Inbox,
    stats: Arc<Stats>,
    last_warning: RepeatFilter,
    /// The end of [`FIRST_CONNECTION_GRACE`]; none once it has passed, or the peer has accepted a connection.
    grace_until: Option<Instant>,
    /// Whether the peer has shown that its release is not too old.
    is_supported: bool,
}

/// The reason why a connection, or an attempt to open one, ended.
enum End {
    /// The attempt failed, or the connection was lost, for this reason.
    Lost(String),
    /// The peer reports that this member was removed from the cluster.
    Removed,
    /// The peer reports that another process with this member's key runs.
    IsCopy(String),
    /// The peer's address changed.
    Moved,
    /// The peer was removed.
    Over,
}

impl From<Ended> for End {
    fn from(ended: Ended) -> Self {
        Self::Lost(ended.to_string())
    }
}

impl Peer {
    /// Creates the task of a new peer.
    pub(in crate::transport) fn new(
        local: Arc<Local>,
        id: MemberId,
        target: watch::Receiver<Target>,
        queue: Queue,
        inbox: Inbox,
        stats: Arc<Stats>,
    ) -> Self {
        Self {
            local,
            id,
            target,
            queue,
            inbox,
            stats,
            last_warning: RepeatFilter::default(),
            grace_until: Some(Instant::now() + FIRST_CONNECTION_GRACE),
            is_supported: false,
        }
    }

    /// Connects, sends and reconnects, until the peer is removed.
    pub(in crate::transport) async fn run(mut self) {
        // The limit depends on the address, which may change.
        let mut backoff = Backoff::new(PAUSE_MIN, Duration::MAX);
        loop {
            let started = Instant::now();
            match self.attempt().await {
                End::Over => return,
                End::Moved => {
                    backoff.reset();
                    continue;
                }
                End::Lost(reason) => self.report_lost(&reason),
                End::Removed => (self.inbox)(Report::Removed(self.id)),
                End::IsCopy(reason) => {
                    self.report_lost(&reason);
                    let sentence = format!("refused by {}: {reason}", self.target.borrow().name);
                    (self.inbox)(Report::IsCopy {
                        by: self.id,
                        sentence,
                    });
                }
            }
            if started.elapsed() >= STEADY_AFTER {
                backoff.reset();
            }
            let pause = backoff
                .next_delay()
                .min(redial_interval(&self.target.borrow().address));
            tokio::select! {
                () = sleep(pause) => {}
                moved = self.target.changed() => match moved {
                    Ok(()) => backoff.reset(),
                    Err(_) => return,
                },
            }
        }
    }

    async fn attempt(&mut self) -> End {
        let target = self.target.borrow_and_update().clone();
        match self.open_link(&target).await {
            Ok(link) => {
                self.end_grace();
                let mut stream = link.stream;
                stream.set_write_max(scaled(WRITE_MAX));
                let ids = [self.local.id, self.id].map(|id| format!("{:x}", id.get()));
                let labels = ids.each_ref().map(String::as_str);
                let _active = rare::raise("etcd_network_active_peers", &labels);
                let end = self.talk(stream, &target).await;
                rare::count("etcd_network_disconnected_peers_total", &labels);
                end
            }
            Err(DialError::Removed) => End::Removed,
            Err(DialError::IsCopy(sentence)) => End::IsCopy(sentence),
            Err(error) => {
                self.report_if_refused(&error);
                End::Lost(error.to_string())
            }
        }
    }

    /// Opens the link for messages. A peer that is too old gets none, so this member neither votes for it, nor
    /// acknowledges its entries, nor leads it.
    async fn open_link(&mut self, target: &Target) -> Result<Link, DialError> {
        let expected = (self.id, target.key);
        let address = &target.address;
        let link = dial(&self.local, Some(expected), address, Purpose::Messages).await?;

        // Ask only once, because an older release cannot return to data that has been raised.
        if !self.is_supported {
            ask_version(&self.local, expected, address).await?;
            self.is_supported = true;
        }
        Ok(link)
    }

    fn report_if_refused(&self, error: &DialError) {
        if let DialError::Failed(Failure::Unreachable(cause)) = error
            && cause.kind() == ErrorKind::ConnectionRefused
        {
            (self.inbox)(Report::ConnectionRefused(self.id));
        }
    }

    /// Drops the queued messages, reports to the driver, and logs a reason that is new.
    fn report_lost(&mut self, reason: &str) {
        let dropped = std::iter::from_fn(|| self.queue.try_next());
        let counted = dropped.filter(stats::is_counted).count();
        self.stats.failed(self.id, counted as u64);
        (self.inbox)(Report::Unreachable(self.id));

        if self.grace_until.is_some_and(|end| Instant::now() >= end) {
            self.end_grace();
        }

        let target = self.target.borrow();
        let line = format!("{} {} {reason}", target.name, target.address);
        if !self.last_warning.is_new(&line) {
            return;
        }

        if self.grace_until.is_some() {
            info!(peer = %target.name, address = %target.address, %reason, "waiting for a peer");
        } else {
            warn!(
                peer = %target.name,
                address = %target.address,
                error = %reason,
                "peer connection lost"
            );
        }
    }

    /// Makes the next failure a warning, even if its reason has been logged during the grace period.
    fn end_grace(&mut self) {
        if self.grace_until.take().is_some() {
            self.last_warning.clear();
        }
    }

    async fn talk<Io>(&mut self, mut stream: FrameStream<Io>, target: &Target) -> End
    where
        Io: AsyncRead + AsyncWrite + Unpin,
    {
        let started = Instant::now();
        let mut announced = false;
        let mut unanswered: Option<Instant> = None;
        let mut ping = pin!(sleep(Duration::ZERO));
        loop {
            let first = tokio::select! {
                biased;
                () = &mut ping => None,
                frame = stream.next(scaled(PONG_WAIT) * 2) => {
                    unanswered = None;
                    // A peer that accepts connections and closes them at once is not logged each time.
                    if !announced && started.elapsed() >= STEADY_AFTER {
                        announced = true;
                        self.last_warning.clear();
                        info!(peer = %target.name, address = %target.address, "peer connected");
                    }
                    match frame.and_then(only_pong) {
                        Ok(()) => continue,
                        Err(ended) => return ended.into(),
                    }
                }
                moved = self.target.changed() => match moved {
                    Ok(()) => return End::Moved,
                    Err(_) => return self.send_rest(stream).await,
                },
                Some(first) = self.queue.next() => Some(first),
                else => return self.send_rest(stream).await,
            };
            let now = Instant::now();
            if now + PING_EARLY >= ping.deadline() {
                if now >= *unanswered.get_or_insert(now) + scaled(PONG_WAIT) {
                    return End::Lost("ping timed out".to_owned());
                }
                // A frame without a body is never too large.
                let _ = frame::put(Kind::Ping, stream.batch(), |_| {});
                // A timer that is only reset still wakes the thread at its old time.
                ping.set(sleep(PING_EVERY));
            }
            if let Err(ended) = self.send(first, &mut stream).await {
                return ended.into();
            }
        }
    }

    /// Sends the batch of `stream`, with `first` and the messages that are queued behind it, up to [`BATCH_BYTES_MAX`].
    async fn send<Io>(
        &mut self,
        first: Option<Body>,
        stream: &mut FrameStream<Io>,
    ) -> Result<(), Ended>
    where
        Io: AsyncRead + AsyncWrite + Unpin,
    {
        let out = stream.batch();
        let mut counted = 0;
        let mut next = first;
        while let Some(body) = next {
            let before = out.len();
            match frame::put_message(&body, out) {
                Ok(()) => {
                    let bytes = out.len() - before;
                    self.stats
                        .sent(self.id, &body, bytes, std::time::Instant::now());
                    counted += u64::from(stats::is_counted(&body));
                }
                Err(TooLarge(bytes)) => {
                    error!(peer = %self.id, bytes, "message not sent, it is too large");
                    self.stats.failed(self.id, 1);
                }
            }
            next = (out.len() < BATCH_BYTES_MAX)
                .then(|| self.queue.try_next())
                .flatten();
        }
        let sent = stream.flush().await;
        if sent.is_err() {
            self.stats.failed(self.id, counted);
        }
        sent
    }

    /// Sends the queued messages to a peer that was removed: they may contain the entry that removes it.
    async fn send_rest<Io>(&mut self, mut stream: FrameStream<Io>) -> End
    where
        Io: AsyncRead + AsyncWrite + Unpin,
    {
        while let Some(body) = self.queue.try_next() {
            if self.send(Some(body), &mut stream).await.is_err() {
                return End::Over;
            }
        }
        // The peer may have closed the connection.
        let _ = stream.shut_down().await;
        End::Over
    }
}

fn only_pong(frame: crate::transport::wire::frame::Frame) -> Result<(), Ended> {
    if frame.kind == Kind::Pong {
        return Ok(());
    }
    let malformed = Malformed::Impossible("a frame that does not answer a ping");
    Err(FrameError::from(malformed).into())
}
