//! PEM files as editors, `cat` and YAML leave them.

use std::io;
use std::path::Path;

use oxetcd_base::util::user_file::{self, BOM};

/// The size limit of a file, in bytes; the bundle of all public CAs has about 200 KiB.
pub(super) const SIZE_MAX: u64 = 4 * user_file::MIB;

/// Reads a file without byte order marks, indentation and comments. The parser would skip a certificate whose first line
/// has one of them.
pub fn read(path: &Path) -> io::Result<String> {
    Ok(normalize(&user_file::read_bytes(path, SIZE_MAX)?))
}

/// Returns the content of a file as [`read`] does.
pub(super) fn normalize(bytes: &[u8]) -> String {
    // The text between certificates may have any encoding.
    let text =
        user_file::decode(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes).into_owned());
    let text = text
        .replace(BOM, "")
        .replace("----------BEGIN", "-----\n-----BEGIN");
    let lines = text
        .split(['\r', '\n'])
        .map(|line| user_file::strip_comment(line).trim());
    lines
        .filter(|line| !line.is_empty())
        .flat_map(|line| [line, "\n"])
        .collect()
}
