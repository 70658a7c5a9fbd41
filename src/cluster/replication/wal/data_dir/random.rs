//! Random ids and keys.

use std::io;

use ring::rand::{SecureRandom, SystemRandom};

use oxetcd_base::cluster::{MemberId, MemberKey};

use crate::wal::error::StorageError;

/// The number of consecutive zeros after which the random source counts as broken.
const ZEROS_MAX: u32 = 4;

/// A random number of the operating system, suitable for an id.
///
/// # Errors
///
/// [`StorageError::Io`]: the source of random numbers cannot be read.
pub fn random_number() -> Result<u64, StorageError> {
    random_bytes().map(u64::from_le_bytes)
}

/// Random bytes of the operating system, suitable for a key.
///
/// # Errors
///
/// [`StorageError::Io`]: the source of random numbers cannot be read.
pub fn random_bytes<const N: usize>() -> Result<[u8; N], StorageError> {
    let mut bytes = [0; N];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| StorageError::Io {
            operation: "read",
            path: "the system's random numbers".into(),
            error: io::Error::last_os_error(),
        })?;
    Ok(bytes)
}

/// Draw the id of a new member.
///
/// # Errors
///
/// [`StorageError::Io`]: the source of random numbers cannot be read.
pub fn draw_member() -> Result<MemberId, StorageError> {
    for _ in 0..ZEROS_MAX {
        if let Some(id) = MemberId::new(random_number()?) {
            return Ok(id);
        }
    }
    let what = "the system's random numbers are all zero".to_owned();
    Err(StorageError::Impossible { what })
}

/// Draw the key of a new member.
pub(in crate::wal) fn draw_key() -> Result<MemberKey, StorageError> {
    MemberKey::from_seed(random_bytes()?).ok_or_else(|| StorageError::Impossible {
        what: "a key that the cryptographic library refuses".to_owned(),
    })
}
