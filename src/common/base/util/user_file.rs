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
pub fn decode(bytes: impl AsRef<[u8]>) -> io::Result<String> {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes.as_ref());
    if is_malformed {
        let valid = text
            .split(char::REPLACEMENT_CHARACTER)
            .next()
            .unwrap_or_default();
        let line = valid.matches('\n').count() + 1;
        return Err(undecodable(&format!(
            "line {line} is not valid {}",
            encoding.name()
        )));
    }

    // Wider encodings decode without an error, and would give a password or a template full of NULs.
    if text.chars().take(2).any(|letter| letter == '\0') {
        return Err(undecodable(
            "line 1 has NUL bytes, as UTF-32 has, or UTF-16 without a byte order mark",
        ));
    }

    // A tool that does not know the mark keeps it as text, and may add a second one.
    Ok(text.trim_start_matches(BOM).to_owned())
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

fn undecodable(problem: &str) -> io::Error {
    let message = format!("{problem}; save the file as UTF-8");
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_selects_the_encoding_and_is_dropped() {
        for bytes in [
            &b"a\xc3\xa9\xf0\x9f\x98\x80\r\n"[..],
            b"\xef\xbb\xbfa\xc3\xa9\xf0\x9f\x98\x80\r\n",
            b"\xef\xbb\xbf\xef\xbb\xbfa\xc3\xa9\xf0\x9f\x98\x80\r\n",
            b"\xff\xfea\0\xe9\0\x3d\xd8\0\xde\r\0\n\0",
            b"\xfe\xff\0a\0\xe9\xd8\x3d\xde\0\0\r\0\n",
        ] {
            assert_eq!(decode(bytes).expect("text"), "aé😀\r\n", "{bytes:x?}");
        }
    }

    #[test]
    fn valid_text_is_not_altered() {
        for text in ["", "a\u{fffd}", "a\u{feff}b", "ab\0c"] {
            assert_eq!(decode(text).expect("text"), text);
        }
    }

    #[test]
    fn malformed_text_is_refused_with_its_line() {
        for (bytes, problem) in [
            (&b"a\nb\xe9\n"[..], "line 2 is not valid UTF-8"),
            (b"\xef\xbb\xbfa\n\n\xc3", "line 3 is not valid UTF-8"),
            (b"\xff\xfe\n\0\x3d\xd8a\0", "line 2 is not valid UTF-16LE"),
            (b"\xfe\xff\0a\0", "line 1 is not valid UTF-16BE"),
            (b"a\0b\0", "UTF-16 without a byte order mark"),
            (b"\0a\0b", "UTF-16 without a byte order mark"),
            (b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
            (b"\0\0\xfe\xff\0\0\0a", "line 1 is not valid UTF-8"),
        ] {
            let error = decode(bytes).expect_err(problem);
            assert_eq!(error.kind(), ErrorKind::InvalidData);
            assert!(error.to_string().contains(problem), "{error}");
        }
    }
}
