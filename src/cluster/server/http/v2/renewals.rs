//! `/v2/renewals` and `/v2/self/renewal` at a member.

use std::sync::Arc;

use hyper::Request;
use hyper::body::Incoming;

use oxetcd_base::access::Principal;
use oxetcd_fleet::renewal::{RENEWALS_MAX, Renewal};
use oxetcd_fleet::report::to_json;

use crate::http::auth::own_host;
use crate::http::http1::body;
use crate::http::renewals::RENEWAL_BYTES_MAX;
use crate::http::reply::{self, Reply};
use crate::http::{ApiState, Source};
use crate::service::Service;

const BODY_BYTES_MAX: usize = (RENEWALS_MAX + 1) * RENEWAL_BYTES_MAX;

/// The properties of a request that decide which keys it may renew.
#[derive(Clone, PartialEq)]
pub(in crate::http) struct RenewingCaller {
    principal: Principal,
    hides_v2: bool,
}

/// Handles the batch of a worker or standby.
pub(in crate::http) async fn renew_batch(
    api: &ApiState,
    principal: Principal,
    request: &mut Request<Incoming>,
) -> Reply {
    let json = match body::read_message(request, BODY_BYTES_MAX).await {
        Ok(json) => json,
        Err(rejection) => return reply::rejected(rejection, api.index()),
    };
    let renewals: Vec<Renewal> = match serde_json::from_slice(&json) {
        Ok(renewals) => renewals,
        Err(error) => return reply::invalid_message(&format!("not a list of renewals: {error}")),
    };
    if renewals.len() > RENEWALS_MAX {
        return reply::invalid_message(&format!("send at most {RENEWALS_MAX} renewals at once"));
    }

    let caller = RenewingCaller::of(api, principal, request);
    commit(Arc::clone(&api.service), caller, renewals).await
}

/// Handles the renewal of an announcer on this host.
pub(in crate::http) async fn renew_own(
    api: &ApiState,
    source: &Source,
    principal: Principal,
    request: &mut Request<Incoming>,
) -> Reply {
    let json = match body::read_message(request, BODY_BYTES_MAX).await {
        Ok(json) => json,
        Err(rejection) => return reply::rejected(rejection, api.index()),
    };
    // Only an announcer on this host may use this path.
    if !own_host::is_local(source, request.headers()) {
        return reply::not_found();
    }

    let caller = RenewingCaller::of(api, principal, request);
    let service = Arc::clone(&api.service);
    api.renewals
        .renew(caller.clone(), &json, move |renewals| {
            commit(Arc::clone(&service), caller.clone(), renewals)
        })
        .await
}

impl RenewingCaller {
    fn of(api: &ApiState, principal: Principal, request: &Request<Incoming>) -> Self {
        Self {
            hides_v2: api.hides_v2_keys(&principal, request),
            principal,
        }
    }
}

async fn commit(service: Arc<Service>, caller: RenewingCaller, renewals: Vec<Renewal>) -> Reply {
    let renewing = service.renew_keys(&caller.principal, renewals, caller.hides_v2);
    match renewing.await {
        Ok(results) => reply::json(to_json(&results)),
        Err(refused) => reply::refused_message(refused),
    }
}
