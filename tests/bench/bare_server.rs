//! A server that does nothing but HTTP: it answers each request as a member answers the GET of a key. `tests/bench/compare`
//! measures how close oxetcd comes to it.
//!
//! ```text
//! bare-server ADDRESS
//! ```

use std::error::Error;
use std::net::TcpListener;
use std::thread;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue, SERVER};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::runtime::Builder;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const BODY: &[u8] = br#"{"action":"get","node":{"key":"/bench/00000001","value":"abcdefghijklmnopqrstuvwxyzabcdefghijklmnopqrstuvwxyzabcdefghijklmnopqrstuvwxyzabcdefghijklmnopqrstuvwxyzabcdefghijklmnopqrstuvwxyzabcdefghijklmnopqrstuvwxyzabcdefghijklmnopqrstuvwxyzabcdefghijklmnopqrstuvwxyzabcdefghijklmnopqrstuvwxyzabcdefghijklmnopqrstuv","modifiedIndex":10017,"createdIndex":10017}}"#;

async fn answer(_: Request<Incoming>) -> Result<Response<Full<Bytes>>, !> {
    let mut response = Response::new(Full::new(Bytes::from_static(BODY)));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert("x-etcd-index", HeaderValue::from(10017));
    headers.insert("x-raft-index", HeaderValue::from(10020));
    headers.insert("x-raft-term", HeaderValue::from(2));
    headers.insert(
        SERVER,
        HeaderValue::from_static(concat!("oxetcd/", env!("CARGO_PKG_VERSION"))),
    );
    headers.insert(
        "x-etcd-cluster-id",
        HeaderValue::from_static("4c6b504aa99a6ef9"),
    );
    Ok(response)
}

async fn serve(stream: std::net::TcpStream) -> Result<(), Box<dyn Error>> {
    stream.set_nonblocking(true)?;
    stream.set_nodelay(true)?;
    let stream = TokioIo::new(TcpStream::from_std(stream)?);
    http1::Builder::new()
        .title_case_headers(true)
        .serve_connection(stream, service_fn(answer))
        .await?;
    Ok(())
}

fn main() -> Result<(), Box<dyn Error>> {
    let address = std::env::args().nth(1).ok_or("no address")?;
    let listener = TcpListener::bind(address)?;
    // With the default of 128, some of 256 clients wait a second for their connection.
    socket2::SockRef::from(&listener).listen(4096)?;
    // As a member does: a thread for each processor, and a connection stays on its thread.
    let mut threads = Vec::new();
    for _ in 0..thread::available_parallelism()?.get() {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        threads.push(runtime.handle().clone());
        thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    }
    for (stream, thread) in listener.incoming().zip(threads.iter().cycle()) {
        let stream = stream?;
        // A client may close its connection at any time.
        thread.spawn(async move { drop(serve(stream).await.map_err(|error| error.to_string())) });
    }
    Ok(())
}
