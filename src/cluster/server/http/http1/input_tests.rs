use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::Response;
use proptest::prelude::*;
use tokio::io::{
    AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, Join, ReadBuf, duplex,
};
use tokio::sync::watch;

use oxetcd_system::limits::{Budget, Client, peer_port};

use super::Input;
use crate::http::conn::serve::serve_connection;
use crate::http::http1::body;
use crate::http::{
    AllowedHosts, Body, ConnectionPolicy, Cors, Endpoint, Limits, PeerNames, Source,
};

/// Longer than any test may take.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A connection to a server that responds with what it was asked. A path that begins with `/watch` has an endless response,
/// and `/events` has two events.
fn connect() -> DuplexStream {
    connect_with(Limits::default(), peer_port(1024))
}

fn connect_with(limits: Limits, budget: Arc<Budget>) -> DuplexStream {
    let (client, server) = duplex(1 << 20);
    serve_stream(server, limits, budget);
    client
}

fn serve_stream<S>(server: S, limits: Limits, budget: Arc<Budget>)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    tokio::spawn(async move {
        let (stopping, stop) = watch::channel(false);
        let policy = ConnectionPolicy {
            cors: Cors::default(),
            hosts: AllowedHosts::any(),
            peer_names: PeerNames::default(),
            console_edits: false,
            limits,
            stop,
            metrics: Arc::default(),
        };
        let client = Client::new(budget, [127, 0, 0, 1].into());
        serve_connection(
            server,
            Source::Internal,
            Endpoint::Service(
                Arc::new(policy),
                Arc::new(|_, request| Box::pin(echo(request))),
            ),
            client,
        )
        .await;
        drop(stopping);
    });
}

async fn echo(request: &mut hyper::Request<hyper::body::Incoming>) -> Response<Body> {
    if request.uri().path().starts_with("/watch") {
        return Response::new(Body::stream(Box::pin(futures_util::stream::pending())));
    }
    if request.uri().path() == "/events" {
        let events = ["[one]", "[another]"].map(hyper::body::Bytes::from);
        return Response::new(Body::stream(Box::pin(futures_util::stream::iter(events))));
    }
    let sent = request.body_mut().collect().await.expect("a body");
    let (query, sent) = (body::query(request).unwrap_or_default(), sent.to_bytes());
    let [query, sent] = [&query, &sent].map(|bytes| String::from_utf8_lossy(bytes));
    let (method, path) = (request.method(), request.uri().path());
    Response::new(Body::whole(format!("[{method} {path} {query} {sent}]")))
}

/// Send the pieces, end the connection for writing, and read all responses. Returns their bodies.
async fn responses(pieces: impl Iterator<Item = &[u8]>) -> Vec<String> {
    let mut stream = connect();
    for piece in pieces {
        stream.write_all(piece).await.expect("sent");
        tokio::task::yield_now().await;
    }
    stream.shutdown().await.expect("open");
    let mut text = Vec::new();
    let read = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut text));
    read.await.expect("the server closes").expect("read");
    let text = String::from_utf8_lossy(&text).into_owned();
    let bodies = text
        .split('[')
        .skip(1)
        .filter_map(|part| part.split(']').next());
    bodies.map(str::to_owned).collect()
}

const REQUESTS: &str = "GET /a#b?x=\"y\"#z HTTP/1.1\r\nHost: h\r\n\r\n\
    \r\nPUT /c HTTP/1.1\r\nHost: h\r\nContent-Length: 17\r\n\r\nGET /#no HTTP/1.1\
    POST /d<> HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n7\r\nGET /#\n\r\n3;x\r\nabc\r\n0\r\nA: b\r\n\r\n\
    DELETE /e`#f HTTP/1.1\nHost: h\n\nGET /last HTTP/1.1\r\nHost: h\r\n\r\n";

fn expected() -> Vec<String> {
    [
        "GET /a%23b x=%22y%22%23z ",
        "PUT /c  GET /#no HTTP/1.1",
        "POST /d%3C%3E  GET /#\nabc",
        "DELETE /e%60%23f  ",
        "GET /last  ",
    ]
    .map(str::to_owned)
    .into()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn pipelined_requests_are_the_same_however_they_are_split(length in 1_usize..200) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let responses = runtime.block_on(responses(REQUESTS.as_bytes().chunks(length)));
        prop_assert_eq!(responses, expected());
    }
}

/// hyper gets a short body together with its head. The input after a head must never be taken for its body by mistake: the
/// target of the next request would not be escaped.
#[tokio::test]
async fn only_an_announced_body_is_read_with_its_head() {
    let next = "GET /#b HTTP/1.1\r\nHost: h\r\n\r\n";
    let whole = format!("PUT /a  {next}");
    for (fields, body, expected) in [
        ("content-LENGTH: 29", "", vec![whole.as_str()]),
        (
            "Content-Length-Not: 29",
            "",
            vec!["PUT /a  ", "GET /%23b  "],
        ),
        ("X: Content-Length: 29", "", vec!["PUT /a  ", "GET /%23b  "]),
        (
            "Content-Length: 3",
            "abc",
            vec!["PUT /a  abc", "GET /%23b  "],
        ),
    ] {
        let first = format!("PUT /a HTTP/1.1\r\nHost: h\r\n{fields}\r\n\r\n{body}{next}");
        let found = responses([next, &first, next].map(str::as_bytes).into_iter()).await;
        assert_eq!(
            found,
            [&["GET /%23b  "], &expected[..], &["GET /%23b  "]].concat(),
            "{fields}"
        );
    }
    for fields in [
        "Content-Length: 29\r\nTransfer-Encoding: chunked",
        "Content-Length: 29\r\nContent-Length: 3",
        "Content-Length: 290",
    ] {
        let head = format!("PUT /a HTTP/1.1\r\n{fields}\r\n\r\n");
        assert!(!super::head::announces(head.as_bytes(), 29), "{fields}");
    }
}

#[tokio::test]
async fn a_long_query_arrives_whole() {
    let value = "#\"x".repeat(300_000);
    let request = format!("PUT /a?value={value} HTTP/1.1\r\nHost: h\r\n\r\n");
    let responses = responses([request.as_bytes()].into_iter()).await;
    assert_eq!(responses, [format!("PUT /a value={value} ")]);
}

#[tokio::test]
async fn nothing_is_read_after_a_body_with_an_unknown_coding() {
    let request = "GET /a HTTP/1.1\r\nHost: h\r\n\r\n\
        POST /b HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: x\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nb\r\n0\r\n\r\n\
        GET /c HTTP/1.1\r\nHost: h\r\n\r\n";
    for length in [1, 4, request.len()] {
        let responses = responses(request.as_bytes().chunks(length)).await;
        assert_eq!(responses, ["GET /a  "], "in pieces of {length}");
    }
}

#[tokio::test]
async fn a_watch_ends_with_its_client_whatever_was_sent() {
    let pipelined = "GET /next HTTP/1.1\r\nHost: h\r\n\r\n".repeat(1000);
    for more in ["", "\r\n", "x", &pipelined[..34], &pipelined] {
        let request = format!("GET /watch HTTP/1.1\r\nHost: h\r\n\r\n{more}");
        assert!(
            responses([request.as_bytes()].into_iter()).await.is_empty(),
            "{more:.40}"
        );
    }
}

#[tokio::test]
async fn events_are_the_same_on_a_connection_that_stays_open() {
    let mut texts = Vec::new();
    // hyper sends the events itself if the connection ends with them.
    for ending in ["Connection: close\r\n", ""] {
        let mut stream = connect();
        let next = match ending {
            "" => "GET /next HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n",
            _ => "",
        };
        let request = format!("GET /events HTTP/1.1\r\nHost: h\r\n{ending}\r\n{next}");
        stream.write_all(request.as_bytes()).await.expect("sent");
        let mut text = String::new();
        let read = tokio::time::timeout(TIMEOUT, stream.read_to_string(&mut text));
        read.await.expect("the server closes").expect("text");
        texts.push(text);
    }
    let body = |text: &str| text.split("\r\n\r\n").nth(1).map(str::to_owned);
    assert_eq!(
        body(&texts[0]).as_deref(),
        Some("5\r\n[one]\r\n9\r\n[another]\r\n0")
    );
    assert_eq!(body(&texts[1]), body(&texts[0]));
    assert!(texts[1].ends_with("[GET /next  ]"), "{}", texts[1]);
    assert!(texts[1].contains("\r\nTransfer-Encoding: chunked\r\n"));
}

#[tokio::test]
async fn what_cannot_be_a_request_is_rejected_at_once() {
    let mut stream = connect();
    // The beginning of a TLS handshake. The client then waits for the response.
    stream.write_all(b"\x16\x03\x01\x02").await.expect("sent");
    let mut text = Vec::new();
    let read = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut text));
    read.await.expect("a response").expect("read");
    assert!(text.starts_with(b"HTTP/1.1 400 "), "{text:?}");
}

#[tokio::test]
async fn an_announced_body_takes_nothing_from_others() {
    let budget = peer_port(1024);
    let head = "PUT /a HTTP/1.1\r\nHost: h\r\nConnection: close\r\nContent-Length: 7000000\r\n\r\n";
    let mut streams = Vec::new();
    for _ in 0..4 {
        let mut stream = connect_with(Limits::default(), budget.clone());
        stream.write_all(head.as_bytes()).await.expect("sent");
        streams.push(stream);
        tokio::task::yield_now().await;
    }
    let last = streams.last_mut().expect("a stream");
    let body = vec![b'x'; 7_000_000];
    last.write_all(&body).await.expect("received");
    let mut text = Vec::new();
    let read = tokio::time::timeout(TIMEOUT, last.read_to_end(&mut text));
    read.await.expect("a response").expect("read");
    assert!(text.starts_with(b"HTTP/1.1 200 "));
}

#[tokio::test]
async fn an_idle_connection_serves_the_next_request() {
    // The connection is checked this often, and gives its buffers back while it is idle.
    let check = Duration::from_millis(5);
    let limits = Limits {
        write: check,
        ..Limits::default()
    };
    let mut stream = connect_with(limits, peer_port(1024));
    for number in 0..10 {
        tokio::time::sleep(check * number).await;
        let request = format!("PUT /{number} HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\n\r\nabc");
        for piece in request.as_bytes().chunks(50) {
            stream.write_all(piece).await.expect("sent");
            tokio::time::sleep(check / 2).await;
        }
        let expected = format!("[PUT /{number}  abc]");
        let mut text = String::new();
        while !text.ends_with(&expected) {
            let mut bytes = [0; 1024];
            let read = tokio::time::timeout(TIMEOUT, stream.read(&mut bytes));
            let length = read.await.expect("a response").expect("open");
            assert!(length > 0, "closed after {text}");
            text.push_str(&String::from_utf8_lossy(&bytes[..length]));
        }
    }
}

/// Takes what it cannot send yet, as TLS does.
struct Buffering(Join<DuplexStream, DuplexStream>, Vec<u8>);

impl AsyncRead for Buffering {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for Buffering {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.1.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self(stream, waiting) = &mut *self;
        while !waiting.is_empty() {
            let sent = ready!(Pin::new(&mut *stream).poll_write(context, waiting))?;
            waiting.drain(..sent);
        }
        Pin::new(stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(context))?;
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

#[tokio::test]
async fn a_client_that_reads_late_gets_the_whole_response() {
    let check = Duration::from_millis(5);
    let limits = Limits {
        write: Duration::from_secs(60),
        read: check * 100,
        ..Limits::default()
    };
    let value = "x".repeat(20_000);
    let request = format!("PUT /a HTTP/1.1\r\nHost: h\r\nContent-Length: 20000\r\n\r\n{value}");

    // Send the whole request before the server starts, so that load cannot make it miss the read timeout.
    let (mut sender, requests) = duplex(request.len());
    sender.write_all(request.as_bytes()).await.expect("sent");
    let (mut client, responses) = duplex(1024);
    let server = Buffering(tokio::io::join(requests, responses), Vec::new());
    serve_stream(server, limits, peer_port(1024));

    // The connection is checked meanwhile, and looks idle.
    tokio::time::sleep(check * 250).await;
    let mut text = vec![0; value.len()];
    let read = tokio::time::timeout(TIMEOUT, client.read_exact(&mut text));
    read.await.expect("a response").expect("the whole response");
}

#[test]
fn only_the_request_line_of_a_v2_watch_looks_like_one() {
    for (request, expected) in [
        ("GET /v2/keys/a?wait=true HTTP/1.1\r\n\r\n", true),
        ("GET /v2/keys?recursive=true&wait=True", true),
        ("GET /v2/keys/await=true?nowait=true HTTP/1.1\r\n", false),
        ("GET /v2/keys/a HTTP/1.1\r\nReferer: /?wait=true&", false),
        ("GET /v2/self?wait=true HTTP/1.1\r\n\r\n", false),
    ] {
        let mut input = Input::new();
        input.waiting.extend_from_slice(request.as_bytes());
        assert_eq!(input.expects_watch(), expected, "{request}");
    }
}
