//! Reads the files that users write, with a size limit and as editors save them.
//!
//! Like those of `std::fs`, the errors do not name the file.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// One mebibyte.
pub const MIB: u64 = 1 << 20;

/// The size limit of most files, in bytes.
pub const SIZE_MAX: u64 = MIB;

/// The size limit of what is read into memory from a pipe or a device, in bytes. The buffer then stays within 512 MiB.
const STREAM_SIZE_MAX: u64 = 500 * MIB;

/// The byte order mark.
pub const BOM: char = '\u{feff}';

/// Reads a text file as [`read_from`] does.
pub fn read(path: &Path, size_max: u64) -> io::Result<String> {
    read_bytes(path, size_max).and_then(normalize)
}

/// Reads at most `size_max` bytes, decodes them, and replaces CRLF with LF.
pub fn read_from(input: impl Read, size_max: u64) -> io::Result<String> {
    read_bytes_from(input, size_max).and_then(normalize)
}

/// Reads a file as [`read_bytes_from`] does. A regular file that is too large is not read at all.
pub fn read_bytes(path: &Path, size_max: u64) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    if metadata.len() > size_max {
        return Err(too_large(size_max));
    }
    if !metadata.is_file() && size_max > STREAM_SIZE_MAX {
        return read_stream(file);
    }
    read_bytes_from(file, size_max)
}

/// Reads a pipe or a device that stands for a large file, such as a backup. It may never end, so it has a lower limit.
pub fn read_stream(input: impl Read) -> io::Result<Vec<u8>> {
    read_bytes_from(input, STREAM_SIZE_MAX).map_err(|error| {
        if error.kind() != ErrorKind::FileTooLarge {
            return error;
        }
        let message = format!("{error} for a stream; save it as a file, and name that file");
        io::Error::new(ErrorKind::FileTooLarge, message)
    })
}

/// Reads to the end. Fails with [`ErrorKind::FileTooLarge`] after `size_max` bytes.
pub fn read_bytes_from(input: impl Read, size_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut input = input.take(size_max);
    input.read_to_end(&mut bytes)?;
    // Probed separately, since one more byte could double the buffer.
    if input.limit() == 0 && io::copy(&mut input.into_inner().take(1), &mut io::sink())? > 0 {
        return Err(too_large(size_max));
    }
    Ok(bytes)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, and drops the mark. Fails with [`ErrorKind::InvalidData`].
pub fn decode(bytes: Vec<u8>) -> io::Result<String> {
    let mut text = match bytes.as_slice() {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Err(undecodable(&[], "is UTF-32")),
        [1..0x80, 0, 1..0x80, 0, ..] | [0, 1..0x80, 0, 1..0x80, ..] => Err(undecodable(
            &[],
            "looks like UTF-16 without a byte order mark",
        )),
        [0xff, 0xfe, ..] => decode_utf16(&bytes, u16::from_le_bytes),
        [0xfe, 0xff, ..] => decode_utf16(&bytes, u16::from_be_bytes),
        _ => String::from_utf8(bytes).map_err(|error| {
            let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
            undecodable(valid, "is not valid UTF-8")
        }),
    }?;
    text.drain(..text.len() - text.trim_start_matches(BOM).len());
    Ok(text)
}

/// Shortens a user's text for a message.
pub fn excerpt(text: &str) -> String {
    const CHARS_MAX: usize = 80;
    match text.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

/// Removes a comment: a `#` at the start of the line or after white space, and all that follows.
pub fn strip_comment(line: &str) -> &str {
    let mut prefixes = line.match_indices('#').map(|(at, _)| &line[..at]);
    let content = prefixes.find(|text| text.is_empty() || text.ends_with(char::is_whitespace));
    content.unwrap_or(line)
}

fn normalize(bytes: Vec<u8>) -> io::Result<String> {
    let text = decode(bytes)?;
    Ok(if text.contains('\r') {
        text.replace("\r\n", "\n")
    } else {
        text
    })
}

fn decode_utf16(bytes: &[u8], to_unit: fn([u8; 2]) -> u16) -> io::Result<String> {
    let invalid = |valid: &str| undecodable(valid.as_bytes(), "is not valid UTF-16");
    let (pairs, odd) = bytes.as_chunks();
    let mut text = String::with_capacity(pairs.len());
    for decoded in char::decode_utf16(pairs.iter().copied().map(to_unit)) {
        let character = decoded.map_err(|_| invalid(&text))?;
        text.push(character);
    }
    if odd.is_empty() {
        Ok(text)
    } else {
        Err(invalid(&text))
    }
}

/// Returns the error for the line in which the `valid` part of a file ends.
fn undecodable(valid: &[u8], problem: &str) -> io::Error {
    let line = memchr::memchr_iter(b'\n', valid).count() + 1;
    let message = format!("line {line} {problem}; save the file as UTF-8");
    io::Error::new(ErrorKind::InvalidData, message)
}

fn too_large(size_max: u64) -> io::Error {
    let limit = if size_max.is_multiple_of(MIB) {
        format!("{} MiB", size_max / MIB)
    } else {
        format!("{size_max} bytes")
    };
    let message = format!("larger than the limit of {limit}");
    io::Error::new(ErrorKind::FileTooLarge, message)
}
