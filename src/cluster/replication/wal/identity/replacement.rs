//! Replaces a member whose data is damaged by its successor, in the same data directory.

use std::path::{Path, PathBuf};

use tracing::warn;

use oxetcd_base::cluster::{AdmissionChain, Succession};

use super::credentials::Credentials;
use super::successor::Successor;
use super::{Founding, Identity};
use crate::wal::data_dir::{DataDir, aside, draw_key, draw_member, load_member, random_number};
use crate::wal::disk::Disk;
use crate::wal::disk::real_disk::RealDisk;
use crate::wal::disk::reserve::{self, RESERVE_FILE};
use crate::wal::error::StorageError;
use crate::wal::log::{LogOptions, Wal};

impl DataDir {
    /// The identity that takes the place of the damaged member, once it is named.
    pub fn successor(&self) -> Option<&Successor> {
        self.successor.as_ref()
    }

    /// Name the identity that takes the place of the member, because of this damage. The member never starts again.
    ///
    /// # Errors
    ///
    /// - [`StorageError::Impossible`]: the directory has no member of a cluster.
    /// - [`StorageError::Io`]: the disk failed.
    pub fn name_successor(&mut self, damage: &str) -> Result<&Successor, StorageError> {
        let none = || StorageError::Impossible {
            what: "a successor of a member without a cluster".to_owned(),
        };
        let identity = self.identity.as_ref().ok_or_else(none)?;
        let old = self.credentials.as_ref().ok_or_else(none)?;
        let cluster = identity.cluster.ok_or_else(none)?;
        let (id, key) = (draw_member()?, draw_key()?);
        let succession = Succession::sign(cluster, (identity.id, &old.key), (id, key.public()));
        let successor = Successor {
            damage: damage.to_owned(),
            succession,
            id,
            cluster,
            name: identity.name.clone(),
            credentials: Credentials {
                key,
                token: old.token.clone(),
                admissions: AdmissionChain::default(),
            },
        };
        successor.save(&self.disk)?;
        Ok(self.successor.insert(successor))
    }

    /// Set the data of the damaged member aside, and make its successor the member of this directory, with an empty log.
    /// Returns the folder with the old data. After a crash the successor is still named, and this can be repeated.
    ///
    /// # Errors
    ///
    /// - [`StorageError::Impossible`]: no successor is named.
    /// - [`StorageError::Io`]: the disk failed.
    pub fn install_successor(&mut self) -> Result<Option<PathBuf>, StorageError> {
        let successor = self.successor.clone();
        let successor = successor.ok_or_else(|| StorageError::Impossible {
            what: "a successor that is not named".to_owned(),
        })?;
        // Also a folder needs space.
        reserve::release(&self.disk).map_err(StorageError::io(
            &self.disk,
            "remove",
            RESERVE_FILE,
        ))?;
        let aside = if self.has_member_files() {
            Some(self.set_aside()?)
        } else {
            None
        };
        // The data may have been set aside before a crash.
        if let Some(aside) = aside::folders(self.path()).first() {
            self.make_room(aside)?;
        }
        Wal::create(&self.disk, LogOptions::new(random_number()?))?;
        successor.credentials.save(&self.disk)?;
        self.credentials = Some(successor.credentials);
        self.save(Identity {
            id: successor.id,
            cluster: Some(successor.cluster),
            name: successor.name,
            founding: Founding::Peers,
            boots: 0,
        })?;
        self.forget_successor()?;
        Ok(aside)
    }

    /// Delete the damaged data that was set aside if it takes more space than is left: the others have all of it, and the
    /// new member needs the space.
    fn make_room(&self, aside: &Path) -> Result<(), StorageError> {
        let free = self.disk.free_bytes();
        let free = free.map_err(StorageError::io(&self.disk, "read", ""))?;
        let taken = aside::data_bytes(aside);
        if free < taken {
            warn!(
                free_bytes = free,
                data_bytes = taken,
                "log and snapshots of the damaged member deleted: not enough disk space to keep them"
            );
            aside::remove_data(aside)?;
        }
        Ok(())
    }

    /// The signature by which the member that was set aside last hands its place to the one of this directory. None if
    /// nothing was set aside, or if its key cannot be read.
    pub fn sign_for_set_aside(&self) -> Option<Succession> {
        let disk = RealDisk::new(aside::folders(self.path()).first()?);
        let (old, credentials) = load_member(&disk).ok()??;
        let successor = self.id_and_key()?;
        Some(Succession::sign(
            old.cluster?,
            (old.id, &credentials.key),
            successor,
        ))
    }

    /// Remove the successor file.
    ///
    /// # Errors
    ///
    /// [`StorageError::Io`]: the disk failed.
    pub fn forget_successor(&mut self) -> Result<(), StorageError> {
        self.successor = None;
        Successor::remove(&self.disk)
    }
}

#[cfg(test)]
mod tests {
    use oxetcd_base::cluster::{ClusterId, MemberId};

    use super::*;

    fn damaged(path: &std::path::Path) -> (DataDir, MemberId) {
        let mut directory = DataDir::open(path).expect("ours");
        let old = directory.found("m1", Founding::Peers).expect("founded");
        let cluster = ClusterId::new(7).expect("not zero");
        directory.set_cluster(cluster).expect("written");
        directory.name_successor("a\nsentence").expect("written");
        (directory, old)
    }

    #[test]
    fn a_successor_is_the_same_until_it_is_installed() {
        let folder = tempfile::tempdir().expect("a folder");
        let (directory, old) = damaged(folder.path());
        let named = directory.successor().cloned().expect("named");
        drop(directory);
        let mut directory = DataDir::open(folder.path()).expect("ours");
        let successor = directory.successor().expect("still named");
        assert_eq!(successor.damage, "a sentence");
        assert_eq!((successor.id, successor.succession.old), (named.id, old));
        let aside = directory.install_successor().expect("installed");
        assert!(aside.is_some_and(|aside| aside.join("member").exists()));
        drop(directory);
        let directory = DataDir::open(folder.path()).expect("ours");
        let identity = directory.identity().expect("a member");
        assert_eq!((identity.id, &*identity.name), (named.id, "m1"));
        assert!(directory.successor().is_none());
    }

    #[test]
    fn a_member_that_was_set_aside_signs_for_the_next_one() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut directory = DataDir::open(folder.path()).expect("ours");
        let cluster = ClusterId::new(7).expect("not zero");
        directory.found("m1", Founding::Peers).expect("founded");
        directory.set_cluster(cluster).expect("written");
        assert_eq!(directory.sign_for_set_aside(), None);
        let (old, key) = directory.id_and_key().expect("a member");
        directory.set_aside().expect("set aside");
        assert_eq!(directory.sign_for_set_aside(), None);
        directory.found("m1", Founding::Peers).expect("founded");
        let succession = directory.sign_for_set_aside().expect("signed");
        assert_eq!(succession.old, old);
        let successor = directory.id_and_key().expect("a member");
        assert!(succession.verifies(cluster, &key, successor));
    }

    #[test]
    fn an_interrupted_replacement_is_completed() {
        let folder = tempfile::tempdir().expect("a folder");
        let (mut directory, _) = damaged(folder.path());
        let id = directory.successor().map(|successor| successor.id);
        // A crash after the old data was set aside.
        directory.set_aside().expect("set aside");
        drop(directory);
        let mut directory = DataDir::open(folder.path()).expect("ours");
        assert_eq!(directory.identity(), None);
        assert_eq!(directory.install_successor().expect("installed"), None);
        assert_eq!(directory.identity().map(|identity| identity.id), id);
        // A crash before the successor file was removed.
        let (mut directory, _) = {
            drop(directory);
            DataDir::destroy(folder.path()).expect("ours");
            damaged(folder.path())
        };
        let file = folder.path().join("successor");
        let text = std::fs::read(&file).expect("there");
        directory.install_successor().expect("installed");
        drop(directory);
        std::fs::write(&file, text).expect("written");
        let directory = DataDir::open(folder.path()).expect("ours");
        assert!(directory.identity().is_some() && directory.successor().is_none());
        assert!(!file.exists());
    }
}
