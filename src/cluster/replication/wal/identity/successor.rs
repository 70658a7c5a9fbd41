//! The successor file: the new identity with which a member whose data is damaged comes back, as readable text:
//!
//! ```text
//! oxetcd successor 1
//! damage /var/lib/etcd/wal/0000000000000001.wal is damaged at byte 4096: malformed record
//! replaces 5e3f0c1a2b3c4d5e SIGNATURE
//! id a1b2c3d4e5f60718
//! cluster 1f2e3d4c5b6a7988
//! seed 0707070707070707070707070707070707070707070707070707070707070707
//! token 0505050505050505050505050505050505050505050505050505050505050505
//! name infra0
//! check 8a51c2f0
//! ```
//!
//! It is written before the cluster is asked for anything. From then on the old member never starts again, and after a
//! crash the same successor asks again, so that the cluster never has two of them.

use oxetcd_base::cluster::{ClusterId, MemberId, SignedAdmission, Succession};

use super::copies::{TwoCopies, seal};
use super::credentials::Credentials;
use crate::wal::disk::{Disk, remove_if_there};
use crate::wal::error::StorageError;

/// The successor file.
pub(crate) const SUCCESSOR_FILES: [&str; 3] = ["successor", "successor.copy", "successor.tmp"];

const FILE: TwoCopies = TwoCopies {
    names: [SUCCESSOR_FILES[0], SUCCESSOR_FILES[1]],
    next: SUCCESSOR_FILES[2],
    magic: "oxetcd successor ",
    version: 1,
};

/// The new identity of a member whose data is damaged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Successor {
    /// A description of the damage.
    pub damage: String,
    /// The member that it replaces, which signed for it.
    pub succession: Succession,
    /// Its id.
    pub id: MemberId,
    /// The cluster of both.
    pub cluster: ClusterId,
    /// The name of both.
    pub name: String,
    /// Its key, and the secret of the discovery token of both.
    pub credentials: Credentials,
}

impl Successor {
    /// Read the file. None if there is none, or if it is damaged: then another one is made.
    ///
    /// # Errors
    ///
    /// [`StorageError::Io`], [`StorageError::Newer`]: as for the other files.
    pub(crate) fn load<D: Disk>(disk: &D) -> Result<Option<Self>, StorageError> {
        match FILE.load(disk, Self::parse) {
            Err(StorageError::Damaged { .. }) => Ok(None),
            loaded => loaded,
        }
    }

    /// Write the file durably.
    ///
    /// # Errors
    ///
    /// [`StorageError::Io`]: the disk failed.
    pub(crate) fn save<D: Disk>(&self, disk: &D) -> Result<(), StorageError> {
        FILE.save(disk, &self.to_text())
    }

    /// Remove the file.
    ///
    /// # Errors
    ///
    /// [`StorageError::Io`]: the disk failed.
    pub(crate) fn remove<D: Disk>(disk: &D) -> Result<(), StorageError> {
        let mut names = SUCCESSOR_FILES.iter();
        names
            .try_for_each(|name| remove_if_there(disk, name))
            .and_then(|()| disk.sync_folder(""))
            .map_err(StorageError::io(disk, "remove", SUCCESSOR_FILES[0]))
    }

    fn to_text(&self) -> String {
        let old = self.succession.old;
        let signature = self.succession.signature_hex();
        let lines = format!(
            "{}{}\ndamage {}\nreplaces {old} {signature}\nid {}\ncluster {:016x}\n{}name {}\n",
            FILE.magic,
            FILE.version,
            self.damage.replace(char::is_control, " "),
            self.id,
            self.cluster.get(),
            self.credentials.secret_lines(),
            self.name
        );
        seal(&lines)
    }

    fn parse(lines: &str) -> Option<Self> {
        let mut lines = lines.lines().peekable();
        lines.next();
        let damage = lines.next()?.strip_prefix("damage ")?.to_owned();
        let (old, signature) = lines.next()?.strip_prefix("replaces ")?.split_once(' ')?;
        let signature = SignedAdmission::parse_signature(signature)?;
        let mut number = |name: &str| {
            let digits = lines.next()?.strip_prefix(name)?;
            u64::from_str_radix(digits, 16).ok()
        };
        let (id, cluster) = (number("id ")?, number("cluster ")?);
        let credentials = Credentials::parse_secret_lines(&mut lines)?;
        let name = lines.next()?.strip_prefix("name ")?.to_owned();
        Some(Self {
            damage,
            succession: Succession {
                old: MemberId::new(u64::from_str_radix(old, 16).ok()?)?,
                signature,
            },
            id: MemberId::new(id)?,
            cluster: ClusterId::new(cluster)?,
            name,
            credentials,
        })
    }
}
