//! The extensions of watches between our members and our clients. Other servers have none of them.

use hyper::HeaderMap;
use hyper::header::USER_AGENT;

use super::http::OWN_AGENT;

/// The header of `/v2/cluster-version` with the milliseconds for which the member has been running.
pub const UPTIME_HEADER: &str = "x-oxetcd-uptime";

/// The header of a v2 watch whose caller may read `all` its keys, or all those `below` the watched one.
/// Such a stream also has [`PROGRESS_HINT`].
pub const UNFILTERED_HEADER: &str = "x-oxetcd-unfiltered";

/// The parameter that makes a v2 watch respond with 204 instead of waiting.
pub const PEEK_PARAMETER: &str = "peek=true";

/// The parameter of a request for keys that asks for `valueBase64` in place of each `value` with U+FFFD.
pub const EXACT_PARAMETER: &str = "exactValues=true";

/// The white space by which a stream says that the history has gained [`PROGRESS_AFTER`] events of other keys.
pub const PROGRESS_HINT: &[u8] = b"\t";

/// The number of events after which a client asks whether its watch may resume at a later index. The event history of every
/// server is longer than this.
pub const PROGRESS_AFTER: u64 = 900;

/// Returns whether a request is from one of our clients. Only their watches get the extensions.
pub fn is_own_client(request: &HeaderMap) -> bool {
    request
        .get(USER_AGENT)
        .is_some_and(|agent| agent == OWN_AGENT)
}
