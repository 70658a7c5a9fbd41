//! Makes one HTTP/1.1 request for a health check.
//!
//! A check must pass for every server that curl accepts, and hyper is much stricter. It refuses a quote
//! in the query, a folded header, and a response that arrives before the request has left.

use std::io;

use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Take};
use tokio::net::TcpStream;

/// The limit for all status lines and headers of a response.
const HEAD_BYTES_MAX: u64 = 512 * 1024;

const VERSIONS: [&str; 5] = ["HTTP/1.0", "HTTP/1.1", "HTTP/2", "HTTP/2.0", "HTTP/3"];

const SWITCHING_PROTOCOLS: u16 = 101;

/// The reason why a request has no usable response. It quotes nothing that may be a secret.
#[derive(Debug, thiserror::Error)]
pub(super) enum HttpError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the path must have no space or control character")]
    Path,
    #[error("the server closed the connection without a response")]
    Closed,
    #[error("the response is not HTTP; for TLS or another protocol, set `health` to a command")]
    NotHttp,
    #[error("line {0} of the response is no header; an empty line must precede the body")]
    Header(usize),
    #[error("the Content-Length of the response is no number")]
    Length,
    #[error("the headers of the response exceed {} KiB", HEAD_BYTES_MAX / 1024)]
    TooLong,
}

pub(super) struct Response {
    pub(super) status: u16,
    pub(super) location: Option<String>,
    body: Take<BufReader<TcpStream>>,
}

/// The status and the headers of a final or an interim response.
struct Head {
    status: u16,
    headers: Vec<(String, String)>,
}

/// Requests `path` with exactly these `headers`, and reads the response up to its body.
pub(super) async fn get(
    mut stream: TcpStream,
    path: &str,
    headers: &[(&str, &[u8])],
) -> Result<Response, HttpError> {
    // Ignore a failed write, because a server may respond and close without reading the request.
    let _ = stream.write_all(&encode_request(path, headers)?).await;

    let mut reader = BufReader::new(stream).take(HEAD_BYTES_MAX);
    let mut head = Head::read(&mut reader).await?;
    while head.status < 200 && head.status != SWITCHING_PROTOCOLS {
        head = Head::read(&mut reader).await?;
    }

    reader.set_limit(head.find_body_length()?.unwrap_or(u64::MAX));
    let location = head.list("location").find(|value| !value.is_empty());
    Ok(Response {
        status: head.status,
        location: location.map(String::from),
        body: reader,
    })
}

impl Response {
    /// Reads the body until its declared end, the end of the connection, or an error.
    pub(super) async fn discard_body(&mut self) {
        let _ = tokio::io::copy_buf(&mut self.body, &mut tokio::io::sink()).await;
    }
}

impl Head {
    async fn read(reader: &mut Take<impl AsyncBufRead + Unpin>) -> Result<Self, HttpError> {
        let mut first = String::new();
        while first.is_empty() {
            first = read_line(reader).await?.ok_or(HttpError::Closed)?;
        }
        let status = parse_status(&first).ok_or(HttpError::NotHttp)?;

        // The end of the connection also ends the headers.
        let mut headers: Vec<(String, String)> = Vec::new();
        for number in 2.. {
            let line = read_line(reader).await?.unwrap_or_default();
            if line.is_empty() {
                break;
            }

            let is_folded = line.starts_with([' ', '\t']);
            match (headers.last_mut(), line.split_once(':')) {
                _ if line.contains('\0') => return Err(HttpError::Header(number)),
                (Some((_, value)), _) if is_folded => *value += &format!(" {}", line.trim()),
                (_, Some((name, value))) => headers.push((name.to_owned(), value.to_owned())),
                (_, None) => return Err(HttpError::Header(number)),
            }
        }
        Ok(Self { status, headers })
    }

    fn list(&self, name: &str) -> impl Iterator<Item = &str> {
        let headers = self.headers.iter();
        let matching = headers.filter(move |(other, _)| other.eq_ignore_ascii_case(name));
        matching.map(|(_, value)| value.trim())
    }

    /// Returns `None` if the body has no declared length.
    fn find_body_length(&self) -> Result<Option<u64>, HttpError> {
        if matches!(self.status, SWITCHING_PROTOCOLS | 204 | 304) {
            return Ok(Some(0));
        }
        if self.list("transfer-encoding").next().is_some() {
            return Ok(None);
        }
        let Some(text) = self.list("content-length").last() else {
            return Ok(None);
        };

        // Ignore what follows the number, because a proxy may join repeated headers with commas.
        let digits = text.split(|letter: char| !letter.is_ascii_digit()).next();
        match digits {
            Some("") | None => Err(HttpError::Length),
            Some(digits) => Ok(digits.parse().ok()),
        }
    }
}

fn encode_request(path: &str, headers: &[(&str, &[u8])]) -> Result<Vec<u8>, HttpError> {
    let (target, _fragment) = path.split_once('#').unwrap_or((path, ""));
    if target.contains(|letter: char| letter == ' ' || letter.is_ascii_control()) {
        return Err(HttpError::Path);
    }

    let mut request = format!("GET {target} HTTP/1.1\r\n").into_bytes();
    for (name, value) in headers {
        request.extend([name.as_bytes(), b": ", value, b"\r\n"].concat());
    }
    request.extend(b"\r\n");
    Ok(request)
}

/// Returns the next line without its ending, or `None` if the connection ends before that line does.
async fn read_line(
    reader: &mut Take<impl AsyncBufRead + Unpin>,
) -> Result<Option<String>, HttpError> {
    let mut bytes = Vec::new();
    reader.read_until(b'\n', &mut bytes).await?;

    if bytes.ends_with(b"\n") {
        let line = String::from_utf8_lossy(&bytes);
        Ok(Some(line.trim_end_matches(['\r', '\n']).to_owned()))
    } else if reader.limit() == 0 {
        Err(HttpError::TooLong)
    } else {
        Ok(None)
    }
}

fn parse_status(line: &str) -> Option<u16> {
    let mut words = line.split_ascii_whitespace();
    let version = words.next()?.to_ascii_uppercase();

    // The reason may follow the number without a space.
    let mut numbers = words.next()?.split(|letter: char| !letter.is_ascii_digit());
    let status = numbers.next()?.parse().ok()?;

    let is_valid = VERSIONS.contains(&version.as_str()) && (100..1000).contains(&status);
    is_valid.then_some(status)
}
