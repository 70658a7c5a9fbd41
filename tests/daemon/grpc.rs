//! A minimal gRPC client that shows the transport: it sends any bytes, and messages in JSON.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::stream::{self, BoxStream, StreamExt};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http2::{self, SendRequest};
use hyper::{HeaderMap, Request};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::cluster::TIMEOUT;

type RequestBody = StreamBody<BoxStream<'static, Result<Frame<Bytes>, !>>>;

/// A connection, and the metadata of its calls.
#[derive(Clone)]
pub struct Channel {
    sender: SendRequest<RequestBody>,
    authority: String,
    metadata: HeaderMap,
}

/// An open call. Dropping it cancels the call.
pub struct Call {
    /// The limit of the wait for each frame.
    pub frame_timeout: Duration,
    requests: Option<UnboundedSender<Bytes>>,
    head: HeaderMap,
    body: Incoming,
    received: BytesMut,
}

/// The code and the text of a status.
pub type Ended = (Code, String);

/// Returns a message with gRPC's prefix.
pub fn frame(message: impl AsRef<[u8]>) -> Bytes {
    let message = message.as_ref();
    [&[0], &(message.len() as u32).to_be_bytes()[..], message]
        .concat()
        .into()
}

impl Channel {
    pub async fn connect(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).await.expect("it listens");
        stream.set_nodelay(true).expect("an option");
        let authority = address.to_string();
        Self {
            authority,
            ..Self::over(stream).await
        }
    }

    /// Connects with a flow-control window of this many bytes for each call.
    pub async fn connect_with_window(address: SocketAddr, bytes: u32) -> Self {
        let stream = TcpStream::connect(address).await.expect("it listens");
        stream.set_nodelay(true).expect("an option");
        Self::start(stream, Some(bytes)).await
    }

    pub async fn over(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Self {
        Self::start(stream, None).await
    }

    async fn start(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        window: Option<u32>,
    ) -> Self {
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder.initial_stream_window_size(window);
        let handshake = builder.handshake(TokioIo::new(stream));
        let (sender, connection) = handshake.await.expect("HTTP/2");
        tokio::spawn(connection);
        let channel = Self {
            sender,
            authority: "localhost".to_owned(),
            metadata: HeaderMap::new(),
        };
        channel.with("content-type", "application/grpc+json")
    }

    /// Returns the same connection with further metadata.
    pub fn with(&self, name: &'static str, value: &str) -> Self {
        let mut channel = self.clone();
        channel
            .metadata
            .insert(name, value.parse().expect("a value"));
        channel
    }

    pub fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Starts a call such as `KV/Put` with these bytes; with `stays_open`, more can follow.
    pub async fn open(&self, method: &str, bytes: Bytes, stays_open: bool) -> hyper::Result<Call> {
        let (requests, mut queue) = unbounded_channel();
        requests.send(bytes).expect("it is open");
        let requests = stays_open.then_some(requests);
        let frames = stream::poll_fn(move |context| queue.poll_recv(context));
        let package = if method.contains('.') || method.starts_with("v3/") {
            ""
        } else {
            "etcdserverpb."
        };
        let request = Request::post(format!("http://{}/{package}{method}", self.authority));
        let body = StreamBody::new(frames.map(|bytes| Ok(Frame::data(bytes))).boxed());
        let mut request = request.body(body).expect("a request");
        *request.headers_mut() = self.metadata.clone();
        let response = timeout(TIMEOUT, self.sender.clone().send_request(request)).await;
        let (head, body) = response.expect("a response in time")?.into_parts();
        Ok(Call {
            frame_timeout: TIMEOUT,
            requests,
            head: head.headers,
            body,
            received: BytesMut::new(),
        })
    }

    /// Makes a unary call with these bytes as its body.
    pub async fn send(&self, method: &str, body: Bytes) -> Result<Bytes, Ended> {
        let mut call = self.open(method, body, false).await.expect("a response");
        let response = call.next_bytes().await?;
        assert_eq!(call.end().await.0, Code::Ok);
        Ok(response)
    }

    pub async fn call(&self, method: &str, json: &str) -> Result<Value, Ended> {
        let response = self.send(method, frame(json)).await?;
        Ok(serde_json::from_slice(&response).expect("JSON"))
    }

    /// Returns the status of a call that must fail.
    pub async fn fail(&self, method: &str, json: &str) -> Ended {
        self.call(method, json).await.expect_err(method)
    }

    /// Starts a watch of the key `a`, and waits until it is created.
    pub async fn watch(&self) -> Call {
        let create = frame(r#"{"create_request":{"key":"YQ=="}}"#);
        let mut watch = self
            .open("Watch/Watch", create, true)
            .await
            .expect("a stream");
        assert_eq!(watch.next().await["created"], true);
        watch
    }
}

impl Call {
    pub fn send(&self, bytes: Bytes) {
        let requests = self.requests.as_ref().expect("it stays open");
        requests.send(bytes).expect("the call goes on");
    }

    pub async fn next(&mut self) -> Value {
        serde_json::from_slice(&self.next_bytes().await.expect("a message")).expect("JSON")
    }

    /// Returns the status, which must come next.
    pub async fn end(&mut self) -> Ended {
        self.next_bytes().await.expect_err("no more messages")
    }

    /// Reads the rest of the response, and returns whether it ends with a reset.
    pub async fn ends_with_reset(self) -> bool {
        let rest = timeout(TIMEOUT, self.body.collect()).await;
        rest.expect("an end in time").is_err()
    }

    /// Returns the next message, or the status.
    pub async fn next_bytes(&mut self) -> Result<Bytes, Ended> {
        loop {
            let length = self
                .received
                .get(1..5)
                .map(|mut length| length.get_u32() as usize);
            if let Some(length) = length.filter(|length| self.received.len() >= 5 + length) {
                return Ok(self.received.split_to(5 + length).freeze().slice(5..));
            }
            if let Some(status) = Status::from_header_map(&self.head) {
                return Err((status.code(), status.message().to_owned()));
            }
            let frame = timeout(self.frame_timeout, self.body.frame())
                .await
                .expect("a frame in time");
            match frame.expect("a status").expect("no reset").into_data() {
                Ok(data) => self.received.extend_from_slice(&data),
                Err(trailers) => self.head = trailers.into_trailers().expect("trailers"),
            }
        }
    }
}
