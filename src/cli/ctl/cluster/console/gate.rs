//! Decides which requests of a browser get the user's login.
//!
//! The token is the first segment of each path. It cannot be a cookie, because a browser sends a
//! cookie to every port of its host, and so to the servers of other users.

use std::net::SocketAddr;

use hyper::Method;
use hyper::header::{HOST, ORIGIN};
use hyper::http::request::Parts;
use percent_encoding::percent_decode_str;
use ring::digest::{SHA256, digest};

pub(super) const PAGE: &str = "/mod/dashboard/";

/// The requests with which the page reads. A path that ends in a slash includes all paths below it.
///
/// The method alone cannot decide: some reads use POST, and a GET can fetch a backup.
const READS: [(Method, &str); 13] = [
    (Method::GET, PAGE),
    (Method::GET, "/v2/keys/"),
    (Method::GET, "/v2/fleet"),
    (Method::GET, "/v2/fleet/activity"),
    (Method::GET, "/v2/fleet/failures"),
    (Method::GET, "/v2/fleet/services"),
    (Method::GET, "/v2/history"),
    (Method::GET, "/v2/rollouts"),
    (Method::POST, "/v2/rollouts/progress"),
    (Method::POST, "/v3/kv/range"),
    (Method::POST, "/v3/lease/leases"),
    (Method::POST, "/v3/lease/timetolive"),
    (Method::POST, "/v3/watch"),
];

#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error(
        "this console serves only the user who has started it: run etcdctl console as the user of your browser"
    )]
    User,
    #[error("the request names another host: open the address that etcdctl console has printed")]
    Host,
    #[error("the request comes from another web page")]
    Origin,
    #[error(
        "the token is missing or wrong: open the whole address that etcdctl console has printed"
    )]
    Token,
    #[error(
        "this console is read-only, and serves only the requests of its page: use etcdctl for any other"
    )]
    Unlisted,
}

#[derive(Clone)]
pub(super) struct Gate {
    host: String,
    token: String,
}

impl Gate {
    pub(super) fn new(address: SocketAddr, token: String) -> Self {
        Self {
            host: address.to_string(),
            token,
        }
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}/{}{PAGE}", self.host, self.token)
    }

    /// Returns the path and the query of an acceptable request, without the token.
    pub(super) fn admit(&self, request: &Parts) -> Result<String, Refusal> {
        let has_own_host = request.headers.get_all(HOST).iter().eq([&self.host]);
        if !has_own_host || request.uri.authority().is_some() {
            return Err(Refusal::Host);
        }

        let own_origin = format!("http://{}", self.host);
        if request
            .headers
            .get(ORIGIN)
            .is_some_and(|origin| *origin != own_origin)
        {
            return Err(Refusal::Origin);
        }

        let path = self.strip_token(request.uri.path()).ok_or(Refusal::Token)?;
        if !is_read(&request.method, path) {
            return Err(Refusal::Unlisted);
        }

        Ok(match request.uri.query() {
            Some(query) => format!("{path}?{query}"),
            None => path.to_owned(),
        })
    }

    fn strip_token<'p>(&self, path: &'p str) -> Option<&'p str> {
        let (token, rest) = path.strip_prefix('/')?.split_at_checked(self.token.len())?;

        // Compare digests, so that the time of the comparison reveals nothing about the token.
        let hash = |text: &str| digest(&SHA256, text.as_bytes());
        if hash(token).as_ref() != hash(&self.token).as_ref() {
            return None;
        }
        Some(rest)
    }
}

fn is_read(method: &Method, path: &str) -> bool {
    // A member decodes a path and then resolves `..`, which could lead to any route.
    let decoded = percent_decode_str(path).decode_utf8_lossy();
    if decoded.split('/').any(|segment| segment == "..") {
        return false;
    }

    READS.iter().any(|(listed_method, listed_path)| {
        let is_below = listed_path.ends_with('/') && path.starts_with(listed_path);
        listed_method == method && (is_below || path == *listed_path)
    })
}
