//! Authentication of v3 calls.

use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use hyper::http::request::Parts;
use tonic::Status;

use oxetcd_base::access::Principal;
use oxetcd_system::net;

use super::caller::{self, Unidentified};
use super::enrolled;
use crate::http::{PeerNames, Port, Source};
use crate::service::Service;
use crate::service::users::passwords::Busy;
use crate::service::v3::{AdminError, TokenUse};

/// Returns the caller of a gRPC or gateway call with these headers: the user of a token, or else as for the v2 API.
/// Unlike there, a certificate whose name is no user does not make its holder a guest.
///
/// Without access control nobody is root: a write is authorized again when it is applied, and access control may be on by then.
///
/// # Errors
///
/// The token or the password is not valid, or cannot be verified now.
pub(crate) async fn identify(
    head: &Parts,
    source: &Source,
    service: &Service,
    usage: TokenUse,
) -> Result<Principal, Status> {
    let headers = &head.headers;
    // Boxed, since the future of each call would include these.
    if let Some(token) = find_token(headers) {
        return Ok(Box::pin(service.verify_token(&String::from_utf8_lossy(token), usage)).await?);
    }
    let rules = service.rules();
    if !rules.enabled {
        return Ok(Principal::Anonymous);
    }
    let listener = (&Port::Client, &PeerNames::default());
    let identify = caller::identify(listener, source, headers, &rules, &service.passwords);
    let mut caller = Box::pin(identify).await;
    if caller == Ok(Principal::Anonymous) {
        caller = enrolled::identify_host(&head.extensions, headers).map_or(caller, Ok);
    }
    match caller {
        Ok(Principal::Anonymous) => {
            let certificate = source
                .certificate()
                .filter(|_| !caller::is_via_proxy(headers));
            // Without a name, etcd's gateway says "user name is empty", at which clients log in.
            let is_grpc = (headers.get(CONTENT_TYPE))
                .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
            let name = certificate
                .and_then(|own| net::common_name(own).or_else(|| is_grpc.then(String::new)));
            Ok(name.map_or(Principal::Anonymous, Principal::of_certificate))
        }
        Ok(caller) => Ok(caller),
        Err(Unidentified::Denied(_)) => Err(AdminError::AuthFailed.into()),
        Err(Unidentified::Busy) => Err(AdminError::from(Busy).into()),
    }
}

/// Returns whether a call has a token or a password.
pub(crate) fn has_credentials(headers: &HeaderMap) -> bool {
    find_token(headers).is_some()
        || headers
            .get(AUTHORIZATION)
            .is_some_and(|value| !value.is_empty())
}

/// Returns whether a request says that it comes from Patroni. Anybody can say so.
pub(in crate::http) fn is_from_patroni(headers: &HeaderMap) -> bool {
    let agent = headers.get(USER_AGENT);
    agent.is_some_and(|agent| agent.as_bytes().starts_with(b"Patroni/"))
}

fn find_token(headers: &HeaderMap) -> Option<&[u8]> {
    let mut values = ["token", "grpc-metadata-token", "authorization"]
        .into_iter()
        .filter_map(|name| headers.get(name));
    // Some clients send the header without a value if they have no user.
    let value = values.find(|value| !value.is_empty())?.as_bytes();
    let after = |scheme: &[u8]| {
        let (start, rest) = value.split_at_checked(scheme.len())?;
        start.eq_ignore_ascii_case(scheme).then_some(rest)
    };
    after(b"Basic ")
        .is_none()
        .then(|| after(b"Bearer ").unwrap_or(value))
}
