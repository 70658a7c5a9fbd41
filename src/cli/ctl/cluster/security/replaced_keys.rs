//! The private keys that a client's directory had before its present one.
//!
//! A client gets a new key in a cluster that does not know it, such as the empty one before a restore. The restored cluster
//! knows only the earlier key, so every replaced key is kept.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use oxetcd_base::access::hosts::KeyId;
use oxetcd_base::cluster::join_token::P256Key;
use oxetcd_base::util::user_file;
use oxetcd_lifecycle::membership::enrolment::{HostList, ListedHost};
use oxetcd_system::net::managed::HostKey;

use super::certificates::KEY;

/// The file of the key that was replaced last, and the beginning of the names of earlier ones.
const OLD: &str = "etcd.key.old";

/// The beginning of the name of a key that a cluster has listed as revoked. Such a key is never used again, even if a
/// restore has undone its revocation.
const REVOKED: &str = "etcd.key.revoked";

/// A replaced key that may be used again.
pub(super) struct ReplacedKey {
    path: PathBuf,
    pub(super) public: P256Key,
}

impl ReplacedKey {
    /// Makes this the key of `directory` again, and keeps the present one.
    pub(super) fn take_back(&self, directory: &Path, list: &HostList) -> io::Result<()> {
        // Give it a name of its own first, because the present key may take the one that it has.
        let waiting = to_path(directory, OLD, &self.public);
        fs::rename(&self.path, &waiting)?;

        set_aside(directory, list)?;
        fs::rename(waiting, directory.join(KEY))
    }
}

/// Returns the replaced keys of `directory` that are not known to be revoked.
pub(super) fn list(directory: &Path) -> Vec<ReplacedKey> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let replaced = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(OLD));
    let keys = replaced.filter_map(|entry| {
        let path = entry.path();
        let public = read_public(&path).ok()??;
        Some(ReplacedKey { path, public })
    });
    keys.collect()
}

/// Renames the replaced keys that the cluster has revoked, so that they are never taken back.
pub(super) fn mark_revoked(directory: &Path, hosts: &HostList) -> io::Result<()> {
    for key in list(directory) {
        if is_revoked(hosts, &key.public) {
            fs::rename(key.path, to_path(directory, REVOKED, &key.public))?;
        }
    }
    Ok(())
}

/// Moves the present key of `directory` out of the way. Returns its new path; none if there is no key.
pub(super) fn set_aside(directory: &Path, list: &HostList) -> io::Result<Option<PathBuf>> {
    let present = directory.join(KEY);
    let Some(key) = read_public(&present)? else {
        return Ok(None);
    };

    let target = if is_revoked(list, &key) {
        to_path(directory, REVOKED, &key)
    } else {
        let last = directory.join(OLD);
        if let Ok(Some(earlier)) = read_public(&last) {
            fs::rename(&last, to_path(directory, OLD, &earlier))?;
        }
        last
    };
    fs::rename(present, &target)?;
    Ok(Some(target))
}

/// Returns the public half of the private key in a file; none if there is no such file.
pub(super) fn read_public(path: &Path) -> io::Result<Option<P256Key>> {
    match user_file::read(path, user_file::SIZE_MAX) {
        Ok(pem) => HostKey::from_pem(&pem)
            .map(|key| Some(key.public()))
            .ok_or_else(|| io::Error::other("not a P-256 key in PKCS#8; use another --dir")),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

pub(crate) fn is_key_of(host: &ListedHost, key: &P256Key) -> bool {
    host.key_digest == KeyId::from(key).to_hex()
}

pub(crate) fn is_revoked(list: &HostList, key: &P256Key) -> bool {
    let mut hosts = list.hosts.iter();
    hosts.any(|host| host.revoked && is_key_of(host, key))
        || list.revoked_keys.contains(&KeyId::from(key).to_hex())
}

/// Returns a path that ends in the beginning of the key's digest, as `etcdctl host list` shows it.
fn to_path(directory: &Path, kind: &str, key: &P256Key) -> PathBuf {
    directory.join(format!("{kind}-{:.16}", KeyId::from(key).to_hex()))
}
