//! A response, and the JSON of the keys API in it.

use bytes::Bytes;
use hyper::HeaderMap;
use hyper::header::{HeaderValue, SERVER};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use oxetcd_base::cluster::Address;
use oxetcd_system::net::http::OWN_SERVER;

use super::error::Error;
use super::response::{Response, read_number};

/// The prefix of this project's `Server` header.
const SERVER_PREFIX: &str = "oxetcd/";

/// The deepest JSON that is parsed: keys have up to 128 levels, each with its node and its list of nodes.
pub const DEPTH_MAX: usize = 300;

/// A whole response.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The member that sent it, after redirects.
    pub member: Address,
    /// Its status.
    pub status: u16,
    /// The store's index (`X-Etcd-Index`).
    pub index: Option<u64>,
    /// The index of the Raft log (`X-Raft-Index`).
    pub raft_index: Option<u64>,
    /// The Raft term (`X-Raft-Term`).
    pub raft_term: Option<u64>,
    /// Whether it comes from a server of this project.
    pub is_oxetcd: bool,
    /// Whether that server runs a release that is too old for this client.
    #[doc(hidden)]
    pub is_too_old: bool,
    /// The major and the minor number of that server's release. A worker gives its own.
    #[doc(hidden)]
    pub release: Option<[u32; 2]>,
    /// Its body.
    pub body: Bytes,
}

/// An event of the keys API.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Event {
    /// The action.
    pub action: String,
    /// The node after the action.
    pub node: Node,
    /// The node before the action.
    pub prev_node: Option<Node>,
}

/// A node of the tree: a file or a directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Node {
    /// The key; empty for the root.
    pub key: String,
    /// The value of a file.
    pub value: Option<String>,
    /// Whether it is a directory.
    pub dir: bool,
    /// When it expires, in the server's format.
    pub expiration: Option<String>,
    /// The seconds until it expires.
    pub ttl: Option<i64>,
    /// Its children.
    pub nodes: Vec<Node>,
    /// The index of its last change.
    pub modified_index: u64,
    /// The index of its creation.
    pub created_index: u64,
}

impl Node {
    /// The key for output: later servers omit the key of the root.
    pub fn shown_key(&self) -> &str {
        if self.key.is_empty() { "/" } else { &self.key }
    }

    /// The highest index of a change in the node and below it.
    pub fn newest_index(&self) -> u64 {
        let below = self.nodes.iter().map(Self::newest_index);
        below.fold(self.modified_index, u64::max)
    }
}

impl Answer {
    pub(super) fn new(member: Address, response: Response) -> Self {
        let release = read_release(&response.headers);
        Self {
            member,
            status: response.status.as_u16(),
            index: read_number(&response.headers, "x-etcd-index"),
            raft_index: read_number(&response.headers, "x-raft-index"),
            raft_term: read_number(&response.headers, "x-raft-term"),
            is_oxetcd: release.is_some(),
            is_too_old: release.is_some_and(oxetcd_fleet::release::is_too_old),
            release: release.and_then(oxetcd_fleet::release::parse_number),
            body: response.body,
        }
    }

    /// Whether the status is 2xx.
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// Returns the reason with which a member refuses a whole connection, such as that of a revoked key.
    #[doc(hidden)]
    pub fn read_refusal(&self) -> Option<String> {
        let body = (self.status == 403).then_some(&self.body)?;
        let json: serde_json::Value = serde_json::from_slice(body).ok()?;
        json["message"].as_str().map(str::to_owned)
    }

    /// Returns the error of a response that is no success: that of the API, or else its text.
    #[doc(hidden)]
    pub fn to_error(&self) -> Error {
        let invalid = |_| Error::InvalidResponse {
            member: self.member.clone(),
            status: self.status,
            cause: self.read_refusal().unwrap_or_else(|| {
                Vec::from_iter(
                    String::from_utf8_lossy(&self.body)
                        .split_whitespace()
                        .take(40),
                )
                .join(" ")
            }),
        };
        serde_json::from_slice(&self.body).map_or_else(invalid, Error::Api)
    }

    /// The event in the body.
    ///
    /// # Errors
    ///
    /// [`Error::Api`] if the body has an error of the API; [`Error::InvalidResponse`] if it has neither.
    pub fn event(&self) -> Result<Event, Error> {
        let invalid = |error: serde_json::Error| Error::InvalidResponse {
            member: self.member.clone(),
            status: self.status,
            cause: if let Some(reason) = self.read_refusal() {
                reason
            } else if self.is_oxetcd && self.status == 404 {
                String::from(
                    "no v2 keys API at this address; use the unix socket, or a client URL with enable-v2",
                )
            } else {
                format!("not a response of the v2 keys API ({error})")
            },
        };
        if self.is_success() {
            return parse(&self.body).map_err(invalid);
        }
        match serde_json::from_slice(&self.body) {
            Ok(error) => Err(Error::Api(error)),
            Err(error) => Err(invalid(error)),
        }
    }
}

/// Returns the release of oxetcd that has sent a response; none for another server.
pub(super) fn read_release(headers: &HeaderMap) -> Option<&str> {
    let server = headers.get(OWN_SERVER).or_else(|| headers.get(SERVER))?;
    parse_release(server)
}

/// Returns the release in a header that names a server, if that server is of this project.
pub(super) fn parse_release(server: &HeaderValue) -> Option<&str> {
    server.to_str().ok()?.strip_prefix(SERVER_PREFIX)
}

/// Parse an event. Directories may be nested deeper than serde_json's limit; the depth is checked first, since
/// each level takes stack.
pub(super) fn parse<T: DeserializeOwned>(body: &[u8]) -> serde_json::Result<T> {
    let mut json = serde_json::Deserializer::from_slice(body);
    if depth(body) <= DEPTH_MAX {
        json.disable_recursion_limit();
    }
    let event = T::deserialize(&mut json)?;
    json.end()?;
    Ok(event)
}

/// The nesting depth of brackets and braces.
pub fn depth(json: &[u8]) -> usize {
    let (mut depth, mut deepest, mut quoted) = (0_usize, 0, false);
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' if quoted => {
                bytes.next();
            }
            b'"' => quoted = !quoted,
            b'{' | b'[' if !quoted => depth += 1,
            b'}' | b']' if !quoted => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A tree of directories, each in the one before.
    fn tree(levels: usize) -> String {
        let node = r#"{"key":"/","dir":true,"modifiedIndex":1,"createdIndex":1,"nodes":["#;
        format!(
            r#"{{"action":"get","node":{}{}}}"#,
            node.repeat(levels),
            "]}".repeat(levels)
        )
    }

    #[test]
    fn deep_trees_are_parsed_and_deeper_ones_refused() {
        assert!(parse::<Event>(tree(128).as_bytes()).is_ok());
        assert!(parse::<Event>(tree(100_000).as_bytes()).is_err());
        assert!(parse::<Event>("[".repeat(1 << 20).as_bytes()).is_err());
        assert!(parse::<Event>(format!("{} x", tree(1)).as_bytes()).is_err());
        assert_eq!(depth(br#"{"a":["]\"}}",{"b":"\\"}]}"#), 3);
    }
}
