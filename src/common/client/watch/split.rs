//! Splitting a stream of bytes into events.

use bytes::{Bytes, BytesMut};

use super::Change;
use crate::error::Cause;

/// The longest event that is accepted, in bytes. It has two values of up to 30 MiB, the highest
/// `-max-value-bytes`, and JSON may need six bytes for each of theirs.
const EVENT_BYTES_MAX: usize = 368 << 20;

/// The bytes of an incomplete event. Each is scanned once, and the event is parsed when it is whole.
#[derive(Default)]
pub(super) struct Split {
    pending: BytesMut,
    /// The position of the next byte to scan. It is past the end while an escaped byte is missing.
    scanned: usize,
    /// The number of objects that are open at that position.
    depth: usize,
    is_in_string: bool,
}

impl Split {
    /// Append bytes of the stream.
    pub(super) fn add(&mut self, bytes: &[u8]) {
        self.pending.extend_from_slice(bytes);
    }

    /// Returns whether the stream so far ends with something else than whole events.
    pub(super) fn is_within_event(&self) -> bool {
        !self.pending.trim_ascii_start().is_empty()
    }

    /// The next complete event; none if more bytes are needed.
    ///
    /// # Errors
    ///
    /// [`Cause::NotAnEvent`] if the bytes are not an event or it is too long.
    pub(super) fn next(&mut self) -> Result<Option<Change>, Cause> {
        if !self.scan()? {
            if self.pending.len() >= EVENT_BYTES_MAX {
                return Err(Cause::NotAnEvent(String::from("it is too long")));
            }
            return Ok(None);
        }

        let event = serde_json::from_slice(&self.pending[..self.scanned])
            .map_err(|error| Cause::NotAnEvent(error.to_string()))?;
        let length = std::mem::take(&mut self.scanned);
        let json = trim(&self.pending.split_to(length).freeze());
        Ok(Some(Change { event, json }))
    }

    /// Scans up to the end of the first object, and returns whether that end has arrived.
    fn scan(&mut self) -> Result<bool, Cause> {
        while let Some(&byte) = self.pending.get(self.scanned) {
            self.scanned += 1;
            match byte {
                b'\\' if self.is_in_string => self.scanned += 1,
                b'"' if self.depth > 0 => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string => {
                    let rest = &self.pending[self.scanned..];
                    self.scanned += memchr::memchr2(b'"', b'\\', rest).unwrap_or(rest.len());
                }
                b'{' => self.depth += 1,
                b'}' if self.depth > 0 => {
                    self.depth -= 1;
                    if self.depth == 0 {
                        return Ok(true);
                    }
                }
                _ if self.depth > 0 || byte.is_ascii_whitespace() => {}
                _ => return Err(Cause::NotAnEvent(String::from("expected a JSON object"))),
            }
        }
        Ok(false)
    }
}

/// The JSON without surrounding white space.
pub(super) fn trim(json: &Bytes) -> Bytes {
    json.slice_ref(json.trim_ascii())
}
