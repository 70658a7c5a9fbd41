//! Checks a service's port by TCP or HTTP, in the caller's process. It connects to no other address.

use std::path::Path;
use std::time::Duration;

use hyper::header::{HOST, HeaderName, HeaderValue};
use hyper::{HeaderMap, StatusCode};
use tokio::time::{Instant, timeout_at};

use oxetcd_base::cluster::Address;
use oxetcd_base::util::user_file;
use oxetcd_client::resolve_location;
use oxetcd_fleet::report::{HealthRedirect, HealthResult, RedirectTarget};
use oxetcd_hookfile::schema::health::DEFAULT_CHECK_TIMEOUT;
use oxetcd_hookfile::schema::probe::{HeaderSource, Probe, StatusRule};
use oxetcd_system::net::{ConnectError, ConnectOptions, connect_tcp};

use super::fault::HealthFault;
use super::http;
use super::tcp::{OwnSockets, TcpCheck, find_other_address};
use crate::systemd::UnitWatch;

const REDIRECTS_MAX: usize = 5;

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// The longest time for which a response's body is read.
const BODY_TIMEOUT: Duration = Duration::from_millis(100);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum ProbeFault {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("{0}")]
    Request(String),
    #[error("no response within {} s", .0.as_secs_f64())]
    Timeout(Duration),
    #[error("response with status {0}")]
    Status(u16),
    #[error(
        "response with status {status}, a redirect out of this instance to {url}; in `health`, set {remedy}"
    )]
    ForeignRedirect {
        status: u16,
        url: String,
        remedy: String,
    },
    #[error(
        "more than {REDIRECTS_MAX} redirects; if they need cookies, set `health` to a path that responds with 2xx"
    )]
    TooManyRedirects,
}

impl ProbeFault {
    /// Returns the fault of a check of `address` that has failed in this way. Its text begins with `place`.
    fn to_health_fault(&self, address: &Address, place: &str) -> HealthFault {
        if *self == Self::Connect(ConnectError::Refused)
            && let Some(other) = find_other_address(address)
        {
            let text = format!(
                "{place}: {self}; the port is open at {other}, but not at this host's address"
            );
            return HealthFault::Failed(HealthResult::OtherAddress, text);
        }

        let result = match self {
            Self::Connect(ConnectError::Refused) => HealthResult::ClosedPort,
            Self::Connect(ConnectError::Timeout(_))
            | Self::Timeout(_)
            | Self::Status(502..=504) => HealthResult::Unavailable,
            Self::Connect(_)
            | Self::Request(_)
            | Self::Status(_)
            | Self::ForeignRedirect { .. }
            | Self::TooManyRedirects => HealthResult::Other,
        };
        HealthFault::Failed(result, format!("{place}: {self}"))
    }
}

struct Reply {
    status: StatusCode,
    /// The server and the path of a redirect, if it has a valid HTTP or HTTPS target.
    location: Option<(Address, String)>,
}

/// The requests of one run of an HTTP check.
struct Exchange<'a> {
    address: Address,
    /// The options of each connection. Their timeout is also that of the whole check.
    options: ConnectOptions,
    deadline: Instant,
    probe: &'a Probe,
    /// The headers of each request, which replace the default ones.
    headers: HeaderMap,
    first_path: &'a str,
    /// The path of the latest request.
    path: String,
}

/// Checks `port` at `host` once. Returns the redirect if the check has passed with nothing better.
pub(super) async fn check_port(
    probe: &Probe,
    host: Option<&str>,
    port: u16,
    tcp: &TcpCheck,
    watch: &mut UnitWatch,
) -> Result<Option<HealthRedirect>, HealthFault> {
    // Do not fall back to loopback, because a service that listens only there is unreachable for its balancers.
    let Some(host) = host.map(String::from) else {
        let reason = "ETCD_HOST_ADDRESS must be set to this host's address";
        return Err(HealthFault::Unknown(reason.to_owned()));
    };
    let address = Address::new(host, port, false);
    let timeout = probe.timeout_seconds.map(Duration::from_secs);
    let options = ConnectOptions {
        timeout: timeout.unwrap_or(DEFAULT_CHECK_TIMEOUT),
        keepalive: None,
    };

    let Some(path) = &probe.path else {
        let own = OwnSockets::find(watch, &probe.units);
        return match tcp.run(&address, options, own).await {
            Ok(()) => Ok(None),
            Err(error) => {
                Err(ProbeFault::Connect(error).to_health_fault(&address, &address.to_string()))
            }
        };
    };

    let mut exchange = Exchange {
        address,
        options,
        deadline: Instant::now() + options.timeout,
        probe,
        headers: read_headers(probe)?,
        first_path: path,
        path: path.clone(),
    };
    exchange.judge().await.map_err(|fault| {
        let mut place = format!("http://{}{path}", exchange.address);
        if exchange.path != *path {
            place += &format!(", redirected to {}", strip_query(&exchange.path));
        }
        fault.to_health_fault(&exchange.address, &place)
    })
}

/// Reads the headers. An error quotes no value, because that may be a secret.
fn read_headers(probe: &Probe) -> Result<HeaderMap, HealthFault> {
    let mut headers = HeaderMap::new();
    for (name, source) in &probe.headers {
        let value = match source {
            HeaderSource::Text(text) => text.clone().into_bytes(),
            HeaderSource::File(path) => user_file::read_bytes(Path::new(path), user_file::SIZE_MAX)
                .map_err(|error| HealthFault::Unknown(format!("cannot read {path}: {error}")))?,
        };

        let value = HeaderValue::from_bytes(value.trim_ascii());
        let (Ok(header), Ok(value)) = (HeaderName::try_from(name), value) else {
            let reason = format!("the header {name} must be one line of text");
            return Err(HealthFault::Unknown(reason));
        };
        headers.insert(header, value);
    }
    Ok(headers)
}

impl Exchange<'_> {
    async fn judge(&mut self) -> Result<Option<HealthRedirect>, ProbeFault> {
        let rule = self.probe.rule;
        let mut reply = self.fetch(rule).await?;

        // WordPress redirects `Host: ADDRESS:80` to the bare address. A 4xx there is then the end of
        // a redirect, so a path that passes for the announcer must not fail because of it.
        let has_omitted_port = self.address.port == HTTP_PORT;
        if rule == StatusRule::NoServerError && has_omitted_port && reply.status.is_client_error() {
            reply = self.fetch(StatusRule::FirstResponse).await?;
        }

        if reply.status.as_u16() >= 400 {
            return Err(ProbeFault::Status(reply.status.as_u16()));
        }
        if rule != StatusRule::FirstResponse {
            reply = self.follow(reply).await?;
        }

        let status = reply.status.as_u16();
        let is_healthy = match rule {
            StatusRule::FirstResponse | StatusRule::NoServerError => status < 500,
            StatusRule::FinalSuccess => reply.status.is_success(),
        };
        if is_healthy {
            return Ok(self.describe_redirect(&reply));
        }

        let Some((server, path)) = reply.location else {
            return Err(ProbeFault::Status(status));
        };
        let scheme = if server.tls { "https" } else { "http" };
        let url = format!("{scheme}://{}{}", to_authority(&server), strip_query(&path));
        let remedy = self.suggest_remedy(&server);
        Err(ProbeFault::ForeignRedirect {
            status,
            url,
            remedy,
        })
    }

    /// Names the settings that may avoid a redirect to `server`. A header that is already set cannot.
    fn suggest_remedy(&self, server: &Address) -> String {
        let mut missing = Vec::new();
        if !self.headers.contains_key(HOST) {
            missing.push("Host");
        }
        if server.tls && !self.headers.contains_key("x-forwarded-proto") {
            missing.push("X-Forwarded-Proto");
        }

        if missing.is_empty() {
            return String::from("a `path` that responds with 2xx");
        }
        format!(
            "`headers` such as {}, or another `path`",
            missing.join(" or ")
        )
    }

    /// Returns the first response that is no redirect within the instance.
    async fn follow(&mut self, mut reply: Reply) -> Result<Reply, ProbeFault> {
        let mut redirects = 0;
        while let Some((server, path)) = &reply.location
            && self.is_instance(server)
        {
            if redirects == REDIRECTS_MAX {
                return Err(ProbeFault::TooManyRedirects);
            }
            redirects += 1;

            self.path.clone_from(path);
            reply = self.fetch(self.probe.rule).await?;
        }
        Ok(reply)
    }

    /// Returns whether `server` is the instance, by its address or by the name in the `Host` header.
    fn is_instance(&self, server: &Address) -> bool {
        let host = self.headers.get(HOST);
        let named =
            host.and_then(|host| Address::parse_with_port(host.to_str().ok()?, HTTP_PORT).ok());

        // nginx adds the port on which it listens to the name.
        let address = self.address.without_zone();
        let named_with_port = named.as_ref().map(|named| named.with_port(address.port));

        let mut names = [Some(address), named, named_with_port]
            .into_iter()
            .flatten();
        !server.tls && names.any(|name| name.is_same_endpoint(&server.without_zone()))
    }

    fn describe_redirect(&self, reply: &Reply) -> Option<HealthRedirect> {
        if !reply.status.is_redirection() {
            return None;
        }

        let server = reply.location.as_ref().map(|(server, _)| server);
        let target = match server {
            Some(server) if self.is_instance(server) => RedirectTarget::Instance,
            Some(server) if server.tls => RedirectTarget::Https,
            Some(_) | None => RedirectTarget::Elsewhere,
        };
        let other_host = server.filter(|server| server.host != self.address.host);
        Some(HealthRedirect::new(
            self.first_path,
            target,
            other_host.map(to_authority),
        ))
    }

    async fn fetch(&self, rule: StatusRule) -> Result<Reply, ProbeFault> {
        let address = &self.address;
        let host = match rule {
            StatusRule::FirstResponse => address.without_zone().to_string(),
            StatusRule::NoServerError | StatusRule::FinalSuccess => to_authority(address),
        };
        let headers = self.list_headers(&host);

        let sending = async {
            let stream = connect_tcp(address, self.options).await?;
            http::get(stream, &self.path, &headers)
                .await
                .map_err(to_fault)
        };
        let sent = timeout_at(self.deadline, sending).await;
        let mut response = sent.map_err(|_| ProbeFault::Timeout(self.options.timeout))??;

        // Read the body, because many servers log an error when a client leaves early.
        let body_deadline = self.deadline.min(Instant::now() + BODY_TIMEOUT);
        let _ = timeout_at(body_deadline, response.discard_body()).await;

        let status = StatusCode::from_u16(response.status).map_err(to_fault)?;
        let location = match &response.location {
            Some(target) if status.is_redirection() => {
                resolve_location(address, &self.path, target)
            }
            Some(_) | None => None,
        };
        Ok(Reply { status, location })
    }

    /// Lists the headers of a request. The user's keep their spelling, because some servers mind the case.
    fn list_headers<'h>(&'h self, default_host: &'h str) -> Vec<(&'h str, &'h [u8])> {
        let mut headers = vec![
            ("Host", default_host.as_bytes()),
            ("User-Agent", b"etcdctl-probe"),
            ("Accept", b"*/*"),
            ("Connection", b"close"),
        ];

        for name in self.probe.headers.keys() {
            let header = (name.as_str(), self.headers[name].as_bytes());
            let mut earlier = headers.iter_mut();
            match earlier.find(|(other, _)| other.eq_ignore_ascii_case(name)) {
                Some(replaced) => *replaced = header,
                None => headers.push(header),
            }
        }
        headers
    }
}

/// Formats an address as curl does in `Host`, without the scheme's default port.
fn to_authority(address: &Address) -> String {
    let default_port = if address.tls { HTTPS_PORT } else { HTTP_PORT };
    let text = address.without_zone().to_string();
    text.trim_suffix(&format!(":{default_port}")).to_owned()
}

/// Removes the query of a redirect's target, which may have a token.
fn strip_query(path: &str) -> &str {
    path.split_once('?').map_or(path, |(before, _)| before)
}

fn to_fault(error: impl std::error::Error) -> ProbeFault {
    ProbeFault::Request(error.to_string())
}
