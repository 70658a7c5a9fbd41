//! The superseded versions and the tombstones of one v3 key.

use std::sync::Arc;

use bytes::Bytes;
use imbl::Vector;

use super::version::{KeyValue, Revision, Version};

/// The past versions of a key, oldest first. The methods take the key, which is not stored again.
#[derive(Clone, Debug)]
pub(super) enum Past {
    /// At most a put and a later deletion. This form allocates nothing, so deleting many keys needs little memory.
    Short {
        put: Option<Arc<KeyValue>>,
        deleted: Option<Revision>,
    },
    Long(Arc<Vector<Arc<KeyValue>>>),
}

impl Past {
    pub(super) const EMPTY: Self = Self::Short {
        put: None,
        deleted: None,
    };

    pub(super) fn get<'a>(&'a self, key: &'a Bytes, position: usize) -> Option<Version<'a>> {
        match self {
            Self::Short { put, deleted } => {
                let tombstone = deleted.map(|revision| Version::Tombstone(key, revision));
                put.iter().map(Version::Put).chain(tombstone).nth(position)
            }
            Self::Long(versions) => versions.get(position).map(Version::of),
        }
    }

    pub(super) fn newest_first<'a>(&'a self, key: &'a Bytes) -> impl Iterator<Item = Version<'a>> {
        let count = match self {
            Self::Short { .. } => 2,
            Self::Long(versions) => versions.len(),
        };
        (0..count)
            .rev()
            .filter_map(move |position| self.get(key, position))
    }

    /// Returns the put that was current at `revision`, if the key existed then.
    pub(super) fn find_at(&self, revision: Revision) -> Option<&Arc<KeyValue>> {
        match self {
            Self::Short { deleted, .. } if deleted.is_some_and(|at| at <= revision) => None,
            Self::Short { put, .. } => put.as_ref().filter(|put| put.mod_revision <= revision),
            Self::Long(versions) => {
                // Find the position just after the last version at or before `revision`. A plain
                // binary search could stop too early, because a key can have several versions in
                // one revision. The tie-breakers 0 and 1 make the search pass all of them.
                let (Ok(after) | Err(after)) = versions
                    .binary_search_by(|version| (version.mod_revision, 0).cmp(&(revision, 1)));
                let version = versions.get(after.checked_sub(1)?)?;
                (!version.is_tombstone()).then_some(version)
            }
        }
    }

    pub(super) fn push(&mut self, version: Version<'_>) {
        match (&mut *self, version) {
            (Self::Long(versions), _) => Arc::make_mut(versions).push_back(version.to_shared()),
            (Self::Short { put, deleted }, Version::Put(new))
                if put.is_none() && deleted.is_none() =>
            {
                *put = Some(new.clone());
            }
            (Self::Short { deleted, .. }, Version::Tombstone(_, revision)) if deleted.is_none() => {
                *deleted = Some(revision);
            }
            (Self::Short { .. }, _) => {
                let older = (0..2).filter_map(|position| self.get(version.key(), position));
                let versions = older.chain([version]).map(Version::to_shared).collect();
                *self = Self::Long(Arc::new(versions));
            }
        }
    }

    pub(super) fn remove_oldest(&mut self) {
        match self {
            Self::Short { put, .. } if put.is_some() => *put = None,
            Self::Short { deleted, .. } => *deleted = None,
            Self::Long(versions) => drop(Arc::make_mut(versions).pop_front()),
        }
    }
}
