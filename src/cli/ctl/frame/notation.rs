//! etcd's notation of v3 keys and leases, for its commands and for exports.

use bytes::Bytes;

use oxetcd_base::util::escape::is_printable;

use super::terminal::output;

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

/// Quotes bytes as Go's `%q` does.
pub(crate) fn quote(bytes: &[u8]) -> String {
    let mut quoted = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            let code = u32::from(c);
            match c {
                '"' | '\\' => quoted.extend(['\\', c]),
                '\x07'..='\r' => quoted.extend(['\\', char::from(b"abtnvfr"[code as usize - 7])]),
                ' '..='~' => quoted.push(c),
                _ if c.is_ascii() => quoted += &format!("\\x{code:02x}"),
                _ if is_printable(c) => quoted.push(c),
                ..='\u{ffff}' => quoted += &format!("\\u{code:04x}"),
                _ => quoted += &format!("\\U{code:08x}"),
            }
        }
        quoted += &output::escape_bytes(chunk.invalid());
    }
    quoted + "\""
}
