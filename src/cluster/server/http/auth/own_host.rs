//! The host that a request comes from. No caller chooses it: it is that of an enrolled key, or of the caller's local daemon.

use hyper::header::{HeaderName, HeaderValue};
use hyper::{HeaderMap, Request};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode, utf8_percent_encode};

use oxetcd_fleet::report::instance::{INSTANCE_HEADER, Instance};

use super::caller::{is_from_here, is_via_proxy};
use super::denied::Denied;
use super::enrolled::EnrolledHost;
use crate::http::{ApiState, Source};

/// The header in which a worker or standby gives its name, percent-encoded, to the requests of its own host.
const OWN_HOST: HeaderName = HeaderName::from_static("x-oxetcd-host");

/// Sets the name of a proxy in the request that it forwards for a local caller, and removes it for any other.
pub(in crate::http) fn mark(name: &str, source: &Source, sent: &HeaderMap, out: &mut HeaderMap) {
    out.remove(OWN_HOST);
    let name = utf8_percent_encode(name, NON_ALPHANUMERIC).to_string();
    if let Ok(name) = HeaderValue::try_from(name)
        && is_local(source, sent)
    {
        out.insert(OWN_HOST, name);
        mark_instance(out);
    }
}

/// Names this run of the daemon in a request to a member.
pub(crate) fn mark_instance(headers: &mut HeaderMap) {
    if let Ok(value) = HeaderValue::try_from(Instance::own().to_string()) {
        headers.insert(INSTANCE_HEADER, value);
    }
}

/// Returns the run of the daemon that has sent a request.
pub(in crate::http) fn read_instance(headers: &HeaderMap) -> Option<Instance> {
    Instance::parse(headers.get(INSTANCE_HEADER)?.to_str().ok()?)
}

/// Returns the name of the host that a request comes from.
pub(in crate::http) fn identify<B>(
    api: &ApiState,
    source: &Source,
    request: &Request<B>,
) -> Result<String, Denied> {
    let headers = request.headers();
    let claimed = headers.get(OWN_HOST).filter(|_| is_via_proxy(headers));
    let claimed = claimed.and_then(|name| percent_decode(name.as_bytes()).decode_utf8().ok());
    if is_via_proxy(headers) && claimed.is_none() {
        return Err(Denied::Hostless);
    }
    if let Some(host) = request.extensions().get::<EnrolledHost>() {
        return match api.service.find_host(host.identity.key) {
            // In stored data, or after a restore, a member can have the name of a host.
            Ok((name, _)) if api.service.is_member_name(&name) => Err(Denied::OtherHost(name)),
            Ok((name, _)) => Ok(name),
            Err(error) => Err(Denied::Enrolment(error.to_string())),
        };
    }
    match claimed {
        Some(name) if api.service.is_proved_name(&name) => Err(Denied::OtherHost(name.into())),
        Some(name) => Ok(name.into()),
        None if is_local(source, headers) => Ok(api.member.name.clone()),
        None => Err(Denied::Hostless),
    }
}

/// Returns whether a caller is a program on this host.
pub(in crate::http) fn is_local(source: &Source, headers: &HeaderMap) -> bool {
    source.is_local() && is_from_here(headers)
}
