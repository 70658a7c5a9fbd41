//! Keeps a command from replacing a file that it cannot have written, such as a secret after a slip of the shell's completion.

use std::fs::File;
use std::io::{self, Cursor, Read};
use std::path::Path;

use oxetcd_lifecycle::backup::Description;
use oxetcd_lifecycle::upstream::etcd3;

/// The number of bytes by which a file is recognized.
const HEAD_BYTES: u64 = 64 << 10;

/// The content that a command writes.
#[derive(Clone, Copy)]
pub(crate) enum OutputKind {
    Backup,
    /// An export in either format.
    Export,
    Diagnostics,
    Metrics,
}

impl OutputKind {
    /// Fails if `path` is a regular file with content of another kind. A file that cannot be read is not judged.
    pub(crate) fn check_replacement(self, path: &Path) -> io::Result<()> {
        let head = read_head(path).unwrap_or_default();
        if head.trim_ascii().is_empty() || self.is_kind_of(path, &head) {
            return Ok(());
        }

        Err(io::Error::other(format!(
            "the file exists and is not {}, so its content would be lost; name another file, or remove this one first",
            self.to_noun()
        )))
    }

    fn is_kind_of(self, path: &Path, head: &[u8]) -> bool {
        let text = String::from_utf8_lossy(head);
        match self {
            Self::Backup => {
                let read = Description::read_from(path, Cursor::new(head));
                let is_ours = !read.is_err_and(|error| error.is_other_kind());
                is_ours || etcd3::is_database(Cursor::new(head)).unwrap_or(false)
            }
            Self::Export => {
                let is_json = text.trim_start().starts_with('{')
                    && (text.contains("\"etcd-v2-tree/") || text.contains("\"etcd-keys/"));
                is_json || text.lines().any(|line| line.starts_with("keys:"))
            }
            Self::Diagnostics => text.contains("\n==> etcdctl doctor <==\n"),
            Self::Metrics => text.starts_with("# HELP oxetcd_"),
        }
    }

    fn to_noun(self) -> &'static str {
        match self {
            Self::Backup => "a backup",
            Self::Export => "an export or a keys file",
            Self::Diagnostics => "a file of diagnostics",
            Self::Metrics => "a file with the metrics of hooks",
        }
    }
}

fn read_head(path: &Path) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    if path.is_file() && !is_descriptor(path) {
        File::open(path)?.take(HEAD_BYTES).read_to_end(&mut head)?;
    }
    Ok(head)
}

/// Returns whether `path` names an inherited file descriptor.
pub(crate) fn is_descriptor(path: &Path) -> bool {
    let descriptors = ["/dev/stdout", "/dev/stderr", "/dev/fd", "/proc/self/fd"];
    descriptors.iter().any(|prefix| path.starts_with(prefix))
}
