//! etcd's lists of URLs.

use std::net::{IpAddr, ToSocketAddrs};
use std::path::PathBuf;

use oxetcd_base::cluster::Address;
use oxetcd_base::util::redact::excerpt;

use super::{InvalidValue, invalid, split_list};

const EXPECTED: &str = "URLs such as http://10.0.0.1:2379,https://127.0.0.1:2379";

/// A `unix://PATH` or `unixs://PATH` URL. As in etcd, a relative path starts at the working directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SocketUrl {
    pub path: PathBuf,
    pub tls: bool,
}

impl SocketUrl {
    pub fn url(&self) -> String {
        let scheme = if self.tls { "unixs" } else { "unix" };
        format!("{scheme}://{}", self.path.display())
    }
}

/// Parses a list of client URLs, of which `parse_others` gets those that are not of sockets.
pub(crate) fn parse_client_urls(
    text: &str,
    parse_others: fn(&str) -> Result<Vec<Address>, InvalidValue>,
) -> Result<(Vec<Address>, Vec<SocketUrl>), InvalidValue> {
    let mut sockets: Vec<SocketUrl> = Vec::new();
    let mut others = Vec::new();
    for url in split_list(text)? {
        let Some((scheme @ ("unix" | "unixs"), path)) = url.split_once("://") else {
            others.push(url);
            continue;
        };
        if path.is_empty() {
            return invalid(
                format!("contains {url:?}, which has no path"),
                "unix://PATH",
            );
        }

        let socket = SocketUrl {
            path: PathBuf::from(path),
            tls: scheme == "unixs",
        };
        match sockets.iter().find(|other| other.path == socket.path) {
            None => sockets.push(socket),
            Some(other) if other.tls == socket.tls => {}
            Some(_) => {
                return invalid(
                    format!("has both unix and unixs at {:?}", excerpt(path)),
                    "another path for one of them",
                );
            }
        }
    }

    if others.is_empty() && !sockets.is_empty() {
        return Ok((Vec::new(), sockets));
    }
    Ok((parse_others(&others.join(","))?, sockets))
}

/// Parses a comma-separated list of at least one `http` or `https` URL.
pub(crate) fn parse_urls(text: &str) -> Result<Vec<Address>, InvalidValue> {
    let parse = |url: &str| {
        let problem = |what: &str| format!("contains {:?}, which {what}", excerpt(url));
        match url.split_once("://") {
            Some(("unix" | "unixs", _)) => invalid(
                problem("is not supported"),
                "http and https URLs, because only client URLs may be sockets",
            ),
            Some(_) => Address::parse(url).or_else(|error| invalid(problem(&error.what), EXPECTED)),
            None => invalid(problem("has no scheme"), EXPECTED),
        }
    };
    match split_list(text)? {
        urls if urls.is_empty() => invalid("contains no URL", EXPECTED),
        urls => urls.into_iter().map(parse).collect(),
    }
}

/// Parses URLs to listen at, and leaves out those that another one covers. As in Go, `0.0.0.0` includes IPv6.
pub(crate) fn parse_listen_urls(text: &str) -> Result<Vec<Address>, InvalidValue> {
    let mut urls = parse_urls(text)?;
    for url in &mut urls {
        if url.is_unspecified() {
            url.host = String::from("::");
        } else if url.host.eq_ignore_ascii_case("localhost") {
            url.host = String::from("127.0.0.1");
        }
    }
    urls.sort_by_key(|url| !url.is_unspecified());
    let mut distinct: Vec<Address> = Vec::new();
    for url in urls {
        let covers = |other: &&Address| {
            other.port == url.port && (other.is_unspecified() || other.host == url.host)
        };
        match distinct.iter().find(covers) {
            None => distinct.push(url),
            Some(other) if other.tls == url.tls => {}
            Some(_) => {
                return invalid(
                    format!("has both http and https at {url}"),
                    "another port or address for one of them",
                );
            }
        }
    }
    Ok(distinct)
}

/// Returns the URL that is advertised: the first that other hosts can use, or else the first. `0.0.0.0` becomes `localhost`.
pub(crate) fn choose_advertised(urls: impl IntoIterator<Item = Address>) -> Option<Address> {
    let urls = urls.into_iter().map(|mut url| {
        if url.is_unspecified() {
            url.host = String::from("localhost");
        }
        url
    });
    urls.min_by_key(Address::is_loopback)
}

/// Parses the peer URLs of a member, and returns the one that all members choose, in whichever order they list them.
pub fn parse_peer_url(text: &str) -> Result<Address, InvalidValue> {
    let mut urls = parse_urls(text)?;
    urls.sort();
    choose_advertised(urls).map_or_else(|| invalid("contains no URL", EXPECTED), Ok)
}

/// Tells whether two addresses are equal, or resolve to the same one, which is enough for etcd.
pub fn is_same_place(one: &Address, other: &Address) -> bool {
    compare_places(one, other) == Ok(true)
}

/// Does the same as [`is_same_place`], but fails with the address whose name it needs and cannot resolve.
pub(crate) fn compare_places(one: &Address, other: &Address) -> Result<bool, Address> {
    if one.is_same_endpoint(other) {
        return Ok(true);
    }
    if one.port != other.port {
        return Ok(false);
    }

    let resolve = |address: &Address| -> Result<Vec<IpAddr>, Address> {
        match (address.host.as_str(), address.port).to_socket_addrs() {
            Ok(sockets) => Ok(sockets.map(|socket| socket.ip()).collect()),
            Err(_) => Err(address.clone()),
        }
    };
    let others = resolve(other)?;
    Ok(resolve(one)?.iter().any(|ip| others.contains(ip)))
}
