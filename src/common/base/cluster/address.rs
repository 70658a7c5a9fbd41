//! Addresses of members: names, IPv4, or IPv6 in brackets, with a port.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::fmt;

const EXPECTED: &str = "host:port, such as 10.0.0.1:4001, [fd00::1]:4001 or node1.example:4001";

/// The peer port of an address without one.
pub const PEER_PORT: u16 = 7001;

/// A host and a port, not yet resolved, and whether the server there uses TLS.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Address {
    /// A name or an IP address; an IPv6 address is without brackets here, and may end with `%ZONE`.
    /// At the client side also the path of a unix
    /// socket, see [`Address::parse_server`].
    pub host: String,
    /// The port; 0 for one that the system chooses.
    pub port: u16,
    /// Whether its URL is `https`.
    pub tls: bool,
    /// The one address of the name `host` to connect to; none for any of them. TLS and HTTP still use the name.
    #[doc(hidden)]
    pub ip: Option<IpAddr>,
}

/// An invalid address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}; expected {expected}")]
pub struct InvalidAddress {
    /// The fault; follows the text in a sentence.
    pub what: String,
    /// An example of a valid address.
    pub expected: &'static str,
}

fn invalid<T>(what: impl Into<String>, expected: &'static str) -> Result<T, InvalidAddress> {
    Err(InvalidAddress {
        what: what.into(),
        expected,
    })
}

impl Address {
    /// Creates an address from its parts, without checking them.
    pub fn new(host: String, port: u16, tls: bool) -> Self {
        Self {
            host,
            port,
            tls,
            ip: None,
        }
    }

    /// Returns this address, pinned to one address of its name, or to none.
    #[doc(hidden)]
    #[must_use]
    pub fn with_ip(&self, ip: Option<IpAddr>) -> Self {
        Self { ip, ..self.clone() }
    }

    /// Returns this address with the IP address that it is pinned to in place of its name.
    #[doc(hidden)]
    #[must_use]
    pub fn to_numeric(&self) -> Self {
        match self.ip {
            Some(ip) => Self::new(ip.to_string(), self.port, self.tls),
            None => self.clone(),
        }
    }

    /// Returns whether it has a host name that may stand for several hosts. `localhost` and a pinned name do not.
    #[doc(hidden)]
    pub fn is_name(&self) -> bool {
        let is_ip = self.without_zone().host.parse::<IpAddr>().is_ok();
        !is_ip && self.ip.is_none() && !self.is_socket() && !self.is_loopback()
    }

    /// This address with another port.
    #[must_use]
    pub fn with_port(&self, port: u16) -> Self {
        Self {
            port,
            ..self.clone()
        }
    }

    /// This address, with TLS or without.
    #[must_use]
    pub fn with_tls(self, tls: bool) -> Self {
        Self { tls, ..self }
    }

    /// Returns this address without an IPv6 zone, which has no meaning on other hosts.
    #[doc(hidden)]
    pub fn without_zone(&self) -> Self {
        let host = self.host.split('%').next().unwrap_or_default().to_owned();
        Self { host, ..*self }
    }

    /// Whether it is the same host and port, with TLS or without. The case of a host name makes no difference.
    pub fn is_same_endpoint(&self, other: &Self) -> bool {
        if self.ip.is_some() || other.ip.is_some() {
            return self.to_numeric().is_same_endpoint(&other.to_numeric());
        }
        self.host.eq_ignore_ascii_case(&other.host) && self.port == other.port
    }

    /// Whether it is an address of the loopback interface.
    pub fn is_loopback(&self) -> bool {
        let name = self.host.to_ascii_lowercase();
        match self.without_zone().host.parse::<IpAddr>() {
            Ok(IpAddr::V4(address)) => address.is_loopback(),
            Ok(IpAddr::V6(address)) => address.is_loopback(),
            Err(_) => name == "localhost" || name.ends_with(".localhost"),
        }
    }

    /// Whether it stands for all interfaces, such as `0.0.0.0`.
    pub fn is_unspecified(&self) -> bool {
        self.host
            .parse()
            .is_ok_and(|address: IpAddr| address.is_unspecified())
    }

    /// Whether it is the path of a unix socket on this host.
    pub fn is_socket(&self) -> bool {
        self.host.starts_with('/')
    }

    /// Returns whether a connection to it uses TCP without TLS.
    pub fn is_plain_tcp(&self) -> bool {
        !self.tls && !self.is_socket()
    }

    /// Its URL: `http://`, `https://`, `unix://` or `unixs://`, and the address.
    pub fn url(&self) -> String {
        if self.is_socket() {
            let scheme = if self.tls { "unixs" } else { "unix" };
            return format!("{scheme}://{}", self.host);
        }
        let scheme = if self.tls { "https" } else { "http" };
        format!("{scheme}://{self}").replace('%', "%25")
    }

    /// Parse `host:port`, `http://host:port/` or `https://host:port/`; the last is an address with TLS.
    ///
    /// # Errors
    ///
    /// [`InvalidAddress`]: another scheme, no valid host name, IPv4 address or bracketed IPv6 address, or no port.
    pub fn parse(text: &str) -> Result<Self, InvalidAddress> {
        let (rest, tls) = strip_scheme(text)?;
        let (host, port) = split_port(rest)?;
        match port {
            Some(port) => Ok(Self::new(host, port, tls)),
            None => invalid("has no port", EXPECTED),
        }
    }

    /// Parse the address of a server as a client names it: `unix://` and the path of a socket, or as
    /// [`Address::parse_with_port`].
    ///
    /// # Errors
    ///
    /// [`InvalidAddress`]: the path is not absolute, or as for [`Address::parse_with_port`].
    pub fn parse_server(text: &str, port: u16) -> Result<Self, InvalidAddress> {
        match text.trim().strip_prefix("unix://") {
            None => Self::parse_with_port(text, port),
            Some(path) if path.starts_with('/') && !path.contains('\0') => {
                Ok(Self::new(path.to_owned(), 0, false))
            }
            Some(_) => invalid(
                "is not the absolute path of a socket",
                "unix:///run/etcd/client.sock",
            ),
        }
    }

    /// Parse the same with an optional port, `port` by default.
    ///
    /// # Errors
    ///
    /// [`InvalidAddress`]: another scheme, no valid host name, IPv4 address or bracketed IPv6 address, or no valid
    /// port.
    pub fn parse_with_port(text: &str, port: u16) -> Result<Self, InvalidAddress> {
        let (rest, tls) = strip_scheme(text)?;
        let (host, given) = split_port(rest)?;
        Ok(Self::new(host, given.unwrap_or(port), tls))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_socket() {
            f.write_str(&self.host)
        } else if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// The text after the scheme, and whether the scheme is `https`.
fn strip_scheme(text: &str) -> Result<(&str, bool), InvalidAddress> {
    let text = text.trim();
    let text = text.trim_suffix('/');
    let Some((scheme, rest)) = text.split_once("://") else {
        return Ok((text, false));
    };
    let tls = scheme.eq_ignore_ascii_case("https");
    if !tls && !scheme.eq_ignore_ascii_case("http") {
        return invalid(format!("has the scheme {scheme:?}"), EXPECTED);
    }
    Ok((rest, tls))
}

fn split_port(text: &str) -> Result<(String, Option<u16>), InvalidAddress> {
    if text.contains('@') {
        return invalid("has a user name, which is no part of an address", EXPECTED);
    }
    if text.contains('/') {
        return invalid("has a path, which is no part of an address", EXPECTED);
    }
    if let Some(rest) = text.strip_prefix('[') {
        let Some((inside, after)) = rest.split_once(']') else {
            return invalid("has [ without ]", EXPECTED);
        };
        let host = parse_ipv6(inside)?;
        let port = match after.strip_prefix(':') {
            Some(digits) => Some(parse_port(digits)?),
            None if after.is_empty() => None,
            None => return invalid("has text after its ]", EXPECTED),
        };
        return Ok((host, port));
    }
    match text.split_once(':') {
        Some((_, rest)) if rest.contains(':') => {
            invalid("has an IPv6 address without brackets", EXPECTED)
        }
        Some((name, digits)) => Ok((parse_host(name)?, Some(parse_port(digits)?))),
        None => Ok((parse_host(text)?, None)),
    }
}

/// Parses an IPv6 address with an optional zone after `%`, or after `%25` as in URLs.
fn parse_ipv6(text: &str) -> Result<String, InvalidAddress> {
    let encoded = text.split_once("%25").filter(|(_, zone)| !zone.is_empty());
    let (address, zone) = encoded.or(text.split_once('%')).unzip();
    let Ok(address) = address.unwrap_or(text).parse::<Ipv6Addr>() else {
        return invalid("has no IPv6 address in its brackets", EXPECTED);
    };
    let is_part = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    match zone {
        None => Ok(address.to_string()),
        Some(zone) if (1..16).contains(&zone.len()) && zone.bytes().all(is_part) => {
            Ok(format!("{address}%{zone}"))
        }
        Some(_) => invalid(
            "has no interface name after its %",
            "an address such as [fe80::1%eth0]:7001",
        ),
    }
}

fn parse_port(digits: &str) -> Result<u16, InvalidAddress> {
    let number = digits.bytes().all(|byte| byte.is_ascii_digit());
    match digits.parse() {
        Ok(port) if number => Ok(port),
        _ => invalid("has no port from 0 to 65535", EXPECTED),
    }
}

/// A host name as the DNS allows it, underscores included, or an IPv4 address.
fn parse_host(text: &str) -> Result<String, InvalidAddress> {
    const NAME_MAX: usize = 253;
    const LABEL_MAX: usize = 63;
    if text.is_empty() {
        return invalid("has no host", EXPECTED);
    }
    if text.parse::<Ipv4Addr>().is_ok() {
        return Ok(String::from(text));
    }
    let name = text.trim_suffix('.');
    let is_label = |label: &str| {
        label
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
    };
    let labels = name
        .split('.')
        .all(|label| !label.is_empty() && label.len() <= LABEL_MAX && is_label(label));
    if !labels || name.len() > NAME_MAX {
        return invalid("has no valid host name", EXPECTED);
    }
    // No host name ends in a number: this is a mistyped IPv4 address, which some resolvers would complete.
    let last = name.rsplit('.').next().unwrap_or_default();
    if last.bytes().all(|byte| byte.is_ascii_digit()) {
        return invalid("has no valid IPv4 address", EXPECTED);
    }
    Ok(String::from(text))
}

/// Parse the address of a peer: `HOST` or `HOST:PORT`, optionally as a URL with `http://` or `https://` and with a
/// slash at the end. The default port is 7001.
///
/// # Errors
///
/// [`InvalidAddress`]: as for [`Address::parse_with_port`], or port 0.
pub fn peer_address(text: &str) -> Result<Address, InvalidAddress> {
    let address = Address::parse_with_port(text, PEER_PORT)?;
    if address.port == 0 {
        return Err(InvalidAddress {
            what: "has port 0".to_owned(),
            expected: "a port from 1 to 65535",
        });
    }
    Ok(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_parsed() {
        for (text, shown) in [
            ("10.0.0.1:7002", "10.0.0.1:7002"),
            ("10.0.0.1", "10.0.0.1:7001"),
            ("http://node-1.example:80", "node-1.example:80"),
            ("http://node_1/", "node_1:7001"),
            ("10.0.0.1:7002/", "10.0.0.1:7002"),
            ("[::1]:9", "[::1]:9"),
            ("[fe80::1%eth0]:9", "[fe80::1%eth0]:9"),
            ("http://[fe80::1%25eth0.2]", "[fe80::1%eth0.2]:7001"),
            ("http://[fe80::1]/", "[fe80::1]:7001"),
        ] {
            let address = peer_address(text).expect(text);
            assert_eq!(address.to_string(), shown);
            assert_eq!(peer_address(&address.to_string()), Ok(address));
        }
        assert!(peer_address("https://a").is_ok_and(|address| address.tls));
    }

    #[test]
    fn invalid_addresses_are_refused() {
        for text in [
            "",
            ":7001",
            "a:",
            "a:0",
            "a:+1",
            "a:65536",
            "a:1:2",
            "::1",
            "[::1",
            "[::1]7001",
            "[a]:1",
            "[fe80::1%]:1",
            "a b:1",
            "a\r\nb",
            "ftp://a",
            "http://a/b",
            "http://user@a",
            "http://",
            "a:1//",
            "/",
        ] {
            assert!(peer_address(text).is_err(), "{text:?}");
        }
    }
}
