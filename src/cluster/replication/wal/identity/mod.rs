//! The member file: the identity of a member, as readable text:
//!
//! ```text
//! oxetcd member 1
//! id 5e3f0c1a2b3c4d5e
//! cluster 0000000000000000
//! founded alone
//! boots 3
//! name infra0
//! check 8a51c2f0
//! ```
//!
//! The check is the CRC-32C of the lines before. There are two copies: a damaged one is replaced by the other.

pub(super) mod copies;
pub mod credentials;
pub(super) mod replacement;
pub mod successor;

use oxetcd_base::cluster::{ClusterId, MemberId};

use super::disk::Disk;
use super::error::StorageError;
use copies::{TwoCopies, seal};

/// The member file's name.
pub(super) const MEMBER_FILE: &str = "member";

/// The name of its copy.
pub(super) const MEMBER_FILE_COPY: &str = "member.copy";

/// The name under which either is written.
pub(super) const MEMBER_FILE_NEXT: &str = "member.tmp";

/// The start of the file, in every version.
pub(super) const MEMBER_FILE_MAGIC: &str = "oxetcd member ";

/// The version of the member file this program writes, and the latest it reads.
pub(crate) const MEMBER_VERSION: u32 = 1;

const FILE: TwoCopies = TwoCopies {
    names: [MEMBER_FILE, MEMBER_FILE_COPY],
    next: MEMBER_FILE_NEXT,
    magic: MEMBER_FILE_MAGIC,
    version: MEMBER_VERSION,
};

/// The origin of a data directory's member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Founding {
    /// With neither a discovery token nor peers.
    Alone,
    /// By joining through peers.
    Peers,
    /// By a discovery token.
    Discovery,
    /// From the data of another cluster: by `-force-new-cluster`, a restore, or a takeover from etcd.
    Forced,
}

/// The identity of a member, as stored in its data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Drawn at random when the member was created.
    pub id: MemberId,
    /// Its cluster, once that is known.
    pub cluster: Option<ClusterId>,
    /// Its name when it was created.
    pub name: String,
    /// Its origin.
    pub founding: Founding,
    /// The number of starts, including this one; it differs for each start.
    pub boots: u64,
}

impl Identity {
    /// Read the member file. None when there is none.
    ///
    /// # Errors
    ///
    /// - [`StorageError::Damaged`]: the file and its copy are damaged.
    /// - [`StorageError::Newer`]: it was written by a later version.
    /// - [`StorageError::Io`]: the disk failed.
    pub fn load<D: Disk>(disk: &D) -> Result<Option<Self>, StorageError> {
        FILE.load(disk, Self::parse)
    }

    /// Reads the member file or its copy without repairing either. Returns `None` if neither is readable.
    pub fn peek<D: Disk>(disk: &D) -> Option<Self> {
        FILE.peek(disk, Self::parse)
    }

    /// Returns whether the member file is that of a restore, while its copy is that of another member, which has run.
    pub(super) fn is_misplaced<D: Disk>(disk: &D) -> bool {
        let copy = TwoCopies {
            names: [MEMBER_FILE_COPY; 2],
            ..FILE
        };
        let both = Self::peek(disk).zip(copy.peek(disk, Self::parse));
        both.is_some_and(|(new, old)| {
            new.founding == Founding::Forced && new.boots == 0 && old.boots > 0 && new.id != old.id
        })
    }

    /// Replace the member file durably.
    ///
    /// # Errors
    ///
    /// - [`StorageError::Impossible`]: the name contains control characters.
    /// - [`StorageError::Io`]: the disk failed.
    pub fn save<D: Disk>(&self, disk: &D) -> Result<(), StorageError> {
        if self.name.chars().any(char::is_control) {
            let what = format!("the member name {:?}", self.name);
            return Err(StorageError::Impossible { what });
        }
        FILE.save(disk, &self.to_text())
    }

    fn to_text(&self) -> String {
        let founding = match self.founding {
            Founding::Alone => "alone",
            Founding::Peers => "peers",
            Founding::Discovery => "discovery",
            Founding::Forced => "forced",
        };
        let lines = format!(
            "{MEMBER_FILE_MAGIC}{MEMBER_VERSION}\nid {}\ncluster {:016x}\nfounded {founding}\nboots {}\nname {}\n",
            self.id,
            self.cluster.map_or(0, ClusterId::get),
            self.boots,
            self.name,
        );
        seal(&lines)
    }

    fn parse(lines: &str) -> Option<Self> {
        let mut lines = lines.lines().skip(1);
        let mut field = |name: &str| lines.next()?.strip_prefix(name)?.strip_prefix(' ');
        let identity = Self {
            id: MemberId::new(u64::from_str_radix(field("id")?, 16).ok()?)?,
            cluster: ClusterId::new(u64::from_str_radix(field("cluster")?, 16).ok()?),
            founding: match field("founded")? {
                "alone" => Founding::Alone,
                "peers" => Founding::Peers,
                "discovery" => Founding::Discovery,
                "forced" => Founding::Forced,
                _ => return None,
            },
            boots: field("boots")?.parse().ok()?,
            name: field("name")?.to_string(),
        };
        lines.next().is_none().then_some(identity)
    }
}
