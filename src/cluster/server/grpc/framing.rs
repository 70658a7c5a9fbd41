//! The boundaries of messages in a body.
//!
//! tonic's decoder is not used here: it allocates the length that a client announces, outside of any budget.

use bytes::{Buf, Bytes};
use tonic::Status;

use oxetcd_system::limits::{Client, Resource, Share};

/// The length of gRPC's prefix of a message: a flag for compression, and the length.
pub(crate) const PREFIX_BYTES: usize = 5;

/// The length of an incomplete message that is not counted in the budget. A connection can have thousands of them.
const FREE_BYTES_MAX: usize = 1 << 10;

/// The way in which messages follow each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Framing {
    /// Each has gRPC's prefix.
    Prefixed,
    /// Each has gRPC's prefix and keeps it, since it may say that the message is compressed.
    Compressible,
    /// Each is a JSON object.
    Objects,
    /// The body is one message.
    Whole,
}

/// Turns the chunks of a body into messages.
pub(crate) struct Splitter {
    framing: Framing,
    bytes_max: usize,
    /// The client whose budget pays for incomplete messages, if they are counted here.
    client: Option<Client>,
    share: Option<Share>,
    /// The rest of the last chunk.
    chunk: Bytes,
    /// The start of a message, from earlier chunks.
    partial: Vec<u8>,
    nesting: Nesting,
}

/// The position in a JSON object.
#[derive(Default)]
struct Nesting {
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

/// A buffer with the shares that pay for it.
struct Holding<B, T>(B, T);

impl<B: AsRef<[u8]>, T> AsRef<[u8]> for Holding<B, T> {
    fn as_ref(&self) -> &[u8] {
        self.0.as_ref()
    }
}

/// Returns a buffer that keeps `shares` until its last part is dropped.
pub(crate) fn hold(
    buffer: impl AsRef<[u8]> + Send + 'static,
    shares: impl Send + 'static,
) -> Bytes {
    Bytes::from_owner(Holding(buffer, shares))
}

/// Returns a message with gRPC's prefix.
///
/// # Errors
///
/// `ResourceExhausted`: it is too long for the prefix.
pub(crate) fn to_frame(message: &[u8]) -> Result<Bytes, Status> {
    let mut frame = [&[0; PREFIX_BYTES], message].concat();
    set_prefix(&mut frame)?;
    Ok(frame.into())
}

/// Writes the length of a message into the prefix that precedes it in `frame`.
pub(super) fn set_prefix(frame: &mut [u8]) -> Result<(), Status> {
    let prefix = to_prefix(frame.len() - PREFIX_BYTES)?;
    frame[1..PREFIX_BYTES].copy_from_slice(&prefix);
    Ok(())
}

/// Returns the length of a message as the prefix has it, unless it is more than clients accept.
pub(super) fn to_prefix(length: usize) -> Result<[u8; 4], Status> {
    let too_long = |_| {
        let max = i32::MAX;
        Status::resource_exhausted(format!(
            "grpc: trying to send message larger than max ({length} vs. {max})"
        ))
    };
    i32::try_from(length)
        .map(i32::to_be_bytes)
        .map_err(too_long)
}

/// Fails if a request is longer than `max`.
pub(super) fn check_length(length: usize, max: usize) -> Result<(), Status> {
    if length <= max {
        return Ok(());
    }
    let why = format!("grpc: received message larger than max ({length} vs. {max})");
    Err(Status::resource_exhausted(why))
}

impl Splitter {
    pub(crate) fn new(framing: Framing, bytes_max: usize, client: Option<Client>) -> Self {
        Self {
            framing,
            bytes_max,
            client,
            share: None,
            chunk: Bytes::new(),
            partial: Vec::new(),
            nesting: Nesting::default(),
        }
    }

    /// Takes the next chunk, after [`Splitter::next`] has returned none.
    pub(crate) fn push(&mut self, chunk: Bytes) {
        self.chunk = chunk;
    }

    /// Returns the next message without its prefix; none if it needs another chunk.
    ///
    /// # Errors
    ///
    /// The message is too long, compressed or not an object, or the budget is exhausted.
    pub(crate) fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let (rest, skipped) = match self.framing {
            Framing::Prefixed => (self.measure_prefixed()?, PREFIX_BYTES),
            Framing::Compressible => (self.measure_prefixed()?, 0),
            Framing::Objects => (self.measure_object()?, 0),
            Framing::Whole => (None, 0),
        };
        let Some(rest) = rest.filter(|rest| *rest <= self.chunk.len()) else {
            self.keep(self.chunk.len())?;
            // An empty slice would keep the connection's buffer.
            self.chunk = Bytes::new();
            return Ok(None);
        };
        let mut message = if self.partial.is_empty() {
            self.check_unprefixed(rest)?;
            self.chunk.split_to(rest)
        } else {
            self.keep(rest)?;
            self.take_partial()
        };
        message.advance(skipped);
        Ok(Some(message))
    }

    /// Ends the body. Returns its last message, if the end completes one.
    ///
    /// # Errors
    ///
    /// The body ends within a message.
    pub(crate) fn finish(&mut self) -> Result<Option<Bytes>, Status> {
        match self.framing {
            _ if self.partial.is_empty() => Ok(None),
            Framing::Whole => Ok(Some(self.take_partial())),
            Framing::Objects => Err(Status::invalid_argument("unexpected EOF")),
            Framing::Prefixed | Framing::Compressible => Err(Status::internal("unexpected EOF")),
        }
    }

    /// Returns how many bytes the message still has; none before its prefix is complete.
    fn measure_prefixed(&self) -> Result<Option<usize>, Status> {
        let mut bytes = self.partial.as_slice().chain(&self.chunk[..]);
        if bytes.remaining() < PREFIX_BYTES {
            return Ok(None);
        }
        if bytes.get_u8() > u8::from(self.framing == Framing::Compressible) {
            return Err(Status::internal(
                "grpc: compressed flag set with identity or empty encoding",
            ));
        }
        let length = bytes.get_u32() as usize;
        check_length(length, self.bytes_max)?;
        Ok(Some(PREFIX_BYTES + length - self.partial.len()))
    }

    /// Returns where the object ends in the chunk. The decoder checks the rest of its syntax.
    fn measure_object(&mut self) -> Result<Option<usize>, Status> {
        if self.partial.is_empty() {
            self.chunk
                .advance(self.chunk.len() - self.chunk.trim_ascii_start().len());
            if self.chunk.first().is_some_and(|first| *first != b'{') {
                return Err(Status::invalid_argument("a request must be a JSON object"));
            }
        }
        let end = self
            .chunk
            .iter()
            .position(|byte| self.nesting.is_closed_by(*byte));
        Ok(end.map(|end| end + 1))
    }

    /// Checks the length of a message that has no prefix to announce it.
    fn check_unprefixed(&self, length: usize) -> Result<(), Status> {
        match self.framing {
            Framing::Prefixed | Framing::Compressible => Ok(()),
            Framing::Objects | Framing::Whole => check_length(length, self.bytes_max),
        }
    }

    /// Moves `count` bytes from the chunk to the incomplete message.
    fn keep(&mut self, count: usize) -> Result<(), Status> {
        let length = self.partial.len() + count;
        self.check_unprefixed(length)?;
        if let Some(client) = self.client.as_ref().filter(|_| length > FREE_BYTES_MAX) {
            match &mut self.share {
                Some(share) => share.grow(count)?,
                None => self.share = Some(client.take(Resource::RequestBytes, length)?),
            }
        }
        self.partial.extend_from_slice(&self.chunk[..count]);
        self.chunk.advance(count);
        Ok(())
    }

    fn take_partial(&mut self) -> Bytes {
        let message = std::mem::take(&mut self.partial);
        hold(message, self.share.take())
    }
}

impl Nesting {
    /// Moves past a byte. Returns whether it ends the outermost object.
    fn is_closed_by(&mut self, byte: u8) -> bool {
        match (byte, self.is_in_string) {
            _ if self.is_escaped => self.is_escaped = false,
            (b'\\', true) => self.is_escaped = true,
            (b'"', _) => self.is_in_string = !self.is_in_string,
            (b'{', false) => self.depth += 1,
            (b'}', false) => self.depth -= 1,
            _ => {}
        }
        self.depth == 0
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn split(framing: Framing, body: &[u8], step: usize) -> Result<Vec<Bytes>, Status> {
        let (mut splitter, mut messages) = (Splitter::new(framing, 40, None), Vec::new());
        for chunk in body.chunks(step) {
            splitter.push(Bytes::copy_from_slice(chunk));
            while let Some(message) = splitter.next()? {
                messages.push(message);
            }
        }
        messages.extend(splitter.finish()?);
        Ok(messages)
    }

    proptest! {
        #[test]
        fn messages_do_not_depend_on_the_chunks(step in 1_usize..100) {
            let objects = ["{}", r#"{"a":{"b":"}\"{\\"}}"#, r#"{"c":[{}]}"#];
            let body = format!(" {}{}\r\n{}\n", objects[0], objects[1], objects[2]);
            prop_assert_eq!(split(Framing::Objects, body.as_bytes(), step)?, objects);
            let messages = ["one", "", "three"];
            let frames = messages.map(|message| to_frame(message.as_bytes()).expect("short"));
            prop_assert_eq!(split(Framing::Prefixed, &frames.concat(), step)?, messages);
        }

        #[test]
        fn long_and_cut_messages_are_refused(step in 1_usize..100) {
            let long = format!("{{\"a\":\"{}\"}}", "x".repeat(33));
            let frame = to_frame(long.as_bytes())?;
            for (framing, body) in [
                (Framing::Objects, long.as_bytes()),
                (Framing::Whole, long.as_bytes()),
                (Framing::Prefixed, &frame[..PREFIX_BYTES]),
            ] {
                let code = split(framing, body, step).map_err(|status| status.code());
                prop_assert_eq!(code, Err(tonic::Code::ResourceExhausted));
            }
            assert!(split(Framing::Objects, b"{}{", step).is_err());
            assert!(split(Framing::Objects, b"{}}", step).is_err());
            assert!(split(Framing::Prefixed, b"\0\0\0\0\x02x", step).is_err());
        }
    }
}
