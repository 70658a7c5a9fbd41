//! Enrolled hosts and standbys as callers.

use std::sync::Arc;

use hyper::HeaderMap;
use hyper::http::Extensions;

use oxetcd_base::access::Principal;
use oxetcd_base::access::hosts::HostIdentity;
use oxetcd_system::net::http::AS_HOST;

use super::caller::is_via_proxy;

/// The host at the other end of a connection, as an extension of each of its requests.
#[derive(Clone)]
pub(crate) struct EnrolledHost {
    pub(crate) identity: Arc<HostIdentity>,
    pub(super) is_worker: bool,
}

/// The extension of each request of a standby, which has shown a member's certificate and so holds the secret.
#[derive(Clone)]
pub(crate) struct CertifiedStandby;

/// Returns the caller of a request that has no credentials: the host of its connection, unless that only forwards it.
/// Root on a standby is root, as it is once that host is a member.
pub(in crate::http) fn identify_host(
    extensions: &Extensions,
    headers: &HeaderMap,
) -> Option<Principal> {
    let is_marked = headers.contains_key(AS_HOST.0);
    if extensions.get::<CertifiedStandby>().is_some() {
        return is_marked.then_some(Principal::Root);
    }
    let host = extensions.get::<EnrolledHost>()?;
    let is_own = !is_via_proxy(headers) || host.is_worker && is_marked;
    is_own.then(|| Principal::Host(host.identity.clone()))
}
