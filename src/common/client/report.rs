//! The report of this host, at the socket of its daemon: pushing the status of this process, and reading the whole.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::Method;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{HOST, HeaderValue};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{timeout, timeout_at};

use oxetcd_base::cluster::Address;
use oxetcd_base::util::tick::{next_tick, wait_for_tick};
use oxetcd_fleet::contact::{CONTACT_PATH, ContactSurvey};
use oxetcd_fleet::report::{
    Items, LEGACY_ITEMS_BYTES_MAX, OWN_REPORT_PATH, Push, Report, STATUS_PATH, WITHOUT_HOOKS,
    to_json,
};
use oxetcd_system::net::http::{name_own_agent, root_cause};
use oxetcd_system::net::tls::Connector;
use oxetcd_system::net::{ConnectOptions, open_duplex};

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
}

/// A connection to the daemon whose end can be awaited, so that an idle process need not poll for it.
struct DaemonLink {
    sender: SendRequest<Full<Bytes>>,
    task: JoinHandle<hyper::Result<()>>,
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
        if let Some(source) = random_key() {
            tokio::spawn(publish(Arc::clone(client), source, interval, changes));
        }
        Self { status }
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
            let pushing = push_again(connection.take(), socket, &push);
            connection = timeout(INTERVAL, pushing).await.ok().flatten();
        }
        if ttl == 0 {
            return;
        }

        tokio::select! {
            change = changes.changed() => is_open = change.is_ok(),
            () = wait_until_due(&mut connection, interval) => {}
        }
    }
}

/// Waits until an unchanged status must be repeated. A restarted daemon needs it within `INTERVAL`.
async fn wait_until_due(connection: &mut Option<DaemonLink>, interval: Duration) {
    if let Some(open) = connection {
        let has_closed = timeout_at(next_tick(interval), &mut open.task)
            .await
            .is_ok();
        if !has_closed {
            return;
        }
    }

    *connection = None;
    wait_for_tick(INTERVAL).await;
}

/// Pushes a status on the connection of the last push or, if that fails, on a new one. Returns the connection for the next.
async fn push_again(last: Option<DaemonLink>, socket: &Address, push: &Push) -> Option<DaemonLink> {
    let json = Bytes::from(to_json(push));
    if let Some(connection) = last
        && let Some(connection) = push_on(connection, json.clone()).await
    {
        return Some(connection);
    }

    if let Some(connection) = push_on(connect(socket).await.ok()?, json).await {
        return Some(connection);
    }

    let smaller = encode_for_older_daemon(push)?;
    push_on(connect(socket).await.ok()?, smaller.into()).await
}

/// Cuts a status to the size that a daemon before 0.5.0 keeps. Returns `None` if it fits as it is.
fn encode_for_older_daemon(push: &Push) -> Option<Vec<u8>> {
    let mut items = push.items.clone();
    items.shrink_to(LEGACY_ITEMS_BYTES_MAX);
    if items == push.items {
        return None;
    }

    Some(to_json(&Push {
        source: push.source.clone(),
        ttl: push.ttl,
        retired: push.retired.clone(),
        items,
    }))
}

async fn connect(socket: &Address) -> io::Result<DaemonLink> {
    let options = ConnectOptions {
        timeout: INTERVAL,
        keepalive: None,
    };
    let stream = open_duplex(socket, &Connector::default(), options).await?;

    let opened = handshake(TokioIo::new(stream)).await;
    let (sender, driver) = opened.map_err(io::Error::other)?;
    let task = tokio::spawn(driver);
    Ok(DaemonLink { sender, task })
}

/// Sends a request, and returns the status and the body of the response.
async fn exchange(
    sender: &mut SendRequest<Full<Bytes>>,
    mut request: hyper::Request<Full<Bytes>>,
) -> io::Result<(u16, Bytes)> {
    let host = HeaderValue::from_static("localhost");
    request.headers_mut().insert(HOST, host);
    name_own_agent(&mut request);

    sender.ready().await.map_err(io::Error::other)?;
    let sent = sender.send_request(request).await;
    let response = sent.map_err(|error| io::Error::other(root_cause(&error).to_string()))?;

    let status = response.status().as_u16();
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX)
        .collect()
        .await;
    Ok((status, body.map_err(io::Error::other)?.to_bytes()))
}

/// Pushes a status, and returns the connection if the daemon has accepted the status.
async fn push_on(mut connection: DaemonLink, json: Bytes) -> Option<DaemonLink> {
    let request = hyper::Request::put(STATUS_PATH)
        .body(Full::new(json))
        .ok()?;

    match exchange(&mut connection.sender, request).await {
        Ok((200..300, _)) => Some(connection),
        Ok(_) | Err(_) => None,
    }
}

/// Pushes a status once.
pub async fn push(endpoints: &[Address], push: &Push) -> io::Result<()> {
    let socket = LocalDaemon::find(endpoints).socket();
    let socket = socket.ok_or_else(unknown_socket)?;
    let response = put_status(&socket, to_json(push)).await;
    if response.is_err()
        && let Some(smaller) = encode_for_older_daemon(push)
    {
        return put_status(&socket, smaller).await;
    }
    response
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
    put_status(&socket, to_json(&push)).await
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
    let json = send_within(limit, &socket, Method::GET, path, Vec::new()).await?;
    Ok(serde_json::from_slice(&json)?)
}

fn unknown_socket() -> io::Error {
    io::Error::other(format!(
        "the unix socket of this host's etcd is not known: start etcd with -unix-socket and run this as root, or set {SOCKET_VARIABLE} to its absolute path"
    ))
}

async fn put_status(socket: &Address, json: Vec<u8>) -> io::Result<()> {
    send_within(INTERVAL, socket, Method::PUT, STATUS_PATH, json).await?;
    Ok(())
}

/// Sends one request. It follows no redirect, which a standby of an earlier release would send.
async fn send_within(
    limit: Duration,
    socket: &Address,
    method: Method,
    path: &str,
    body: Vec<u8>,
) -> io::Result<Bytes> {
    let mut request = hyper::Request::new(Full::from(body));
    *request.method_mut() = method;
    *request.uri_mut() = hyper::Uri::try_from(path).map_err(io::Error::other)?;

    let exchanging = async { exchange(&mut connect(socket).await?.sender, request).await };
    let failed = |reason: &str| io::Error::other(format!("{}: {reason}", socket.host));
    let (status, body) = timeout(limit, exchanging)
        .await
        .unwrap_or_else(|_| Err(io::Error::other("waiting for the answer timed out")))
        .map_err(|error| io::Error::new(io::ErrorKind::NotConnected, failed(&error.to_string())))?;

    match status {
        200..300 => Ok(body),
        403 => Err(failed("only root may read or set the status of this host")),
        // An earlier standby redirects, and an earlier worker forwards.
        307 | 404 => Err(failed(
            "the etcd of this host is of a release without reports: upgrade and restart it",
        )),
        status => Err(failed(&format!(
            "status {status}; etcd may be of an earlier release"
        ))),
    }
}
