//! Checks of the v3 API, against a member in this process: whatever a client sends, it gets a status, and the member goes on.

use std::net::{SocketAddr, TcpListener};
use std::sync::{OnceLock, mpsc};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Collected, Full};
use hyper::client::conn::{http1, http2};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use oxetcd_server::server::Server;
use oxetcd_system::config::{self, Action};
use oxetcd_system::host::systemd::Sockets;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The time after which a call hangs.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Methods with their paths at the gateway. A transaction has the messages of all operations on keys.
const METHODS: [(&str, &str); 3] = [
    ("/etcdserverpb.KV/Txn", "/v3/kv/txn"),
    ("/etcdserverpb.Watch/Watch", "/v3/watch"),
    ("/etcdserverpb.Lease/LeaseKeepAlive", "/v3/lease/keepalive"),
];

/// Bytes as a protobuf message, and as a whole body: the call ends with a status that names a cause.
pub fn grpc(bytes: &[u8]) {
    run(async |stream| {
        let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
        let (mut sender, connection) = handshake.await.expect("HTTP/2");
        tokio::spawn(connection);
        let length = u32::try_from(bytes.len()).expect("a short text");
        let message = [&[0], &length.to_be_bytes()[..], bytes].concat();
        // A watch ends only with an error, such as a message that is cut off.
        let cut = [&message[..], &[0]].concat();
        let [txn, watch, keep_alive] = METHODS.map(|(path, _)| path);
        for (path, body) in [
            (txn, message),
            (txn, bytes.to_vec()),
            (watch, cut.clone()),
            (keep_alive, cut),
        ] {
            let response = sender.send_request(post(
                &format!("http://localhost{path}"),
                "application/grpc",
                body,
            ));
            let (head, body) = collect(response.await).await.into_parts();
            let status = &body.trailers().unwrap_or(&head.headers)["grpc-status"];
            assert!(status != "2" && status != "14", "{path}: {head:?} {body:?}");
        }
    });
}

/// Bytes as the body at the gateway: the response is JSON, and no fault of the member.
pub fn gateway(bytes: &[u8]) {
    for (number, (_, path)) in METHODS.into_iter().enumerate() {
        run(async |stream| {
            let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
                .await
                .expect("HTTP/1");
            tokio::spawn(connection);
            let end: &[u8] = if number == 0 { b"" } else { b"!" };
            let response =
                sender.send_request(post(path, "application/json", [bytes, end].concat()));
            let response = collect(response.await).await;
            assert!(response.status().as_u16() < 500, "{path}: {response:?}");
            let body = response.into_body().to_bytes();
            for line in body.trim_ascii_end().split(|byte| *byte == b'\n') {
                let json = serde_json::from_slice::<serde_json::Value>(line);
                assert!(json.is_ok_and(|json| json.is_object()), "{path}: {body:?}");
            }
        });
    }
}

/// Bytes as the frames of a connection of HTTP/2: it ends with its input, and the next connection is served.
pub fn http_two(bytes: &[u8]) {
    run(async |mut stream| {
        // The member may close the connection at any byte.
        let _ = stream
            .write_all(&[b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", bytes].concat())
            .await;
        let _ = stream.shutdown().await;
        let _ = stream.read_to_end(&mut Vec::new()).await;
    });
    grpc(b"");
}

fn post(uri: &str, content_type: &str, body: Vec<u8>) -> Request<Full<Bytes>> {
    let request = Request::post(uri)
        .header("host", "localhost")
        .header("content-type", content_type);
    request.body(Full::from(body)).expect("a request")
}

async fn collect(
    response: hyper::Result<Response<hyper::body::Incoming>>,
) -> Response<Collected<Bytes>> {
    let (head, body) = response.expect("a response").into_parts();
    Response::from_parts(head, body.collect().await.expect("a whole body"))
}

/// Runs a check on a new connection to the member.
fn run(check: impl AsyncFnOnce(TcpStream)) {
    static MEMBER: OnceLock<SocketAddr> = OnceLock::new();
    let address = *MEMBER.get_or_init(start_member);
    crate::runtime().block_on(async {
        let stream = TcpStream::connect(address).await.expect("it listens");
        stream.set_nodelay(true).expect("an option");
        // Thousands of connections must not wait in TIME_WAIT.
        stream.set_zero_linger().expect("an option");
        tokio::time::timeout(TIMEOUT, check(stream))
            .await
            .expect("the call ends");
    });
}

/// Starts a member that runs until the process ends. Returns its client address.
fn start_member() -> SocketAddr {
    let [client, peer] = [(); 2].map(|()| {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        listener.set_nonblocking(true).expect("an option");
        listener
    });
    let [address, peer_address] = [&client, &peer].map(|port| port.local_addr().expect("bound"));
    let data = format!(
        "{}/fuzzed-member",
        option_env!("CARGO_TARGET_TMPDIR").unwrap_or("target/fuzz")
    );
    // The last run has left it.
    let _ = std::fs::remove_dir_all(&data);
    let arguments = [
        "-name=fuzzed".to_owned(),
        format!("-data-dir={data}"),
        format!("-addr={address}"),
        format!("-peer-addr={peer_address}"),
    ];
    let Ok(Action::Run { config, .. }) =
        config::read_action(arguments.map(Into::into), &Default::default())
    else {
        panic!("the options are refused");
    };
    let (started, has_started) = mpsc::channel();
    std::thread::spawn(move || {
        crate::runtime().block_on(async {
            let sockets = Sockets {
                client: Some(client),
                peer: Some(peer),
            };
            let server = Server::start(*config, sockets).await.expect("a member");
            started.send(()).expect("the check waits");
            server.run(std::future::pending()).await.expect("it runs");
        });
    });
    has_started.recv().expect("the member starts");
    address
}
