//! The witness: proof that the last records of the log were written completely.
//!
//! Damage is told from a torn write by a later record, and a damaged block takes all records that it holds. So an idle
//! log gets a record at least one block beyond its end. It is not part of the log: it takes no sequence, and later
//! records overwrite it. Its sequence is one that the log has reached, which is all that
//! [`find_later`](super::record::find_later) needs. Its payload is the offset of the end of the log.

use super::record::{self, Binding, RecordLookup};
use super::segment::Segment;

/// The largest unit of damage that a witness survives, in bytes.
const BLOCK_BYTES: usize = 4096;

/// The state of the tail of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogEnd {
    /// It has a witness, or the last segment has no record that needs one.
    Witnessed,
    /// It has no witness, and zeros follow it.
    Blank,
    /// It has no witness, and other bytes follow it: those of a recycled file, or damaged records.
    Uncertain,
}

impl LogEnd {
    /// Examines the last segment, whose records end at `end`, before the record `sequence`.
    pub(super) fn examine(segment: &Segment, end: usize, sequence: u64) -> Self {
        let (at, binding) = (offset_after(end), segment.header.binding);
        let names_end = |sequence| {
            matches!(
                record::find(&segment.bytes, at, binding, sequence),
                RecordLookup::Record { payload, .. } if payload == (end as u64).to_le_bytes()
            )
        };
        let mut following = segment.bytes.iter().skip(end).take(record::HEADER_BYTES);
        // A witness that was written together with the last record has the sequence of that.
        if end == segment.start || names_end(sequence) || names_end(sequence.saturating_sub(1)) {
            Self::Witnessed
        } else if following.all(|byte| *byte == 0) {
            Self::Blank
        } else {
            Self::Uncertain
        }
    }
}

/// Returns the offset and the bytes of the witness for the synced records before `sequence`, in a log that ends at `end`.
/// None if it does not fit into a segment of this length.
pub(super) fn encode(
    binding: Binding,
    sequence: u64,
    end: u64,
    length: u64,
) -> Option<(u64, Vec<u8>)> {
    let at = offset_after(usize::try_from(end).ok()?) as u64;
    let mut bytes = Vec::new();
    record::start(&mut bytes);
    bytes.extend_from_slice(&end.to_le_bytes());
    record::finish(&mut bytes, binding, sequence)?;
    (at + bytes.len() as u64 <= length).then_some((at, bytes))
}

fn offset_after(end: usize) -> usize {
    (end + BLOCK_BYTES).next_multiple_of(BLOCK_BYTES)
}
