//! The fallback to HTTP/1.1 for requests that h2 takes for malformed.
//!
//! etcd 0.4 served targets with `"`, `<` or `>`, and so does our HTTP/1. h2 resets their streams with `PROTOCOL_ERROR` before any
//! handler runs. That code becomes `HTTP_1_1_REQUIRED`, on which curl and browsers repeat the request (RFC 9113, section 7).

const FRAME_HEAD_BYTES: usize = 9;

/// The type of a frame, and the last bytes of two error codes.
const RST_STREAM: u8 = 3;
const PROTOCOL_ERROR: u8 = 1;
const HTTP_1_1_REQUIRED: u8 = 0xd;

/// The position in the frames that a server sends.
#[derive(Default)]
pub(super) struct Sent {
    head: [u8; FRAME_HEAD_BYTES],
    /// The bytes of the current frame that have passed.
    passed: usize,
}

impl Sent {
    /// Changes the resets among the next bytes of the connection.
    pub(super) fn rewrite(&mut self, mut bytes: &mut [u8]) {
        while !bytes.is_empty() {
            let is_head = self.passed < FRAME_HEAD_BYTES;
            let end = if is_head {
                FRAME_HEAD_BYTES
            } else {
                self.frame_length()
            };
            let (part, rest) = bytes.split_at_mut(bytes.len().min(end - self.passed));
            if is_head {
                self.head[self.passed..][..part.len()].copy_from_slice(part);
            }
            self.passed += part.len();
            if self.passed == self.frame_length() {
                self.passed = 0;
                if let (RST_STREAM, [.., code @ PROTOCOL_ERROR]) = (self.head[3], part) {
                    *code = HTTP_1_1_REQUIRED;
                }
            }
            bytes = rest;
        }
    }

    fn frame_length(&self) -> usize {
        let [high, middle, low, ..] = self.head;
        FRAME_HEAD_BYTES + u32::from_be_bytes([0, high, middle, low]) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_reset_with_protocol_error_changes() {
        let reset = |code| [0, 0, 4, RST_STREAM, 0, 0, 0, 0, 1, 0, 0, 0, code];
        let (empty, data) = ([0, 0, 0, 0, 1, 0, 0, 0, 1], [0, 0, 13, 0, 0, 0, 0, 0, 1]);
        let frames = |code| [&empty[..], &data, &reset(1), &reset(8), &reset(code)].concat();
        for step in 1..60 {
            let (mut sent, mut bytes) = (Sent::default(), frames(PROTOCOL_ERROR));
            bytes.chunks_mut(step).for_each(|part| sent.rewrite(part));
            assert_eq!(bytes, frames(HTTP_1_1_REQUIRED), "{step}");
        }
    }
}
