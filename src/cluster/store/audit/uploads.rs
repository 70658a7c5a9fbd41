//! Collects the parts of a command that is too large for one log entry.
//!
//! A heartbeat cannot overtake an entry that is being sent, so a large entry would cause an election on a slow link.
//! The parts change no key, and the entry of the last part executes the whole command.

use std::sync::Arc;

use bytes::Bytes;

use super::codec::{UPLOAD, put_token, read_token};
use super::command::CommandPart;
use crate::encoding::binary::{Malformed, Reader, put_bytes, put_number};
use crate::encoding::hash;

/// The size of a part, which takes about 20 ms at 100 Mbit/s.
pub(super) const PART_BYTES_MAX: usize = 256 << 10;

/// The number of unfinished uploads. A further one displaces the oldest, whose proposer then begins again.
const UPLOADS_MAX: usize = 4;

/// The age at which an upload counts as abandoned, in seconds.
const AGE_SECONDS_MAX: u64 = 600;

/// The unfinished uploads, oldest first. A clone is cheap.
#[derive(Clone, Default)]
pub(super) struct Uploads(Arc<Vec<Upload>>);

#[derive(Clone)]
struct Upload {
    digest: [u64; 2],
    /// The Unix time of the first part, in seconds.
    began: u64,
    parts: Vec<Bytes>,
}

/// Splits an encoded command into its parts.
pub(super) fn split(command: &Bytes) -> impl Iterator<Item = CommandPart> {
    let digest = hash::wide(command);
    let count = command.len().div_ceil(PART_BYTES_MAX);

    let chunks = command.chunks(PART_BYTES_MAX).enumerate();
    chunks.map(move |(number, chunk)| CommandPart {
        digest,
        number,
        is_last: number + 1 == count,
        bytes: command.slice_ref(chunk),
    })
}

impl Uploads {
    /// Adds a part at the Unix time `now`, and returns the whole command after the last one.
    ///
    /// Ignores a part that is not the next of its upload. Two members can therefore send the same command at once.
    pub(super) fn add(&mut self, part: &CommandPart, now: u64) -> Option<Vec<u8>> {
        let uploads = Arc::make_mut(&mut self.0);
        let is_same = |upload: &Upload| upload.digest == part.digest;

        if part.number == 0 && !uploads.iter().any(is_same) {
            if uploads.len() >= UPLOADS_MAX {
                uploads.remove(0);
            }
            uploads.push(Upload {
                digest: part.digest,
                began: now,
                parts: Vec::new(),
            });
        }

        let position = uploads.iter().position(is_same)?;
        if uploads[position].parts.len() != part.number {
            return None;
        }
        uploads[position].parts.push(part.bytes.clone());

        if !part.is_last {
            return None;
        }
        Some(uploads.remove(position).parts.concat())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn drop_abandoned(&mut self, now: u64) {
        let uploads = Arc::make_mut(&mut self.0);
        uploads.retain(|upload| now.saturating_sub(upload.began) < AGE_SECONDS_MAX);
    }

    /// Returns a hash of the uploads, if there are any. The digests stand for the bytes of the parts.
    pub(super) fn hash(&self) -> Option<u64> {
        self.0.iter().fold(None, |before, upload| {
            let [first, second] = upload.digest;
            let count = upload.parts.len() as u64;
            let numbers = [before.unwrap_or(0), first, second, upload.began, count];
            Some(hash::numbers(numbers))
        })
    }

    /// Encodes each upload as a record of a snapshot.
    pub(super) fn to_image(&self) -> impl Iterator<Item = Bytes> {
        self.0.iter().map(|upload| {
            let mut encoded = vec![UPLOAD];
            put_token(&mut encoded, upload.digest);
            put_number(&mut encoded, upload.began);
            for part in &upload.parts {
                put_bytes(&mut encoded, part);
            }
            encoded.into()
        })
    }

    /// Reads the fields of a record from [`Uploads::to_image`].
    pub(super) fn read_image_record(&mut self, mut fields: Reader<'_>) -> Result<(), Malformed> {
        if self.0.len() >= UPLOADS_MAX {
            return Err(Malformed("too many unfinished commands"));
        }

        let mut upload = Upload {
            digest: read_token(&mut fields)?,
            began: fields.number()?,
            parts: Vec::new(),
        };
        while fields.left() > 0 {
            upload.parts.push(fields.value()?);
        }
        Arc::make_mut(&mut self.0).push(upload);
        Ok(())
    }
}
