//! The head of a request, before hyper parses it: where it ends, and a request line that hyper reads in full.
//!
//! hyper drops a `#` of a request target with everything after it, rejects `"`, `<`, `>`, a backtick and others, and
//! accepts no target above 64 KiB. etcd 0.4 served them all. Escaped, they have the same meaning and pass; a long
//! query string is kept beside the request.

use std::fmt::NumBuffer;
use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use memchr::{memchr, memchr_iter, memchr2};

/// Maximum length of a request line, in bytes: that of etcd 0.4. A longer one gets status 414.
pub(crate) const REQUEST_LINE_BYTES_MAX: usize = 1 << 20;

/// Maximum length of the headers of a request, in bytes; longer ones get status 431. Their number is limited
/// too, to 100.
pub(crate) const HEADER_BYTES_MAX: usize = 128 << 10;

/// Maximum length of both together.
pub(crate) const HEAD_BYTES_MAX: usize = REQUEST_LINE_BYTES_MAX + HEADER_BYTES_MAX;

/// The query string of a longer target is taken out of it. Escaped, a target is at most three times as long, which
/// hyper still accepts.
const TARGET_BYTES_MAX: usize = 16 << 10;

const HEX: &[u8; 16] = b"0123456789ABCDEF";

/// For each byte: whether hyper accepts it in a target, with the meaning it had in etcd 0.4.
const PLAIN: [bool; 256] = plain();

/// A query string that is too long for the URI of a request; an extension of the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LongQuery(pub(crate) Bytes);

/// A head with an escaped target.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Escaped {
    /// The head.
    pub(crate) head: BytesMut,
    /// The query string, if it was taken out.
    pub(crate) query: Option<Bytes>,
}

/// Returns the length of the head at the start of `bytes`, which do not start with an empty line; none if it is not complete.
/// It is known not to end before `from`.
pub(crate) fn find_end(bytes: &[u8], from: usize) -> Option<usize> {
    let rest = bytes.get(from..)?;
    memchr_iter(b'\n', rest).find_map(|at| match rest.get(at + 1..)? {
        [b'\n', ..] => Some(from + at + 2),
        [b'\r', b'\n', ..] => Some(from + at + 3),
        _ => None,
    })
}

/// Returns whether a head announces a body of exactly `length` bytes, and in no other way than by one `Content-Length`.
pub(crate) fn announces(head: &[u8], length: usize) -> bool {
    let mut digits = NumBuffer::new();
    let digits = length.format_into(&mut digits).as_bytes();
    let mut is_announced = false;
    for at in memchr_iter(b'\n', head) {
        let value_of = |name: &[u8]| {
            let (start, rest) = head[at + 1..].split_at_checked(name.len())?;
            start.eq_ignore_ascii_case(name).then_some(rest)
        };
        if let Some(value) = value_of(b"content-length") {
            let rest = value
                .strip_prefix(b": ")
                .and_then(|value| value.strip_prefix(digits));
            if is_announced || !rest.is_some_and(|rest| rest.starts_with(b"\r\n")) {
                return false;
            }
            is_announced = true;
        } else if value_of(b"transfer-encoding").is_some() {
            return false;
        }
    }
    is_announced
}

/// Returns the number of bytes before the request line. Some clients send an empty line after a body (RFC 9112, 2.2).
pub(crate) fn blank(bytes: &[u8]) -> usize {
    let first = bytes.iter().position(|byte| !matches!(byte, b'\r' | b'\n'));
    first.unwrap_or(bytes.len())
}

/// Returns whether a request can begin with this byte. The handshake of TLS does not, and its client waits for a response.
pub(crate) fn can_begin(byte: u8) -> bool {
    byte.is_ascii_graphic()
}

/// Returns whether hyper reads the target of this head as etcd 0.4 did.
pub(crate) fn is_plain(head: &[u8]) -> bool {
    is_plain_target(&head[find_target(head)])
}

/// Returns whether hyper reads this target as etcd 0.4 did.
pub(crate) fn is_plain_target(target: &[u8]) -> bool {
    target.len() <= TARGET_BYTES_MAX && target.iter().all(|&byte| PLAIN[usize::from(byte)])
}

/// Returns the head with an escaped target.
pub(crate) fn escape(head: &[u8]) -> Escaped {
    let range = find_target(head);
    let (target, query) = split_long_query(&head[range.clone()]);
    let mut out = BytesMut::with_capacity(head.len() - range.len() + target.len() * 3);
    out.extend_from_slice(&head[..range.start]);
    escape_into(&mut out, target);
    out.extend_from_slice(&head[range.end..]);
    Escaped { head: out, query }
}

/// Returns the part of a target that stays in the URI, and the query string if the target is long.
pub(crate) fn split_long_query(target: &[u8]) -> (&[u8], Option<Bytes>) {
    match memchr(b'?', target) {
        Some(at) if target.len() > TARGET_BYTES_MAX => (
            &target[..at],
            Some(Bytes::copy_from_slice(&target[at + 1..])),
        ),
        _ => (target, None),
    }
}

/// Appends a part of a target, escaped.
pub(crate) fn escape_into(out: &mut BytesMut, part: &[u8]) {
    for &byte in part {
        if PLAIN[usize::from(byte)] {
            out.put_u8(byte);
        } else {
            let [high, low] = [byte >> 4, byte & 0xf].map(|half| HEX[usize::from(half)]);
            out.extend_from_slice(&[b'%', high, low]);
        }
    }
}

/// Returns the target: what follows the first space, up to the next space or the end of the line.
pub(super) fn find_target(head: &[u8]) -> Range<usize> {
    let line = &head[..memchr(b'\n', head).unwrap_or(head.len())];
    let Some(space) = memchr(b' ', line) else {
        return 0..0;
    };
    let start = space + 1;
    let length = memchr2(b' ', b'\r', &line[start..]);
    start..length.map_or(line.len(), |length| start + length)
}

const fn plain() -> [bool; 256] {
    let mut table = [false; 256];
    let mut byte = 0_u8;
    while byte < 128 {
        table[byte as usize] = byte.is_ascii_alphanumeric();
        byte += 1;
    }
    let others = b"-._~:/?[]@!$&'()*+,;=%";
    let mut at = 0;
    while at < others.len() {
        table[others[at] as usize] = true;
        at += 1;
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn escaped(target: &str) -> String {
        let head = format!("GET {target} HTTP/1.1\r\nHost: #\"x\"\r\n\r\n");
        let Escaped { head, query } = escape(head.as_bytes());
        assert_eq!(query, None);
        let text = String::from_utf8(head.to_vec()).expect("text");
        let text = text.strip_suffix(" HTTP/1.1\r\nHost: #\"x\"\r\n\r\n");
        text.and_then(|text| text.strip_prefix("GET "))
            .expect("the rest is the same")
            .to_owned()
    }

    #[test]
    fn an_end_is_an_empty_line() {
        for (bytes, end) in [
            ("GET / HTTP/1.1\r\n\r\nbody", Some(18)),
            ("GET / HTTP/1.1\n\nbody", Some(16)),
            ("GET / HTTP/1.1\nA: b\r\n\nbody", Some(22)),
            ("GET / HTTP/1.1\r\nA: b\r\n", None),
            ("GET / HTTP/1.1\r\nA: b\r\n\r", None),
            ("GET / HTTP/1.1\r\n\rx", None),
            ("", None),
        ] {
            assert_eq!(find_end(bytes.as_bytes(), 0), end, "{bytes:?}");
        }
        assert_eq!(blank(b"\r\n\n\rGET"), 4);
        assert_eq!(blank(b"\r\n"), 2);
    }

    #[test]
    fn bytes_that_hyper_misreads_are_escaped() {
        for (target, expected) in [
            ("/v2/keys/foo#bar", "/v2/keys/foo%23bar"),
            ("/v2/keys/a?value=a#b", "/v2/keys/a?value=a%23b"),
            (
                "/v2/keys/a?value={\"host\":\"<10>`\"}",
                "/v2/keys/a?value=%7B%22host%22:%22%3C10%3E%60%22%7D",
            ),
            ("/v2/keys/%23?a=%zz", "/v2/keys/%23?a=%zz"),
            ("/v2/keys/\u{fc}\t\\^|", "/v2/keys/%C3%BC%09%5C%5E%7C"),
            ("*", "*"),
        ] {
            assert_eq!(escaped(target), expected);
            let head = format!("GET {target} HTTP/1.1\r\n\r\n");
            assert_eq!(is_plain(head.as_bytes()), target == expected, "{target}");
        }
    }

    #[test]
    fn a_long_query_is_taken_out() {
        let value = "#".repeat(900_000);
        let head = format!("PUT /v2/keys/a#b?value={value} HTTP/1.1\r\n\r\n");
        assert!(!is_plain(head.as_bytes()));
        let Escaped { head, query } = escape(head.as_bytes());
        assert_eq!(head, "PUT /v2/keys/a%23b HTTP/1.1\r\n\r\n");
        assert_eq!(query.expect("taken out"), format!("value={value}"));
    }

    proptest! {
        #[test]
        fn the_meaning_stays(target in "[^ \r\n\0]{1,40}") {
            let once = escaped(&target);
            prop_assert_eq!(&escaped(&once), &once);
            let decode = |text: &str| percent_encoding::percent_decode_str(text).collect::<Vec<_>>();
            prop_assert_eq!(decode(&once), decode(&target));
        }

        #[test]
        fn any_bytes_are_a_head(bytes: Vec<u8>) {
            let _ = (is_plain(&bytes), escape(&bytes), find_end(&bytes, 0), blank(&bytes));
        }
    }
}
