//! The end of a chunked body. hyper decodes it; this only finds where the next request begins.

use memchr::{memchr, memchr2};

/// The expected syntax element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    /// The line with the length of a chunk; the length so far.
    Length(u64),
    /// The rest of that line.
    Extension(u64),
    /// This number of bytes: the rest of a chunk and its line end.
    Data(u64),
    /// A line of the trailer, or the empty line that ends the body. As for hyper, only CR LF may end a line here.
    Trailer,
    /// The rest of a line of the trailer.
    TrailerLine,
    /// The LF of a line of the trailer.
    TrailerLf,
    /// The LF of the empty line.
    LastLf,
    /// Nothing: the body has ended.
    End,
    /// Anything: hyper rejects the body.
    Malformed,
}

/// The position in a chunked body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Chunks(Part);

impl Chunks {
    /// Starts at the beginning of a body.
    pub(crate) fn new() -> Self {
        Self(Part::Length(0))
    }

    /// Returns whether the body has ended.
    pub(crate) fn has_ended(&self) -> bool {
        self.0 == Part::End
    }

    /// Continues with `bytes`. Returns how many of them belong to the body. Malformed ones do: hyper rejects them, and
    /// closes the connection.
    pub(crate) fn skip(&mut self, bytes: &[u8]) -> usize {
        let mut rest = bytes;
        while let [byte, after @ ..] = rest {
            (self.0, rest) = match self.0 {
                Part::End => break,
                Part::Length(length) => match char::from(*byte).to_digit(16) {
                    Some(digit) => (
                        Part::Length(length.saturating_mul(16) | u64::from(digit)),
                        after,
                    ),
                    None => (Part::Extension(length), rest),
                },
                Part::Extension(length) => match memchr(b'\n', rest) {
                    None => (self.0, &rest[rest.len()..]),
                    Some(end) if length == 0 => (Part::Trailer, &rest[end + 1..]),
                    Some(end) => (Part::Data(length.saturating_add(2)), &rest[end + 1..]),
                },
                Part::Data(length) => {
                    let here =
                        usize::try_from(length).map_or(rest.len(), |length| length.min(rest.len()));
                    match length - here as u64 {
                        0 => (Part::Length(0), &rest[here..]),
                        left => (Part::Data(left), &rest[here..]),
                    }
                }
                Part::Trailer if *byte == b'\r' => (Part::LastLf, after),
                Part::Trailer | Part::TrailerLine => match memchr2(b'\r', b'\n', rest) {
                    None => (Part::TrailerLine, &rest[rest.len()..]),
                    Some(end) if rest[end] == b'\n' => (Part::Malformed, &rest[end + 1..]),
                    Some(end) => (Part::TrailerLf, &rest[end + 1..]),
                },
                Part::TrailerLf if *byte == b'\n' => (Part::Trailer, after),
                Part::LastLf if *byte == b'\n' => (Part::End, after),
                Part::TrailerLf | Part::LastLf | Part::Malformed => {
                    (Part::Malformed, &rest[rest.len()..])
                }
            };
        }
        bytes.len() - rest.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const BODIES: [&str; 4] = [
        "5\r\nvalue\r\n3\r\n=xy\r\n0\r\n\r\n",
        "A;name=value\r\n0123456789\r\n000\r\nOne: 1\r\nTwo: 2\r\n\r\n",
        "0\r\n\r\n",
        "1\r\n0\r\n0;x\r\n\r\n",
    ];

    #[test]
    fn no_request_follows_a_bare_lf_in_the_trailer() {
        let bytes = b"0\r\nOne: 1\n\nTwo: 2\r\n\r\nGET / HTTP/1.1\r\n\r\n";
        let mut chunks = Chunks::new();
        assert_eq!(chunks.skip(bytes), bytes.len());
        assert!(!chunks.has_ended());
    }

    proptest! {
        #[test]
        fn a_body_ends_where_the_next_request_begins(body in 0..BODIES.len(), step in 1_usize..40) {
            let bytes = format!("{}GET / HTTP/1.1\r\n\r\n", BODIES[body]).into_bytes();
            let mut chunks = Chunks::new();
            let mut length = 0;
            for piece in bytes.chunks(step) {
                prop_assert_eq!(chunks.has_ended(), length == BODIES[body].len());
                length += chunks.skip(piece);
            }
            prop_assert_eq!(length, BODIES[body].len());
        }

        #[test]
        fn no_bytes_panic(bytes: Vec<u8>) {
            prop_assert!(Chunks::new().skip(&bytes) <= bytes.len());
        }
    }
}
