//! etcd's notation of v3 ranges and leases, for its commands and for exports.

use bytes::Bytes;

/// The lowest key; as the end of a range, no end.
pub(crate) const ZERO: Bytes = Bytes::from_static(b"\0");

/// Formats the id of a lease: 16 hexadecimal digits, of which a sign takes one.
pub(crate) fn format_lease(id: i64) -> String {
    if id < 0 {
        format!("-{:015x}", id.unsigned_abs())
    } else {
        format!("{id:016x}")
    }
}

/// Parses the id of a lease.
pub(crate) fn parse_lease(text: &str) -> Result<i64, &'static str> {
    i64::from_str_radix(text, 16).map_err(|_| "expected the id of a lease, in hexadecimal")
}
