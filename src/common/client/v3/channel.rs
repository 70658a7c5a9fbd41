//! The HTTP/2 connections of a client. The calls and watches at one member share them.

use std::io::ErrorKind;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use hyper::header::{CONTENT_TYPE, TE, USER_AGENT};
use hyper::http::uri::Authority;
use hyper::{Method, Request, http};
use tokio::sync::OnceCell;
use tokio::task::JoinHandle;

use oxetcd_base::cluster::Address;
use oxetcd_base::util::mutex::lock;
use oxetcd_system::net::http::OWN_AGENT;

use super::table::Failed;

/// The open calls on one connection; with more, another one is opened. nginx allows 128, and older releases of etcd 250.
const CALLS_MAX: usize = 100;

/// The channels that take new calls.
#[derive(Default)]
pub(crate) struct Channels(Mutex<Vec<Arc<Channel>>>);

/// A connection to a member. Each of its calls holds a reference, and it closes with the last one.
pub(super) struct Channel {
    pub(super) member: Address,
    /// The first call opens it, and concurrent calls share the result.
    pub(super) connection: OnceCell<Result<Connection, Failed>>,
}

pub(super) struct Connection {
    pub(super) sender: SendRequest<Bytes>,
    /// The task that does the IO.
    pub(super) task: JoinHandle<Result<(), h2::Error>>,
    pub(super) is_oxetcd: bool,
}

/// A call whose response has begun.
pub(super) struct Started {
    pub(super) channel: Arc<Channel>,
    pub(super) requests: SendStream<Bytes>,
    pub(super) response: hyper::Response<RecvStream>,
}

impl Channels {
    /// Returns a channel to `member` that has room for a call. It may not be open yet.
    pub(super) fn find(&self, member: &Address) -> Arc<Channel> {
        let mut channels = lock(&self.0);
        channels.retain(|channel| !channel.is_closed());

        let found = channels
            .iter()
            .find(|channel| channel.member == *member && Arc::strong_count(channel) <= CALLS_MAX);
        if let Some(channel) = found {
            return Arc::clone(channel);
        }

        let channel = Arc::new(Channel {
            member: member.clone(),
            connection: OnceCell::new(),
        });
        channels.push(Arc::clone(&channel));
        channel
    }

    /// Keeps new calls away from a channel. Its open calls go on.
    pub(super) fn retire(&self, retired: &Arc<Channel>) {
        lock(&self.0).retain(|channel| !Arc::ptr_eq(channel, retired));
    }

    /// Retires all channels.
    pub(crate) fn clear(&self) {
        lock(&self.0).clear();
    }

    /// Returns whether a connection to `member` is open, and leads to another server than oxetcd.
    pub(crate) fn reaches_other_server(&self, member: &Address) -> bool {
        let channels = lock(&self.0);
        let mut usable = channels
            .iter()
            .filter(|channel| channel.member == *member && !channel.is_closed());
        usable.any(|channel| channel.opened().is_some_and(|open| !open.is_oxetcd))
    }
}

impl Channel {
    /// Returns whether the server is known to be of this project.
    pub(super) fn is_oxetcd(&self) -> bool {
        self.opened().is_some_and(|open| open.is_oxetcd)
    }

    fn is_closed(&self) -> bool {
        self.opened().is_some_and(|open| open.task.is_finished())
    }

    fn opened(&self) -> Option<&Connection> {
        self.connection.get()?.as_ref().ok()
    }
}

/// Begins the head of a request on a channel.
pub(super) fn begin_head(method: Method, member: &Address, path: &str) -> http::request::Builder {
    let origin = if member.is_socket() {
        format!("http://{}", find_socket_authority(member))
    } else {
        member.without_zone().url()
    };
    Request::builder()
        .method(method)
        .uri(format!("{origin}{path}"))
        .header(CONTENT_TYPE, "application/grpc")
        .header(TE, "trailers")
        .header(USER_AGENT, OWN_AGENT)
}

/// Returns the server's name at a socket. As in etcd, a file name of the form `HOST:PORT` stands for that address.
fn find_socket_authority(socket: &Address) -> &str {
    let name = socket.host.rsplit('/').next().unwrap_or_default();
    match name.parse::<Authority>() {
        Ok(authority) if authority.port().is_some() => name,
        Ok(_) | Err(_) => "localhost",
    }
}

/// Describes an error of a connection. h2 calls each end of one a broken pipe.
pub(super) fn describe(error: &h2::Error) -> String {
    match error.get_io() {
        Some(error) if error.kind() == ErrorKind::BrokenPipe => {
            String::from("the server has closed the connection")
        }
        Some(_) | None => error.to_string(),
    }
}
