//! The steps that every plain request takes around its handler, in both versions of HTTP.

use std::sync::OnceLock;

use hyper::body::Incoming;
use hyper::header::{CONNECTION, HOST, HeaderValue, ORIGIN, SERVER, USER_AGENT};
use hyper::{HeaderMap, Method, Request};

use oxetcd_fleet::report::LOCAL_PREFIX;
use oxetcd_system::net::http::{OWN_AGENT, OWN_SERVER};

use super::activity::{Activity, RequestGuard};
use crate::grpc;
use crate::http::auth::browser::{self, Invalid};
use crate::http::auth::{caller, cors};
use crate::http::http1::body;
use crate::http::http1::events::Handover;
use crate::http::ops::observed::Observed;
use crate::http::reply::{self, Reply};
use crate::http::standby::AtV3Address;
use crate::http::v2::history::HiddenV2;
use crate::http::v3::{self, Session};
use crate::http::{Endpoint, ListenerOptions, Source, local};

const CLOSE: HeaderValue = HeaderValue::from_static("close");

/// State shared by the requests of a connection.
pub(super) struct Connection {
    pub(super) endpoint: Endpoint,
    pub(super) source: Source,
    /// The id of the cluster, for the responses.
    cluster: Option<HeaderValue>,
    /// The host that the first valid request was for.
    host: OnceLock<HeaderValue>,
    pub(super) handover: Handover,
    options: ListenerOptions,
}

impl Connection {
    pub(super) fn new(endpoint: Endpoint, source: Source, options: ListenerOptions) -> Self {
        Self {
            cluster: endpoint.cluster().and_then(reply::cluster_id),
            handover: Handover::new(endpoint.policy().stop.clone()),
            endpoint,
            source,
            host: OnceLock::new(),
            options,
        }
    }

    /// Adds the enrolled host or the standby of this connection to a request.
    pub(super) fn attach_host(&self, request: &mut Request<Incoming>) {
        if let Some(host) = &self.options.host {
            request.extensions_mut().insert(host.clone());
        } else if let Some(standby) = &self.options.standby {
            request.extensions_mut().insert(standby.clone());
        }
    }

    /// Returns the refusal of a request without a valid host, or that a web page may have sent.
    pub(super) fn refuse(&self, request: &Request<Incoming>) -> Option<Reply> {
        let headers = request.headers();
        let hosts = headers.get_all(HOST).iter();
        // Clients repeat the host, and few send an origin.
        let is_known = self.host.get().is_some_and(|known| hosts.eq([known]));
        if is_known && !headers.contains_key(ORIGIN) {
            return None;
        }
        let (source, endpoint) = (&self.source, &self.endpoint);
        match browser::check(source, request, endpoint.policy(), endpoint.has_users()) {
            Ok(()) => {
                if let Some(host) = headers.get(HOST) {
                    // A copy: a clone would keep the whole buffer that hyper read it into.
                    if let Ok(host) = HeaderValue::from_bytes(host.as_bytes()) {
                        let _ = self.host.set(host);
                    }
                }
                None
            }
            Err(Invalid::Request(rejection)) => Some(reply::rejected(rejection, endpoint.index())),
            Err(Invalid::Denied(denied)) => {
                denied.log(source, request);
                Some(reply::denied(&denied, endpoint.index()))
            }
        }
    }

    pub(super) async fn respond(
        &self,
        guard: &mut RequestGuard,
        request: &mut Request<Incoming>,
    ) -> Reply {
        let endpoint = &self.endpoint;
        if self.options.has_v3_version && matches!(endpoint, Endpoint::Standby(..)) {
            request.extensions_mut().insert(AtV3Address);
        }
        if self.options.hides_v2 {
            request.extensions_mut().insert(HiddenV2);
        }
        if self.options.certifies_administrators {
            request
                .extensions_mut()
                .insert(caller::CertifiedAdministrator);
        }
        let observed = Observed::new(request);
        let policy = endpoint.policy();
        let bytes_max = body::bytes_max(policy.limits.value_bytes);
        let has_unknown_coding = body::has_unknown_coding(request);
        let mut reply = if has_unknown_coding {
            reply::unknown_coding(endpoint.index())
        } else if let Err(exceeded) = guard.check_body(bytes_max) {
            reply::exceeded(&exceeded, endpoint.index())
        } else if *request.method() == Method::OPTIONS {
            reply::empty()
        } else if let Some(refusal) = self.refuse(request) {
            refusal
        } else if let Some(reply) = self.options.intercept(request, endpoint) {
            reply
        } else if let Some(reporter) = &self.options.reporter
            && request.uri().path().starts_with(LOCAL_PREFIX)
        {
            let worker = self.options.proxy.as_deref();
            Box::pin(local::handle(
                reporter,
                endpoint,
                worker,
                &self.source,
                request,
            ))
            .await
        } else {
            endpoint.answer(&self.source, request).await
        };
        if let Some(resource) = reply.body().resource()
            && let Err(exceeded) = guard.take(resource)
        {
            reply = reply::exceeded(&exceeded, endpoint.index());
        }
        if reply.status() == 401 {
            caller::challenge(request.headers(), reply.headers_mut());
        }
        self.add_headers(request.headers(), &mut reply);
        observed.finish(endpoint, &self.source, request, &mut reply);
        if reply.body().is_watch() {
            guard.set_watch();
        } else if has_unknown_coding || guard.has_unread_body() {
            reply.headers_mut().insert(CONNECTION, CLOSE);
        }
        reply
    }

    /// Returns the method and the session of a request to the gateway. A standby may redirect it instead.
    pub(super) fn route_to_gateway(
        &self,
        request: &Request<Incoming>,
        activity: &Activity,
    ) -> Option<(grpc::Method, Box<Session>)> {
        let method = grpc::Method::from_gateway_path(request.uri().path())?;
        if matches!(&self.endpoint, Endpoint::Standby(_, standby) if !standby.forwards_call(&self.source, request.headers()))
            || *request.method() == Method::OPTIONS
            || body::has_unknown_coding(request)
            || !self.options.serves_gateway(request)
        {
            return None;
        }
        Some((method, Box::new(self.open_session(activity)?)))
    }

    /// Returns the state for v3 calls; none at a port without them.
    pub(super) fn open_session(&self, activity: &Activity) -> Option<Session> {
        Session::open(
            &self.endpoint,
            self.options.proxy.as_ref(),
            self.options.certifies_administrators,
            &self.source,
            activity.client(),
        )
    }

    pub(super) async fn respond_to_call(
        &self,
        method: grpc::Method,
        session: &Session,
        guard: RequestGuard,
        request: Request<Incoming>,
    ) -> Reply {
        let (request, mut reply) = v3::gateway::respond(session, method, request, &guard).await;
        self.add_headers(request.headers(), &mut reply);
        // hyper must go on reading such a body, and so it also sends the response.
        if guard.is_duplex() || guard.has_unread_body() {
            reply.headers_mut().insert(CONNECTION, CLOSE);
        }
        self.handover.put(&request, &mut reply, guard);
        reply
    }

    /// Adds the headers that every response has.
    pub(super) fn add_headers(&self, request: &HeaderMap, reply: &mut Reply) {
        if let Some(origin) = self.endpoint.policy().cors.allowed(request) {
            cors::allow(reply.headers_mut(), origin);
        }
        reply.headers_mut().insert(SERVER, reply::SERVER_NAME);
        if request
            .get(USER_AGENT)
            .is_some_and(|agent| agent == OWN_AGENT)
        {
            reply.headers_mut().insert(OWN_SERVER, reply::SERVER_NAME);
        }
        if let Some(cluster) = &self.cluster {
            reply::name_cluster(reply, cluster.clone());
        }
    }
}
