//! Serving the connections to a port within their limits, and closing them.

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use futures_util::future::{BoxFuture, OptionFuture};
use futures_util::{FutureExt, Stream, StreamExt};
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tracing::{debug, warn};

use oxetcd_replication::transport::{Ticket, UnauthenticatedConnections};
use oxetcd_system::host::log_limit::{LogLimit, network};
use oxetcd_system::limits::{Budget, Client, Resource};
use oxetcd_system::net::tls::Alpn;

use super::accept::accept_all;
use super::activity::{Activity, IdleEvent};
use super::connection::Connection;
use super::http2_requests::Requests;
use super::interrupts::{GRACE, Interrupt, interrupts};
use super::protocols::{HttpStream, Opened, Protocols};
use super::{balance, burst, http2};
use crate::http::auth::{gate, public};
use crate::http::http1::body;
use crate::http::http1::events::Events;
use crate::http::http1::head::{HEADER_BYTES_MAX, LongQuery};
use crate::http::http1::socket::Socket;
use crate::http::http1::stop_notice::STOP_NOTICE;
use crate::http::reply::Reply;
use crate::http::{Endpoint, ListenerOptions, Source};

/// Time without traffic before TCP keepalive probes a client, and between its three probes. Watchers on hosts
/// that disappeared must not accumulate.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// Serves the current value of `endpoints` at all `listeners`, each with its options; a connection keeps the one it was accepted with. When the
/// sender is dropped, no connection is accepted any more, and the function returns when the last request has ended: at most
/// [`GRACE`] after the stop signal of the last endpoint. No more connections are served at once than `budget` allows;
/// further ones wait, or are closed if too many are from one address. `protocols` says what is spoken at the port. At the
/// peer port, connections that are not of members never keep members out: an old one is closed for a new one.
pub(crate) async fn serve(
    listeners: Vec<(TcpListener, ListenerOptions)>,
    endpoints: watch::Receiver<Endpoint>,
    protocols: Protocols,
    budget: Arc<Budget>,
) {
    let connections_max = budget.limit(Resource::Connections).total;
    let connections_max = u32::try_from(connections_max).unwrap_or(u32::MAX);
    let unproved = protocols
        .links
        .is_some()
        .then(|| UnauthenticatedConnections::new(budget.clone()));
    let accepted = AtomicUsize::new(0);
    let accept = async move || {
        // Each has its turn to be the first.
        let first = accepted.fetch_add(1, Ordering::Relaxed) % listeners.len().max(1);
        let (before, after) = listeners.split_at(first);
        poll_fn(|context| {
            let polled = after.iter().chain(before);
            let mut polled = polled.map(|(listener, options)| {
                listener
                    .poll_accept(context)
                    .map_ok(|accepted| (accepted, options.clone()))
            });
            polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
        .await
    };
    accept_all(
        connections_max,
        endpoints,
        accept,
        |accepted, endpoint, permit| {
            let ((stream, address), options) = accepted;
            let client = Client::new(budget.clone(), address.ip());
            // A connection that is refused is closed; the budget logs it.
            let Ok(share) = client.take(Resource::Connections, 1) else {
                return;
            };
            let ticket = unproved
                .as_ref()
                .map(|unproved| unproved.enter(client.address()));
            let mut spoken = protocols.clone();
            spoken.tls.take_if(|_| options.is_plain);
            let serve = move |stream| async move {
                let opening = open_stream(stream, endpoint, &spoken, client, ticket, options);
                if let Some(serving) = Box::pin(opening).await {
                    serving.await;
                }
                drop((share, permit));
            };
            match &protocols.lanes {
                Some(threads) => threads.spawn(stream, serve),
                None => drop(tokio::spawn(serve(stream))),
            }
        },
    )
    .await;
}

/// Opens a connection. Returns the future that serves it, if it speaks HTTP. That is not awaited here: each enclosing future
/// would keep its arguments and variables in memory for as long as the connection lasts.
async fn open_stream(
    stream: TcpStream,
    mut endpoint: Endpoint,
    protocols: &Protocols,
    client: Client,
    ticket: Option<Ticket>,
    mut options: ListenerOptions,
) -> Option<BoxFuture<'static, ()>> {
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE)
        .with_interval(KEEPALIVE)
        .with_retries(3);
    let prepared = stream
        .set_nodelay(true)
        .and_then(|()| SockRef::from(&stream).set_tcp_keepalive(&keepalive))
        .and_then(|()| Source::from_tcp(&stream));
    let source = match prepared {
        Ok(source) => source,
        Err(error) => {
            debug!("connection closed before the first request: {error}");
            return None;
        }
    };
    let address = stream.peer_addr();
    let mut stop = endpoint.policy().stop.clone();
    let alpn = if !endpoint.is_client_port() && options.proxy.is_none() {
        Alpn::None
    } else if options.has_v3_version && !endpoint.refuses_http2() {
        Alpn::Http2First
    } else {
        Alpn::Http1First
    };
    let opened = tokio::select! {
        biased;
        _ = stop.wait_for(|&stop| stop) => return None,
        () = closed(ticket.as_ref()) => return None,
        opened = Box::pin(protocols.open(stream, endpoint.policy().limits.read, alpn)) => opened,
    };
    match opened {
        Ok(Opened::Http(stream)) => {
            let restricted = (&mut endpoint, &mut options);
            let withdrawal = match protocols.tls.as_ref().and_then(|tls| tls.managed.as_ref()) {
                Some(tls) => {
                    let is_peer_port = protocols.links.is_some();
                    gate::admit(tls, stream.certificate(), &source, is_peer_port, restricted).await
                }
                None => public::admit(&source, restricted).await,
            };
            let serving = serve_http(stream, source, endpoint, client, options);
            if ticket.is_none() && withdrawal.is_none() {
                return Some(serving);
            }
            return Some(Box::pin(async move {
                tokio::select! {
                    () = closed(ticket.as_ref()) => {}
                    Some(()) = OptionFuture::from(withdrawal) => {}
                    () = serving => {}
                }
            }));
        }
        Ok(Opened::Link(incoming, ends)) => {
            if let Some((links, ticket)) = protocols.links.as_ref().zip(ticket) {
                links.take(*incoming, ends, ticket);
            }
        }
        Err(error) => log_failed_handshake(address, &error),
    }
    None
}

/// Waits until the connection must end in favour of another one; without a ticket, forever.
async fn closed(ticket: Option<&Ticket>) {
    match ticket {
        Some(ticket) => ticket.closed().await,
        None => std::future::pending().await,
    }
}

fn serve_http(
    stream: HttpStream,
    source: Source,
    endpoint: Endpoint,
    client: Client,
    mut options: ListenerOptions,
) -> BoxFuture<'static, ()> {
    options.certifies_administrators &= stream.certificate().is_some();
    match stream {
        HttpStream::Plain(stream) => {
            Box::pin(serve_protocols(stream, source, endpoint, client, options))
        }
        HttpStream::Tls(stream, names) => {
            let source = source.with_certificate(names.filter(|_| !options.ignores_common_names));
            Box::pin(serve_protocols(stream, source, endpoint, client, options))
        }
        HttpStream::Peer(stream, names) => {
            let source = source.with_certificate(names.filter(|_| !options.ignores_common_names));
            Box::pin(serve_protocols(stream, source, endpoint, client, options))
        }
    }
}

/// Logs a failed TLS handshake, once per client and minute: anyone may connect as often as they like.
pub(super) fn log_failed_handshake(client: io::Result<SocketAddr>, error: &io::Error) {
    static LOG_LIMIT: LogLimit<Option<IpAddr>> = LogLimit::new();
    let source = client.as_ref().ok().map(|client| network(client.ip()));
    let client = client.map_or_else(|_| "unknown".to_owned(), |client| client.to_string());
    // A port scan or a health check closes the connection without a word.
    if error.kind() == io::ErrorKind::UnexpectedEof {
        debug!(client, "connection closed during the TLS handshake");
    } else if let Some(suppressed) = LOG_LIMIT.allow(source, Instant::now()) {
        warn!(client, suppressed, "TLS handshake failed: {error}");
    }
}

/// Serves the requests of one connection, until it ends.
pub async fn serve_connection<S>(stream: S, source: Source, endpoint: Endpoint, client: Client)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    serve_protocols(stream, source, endpoint, client, ListenerOptions::default()).await;
}

/// Serves a connection in the version of HTTP that it begins with.
pub(super) async fn serve_protocols<S>(
    stream: S,
    source: Source,
    endpoint: Endpoint,
    client: Client,
    mut options: ListenerOptions,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let activity = Activity::new(client);
    let limits = endpoint.policy().limits.clone();
    let stop = endpoint.policy().stop.clone();
    let mut socket = Socket::new(stream, activity.clone(), endpoint.clone());
    let mut interrupts = interrupts(activity.clone(), limits, stop);
    if !wait_for_request(&mut socket, &mut interrupts).await {
        return;
    }
    if socket.has_http2_preface() && endpoint.refuses_http2() {
        return;
    }
    let noted = activity.clone();
    let refusal = options.refusal.take();
    let connection = Arc::new(Connection::new(endpoint, source, options));
    if socket.has_http2_preface()
        && let Some(session) = connection
            .open_session(&activity)
            .map(Ok)
            .or(refusal.map(Err))
    {
        let (stream, early) = socket.into_parts();
        // A host that is enrolled later must connect again, to pass the gate.
        let end = match &session {
            Ok(_) => std::future::pending().boxed(),
            Err(_) => tokio::time::sleep(gate::STRANGER_TIMEOUT).boxed(),
        };
        let requests = Requests::new(session, connection, activity.client().clone());
        return Box::pin(http2::serve(
            Box::new(stream),
            early,
            requests,
            activity,
            &mut interrupts.take_until(end),
        ))
        .await;
    }
    let shared = connection.clone();
    let service = service_fn(move |mut request: Request<Incoming>| {
        // Noted at once: the socket must know it before hyper reads on.
        let mut guard = noted.start_request(body::length(&request));
        if let Some(query) = noted.take_long_query() {
            request.extensions_mut().insert(LongQuery(query));
        }
        if request.headers().contains_key(STOP_NOTICE.0) {
            noted.request_stop_notice();
        }
        let connection = shared.clone();
        connection.attach_host(&mut request);
        let call = connection.route_to_gateway(&request, &noted);
        async move {
            if let Some((method, session)) = call {
                return Ok(
                    Box::pin(connection.respond_to_call(method, &session, guard, request)).await,
                );
            }
            let mut reply = connection.respond(&mut guard, &mut request).await;
            connection.handover.put(&request, &mut reply, guard);
            Ok::<_, !>(reply)
        }
    });
    loop {
        if balance::leave().await {
            socket.reregister();
        }
        if !wait_for_request(&mut socket, &mut interrupts).await {
            return;
        }
        // While the client does not take the head of a response, the rest of it is with hyper.
        let events = || {
            if activity.is_watch() && !activity.is_blocked() {
                connection.handover.take()
            } else {
                None
            }
        };
        let entered = burst::enter(socket.expects_watch()).await;
        // Boxed, so that an idle connection holds no memory for either.
        let requests = serve_requests(socket, &service, &activity, events, &mut interrupts);
        let Some((left, events)) = Box::pin(requests).await else {
            return;
        };
        drop(entered);
        socket = left;
        if let Some(events) = events
            && !Box::pin(send_events(&mut socket, events, &mut interrupts)).await
        {
            return;
        }
    }
}

/// Waits until a request begins. Returns whether one does; otherwise the connection ends.
async fn wait_for_request<S>(
    socket: &mut Socket<S>,
    interrupts: &mut (impl Stream<Item = Interrupt> + Unpin),
) -> bool
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    loop {
        tokio::select! {
            biased;
            begun = socket.wait_for_request() => return begun.is_ok(),
            interrupt = interrupts.next() => match interrupt {
                Some(Interrupt::IdleEvent(IdleEvent::Idle)) => {}
                Some(Interrupt::IdleEvent(IdleEvent::TimedOut)) => return false,
                Some(Interrupt::Stopping) | None => {
                    // The client is told, also by TLS.
                    let _ = tokio::time::timeout(GRACE, socket.shutdown()).await;
                    return false;
                }
            },
        }
    }
}

/// Serves requests until the connection ends, is idle, [leaves](balance), or has `events` to send. It is returned without the
/// buffers of hyper, which take more memory than all else of such a connection.
async fn serve_requests<S, H>(
    socket: Socket<S>,
    service: &H,
    activity: &Activity,
    events: impl Fn() -> Option<Events>,
    interrupts: &mut (impl Stream<Item = Interrupt> + Unpin),
) -> Option<(Socket<S>, Option<Events>)>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    H: Service<Request<Incoming>, Response = Reply, Error = !>,
{
    let connection = http1::Builder::new()
        .title_case_headers(true)
        // Most responses are short: to copy them costs less than to write head and body from two places.
        .writev(false)
        // It would read on while a request is handled, only to notice the end of the connection; the socket does that.
        .half_close(true)
        .max_header_size(HEADER_BYTES_MAX)
        .max_buf_size(HEADER_BYTES_MAX)
        .serve_connection(TokioIo::new(socket), service);
    let mut connection = Box::new(connection);
    let served = poll_fn(|context| {
        if let Poll::Ready(ended) = Pin::new(&mut *connection).poll(context) {
            return Poll::Ready(Served::Connection(ended));
        }
        if let Some(events) = events() {
            return Poll::Ready(Served::Head(events));
        }
        if activity.has_responded() && balance::should_leave() {
            return Poll::Ready(Served::Leaving);
        }
        interrupts.poll_next_unpin(context).map(Served::Interrupted)
    });
    match served.await {
        Served::Connection(Ok(())) => {}
        Served::Connection(Err(error)) => debug!("connection failed: {error}"),
        // In these cases its buffers have no further request: the socket gives it nothing before a whole head was received.
        Served::Head(events) => {
            return Some((connection.into_parts().io.into_inner(), Some(events)));
        }
        Served::Leaving | Served::Interrupted(Some(Interrupt::IdleEvent(IdleEvent::Idle))) => {
            return Some((connection.into_parts().io.into_inner(), None));
        }
        Served::Interrupted(Some(Interrupt::IdleEvent(IdleEvent::TimedOut))) => {
            debug!("connection closed: timeout");
        }
        Served::Interrupted(Some(Interrupt::Stopping) | None) => {
            Pin::new(&mut *connection).graceful_shutdown();
            if tokio::time::timeout(GRACE, connection).await.is_err() {
                debug!("connection closed: the server is stopping");
            }
        }
    }
    None
}

/// The reason that hyper stops serving a connection.
enum Served {
    /// The connection itself.
    Connection(hyper::Result<()>),
    /// The head of a response was sent, and its events follow.
    Head(Events),
    /// The last response was sent, and the next ones are served by another thread.
    Leaving,
    Interrupted(Option<Interrupt>),
}

/// Sends the events of a watch. Returns whether the connection stays open.
async fn send_events<S>(
    socket: &mut Socket<S>,
    mut events: Events,
    interrupts: &mut (impl Stream<Item = Interrupt> + Unpin),
) -> bool
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let sent = {
        let mut sending = pin!(events.send(socket));
        tokio::select! {
            biased;
            sent = &mut sending => sent.map(|()| true),
            interrupt = interrupts.next() => match interrupt {
                Some(Interrupt::IdleEvent(_)) => Err(io::ErrorKind::TimedOut.into()),
                Some(Interrupt::Stopping) | None => {
                    let last = tokio::time::timeout(GRACE, sending).await;
                    last.unwrap_or(Err(io::ErrorKind::TimedOut.into())).map(|()| false)
                }
            },
        }
    };
    match sent {
        Ok(true) => return true,
        Ok(false) => {
            // The client is told, also by TLS.
            let _ = tokio::time::timeout(GRACE, socket.shutdown()).await;
        }
        Err(error) => debug!("connection closed during a watch: {error}"),
    }
    false
}
