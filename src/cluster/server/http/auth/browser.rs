//! Checks against web pages that use the browser of someone on this host, or in its network, to send requests.
//!
//! A page of another origin can send a form without asking, so an origin that is not allowed changes nothing. A page
//! whose host name was made to point to this host is of the same origin for the browser; its name is in `Host`.

use hyper::header::{AUTHORIZATION, HOST, ORIGIN};
use hyper::http::uri::Authority;
use hyper::{HeaderMap, Method, Request, Version};

use super::caller::{is_of_host, is_proxied};
use super::denied::Denied;
use crate::http::route::{self, Route};
use crate::http::v2::params::Rejection;
use crate::http::{ConnectionPolicy, Source};

/// A request that fails these checks.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Invalid {
    /// It is not valid HTTP/1.1.
    Request(Rejection),
    /// A web page may have sent it.
    Denied(Denied),
}

/// Checks the host and the origin of a request. `has_users` is whether access control is enabled.
pub(crate) fn check<B>(
    source: &Source,
    request: &Request<B>,
    policy: &ConnectionPolicy,
    has_users: bool,
) -> Result<(), Invalid> {
    let headers = request.headers();
    // A browser reaches a unix socket only through a proxy, and any host may be named there.
    let is_tcp = matches!(source, Source::Tcp { .. });
    let host = match read_host(headers, request.version()) {
        Err(rejection) if is_tcp => return Err(Invalid::Request(rejection)),
        host => host.ok().flatten(),
    };
    if let Some(host) = &host
        && is_tcp
        && source.is_local()
        && !policy.hosts.allows(host.host())
    {
        return Err(Invalid::Denied(Denied::Host(host.host().to_owned())));
    }
    let Some(origin) = headers.get(ORIGIN) else {
        return Ok(());
    };
    let is_own = is_of_host(origin, headers);
    let has_own_name = host
        .as_ref()
        .is_some_and(|host| policy.hosts.allows(host.host()));
    let may_be_from_page = match *request.method() {
        Method::GET | Method::HEAD | Method::OPTIONS => false,
        // For these, a browser first asks whether another origin may send them, and is told no. So with another origin the
        // client is not a browser, and is served as in 0.4.6. That does not hold if the page's own name points here or to a
        // proxy.
        Method::PUT | Method::DELETE if policy.cors.is_empty() => {
            is_own || !has_own_name || !is_tcp || is_proxied(headers) || origin == "null"
        }
        _ => true,
    };
    // Only the console sends changes, and only if it is to, or if a user has logged in there: no other page can have a
    // name or an address of this host.
    let credentials = headers.get(AUTHORIZATION);
    let has_logged_in = has_users && credentials.is_some_and(|value| !value.is_empty());
    let may_edit = policy.console_edits || has_logged_in;
    let is_console = may_edit && is_own && has_own_name;
    if !may_be_from_page || is_console || policy.cors.allowed(headers).is_some() {
        return Ok(());
    }

    // A read-only console sends a query too. With TLS, the browser has verified the page's name against our certificate.
    // A page that claims TLS on a plain port cannot read the response, which then has another origin.
    if is_own
        && is_query(request)
        && let Some(host) = host
    {
        if has_own_name || origin.as_bytes().starts_with(b"https://") {
            return Ok(());
        }
        return Err(Invalid::Denied(Denied::Host(host.host().to_owned())));
    }

    let origin = String::from_utf8_lossy(origin.as_bytes());
    Err(Invalid::Denied(Denied::Origin(origin.into_owned())))
}

/// Returns whether a request is a `POST` with which the console only reads.
fn is_query<B>(request: &Request<B>) -> bool {
    // Resolve the path as the router does, so that both mean the same endpoint.
    let Ok(path) = route::clean(request.uri().path()) else {
        return false;
    };
    request.method() == Method::POST && route::client(&path).is_some_and(Route::is_console_query)
}

/// Returns the host that a request is for; only HTTP/1.0 allows none.
fn read_host(headers: &HeaderMap, version: Version) -> Result<Option<Authority>, Rejection> {
    let invalid = |why: &str| Err(Rejection::Form(why.to_owned()));
    let mut hosts = headers.get_all(HOST).iter();
    match (hosts.next(), hosts.next()) {
        (None, _) if version == Version::HTTP_10 => Ok(None),
        (None, _) => invalid("HTTP/1.1 requires the header Host"),
        (Some(_), Some(_)) => invalid("the header Host is given twice"),
        (Some(host), None) => match Authority::try_from(host.as_bytes()) {
            Ok(host) => Ok(Some(host)),
            Err(_) => invalid("the header Host is not valid"),
        },
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::watch;

    use super::*;
    use crate::http::{AllowedHosts, Cors, Limits, PeerNames};

    fn policy(cors: &str) -> ConnectionPolicy {
        ConnectionPolicy {
            cors: Cors::new([cors.to_owned()]),
            hosts: AllowedHosts::new(["Core1".to_owned(), "etcd.example".to_owned()]),
            peer_names: PeerNames::default(),
            console_edits: false,
            limits: Limits::default(),
            stop: watch::channel(false).1,
            metrics: std::sync::Arc::default(),
        }
    }

    fn source(client: &str) -> Source {
        Source::Tcp {
            client: client.parse().expect("an address"),
            server: "10.0.0.1:4001".parse().expect("an address"),
            certificate: None,
        }
    }

    fn checked(source: &Source, method: Method, headers: &[(&str, &str)]) -> Result<(), Invalid> {
        checked_by(&policy("http://one.example"), source, method, headers)
    }

    fn checked_by(
        policy: &ConnectionPolicy,
        source: &Source,
        method: Method,
        headers: &[(&str, &str)],
    ) -> Result<(), Invalid> {
        let mut request = Request::builder().method(method);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(()).expect("a request");
        check(source, &request, policy, false)
    }

    #[test]
    fn a_local_request_is_for_a_name_of_this_host() {
        let (local, remote) = (source("127.0.0.1:5000"), source("10.0.0.2:5000"));
        for (host, is_allowed) in [
            ("127.0.0.1:4001", true),
            ("10.0.0.1", true),
            ("[::1]:4001", true),
            ("localhost:4001", true),
            ("LOCALHOST.", true),
            ("core1:4001", true),
            ("etcd.example.", true),
            ("web:4001", true),
            ("core1.example:4001", false),
            ("rebound.example:4001", false),
            ("127.0.0.1.rebound.example", false),
            ("localhost.rebound.example", false),
        ] {
            let result = checked(&local, Method::GET, &[("host", host)]);
            assert_eq!(result.is_ok(), is_allowed, "{host}");
            assert_eq!(checked(&remote, Method::GET, &[("host", host)]), Ok(()));
            let proxied = [("host", host), ("x-forwarded-for", "10.0.0.9")];
            let result = checked(&local, Method::GET, &proxied);
            assert_eq!(result.is_ok(), is_allowed, "a page can set that header");
        }
    }

    #[test]
    fn an_origin_that_is_not_allowed_changes_nothing() {
        let host = ("host", "10.0.0.1:4001");
        for client in ["127.0.0.1:5000", "10.0.0.2:5000"] {
            let source = source(client);
            for method in [Method::POST, Method::PUT, Method::DELETE] {
                // The same origin as the host is no permission: the name may have been made to point here.
                for origin in ["http://two.example", "null", "http://10.0.0.1:4001"] {
                    let result = checked(&source, method.clone(), &[host, ("origin", origin)]);
                    let denied = Denied::Origin(origin.to_owned());
                    assert_eq!(result, Err(Invalid::Denied(denied)));
                }
                let allowed = [host, ("origin", "http://one.example")];
                assert_eq!(checked(&source, method.clone(), &allowed), Ok(()));
                assert_eq!(checked(&source, method, &[host]), Ok(()));
            }
            let read = [host, ("origin", "http://two.example")];
            assert_eq!(checked(&source, Method::GET, &read), Ok(()));
        }
    }

    #[test]
    fn without_a_list_of_origins_only_what_a_page_can_send_is_refused() {
        let (policy, source) = (policy(""), source("10.0.0.2:5000"));
        let is_allowed = |source, method: &Method, headers: &[_]| {
            checked_by(&policy, source, method.clone(), headers).is_ok()
        };
        let (own, other) = (
            ("host", "10.0.0.1:4001"),
            ("origin", "http://other.example"),
        );
        let rebound = ("host", "rebound.example:4001");
        let same = ("origin", "http://rebound.example:4001");
        let (null, proxied) = (("origin", "null"), ("via", "1.1 proxy"));
        for method in [Method::PUT, Method::DELETE] {
            assert!(is_allowed(&source, &method, &[own, other]));
            // Their names were made to point here, or to the proxy.
            for headers in [
                [rebound, same],
                [rebound, null],
                [own, null],
                [rebound, other],
            ] {
                assert!(!is_allowed(&source, &method, &headers), "{headers:?}");
            }
            assert!(!is_allowed(&source, &method, &[own, other, proxied]));
            assert!(!is_allowed(
                &Source::Unix { uid: 0 },
                &method,
                &[own, other]
            ));
        }
        assert!(!is_allowed(&source, &Method::POST, &[own, other]));
        assert!(!is_allowed(&source, &Method::POST, &[rebound, same]));
    }

    #[test]
    fn the_console_may_edit_if_it_is_to() {
        let source = source("10.0.0.2:5000");
        let mut policy = policy("");
        let is_allowed = |policy: &ConnectionPolicy, host, origin| {
            let headers = [("host", host), ("origin", origin)];
            [Method::POST, Method::PUT]
                .map(|method| checked_by(policy, &source, method, &headers).is_ok())
        };
        let own = ("10.0.0.1:4001", "http://10.0.0.1:4001");
        assert_eq!(is_allowed(&policy, own.0, own.1), [false; 2]);
        policy.console_edits = true;
        assert_eq!(is_allowed(&policy, own.0, own.1), [true; 2]);
        let (rebound, page) = ("rebound.example:4001", "http://rebound.example:4001");
        assert_eq!(is_allowed(&policy, rebound, page), [false; 2]);
        assert_eq!(
            is_allowed(&policy, own.0, "http://10.0.0.1:80"),
            [false, true]
        );
    }

    fn post(path: &str, host: &str, origin: &str) -> Result<(), Invalid> {
        let request = Request::post(path)
            .header("host", host)
            .header("origin", origin);
        let request = request.body(()).expect("a request");
        check(&source("10.0.0.2:5000"), &request, &policy(""), false)
    }

    #[test]
    fn only_a_page_of_this_host_sends_queries() {
        let (own, rebound) = ("10.0.0.1:4001", "rebound.example:4001");
        let path = "/v2/rollouts/progress";
        for (host, origin) in [
            (own, "http://10.0.0.1:4001"),
            ("etcd.example:4001", "http://etcd.example:4001"),
            ("certified.example:4001", "https://certified.example:4001"),
        ] {
            assert_eq!(post(path, host, origin), Ok(()), "{path} from {origin}");
        }

        for origin in [
            "http://other.example",
            "https://other.example",
            "http://10.0.0.1:8080",
            "null",
        ] {
            let denied = Denied::Origin(origin.to_owned());
            assert_eq!(post(path, own, origin), Err(Invalid::Denied(denied)));
        }

        let denied = Denied::Host("rebound.example".to_owned());
        let result = post(path, rebound, "http://rebound.example:4001");
        assert_eq!(result, Err(Invalid::Denied(denied)));
    }

    #[test]
    fn a_read_only_console_sends_no_other_post() {
        for path in [
            "/v2/keys/v2/rollouts/progress",
            "/v2/rollouts/progress/../pause",
            "/v2/rollouts/progress/%2e%2e/restart",
            "/v2/rollouts/progress/%zz",
            "/v2/rollouts/query",
            "/v2/rollouts/resume",
            "/v2/history/apply",
            "/v2/history/undo",
            "/v2/history/queue",
            "/v2/self/rollout",
            "/v2/txn",
        ] {
            for origin in ["http://10.0.0.1:4001", "https://10.0.0.1:4001"] {
                let denied = Invalid::Denied(Denied::Origin(origin.to_owned()));
                assert_eq!(post(path, "10.0.0.1:4001", origin), Err(denied), "{path}");
            }
        }
    }

    /// Without users nobody verifies what `Authorization` says.
    #[test]
    fn a_login_counts_if_there_are_users() {
        let source = source("10.0.0.2:5000");
        let request = Request::put("/")
            .header("host", "web:4001")
            .header("origin", "http://web:4001")
            .header("authorization", "Basic eDp5");
        let request = request.body(()).expect("a request");
        let policy = policy("");
        assert!(check(&source, &request, &policy, false).is_err());
        assert_eq!(check(&source, &request, &policy, true), Ok(()));
    }

    #[test]
    fn a_request_names_one_host() {
        let source = source("10.0.0.2:5000");
        let is_invalid = |headers: &[(&str, &str)]| {
            let result = checked(&source, Method::GET, headers);
            matches!(result, Err(Invalid::Request(_)))
        };
        assert!(is_invalid(&[]));
        assert!(is_invalid(&[("host", "a"), ("host", "b")]));
        assert!(is_invalid(&[("host", "a b")]));
        assert!(is_invalid(&[("host", "")]));
        assert_eq!(checked(&Source::Unix { uid: 0 }, Method::GET, &[]), Ok(()));
    }
}
