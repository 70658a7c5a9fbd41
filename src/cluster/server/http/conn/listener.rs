//! The options in which the listeners of a port may differ.

use std::sync::Arc;

use hyper::Request;
use hyper::header::{HOST, USER_AGENT};
use hyper::http::uri::Authority;

use oxetcd_fleet::report::own::Reporter;
use oxetcd_system::net::http::OWN_AGENT;

use crate::http::auth::caller::is_from_proxy_socket;
use crate::http::auth::denied::Denied;
use crate::http::auth::enrolled::{CertifiedStandby, EnrolledHost};
use crate::http::proxy::ProxyApi;
use crate::http::reply::{self, Reply};
use crate::http::{Audience, Endpoint, route, v3};

/// The settings that may differ between the listeners of one endpoint.
#[derive(Clone, Default)]
pub(crate) struct ListenerOptions {
    /// Whether it has no TLS, even if the port has a certificate.
    pub(crate) is_plain: bool,
    /// Whether `/version` is that of etcd 3.
    pub(crate) has_v3_version: bool,
    /// Whether the v2 API is off, except for the sockets of workers.
    pub(crate) hides_v2: bool,
    /// Whether the v3 API is served only as gRPC.
    pub(crate) hides_gateway: bool,
    /// Whether the certificate of a client only admits its connection, and names no user.
    pub(crate) ignores_common_names: bool,
    /// Whether a verified certificate may administer while access control is off. A connection without one clears it.
    pub(crate) certifies_administrators: bool,
    /// The hosts that HTTP/1 requests may be for; none for any.
    pub(crate) hosts: Option<Arc<[String]>>,
    /// The callers that it is meant for; none if it serves every address.
    pub(crate) audience: Option<Arc<Audience>>,
    /// The proxy that forwards v3 calls, if the endpoint is its client port.
    pub(crate) proxy: Option<Arc<ProxyApi>>,
    /// The source of this host's report, at a client port.
    pub(crate) reporter: Option<Arc<Reporter>>,
    /// The enrolled host at the other end; the gate sets it in the options of one connection.
    pub(crate) host: Option<EnrolledHost>,
    /// The standby at the other end, which the gate sets likewise.
    pub(crate) standby: Option<CertifiedStandby>,
    /// The refusal of its gRPC calls, if the caller of one connection is not admitted.
    pub(crate) refusal: Option<Arc<Denied>>,
}

impl ListenerOptions {
    /// Returns the response to a request that does not reach the endpoint.
    pub(super) fn intercept<B>(&self, request: &Request<B>, endpoint: &Endpoint) -> Option<Reply> {
        if !self.serves_host(request) {
            Some(reply::misdirected())
        } else if self.has_v3_version
            && request.uri().path() == "/version"
            && request.method().is_safe()
        {
            Some(v3::version())
        } else if self.hides_v2 && !is_from_proxy_socket(request.headers()) && is_hidden_v2(request)
        {
            Some(reply::v2_disabled(endpoint.index()))
        } else {
            None
        }
    }

    /// Tells whether a request may use the gateway.
    pub(super) fn serves_gateway<B>(&self, request: &Request<B>) -> bool {
        !self.hides_gateway && self.serves_host(request)
    }

    fn serves_host<B>(&self, request: &Request<B>) -> bool {
        self.hosts.as_ref().is_none_or(|hosts| {
            let given = request.headers().get(HOST);
            let given = given.and_then(|host| Authority::try_from(host.as_bytes()).ok());
            let given = given
                .as_ref()
                .map(|given| given.host().trim_matches(['[', ']']));
            given.is_some_and(|given| hosts.iter().any(|host| host.eq_ignore_ascii_case(given)))
        })
    }
}

/// Tells whether a request needs the v2 API. Our own programs and the console administer a cluster through endpoints
/// below `/v2`, the snapshot with all keys among them. These stay open, with the usual rights, to any request with the
/// headers of those programs, which anybody can send: this is no access control.
fn is_hidden_v2<B>(request: &Request<B>) -> bool {
    let Ok(path) = route::clean(request.uri().path()) else {
        return false;
    };
    let headers = request.headers();
    let is_own = headers
        .get(USER_AGENT)
        .is_some_and(|agent| agent == OWN_AGENT)
        || headers.contains_key("x-requested-with");
    route::has_v2_keys(&path) || !is_own && (path.starts_with("/v2/") || path.starts_with("/v1/"))
}
