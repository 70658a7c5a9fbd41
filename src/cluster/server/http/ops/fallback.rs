//! `/v2/local/fallback`: tells the announcers of this host how to reach the members without this daemon.

use oxetcd_base::cluster::Address;
use oxetcd_fleet::fallback::Fallback;
use oxetcd_fleet::report::to_json;

use crate::http::proxy::ProxyApi;
use crate::http::reply::{self, Reply};
use crate::http::{ApiState, Endpoint};

pub(in crate::http) fn respond(endpoint: &Endpoint, worker: Option<&ProxyApi>) -> Reply {
    let fallback = match endpoint {
        Endpoint::Member(_, api) => Some(describe_member(api)),
        Endpoint::Standby(_, standby) => standby.proxy.get().map(|proxy| describe_proxy(proxy)),
        Endpoint::Joining(_) | Endpoint::Service(..) => worker.map(describe_proxy),
    };

    match fallback {
        Some(fallback) => reply::json(to_json(&fallback)),
        None => reply::leaderless(0),
    }
}

fn describe_member(api: &ApiState) -> Fallback {
    let store = api.service.applied().store.clone();
    let others = store.members().filter(|member| member.id != api.member.id);

    Fallback {
        members: others.map(|member| member.client_url.clone()).collect(),
        is_forwarding: false,
        credentials: api.service.export_credentials(),
    }
}

fn describe_proxy(proxy: &ProxyApi) -> Fallback {
    // A read-only worker must not help its callers around that restriction.
    if proxy.is_read_only {
        return Fallback::default();
    }

    let route = proxy.upstream.route.borrow();
    Fallback {
        members: route.members.iter().map(Address::url).collect(),
        is_forwarding: true,
        credentials: proxy.upstream.export_credentials(),
    }
}
