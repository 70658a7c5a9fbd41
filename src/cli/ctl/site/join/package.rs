//! A package file for the hosts. Their own package managers read its version and its architecture.

use std::path::Path;

use oxetcd_base::util::user_file;

use crate::Exit;

const BYTES_MAX: u64 = 1 << 30;

/// The first bytes of each format.
const SIGNATURES: [(&str, &[u8]); 2] = [
    ("deb", b"!<arch>\ndebian-binary"),
    ("rpm", b"\xed\xab\xee\xdb"),
];

pub(super) struct Package {
    pub(super) path: String,
    pub(super) format: &'static str,
    /// The content is read once, so that all hosts get the bytes that were checked.
    pub(super) content: Vec<u8>,
}

impl Package {
    pub(super) fn read(path: &str) -> Result<Self, Exit> {
        let refuse = |cause: String| {
            Exit::usage(format!(
                "{cause}; give the .deb or .rpm of oxetcd, and select hosts with --host"
            ))
        };
        let content = user_file::read_bytes(Path::new(path), BYTES_MAX)
            .map_err(|error| refuse(format!("cannot read {path}: {error}")))?;

        let found = SIGNATURES
            .into_iter()
            .find(|(_, start)| content.starts_with(start));
        let (format, _) = found.ok_or_else(|| refuse(format!("{path} is not a package")))?;
        Ok(Self {
            path: path.to_owned(),
            format,
            content,
        })
    }
}
