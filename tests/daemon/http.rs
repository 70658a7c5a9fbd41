//! A minimal HTTP client: one request on one connection.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::wait::TIMEOUT;

/// A response.
#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    pub head: String,
    pub body: String,
}

impl Answer {
    /// The number in a header.
    pub fn number(&self, header: &str) -> Option<u64> {
        let prefix = format!("{}:", header.to_lowercase());
        let line = self
            .head
            .lines()
            .find(|line| line.to_lowercase().starts_with(&prefix))?;
        line.split_once(':')?.1.trim().parse().ok()
    }

    /// The body, parsed as JSON.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

/// Send a request. Fails if the server is not reachable or the response takes longer than `timeout`.
pub fn request(
    to: SocketAddr,
    method: &str,
    path: &str,
    form: &str,
    timeout: Duration,
) -> std::io::Result<Answer> {
    request_with(to, method, path, "", form, timeout)
}

/// The same with more headers, each with its line end. A body that begins with a brace is sent as JSON.
pub fn request_with(
    to: SocketAddr,
    method: &str,
    path: &str,
    head: &str,
    form: &str,
    timeout: Duration,
) -> std::io::Result<Answer> {
    receive(send(to, method, path, head, form, timeout)?)
}

/// Starts a watch, and returns its connection once the response has begun: the member has registered the watch then.
pub fn open_watch(to: SocketAddr, path: &str, head: &str) -> TcpStream {
    let stream = send(to, "GET", path, head, "", TIMEOUT).expect("it listens");
    assert_eq!(stream.peek(&mut [0]).expect("a response head"), 1);
    stream
}

fn send(
    to: SocketAddr,
    method: &str,
    path: &str,
    head: &str,
    form: &str,
    timeout: Duration,
) -> std::io::Result<TcpStream> {
    let mut stream = TcpStream::connect_timeout(&to, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_nodelay(true)?;
    let length = form.len();
    let kind = match form.starts_with('{') {
        true => "application/json",
        false => "application/x-www-form-urlencoded",
    };
    write!(
        stream,
        "{method} {path} HTTP/1.1\r\nHost: {to}\r\nConnection: close\r\n\
         Content-Type: {kind}\r\n{head}Content-Length: {length}\r\n\r\n{form}"
    )?;
    Ok(stream)
}

/// Reads a response to its end. Fails if it is incomplete.
pub fn receive(mut stream: TcpStream) -> std::io::Result<Answer> {
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes)?;
    let cut_short = || std::io::Error::new(std::io::ErrorKind::UnexpectedEof, "no whole answer");
    let (head, body) = split_once(&bytes, b"\r\n\r\n").ok_or_else(cut_short)?;
    let (head, text) = (String::from_utf8_lossy(head), String::from_utf8_lossy);
    let status = head
        .split(' ')
        .nth(1)
        .and_then(|status| status.parse().ok());
    let status = status.ok_or_else(cut_short)?;
    let mut answer = Answer {
        status,
        head: head.clone().into_owned(),
        body: text(body).into_owned(),
    };
    if head.contains("Transfer-Encoding: chunked") {
        let content = join_chunks(body).ok_or_else(cut_short)?;
        answer.body = text(&content).into_owned();
    }
    match answer.number("content-length") {
        Some(length) if (body.len() as u64) < length => Err(cut_short()),
        _ => Ok(answer),
    }
}

/// The content of a chunked body; none if its end is missing.
fn join_chunks(mut rest: &[u8]) -> Option<Vec<u8>> {
    let mut content = Vec::new();
    loop {
        let (length, after) = split_once(rest, b"\r\n")?;
        let length = usize::from_str_radix(std::str::from_utf8(length).ok()?, 16).ok()?;
        if length == 0 {
            return Some(content);
        }
        content.extend_from_slice(after.get(..length)?);
        rest = after.get(length..)?.strip_prefix(b"\r\n")?;
    }
}

/// What is before and after the first `separator`.
fn split_once<'a>(bytes: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let mut windows = bytes.windows(separator.len());
    let at = windows.position(|window| window == separator)?;
    Some((&bytes[..at], &bytes[at + separator.len()..]))
}
