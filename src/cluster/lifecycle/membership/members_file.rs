//! The copy of the member list in the data directory, by which a member with a damaged log finds the others.

use tracing::warn;

use oxetcd_base::cluster::{ClusterId, Member, MemberList, Settings};
use oxetcd_replication::wal::{DataDir, Note, RealDisk, StorageError};

use super::api;

/// Records the members of `cluster`.
///
/// # Errors
///
/// [`StorageError::Io`]: the disk failed.
pub fn keep_members(
    disk: &RealDisk,
    cluster: ClusterId,
    members: &[Member],
) -> Result<(), StorageError> {
    let list = MemberList {
        has_vacancy: false,
        cluster,
        members: members.to_vec(),
        leader: None,
        settings: Settings::default(),
    };
    let json = api::encode_member_list(&list);
    if Note::Members.load(disk)? == Some(json.clone()) {
        Ok(())
    } else {
        Note::Members.save(disk, &json)
    }
}

/// Returns the directory's own member, by the last record; none if there is no such record.
///
/// # Errors
///
/// [`StorageError::Io`]: the disk failed.
pub fn read_own_record(directory: &DataDir) -> Result<Option<Member>, StorageError> {
    let json = Note::Members.load(&directory.disk())?;
    let list = json.and_then(|json| api::decode_member_list(&json).ok());
    let id = directory.identity().map(|identity| identity.id);
    Ok(list.and_then(|list| {
        list.members
            .into_iter()
            .find(|member| Some(member.id) == id)
    }))
}

/// Returns the other members of the cluster to which the directory belongs, by the last record; none if there is no such record.
///
/// # Errors
///
/// [`StorageError::Io`]: the disk failed.
pub fn known_members(directory: &DataDir) -> Result<Option<Vec<Member>>, StorageError> {
    let own = directory.identity().map(|identity| identity.id);
    let old = directory
        .successor()
        .map(|successor| successor.succession.old);

    let mut members = read_members(directory)?;
    if let Some(members) = &mut members {
        members.retain(|member| ![own, old].contains(&Some(member.id)));
    }
    Ok(members)
}

/// Works like [`known_members`], but includes the member of the directory.
pub(crate) fn read_members(directory: &DataDir) -> Result<Option<Vec<Member>>, StorageError> {
    let Some(json) = Note::Members.load(&directory.disk())? else {
        return Ok(None);
    };
    let own = directory.identity().and_then(|identity| identity.cluster);
    let own = own.or(directory.successor().map(|successor| successor.cluster));
    match api::decode_member_list(&json) {
        Ok(list) if Some(list.cluster) == own => Ok(Some(list.members)),
        Ok(_) => Ok(None),
        Err(error) => {
            warn!(%error, "recorded members cannot be read, -peers is used");
            Ok(None)
        }
    }
}
