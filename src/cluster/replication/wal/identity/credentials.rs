//! The key file: what proves the identity of a member to the others, as readable text:
//!
//! ```text
//! oxetcd key 1
//! seed 0707070707070707070707070707070707070707070707070707070707070707
//! token 0505050505050505050505050505050505050505050505050505050505050505
//! admitted 5e3f0c1a2b3c4d5e PUBLIC-KEY SIGNATURE
//! check 8a51c2f0
//! ```
//!
//! The check is the CRC-32C of the lines before. A lost key cannot be made again, so there are two copies: a damaged
//! one is replaced by the other.

use std::iter::Peekable;
use std::str::Lines;

use oxetcd_base::cluster::secret::Secret;
use oxetcd_base::cluster::{AdmissionChain, MemberId, MemberKey, PublicKey, SignedAdmission};

use super::copies::{TwoCopies, seal};
use crate::wal::disk::Disk;
use crate::wal::error::StorageError;

/// The key file's name.
pub(crate) const KEY_FILE: &str = "key";

/// The name of its copy.
pub(crate) const KEY_FILE_COPY: &str = "key.copy";

/// The name under which either is written.
pub(crate) const KEY_FILE_NEXT: &str = "key.tmp";

/// The start of the file, in every version.
const KEY_FILE_MAGIC: &str = "oxetcd key ";

/// The version of the key file this program writes, and the latest it reads.
pub(crate) const KEY_VERSION: u32 = 1;

const FILE: TwoCopies = TwoCopies {
    names: [KEY_FILE, KEY_FILE_COPY],
    next: KEY_FILE_NEXT,
    magic: KEY_FILE_MAGIC,
    version: KEY_VERSION,
};

/// A member's credentials for its peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    /// Its key.
    pub key: MemberKey,
    /// The secret made of the discovery token by which it came to its cluster; hosts with the same token may join.
    pub token: Option<Secret>,
    /// The admissions that lead to it; none for a founder.
    pub admissions: AdmissionChain,
}

impl Credentials {
    /// Read the key file, and replace a damaged or missing copy by the other one. None when there is neither.
    ///
    /// # Errors
    ///
    /// - [`StorageError::Damaged`]: both copies are damaged, or one is and the other is missing.
    /// - [`StorageError::Newer`]: the file was written by a later version.
    /// - [`StorageError::Io`]: a copy cannot be replaced.
    pub fn load<D: Disk>(disk: &D) -> Result<Option<Self>, StorageError> {
        FILE.load(disk, Self::parse)
    }

    /// Replace both copies durably, one after the other.
    ///
    /// # Errors
    ///
    /// [`StorageError::Io`]: the disk failed.
    pub fn save<D: Disk>(&self, disk: &D) -> Result<(), StorageError> {
        FILE.save(disk, &self.to_text())
    }

    fn to_text(&self) -> String {
        let mut lines = format!("{KEY_FILE_MAGIC}{KEY_VERSION}\n{}", self.secret_lines());
        for admission in self.admissions.admissions() {
            let SignedAdmission { by, key, .. } = admission;
            let signature = admission.signature_hex();
            lines.push_str(&format!("admitted {by} {key} {signature}\n"));
        }
        seal(&lines)
    }

    /// The lines `seed` and `token`.
    pub(crate) fn secret_lines(&self) -> String {
        let seed = self.key.to_seed_hex();
        let token = self.token.as_ref();
        let token = token.map(|token| format!("token {}\n", token.to_hex()));
        format!("seed {seed}\n{}", token.unwrap_or_default())
    }

    /// Parse the lines `seed` and `token`, which are next. There are no admissions yet.
    pub(crate) fn parse_secret_lines(lines: &mut Peekable<Lines<'_>>) -> Option<Self> {
        let key = MemberKey::from_seed_hex(lines.next()?.strip_prefix("seed ")?)?;
        let token = match lines.next_if(|line| line.starts_with("token ")) {
            Some(line) => Some(Secret::parse(line.strip_prefix("token ")?)?),
            None => None,
        };
        Some(Self {
            key,
            token,
            admissions: AdmissionChain::default(),
        })
    }

    fn parse(lines: &str) -> Option<Self> {
        let mut lines = lines.lines().peekable();
        lines.next();
        let credentials = Self::parse_secret_lines(&mut lines)?;
        let admissions = lines.map(parse_admission).collect::<Option<Vec<_>>>()?;
        Some(Self {
            admissions: AdmissionChain::new(admissions)?,
            ..credentials
        })
    }
}

fn parse_admission(line: &str) -> Option<SignedAdmission> {
    let mut words = line.strip_prefix("admitted ")?.split(' ');
    let by = MemberId::new(u64::from_str_radix(words.next()?, 16).ok()?)?;
    let key = PublicKey::parse(words.next()?)?;
    let signature = SignedAdmission::parse_signature(words.next()?)?;
    let admission = SignedAdmission { by, key, signature };
    words.next().is_none().then_some(admission)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use oxetcd_base::cluster::ClusterId;

    use super::*;
    use crate::wal::RealDisk;

    fn credentials() -> Credentials {
        let [leader, key] = [1, 2].map(|byte| MemberKey::from_seed([byte; 32]).expect("a key"));
        let cluster = ClusterId::new(7).expect("not zero");
        let [by, id] = [1, 2].map(|number| MemberId::new(number).expect("not zero"));
        let chain = AdmissionChain::default().admit(cluster, (by, &leader), (id, key.public()));
        Credentials {
            admissions: chain.admit(cluster, (by, &leader), (id, key.public())),
            token: Some(Secret::new([5; 32])),
            key,
        }
    }

    #[test]
    fn one_damaged_or_missing_copy_is_replaced() {
        let folder = tempfile::tempdir().expect("a folder");
        let disk = RealDisk::new(folder.path());
        assert_eq!(Credentials::load(&disk).expect("readable"), None);
        credentials().save(&disk).expect("saved");
        for name in [KEY_FILE, KEY_FILE_COPY] {
            let path = folder.path().join(name);
            let mode = fs::metadata(&path).expect("there").permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{name}");
            let whole = fs::read(&path).expect("there");
            for at in 0..whole.len() {
                let mut damaged = whole.clone();
                damaged[at] ^= 0x10;
                // A digit of the version may become a later version, which is not damage.
                if at == KEY_FILE_MAGIC.len() {
                    continue;
                }
                fs::write(&path, damaged).expect("written");
                let loaded = Credentials::load(&disk).expect("readable");
                assert_eq!(loaded, Some(credentials()), "{name} {at}");
                assert_eq!(fs::read(&path).expect("there"), whole, "{name} {at}");
            }
            fs::remove_file(&path).expect("removed");
            assert_eq!(
                Credentials::load(&disk).expect("readable"),
                Some(credentials())
            );
            assert!(path.exists());
        }
        for name in [KEY_FILE, KEY_FILE_COPY] {
            fs::write(folder.path().join(name), "oxetcd key 1\n").expect("written");
        }
        assert!(matches!(
            Credentials::load(&disk),
            Err(StorageError::Damaged { .. })
        ));
        fs::write(folder.path().join(KEY_FILE), "oxetcd key 2\n").expect("written");
        assert!(matches!(
            Credentials::load(&disk),
            Err(StorageError::Newer { .. })
        ));
    }
}
