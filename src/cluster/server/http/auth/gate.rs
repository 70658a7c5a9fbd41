//! The gate of a port with managed TLS. The handshake proves only that a client has the key of its certificate; here that
//! key decides, once for each connection, what the connection reaches.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::{Method, Request, Version};
use tokio_rustls::rustls::pki_types::CertificateDer;

use oxetcd_base::access::hosts::{HostRefusal, KeyId};
use oxetcd_fleet::report::{self, RefusedHost, Role};
use oxetcd_lifecycle::membership::enrolment::ENROLMENT_PATH;
use oxetcd_system::net::common_name;
use oxetcd_system::net::managed::{MemberTls, identify_key};

use super::denied::Denied;
use super::enrolled::{CertifiedStandby, EnrolledHost};
use crate::http::reply::{self, Reply};
use crate::http::{ApiState, Endpoint, ListenerOptions, Port, ServicePages, Source, v2};
use crate::service::Service;
use crate::service::enrolment::hosts::{CATCH_UP_TIMEOUT, HostError};

/// The limits of a connection that is not admitted.
pub(in crate::http) const STRANGER_TIMEOUT: Duration = Duration::from_secs(10);
const STRANGER_BODY_BYTES_MAX: usize = 4096;

/// Restricts the endpoint and the options of a connection with this certificate. For an enrolled host or a standby,
/// returns the wait for the end of its admission.
///
/// Only a member's certificate at the peer port is passed on to handlers: the names in any other are the client's own choice.
pub(in crate::http) async fn admit(
    tls: &Arc<MemberTls>,
    certificate: Option<&CertificateDer<'_>>,
    source: &Source,
    is_peer_port: bool,
    (endpoint, options): (&mut Endpoint, &mut ListenerOptions),
) -> Option<BoxFuture<'static, ()>> {
    let of_member = certificate.filter(|own| tls.is_member(own));
    if is_peer_port && of_member.is_some() {
        return None;
    }
    options.ignores_common_names = true;
    if let (Endpoint::Member(_, api), Some(own)) = (&*endpoint, of_member)
        && api.service.has_access_control()
    {
        options.standby = Some(CertifiedStandby);
        let (tls, own) = (tls.clone(), own.clone().into_owned());
        return Some(wait_for_withdrawal(api, move |service| {
            service.has_access_control() && tls.is_member(&own)
        }));
    }
    let key = certificate.and_then(identify_key);
    if let (Endpoint::Member(_, api), Some((key, own))) = (&*endpoint, key.zip(certificate)) {
        if api.service.find_host(key).is_err() {
            let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, api.service.try_barrier()).await;
        }
        // After a failure, the next connection tries again.
        let recorded = Box::pin(api.service.record_certificate(key, own));
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, recorded).await;
        let found = api.service.find_host(key);

        // Report only a certificate that our CA has issued, because a stranger could choose any name.
        if !tls.find_endorsers(own, key).is_empty() {
            let refused = found.as_ref().err();
            let client = refused.map(|error| describe_client(own, source, error));
            let reports = &api.administration.reports;
            reports.set_refused(report::digest(&key.0), client);
        }

        if let Ok((_, enrolment)) = found {
            let identity = Arc::new(enrolment.identity);
            options.host = Some(EnrolledHost {
                identity: identity.clone(),
                is_worker: enrolment.token.is_some(),
            });
            let in_use = api.service.begin_use(key);
            let withdrawal = wait_for_withdrawal(api, move |service| {
                (service.find_host(key)).is_ok_and(|(_, now)| now.identity == *identity)
            });
            return Some(Box::pin(async move {
                withdrawal.await;
                drop(in_use);
            }));
        }
    }
    let refusal = match &*endpoint {
        Endpoint::Member(Port::Client, api) => Some(Arc::new(explain(api, key))),
        // HTTP/2 is closed, and a client of gRPC uses another endpoint.
        Endpoint::Member(..)
        | Endpoint::Standby(..)
        | Endpoint::Joining(_)
        | Endpoint::Service(..) => None,
    };
    *options = ListenerOptions {
        ignores_common_names: true,
        refusal,
        ..ListenerOptions::default()
    };
    let is_retired = certificate.is_some_and(|own| tls.is_retired(own));
    *endpoint = restrict(endpoint, key, is_retired);
    None
}

fn describe_client(
    certificate: &CertificateDer<'_>,
    source: &Source,
    error: &HostError,
) -> RefusedHost {
    let reason = if matches!(error, HostError::Refused(HostRefusal::UnknownKey)) {
        String::from("its key is not enrolled, as after a rebuild of the cluster")
    } else {
        error.to_string()
    };

    RefusedHost {
        name: common_name(certificate).unwrap_or_default(),
        role: Role::Worker,
        address: v2::fleet::to_address(source),
        reason,
        is_client: true,
    }
}

fn wait_for_withdrawal(
    api: &ApiState,
    is_admitted: impl Fn(&Service) -> bool + Send + Sync + 'static,
) -> BoxFuture<'static, ()> {
    let service = api.service.clone();
    Box::pin(async move { service.wait_for_withdrawal(is_admitted).await })
}

/// Returns an endpoint that has only enrolment. The holder of a retired secret is only told that it was dropped.
fn restrict(endpoint: &Endpoint, key: Option<KeyId>, is_retired: bool) -> Endpoint {
    let original = endpoint.clone();
    for_strangers(
        endpoint,
        Arc::new(move |source, request| {
            let endpoint = original.clone();
            Box::pin(async move {
                if is_retired {
                    return reply::dropped_secret();
                }
                respond(&endpoint, key, source, request).await
            })
        }),
    )
}

/// Returns an endpoint with this handler, low limits, and one request for each connection of HTTP/1.
pub(super) fn for_strangers(endpoint: &Endpoint, handler: ServicePages) -> Endpoint {
    let mut policy = endpoint.policy().clone();
    policy.limits.read = STRANGER_TIMEOUT;
    policy.limits.value_bytes = STRANGER_BODY_BYTES_MAX;
    Endpoint::Service(
        Arc::new(policy),
        Arc::new(move |source, request| {
            let is_http1 = request.version() != Version::HTTP_2;
            let responding = handler(source, request);
            Box::pin(async move {
                let mut reply = responding.await;
                if is_http1 {
                    let close = HeaderValue::from_static("close");
                    reply.headers_mut().insert(CONNECTION, close);
                }
                reply
            })
        }),
    )
}

async fn respond(
    endpoint: &Endpoint,
    key: Option<KeyId>,
    source: &Source,
    request: &mut Request<Incoming>,
) -> Reply {
    let api = match endpoint {
        Endpoint::Member(_, api) => api,
        // It has no list of hosts.
        Endpoint::Standby(Port::Client, standby) => return standby.redirect(request),
        Endpoint::Standby(..) | Endpoint::Joining(_) | Endpoint::Service(..) => {
            return reply::leaderless(0);
        }
    };
    if let Some(key) = key
        && request.method() == Method::POST
        && request.uri().path() == ENROLMENT_PATH
    {
        return v2::hosts::check_in(api, key, source, request).await;
    }
    let denied = explain(api, key);
    denied.log(source, request);
    reply::denied_message(&denied)
}

/// Returns the reason why a connection with this key is not served.
fn explain(api: &ApiState, key: Option<KeyId>) -> Denied {
    let error = key.and_then(|key| api.service.find_host(key).err());
    let error = error.unwrap_or(HostError::Refused(HostRefusal::UnknownKey));
    Denied::Enrolment(error.to_string())
}
