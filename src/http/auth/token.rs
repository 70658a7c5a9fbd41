//! Authentication of v3 calls.

use hyper::HeaderMap;
use tonic::Status;

use crate::access::Caller;
use crate::http::Source;
use crate::service::Service;

/// Returns the caller of a gRPC or gateway call with these headers.
///
/// # Errors
///
/// The credentials are not valid.
pub(crate) async fn identify(
    _headers: &HeaderMap,
    _source: &Source,
    _service: &Service,
) -> Result<Caller, Status> {
    Ok(Caller::Anonymous)
}
