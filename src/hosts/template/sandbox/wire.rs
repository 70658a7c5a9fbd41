//! The messages between the parent process and the sandboxed child that renders templates. Each
//! message is a frame: a length, followed by that many bytes.
//!
//! The child fetches keys from the parent on demand, in batches called pages. The parent first
//! sends the job and a `PageIndex`, which maps keys to pages. It then reads replies until every
//! template is rendered or one fails.

use std::io::{self, Read, Write};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::engine::{HostNames, RenderError, SkippedKeys};
use crate::usage::KeyUsage;

/// A message from the child process to its parent.
#[derive(Serialize, Deserialize)]
pub(super) enum Reply {
    /// A request for the page (a batch of the hook's keys) with this number. The child fetches keys
    /// on demand, and the parent sends each page as one message.
    NeedsPage(usize),
    /// A notice that the current template was rendered. The rendered text follows in the next
    /// frame.
    Rendered {
        warnings: Vec<String>,
        host_names: HostNames,
        skipped_keys: SkippedKeys,
        usage: KeyUsage,
    },
    Failed(RenderError),
}

pub(super) fn send(stream: impl Write, message: &impl Serialize) -> io::Result<()> {
    write_frame(stream, &serde_json::to_vec(message)?)
}

pub(super) fn receive<T: DeserializeOwned>(stream: impl Read) -> io::Result<T> {
    Ok(serde_json::from_slice(&read_frame(stream)?)?)
}

pub(super) fn write_frame(mut stream: impl Write, bytes: &[u8]) -> io::Result<()> {
    // Send the length and the payload in a single write, so that the reader wakes up only once.
    stream.write_all(&[&bytes.len().to_ne_bytes(), bytes].concat())
}

pub(super) fn read_frame(mut stream: impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; size_of::<usize>()];
    stream.read_exact(&mut length)?;

    let mut bytes = vec![0; usize::from_ne_bytes(length)];
    stream.read_exact(&mut bytes)?;
    Ok(bytes)
}
