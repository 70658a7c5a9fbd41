//! Refuses the public callers that a port's [`Audience`] does not include.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

use oxetcd_base::cluster::Address;
use oxetcd_base::util::tick::wait_for_tick;
use oxetcd_system::net::exposure::is_public;

use super::audience::Audience;
use super::denied::Denied;
use super::gate;
use crate::http::{Endpoint, ListenerOptions, Port, Source, reply, route};

/// The longest time for which a public caller stays connected after access control is disabled.
const CLOSE_DELAY: Duration = Duration::from_millis(200);

/// Replaces the endpoint of a public caller by a refusal, unless the port is meant for that caller. If only access control
/// admits the caller, returns the wait for the end of access control.
pub(in crate::http) async fn admit(
    source: &Source,
    (endpoint, options): (&mut Endpoint, &mut ListenerOptions),
) -> Option<BoxFuture<'static, ()>> {
    let (Source::Tcp { client, .. }, Some(audience)) = (source, &options.audience) else {
        return None;
    };
    let caller = client.ip().to_canonical();
    if !is_public(caller) || is_peer(caller, audience, endpoint) || audience.includes_public().await
    {
        return None;
    }

    match find_access_control(endpoint, options).await {
        Some(true) => {
            let (endpoint, options) = (endpoint.clone(), options.clone());
            return Some(Box::pin(async move {
                while find_access_control(&endpoint, &options).await == Some(true) {
                    wait_for_tick(CLOSE_DELAY).await;
                }
            }));
        }
        Some(false) => refuse(caller, audience.option, endpoint, options),
        None => postpone(endpoint, options),
    }
    None
}

/// Makes the connection fail in a way that clients retry, because the caller may be admitted in a moment.
fn postpone(endpoint: &mut Endpoint, options: &mut ListenerOptions) {
    *options = ListenerOptions::default();
    *endpoint = gate::for_strangers(
        endpoint,
        Arc::new(|_, _| Box::pin(async { reply::leaderless(0) })),
    );
}

/// Makes the connection explain its refusal. `option` is the one that would open the port.
fn refuse(
    caller: IpAddr,
    option: &'static str,
    endpoint: &mut Endpoint,
    options: &mut ListenerOptions,
) {
    let denied = Arc::new(Denied::Public { caller, option });
    *options = ListenerOptions {
        refusal: Some(denied.clone()),
        ..ListenerOptions::default()
    };
    *endpoint = gate::for_strangers(
        endpoint,
        Arc::new(move |source, request| {
            denied.log(source, request);
            // Only the keys API has error codes.
            let reply = if route::has_v2_keys(request.uri().path()) {
                reply::denied(&denied, 0)
            } else {
                reply::denied_message(&denied)
            };
            Box::pin(async { reply })
        }),
    );
}

/// Returns whether the caller has the address of a member, or of a host in `-peers`.
fn is_peer(caller: IpAddr, audience: &Audience, endpoint: &Endpoint) -> bool {
    let is_caller = |address: &Address| {
        let parsed = address.host.parse::<IpAddr>();
        parsed.is_ok_and(|address| address.to_canonical() == caller)
    };
    if audience.peers.iter().any(is_caller) {
        return true;
    }

    let Endpoint::Member(_, api) = endpoint else {
        return false;
    };
    api.service.list_member_addresses().iter().any(is_caller)
}

/// Returns whether access control protects this port, or `None` if the host does not know that yet. Access control does not
/// apply to the port for metrics.
async fn find_access_control(endpoint: &Endpoint, options: &ListenerOptions) -> Option<bool> {
    let proxy = match endpoint {
        Endpoint::Member(Port::Monitoring, _) | Endpoint::Standby(Port::Monitoring, _) => None,
        Endpoint::Member(_, api) => return Some(api.service.has_access_control()),
        Endpoint::Joining(_) => return None,
        Endpoint::Standby(_, standby) => standby.proxy.get(),
        Endpoint::Service(..) => options.proxy.as_ref(),
    };
    match proxy {
        Some(proxy) => proxy.upstream.find_access_control().await,
        None => Some(false),
    }
}
