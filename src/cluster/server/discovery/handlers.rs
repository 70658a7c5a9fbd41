//! The response of each endpoint.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::body::Incoming;
use hyper::{Method, Request};
use tracing::{debug, info, warn};

use oxetcd_replication::wal::random_number;
use oxetcd_system::config::TokenLimits;

use super::TOKEN_TTL;
use super::backend::{BackendError, BackendHandle};
use super::quota::{self, Quota};
use super::reply::{self, Reply};
use super::route::{self, REGISTRY, Route};
use crate::http::ServicePages;

/// A registration renews its token if the token has lost more than this of its time to live.
const RENEW_AFTER: Duration = Duration::from_secs(24 * 3600);

/// The page at `/`; `BASE` is replaced by the base of token URLs.
const WELCOME: &str = include_str!("welcome.html");

/// The rules for web crawlers: none is allowed.
const ROBOTS: &str = "User-agent: *\nDisallow: /\n";

/// The state shared by the endpoints.
struct Context {
    base_url: String,
    backend: BackendHandle,
    quota: Quota,
}

/// Returns the handler of a service whose token URLs start with `base_url`.
pub(super) fn handler(
    base_url: String,
    backend: BackendHandle,
    limits: TokenLimits,
) -> ServicePages {
    let context = Arc::new(Context {
        base_url,
        backend,
        quota: Quota::new(limits),
    });
    Arc::new(move |source, request| {
        let (context, address) = (context.clone(), quota::address(source, request.headers()));
        Box::pin(async move {
            match respond(&context, address, request).await {
                Ok(reply) => reply,
                Err(error) => {
                    warn!("token backend unavailable: {error}");
                    reply::unavailable(format!("token backend unavailable: {error}\n"))
                }
            }
        })
    })
}

async fn respond(
    context: &Context,
    address: IpAddr,
    request: &mut Request<Incoming>,
) -> Result<Reply, BackendError> {
    let Context {
        base_url, backend, ..
    } = context;
    let Ok(path) = crate::http::clean(request.uri().path()) else {
        return Ok(reply::bad_request("the path has an invalid escape\n"));
    };
    if crate::http::has_long_query(request) {
        return Ok(reply::bad_request("the query string is too long\n"));
    }
    let path = path.into_owned();
    let Some(route) = route::parse(&path) else {
        return Ok(not_found(&path));
    };
    if let Some(allow) = route.not_allowed(request.method()) {
        return Ok(reply::not_allowed(allow));
    }
    match route {
        Route::Welcome => {
            let html = WELCOME.replace("BASE", &escape_html(base_url));
            Ok(reply::html(html))
        }
        Route::Robots => Ok(reply::text(ROBOTS)),
        Route::Health => {
            backend.check().await?;
            Ok(reply::text("OK"))
        }
        Route::New => create_token(context, address, request.uri().query()).await,
        Route::Token { token, key } => respond_for_token(context, token, key, request).await,
    }
}

fn escape_html(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('"', "&quot;")
}

async fn create_token(
    context: &Context,
    address: IpAddr,
    query: Option<&str>,
) -> Result<Reply, BackendError> {
    let Ok(size) = parse_size(query) else {
        let why = "size must be an integer above zero, as in /new?size=3\n";
        return Ok(reply::bad_request(why));
    };
    if let Err(exceeded) = context.quota.count_token(address, Instant::now()) {
        return Ok(reply::refused(&exceeded));
    }
    let token = format!("{:016x}{:016x}", random_number()?, random_number()?);
    context.backend.create_token(&token, size).await?;
    info!(token, "token created");
    Ok(reply::text(format!("{}/{token}", context.base_url)))
}

/// The size in a query string is not an integer above zero.
#[derive(Debug)]
struct InvalidSize;

/// The cluster size in a query string; none if it is not given.
fn parse_size(query: Option<&str>) -> Result<Option<u32>, InvalidSize> {
    let pairs = form_urlencoded::parse(query.unwrap_or_default().as_bytes());
    let mut sizes = pairs.filter(|(name, value)| name == "size" && !value.is_empty());
    let Some((_, text)) = sizes.next() else {
        return Ok(None);
    };
    // `parse` accepts a plus sign.
    let has_only_digits = text.bytes().all(|byte| byte.is_ascii_digit());
    match text.parse() {
        Ok(size) if has_only_digits && size > 0 => Ok(Some(size)),
        _ => Err(InvalidSize),
    }
}

/// Handles a request for the directory of a token, or for a key in it, as the keys API does.
async fn respond_for_token(
    context: &Context,
    token: &str,
    key: Option<&str>,
    request: &mut Request<Incoming>,
) -> Result<Reply, BackendError> {
    let backend = &context.backend;
    let Some(ttl) = backend.ttl(token).await? else {
        return Ok(unknown_token(token));
    };
    let key = key.unwrap_or_default();
    let registers = *request.method() == Method::PUT;
    // It counts until the backend has written it.
    let mut counted = None;
    if registers {
        let (existing, length) = (backend.keys(token).await?, quota::length(request));
        match context.quota.count_key(token, &existing, key, length) {
            Ok(pending) => counted = Some(pending),
            Err(exceeded) => return Ok(reply::refused(&exceeded)),
        }
    }
    let reply = backend.forward(token, key, request).await?;
    drop(counted);
    if registers && reply.status().is_success() {
        debug!(token, key, "member registered");
        if ttl < TOKEN_TTL.saturating_sub(RENEW_AFTER)
            && let Err(error) = backend.renew(token).await
        {
            // The registration succeeded; the next one renews the token.
            warn!(token, "cannot renew a token: {error}");
        }
    }
    Ok(reply)
}

fn unknown_token(token: &str) -> Reply {
    reply::key_not_found(&format!("{REGISTRY}/{token}"))
}

/// A path whose first component could be a token is handled as one with an unknown token.
fn not_found(path: &str) -> Reply {
    let is_plain = |text: &str| {
        text.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    match path.trim_start_matches('/').split('/').next() {
        Some(token) if !token.is_empty() && is_plain(token) => unknown_token(token),
        _ => reply::not_found(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_parsed() {
        for (query, expected) in [
            (None, Some(None)),
            (Some(""), Some(None)),
            (Some("size="), Some(None)),
            (Some("other=x"), Some(None)),
            (Some("size=3"), Some(Some(3))),
            (Some("a=b&size=12"), Some(Some(12))),
            (Some("size=0"), None),
            (Some("size=-1"), None),
            (Some("size=%2B3"), None),
            (Some("size=three"), None),
            (Some("size=99999999999"), None),
        ] {
            assert_eq!(parse_size(query).ok(), expected, "{query:?}");
        }
    }

    #[test]
    fn html_is_escaped() {
        assert_eq!(escape_html("http://x/\"<&"), "http://x/&quot;&lt;&amp;");
        assert!(WELCOME.contains("BASE/new"));
    }
}
