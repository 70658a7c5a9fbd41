//! The report of this host, at the socket of its daemon: pushing the status of this process, and reading the whole.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::Method;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::{timeout, timeout_at};

use oxetcd_base::cluster::Address;
use oxetcd_base::util::tick::{next_tick, wait_for_tick};
use oxetcd_fleet::contact::{CONTACT_PATH, ContactSurvey};
use oxetcd_fleet::report::restarts::RestartOrder;
use oxetcd_fleet::report::{
    Items, OWN_REPORT_PATH, Push, Report, STATUS_PATH, WITHOUT_HOOKS, to_json,
};
use oxetcd_system::net::http::Connection;
use oxetcd_system::net::tls::Connector;
use oxetcd_system::net::{ConnectOptions, ProxyRule};

use super::daemon::SOCKET_VARIABLE;
use super::{Client, LocalDaemon, random_key};

/// The size limit for a response of the daemon.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The time between two pushes of an unchanged status; also the timeout of a push.
const INTERVAL: Duration = Duration::from_secs(2);

/// The longest interval that a caller can choose, so that a status outlasts a late push.
const INTERVAL_MAX: Duration = Duration::from_secs(4);

/// The seconds without a push after which the daemon takes this process to have ended.
const TTL: u16 = 10;

/// The timeout of a survey, in which the daemon may wait for its own probes and then for a witness.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(15);

/// The longest delay of an exit by the last push.
const FINISH_TIMEOUT: Duration = Duration::from_millis(500);

/// The task that keeps the status of this process current at the local daemon. Failures have no effect on the process.
pub struct Publisher {
    /// The items, and the seconds for which they are valid.
    status: watch::Sender<(Items, u16)>,
    orders: watch::Receiver<Vec<RestartOrder>>,
}

impl Publisher {
    /// Starts the task in the current runtime.
    pub fn start(client: &Arc<Client>) -> Self {
        Self::start_with_interval(client, INTERVAL)
    }

    /// Starts the task for a process that wakes up every `interval` anyway, and can push then.
    pub fn start_with_interval(client: &Arc<Client>, interval: Duration) -> Self {
        let interval = interval.clamp(INTERVAL, INTERVAL_MAX);
        let (status, changes) = watch::channel((Items::default(), TTL));
        let (sender, orders) = watch::channel(Vec::new());
        if let Some(source) = random_key() {
            tokio::spawn(publish(
                Arc::clone(client),
                source,
                interval,
                changes,
                sender,
            ));
        }
        Self { status, orders }
    }

    /// Returns a channel with the orders of restarts that the daemon has last responded with.
    pub fn watch_orders(&self) -> watch::Receiver<Vec<RestartOrder>> {
        self.orders.clone()
    }

    /// Replaces the items of this process.
    pub fn set(&self, mut items: Items) {
        if self.status.borrow().0 == items {
            return;
        }

        items.bound();
        self.status.send_if_modified(|(current, _)| {
            let has_changed = *current != items;
            *current = items;
            has_changed
        });
    }

    /// Tells the daemon that this process ends.
    pub async fn finish(&self) {
        self.status.send_modify(|(_, ttl)| *ttl = 0);
        let _ = timeout(FINISH_TIMEOUT, self.status.closed()).await;
    }
}

async fn publish(
    client: Arc<Client>,
    source: String,
    interval: Duration,
    mut changes: watch::Receiver<(Items, u16)>,
    orders: watch::Sender<Vec<RestartOrder>>,
) {
    let mut is_open = changes.changed().await.is_ok();
    let daemon = client.local_daemon();
    let mut socket = None;
    let mut connection = None;

    while is_open {
        if socket.is_none() {
            // The daemon may start later than this process.
            socket = daemon.find_report_socket(&client).await;
        }
        let (items, ttl) = changes.borrow_and_update().clone();
        let source = source.clone();
        if let Some(socket) = &socket {
            let push = Push {
                source,
                ttl,
                retired: Vec::new(),
                items,
            };
            let delivered = timeout(INTERVAL, deliver(socket, &mut connection, push)).await;
            let response = delivered.ok().and_then(Result::ok).unwrap_or_default();
            let latest: Vec<RestartOrder> = serde_json::from_slice(&response).unwrap_or_default();
            if *orders.borrow() != latest {
                orders.send_replace(latest);
            }
        }
        if ttl == 0 {
            return;
        }

        tokio::select! {
            change = changes.changed() => is_open = change.is_ok(),
            () = wait_until_due(connection.as_mut(), interval) => {}
        }
    }
}

/// Waits until an unchanged status must be repeated. A restarted daemon needs it within `INTERVAL`.
async fn wait_until_due(connection: Option<&mut Connection>, interval: Duration) {
    let due = next_tick(interval);
    let is_connected = match connection {
        Some(connection) => timeout_at(due, connection.closed()).await.is_err(),
        None => false,
    };
    if !is_connected {
        wait_for_tick(INTERVAL).await;
    }
}

/// Pushes a status on the `kept` connection or, if that fails, on a new one. Returns the response.
async fn deliver(socket: &Address, kept: &mut Option<Connection>, push: Push) -> io::Result<Bytes> {
    if kept.is_some()
        && let Ok(response) = put_status(socket, kept, &push).await
    {
        return Ok(response);
    }
    put_status(socket, kept, &push).await
}

async fn connect(socket: &Address) -> io::Result<Connection> {
    let options = ConnectOptions {
        timeout: INTERVAL,
        keepalive: None,
    };
    let opened = Connection::open(socket, &Connector::default(), &ProxyRule::Direct, options).await;
    opened.map_err(Into::into)
}

/// Sends a request, and returns the status and the body of the response. Reuses the `kept`
/// connection, and keeps a connection only after a success.
async fn exchange(
    socket: &Address,
    kept: &mut Option<Connection>,
    request: hyper::Request<Full<Bytes>>,
) -> io::Result<(u16, Bytes)> {
    let mut connection = match kept.take() {
        Some(connection) => connection,
        None => connect(socket).await?,
    };
    let response = connection.send(request).await.map_err(io::Error::other)?;

    let status = response.status();
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX);
    let body = body.collect().await.map_err(io::Error::other)?;
    if status.is_success() {
        *kept = Some(connection);
    }
    Ok((status.as_u16(), body.to_bytes()))
}

/// Pushes a status once.
pub async fn push(endpoints: &[Address], push: Push) -> io::Result<()> {
    let socket = LocalDaemon::find(endpoints).socket();
    let socket = socket.ok_or_else(unknown_socket)?;
    deliver(&socket, &mut None, push).await.map(drop)
}

/// Tells the daemon that the stopped announcer of `service` will not return.
pub async fn report_retirement(client: &Client, service: &str) -> io::Result<()> {
    let socket = client.local_daemon().find_report_socket(client).await;
    let socket = socket.ok_or_else(unknown_socket)?;
    let push = Push {
        source: String::from("retirement"),
        ttl: 0,
        retired: vec![service.to_owned()],
        items: Items::default(),
    };
    deliver(&socket, &mut None, push).await.map(drop)
}

/// Reads the report of this host from its daemon, without the statuses of the hooks.
pub async fn read_own_report(client: &Client) -> io::Result<Report> {
    let path = format!("{OWN_REPORT_PATH}?{WITHOUT_HOOKS}");
    read_json(client, &path, INTERVAL).await
}

pub async fn read_own_report_with_hooks(client: &Client) -> io::Result<Report> {
    read_json(client, OWN_REPORT_PATH, INTERVAL).await
}

/// Makes the daemon test new connections between this host and the cluster.
pub async fn survey_contact(client: &Client) -> io::Result<ContactSurvey> {
    read_json(client, CONTACT_PATH, SURVEY_TIMEOUT).await
}

async fn read_json<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    limit: Duration,
) -> io::Result<T> {
    let socket = client.local_daemon().find_report_socket(client).await;
    let socket = socket.ok_or_else(unknown_socket)?;
    let json = send_within(limit, &socket, &mut None, Method::GET, path, Vec::new()).await?;
    Ok(serde_json::from_slice(&json)?)
}

fn unknown_socket() -> io::Error {
    io::Error::other(format!(
        "the unix socket of this host's etcd is not known: start etcd with -unix-socket and run this as root, or set {SOCKET_VARIABLE} to its absolute path"
    ))
}

async fn put_status(
    socket: &Address,
    kept: &mut Option<Connection>,
    push: &Push,
) -> io::Result<Bytes> {
    send_within(
        INTERVAL,
        socket,
        kept,
        Method::PUT,
        STATUS_PATH,
        to_json(push),
    )
    .await
}

/// Sends one request. It follows no redirect, because the request is about this host.
async fn send_within(
    limit: Duration,
    socket: &Address,
    kept: &mut Option<Connection>,
    method: Method,
    path: &str,
    body: Vec<u8>,
) -> io::Result<Bytes> {
    let mut request = hyper::Request::new(Full::from(body));
    *request.method_mut() = method;
    *request.uri_mut() = hyper::Uri::try_from(path).map_err(io::Error::other)?;

    let failed = |reason: &str| io::Error::other(format!("{}: {reason}", socket.host));
    let (status, body) = timeout(limit, exchange(socket, kept, request))
        .await
        .unwrap_or_else(|_| Err(io::Error::other("waiting for the answer timed out")))
        .map_err(|error| io::Error::new(io::ErrorKind::NotConnected, failed(&error.to_string())))?;

    match status {
        200..300 => Ok(body),
        403 => Err(failed("only root may read or set the status of this host")),
        status => Err(failed(&format!(
            "status {status}; if the etcd of this host is too old, upgrade and restart it"
        ))),
    }
}
