//! Reading parts of a file.

use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;

use super::BUFFER_BYTES;

/// Reads a range in chunks of bounded size.
pub(super) fn read_chunks<R: Read + Seek>(
    input: &mut R,
    range: Range<u64>,
) -> impl Iterator<Item = io::Result<Vec<u8>>> {
    let end = range.end;
    range
        .step_by(BUFFER_BYTES)
        .map(move |start| read_at(input, start..end.min(start + BUFFER_BYTES as u64)))
}

/// Reads a whole range; it is an error if the file ends earlier.
pub(super) fn read_at(input: &mut (impl Read + Seek), range: Range<u64>) -> io::Result<Vec<u8>> {
    let length = usize::try_from(range.end - range.start).map_err(io::Error::other)?;
    let mut bytes = vec![0; length];
    input.seek(SeekFrom::Start(range.start))?;
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}
