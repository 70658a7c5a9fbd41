//! Keeps the output of a command from replacing a credential, as after a slip of the shell's completion.
//!
//! Any other file is replaced, because scripts reuse their paths.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use oxetcd_base::cluster::secret::Secret;
use oxetcd_lifecycle::membership::worker_trust::parse_token;

/// The number of bytes by which a file is recognized.
const HEAD_BYTES: u64 = 64 << 10;

/// Fails if `path` is a regular file with a credential. A file that cannot be read is not judged.
pub(crate) fn refuse_credential(path: &Path) -> io::Result<()> {
    let head = read_head(path).unwrap_or_default();
    let Some(credential) = name_credential(&String::from_utf8_lossy(&head)) else {
        return Ok(());
    };

    Err(io::Error::other(format!(
        "the file holds {credential}, which would be lost; name another file, or remove this one first"
    )))
}

fn name_credential(text: &str) -> Option<&'static str> {
    // A backup or an export may have certificates among its values, but is binary, or quotes or indents them.
    let is_binary = text.contains('\0');
    let has_block = |label: &str| {
        let mut lines = text.lines();
        !is_binary && lines.any(|line| line.starts_with("-----BEGIN ") && line.contains(label))
    };

    if has_block("PRIVATE KEY") {
        Some("a private key")
    } else if has_block("CERTIFICATE") {
        Some("a certificate")
    } else if Secret::parse_list(text).is_ok() {
        Some("a fleet's secret")
    } else if parse_token(text).is_ok() {
        Some("a join token")
    } else {
        None
    }
}

fn read_head(path: &Path) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    if path.is_file() {
        File::open(path)?.take(HEAD_BYTES).read_to_end(&mut head)?;
    }
    Ok(head)
}
