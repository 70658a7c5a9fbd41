//! The model of the paths that a hook owns: what each of them should be.

use std::collections::BTreeMap;
use std::path::PathBuf;

use bytes::Bytes;

use oxetcd_base::util::digest::digest;
use oxetcd_system::host::atomic_file::Owner;

/// The wanted state of one path.
///
/// A hook's paths are a list of these, in any order, with distinct destinations. A copied tree has
/// an item for its root and for each directory in it, which keeps links in the tree from being
/// followed.
#[derive(Clone, Debug)]
pub struct Rendered {
    pub dest: PathBuf,
    pub content: Content,
    /// The permissions of a file or a directory, or `None` to keep the present ones.
    pub mode: Option<u32>,
    pub owner: Owner,
    /// The secrets from which the content was made.
    pub secrets: Vec<Secret>,
    /// Whether this is the copy of an expiring key in a `copy-dir`.
    pub is_expiring: bool,
}

/// One value of a secret key.
#[derive(Clone, Debug)]
pub struct Secret {
    pub key: String,
    pub digest: String,
    pub value: Bytes,
    /// Whether the key already had this value when a release that ignored secrets wrote the file.
    pub predates_upgrade: bool,
}

/// The file type and content of a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    File(Bytes),
    Directory,
    /// A symbolic link with this target.
    Link(PathBuf),
    Absent,
}

impl Rendered {
    /// Returns a path without a `mode` or an `owner`.
    pub fn new(dest: PathBuf, content: Content) -> Self {
        Self {
            dest,
            content,
            mode: None,
            owner: Owner::default(),
            secrets: Vec::new(),
            is_expiring: false,
        }
    }
}

impl Content {
    /// Returns the bytes of a file. Other kinds have none.
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Self::File(bytes) => bytes,
            Self::Directory | Self::Link(_) | Self::Absent => &[],
        }
    }

    /// Returns whether a result of [`Content::to_digest`] is that of a file.
    pub fn is_file_digest(digest: &str) -> bool {
        digest.bytes().all(|byte| byte.is_ascii_hexdigit())
    }

    /// Returns the digest that the state file stores. Different kinds never share a digest.
    pub fn to_digest(&self) -> String {
        match self {
            Self::File(bytes) => digest([&bytes[..]]),
            Self::Directory => String::from("directory"),
            Self::Link(target) => {
                format!("link:{}", digest([target.as_os_str().as_encoded_bytes()]))
            }
            Self::Absent => String::from("absent"),
        }
    }
}

/// Returns the digest of each path, by destination.
pub fn to_digests(paths: &[Rendered]) -> BTreeMap<PathBuf, String> {
    paths
        .iter()
        .map(|path| (path.dest.clone(), path.content.to_digest()))
        .collect()
}
