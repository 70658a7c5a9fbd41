//! Checks of what clients send: bytes on a connection, and the JSON of users and roles.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::Response;
use oxetcd_base::access::{Change, Refusal, Rules};
use oxetcd_server::http::v2::auth_requests::{UserRequest, role_change};
use oxetcd_server::http::{
    AllowedHosts, Body, ConnectionPolicy, Cors, Endpoint, Limits, PeerNames, ServicePages, Source,
    has_long_query, serve_connection,
};
use oxetcd_store::{Command, codec};
use oxetcd_system::limits::{Client, monitoring_port};
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;

/// How long a connection may last whose client sent everything and reads the answers.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Bytes on a connection: the connection ends, and the same requests are read however the bytes are split.
pub fn connection(bytes: &[u8]) {
    let whole = requests(bytes, bytes.len().max(1));
    let length = 1 + bytes
        .iter()
        .fold(0, |sum, &byte| (sum * 31 + usize::from(byte)) % 97);
    assert_eq!(requests(bytes, length), whole, "in pieces of {length}");
    for (request, _) in &whole {
        // A method may have `#` and backticks.
        let (_, target) = request.split_once(':').expect("a method and a target");
        let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"\"#<>`".contains(&byte);
        assert!(target.bytes().all(is_plain), "{target:?}");
    }
}

/// The requests that a server reads, with their bodies, if these are whole.
fn requests(bytes: &[u8], length: usize) -> Vec<(String, Option<Bytes>)> {
    let read = Arc::new(Mutex::new(Vec::new()));
    let kept = read.clone();
    let pages: ServicePages = Arc::new(move |_, request| {
        let kept = kept.clone();
        Box::pin(async move {
            let long = if has_long_query(request) { "+" } else { "" };
            let target = format!("{}:{}{long}", request.method(), request.uri());
            let body = request.body_mut().collect().await;
            let body = body.ok().map(http_body_util::Collected::to_bytes);
            kept.lock().expect("no panic").push((target, body));
            Response::new(Body::whole("answer"))
        })
    });
    crate::runtime().block_on(async {
        let (stopping, stop) = watch::channel(false);
        let policy = ConnectionPolicy {
            cors: Cors::default(),
            hosts: AllowedHosts::any(),
            peer_names: PeerNames::default(),
            console_edits: false,
            limits: Limits {
                read: Duration::from_secs(5),
                write: Duration::from_secs(5),
                value_bytes: 1 << 20,
            },
            stop,
            metrics: Arc::default(),
        };
        let (mut client, server) = tokio::io::duplex(16 << 20);
        let address = Client::new(monitoring_port(), [127, 0, 0, 1].into());
        let endpoint = Endpoint::Service(Arc::new(policy), pages);
        let serving = serve_connection(server, Source::Internal, endpoint, address);
        let sending = async {
            for piece in bytes.chunks(length) {
                // The server may have closed the connection.
                if client.write_all(piece).await.is_err() {
                    break;
                }
                tokio::task::yield_now().await;
            }
            let _ = client.shutdown().await;
        };
        let both = async { tokio::join!(serving, sending) };
        let ended = tokio::time::timeout(TIMEOUT, both).await;
        ended.expect("the connection ends");
        drop(stopping);
    });
    std::mem::take(&mut *read.lock().expect("no panic"))
}

/// The JSON of a user or a role: refused, or a change that is the same after it was in the log, and that makes valid rules
/// or changes nothing.
pub fn auth(json: &[u8]) {
    let value = serde_json::from_slice::<serde_json::Value>(json).unwrap_or_default();
    let name = |key: &str| value[key].as_str().unwrap_or_default().to_owned();
    let mut rules = Rules::default();
    for exists in [false, true] {
        let change = UserRequest::decode(&name("user"), json).and_then(|mut request| {
            let hash = request.take_password().map(|_| String::from("hash"));
            request.into_change(exists, hash)
        });
        check_change(change, &mut rules);
        check_change(role_change(&name("role"), json), &mut rules);
    }
}

fn check_change(change: Result<Change, Refusal>, rules: &mut Rules) {
    let change = match change {
        Ok(change) => change,
        Err(refusal) => return assert!(!refusal.to_string().is_empty()),
    };
    let before = rules.clone();
    if rules.apply(&change).is_err() {
        assert_eq!(*rules, before);
    }
    let command = Command::ChangeAccess(change);
    let sent = codec::encode_command(&command);
    assert_eq!(codec::decode_command(&sent), Ok(command));
}
