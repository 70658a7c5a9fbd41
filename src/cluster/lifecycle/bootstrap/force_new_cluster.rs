//! `-force-new-cluster`: a member of a cluster that lost its quorum becomes the only member of a new one, with all its
//! data.

use std::path::Path;

use tracing::{info, warn};

use oxetcd_base::cluster::{ClusterId, Member, MemberId, MemberSpec};
use oxetcd_replication::consensus::core::Recovered;
use oxetcd_replication::consensus::wall_clock;
use oxetcd_replication::wal::{
    Batch, DataDir, Entry, EntryKind, Founding, Note, RealDisk, SnapshotMeta, draw_member,
    read_intact_log, write_snapshot,
};
use oxetcd_store::{Command, HistoryLimits, Stamped, Store, codec, image};
use oxetcd_system::config::layout::OWN_FOLDER;
use oxetcd_system::host::Failure;

use super::found::draw_cluster;
use super::joint_restore::RestoreInputs;
use super::local::{PreparedMember, RecoveredState, identify, load_store, open_log, single_voter};
use crate::replay::replay;

/// The content of [`Note::Forced`] while damaged data is set aside and the new cluster does not exist yet: each start then goes on
/// with that.
pub(super) const PENDING: &[u8] = b"pending";

/// The member as it was until now.
struct FormerMember {
    id: MemberId,
    cluster: ClusterId,
}

/// Make a new cluster of the data of one member, with new ids for both, so that members of the old cluster do not
/// connect to it. All entries of its log are kept, those included that it does not know to be committed. A single member gets
/// new ids too: its directory may be an older copy.
///
/// It may be interrupted at any point. Until the new identity is written, nothing has changed; after that the old log does not
/// name it, and the next start completes the cluster ([`is_unfinished`]).
///
/// # Errors
///
/// - [`Failure::Options`]: the data directory holds no data of a cluster.
/// - [`Failure::Directory`]: an entry of the log cannot be decoded.
/// - [`Failure::Other`]: the directory cannot be written.
pub(super) fn force_new_cluster(
    mut directory: DataDir,
    state: Option<RecoveredState>,
    spec: MemberSpec,
    limits: HistoryLimits,
) -> Result<PreparedMember, Failure> {
    let nothing = nothing(&directory);
    let Some(state) = state else {
        return continue_with_set_aside(directory, spec, limits);
    };
    let Some((identity, (_, key))) = directory.identity().zip(directory.id_and_key()) else {
        return Err(nothing);
    };
    let former = FormerMember {
        id: identity.id,
        cluster: identity.cluster.ok_or(nothing)?,
    };
    let RecoveredState {
        wal,
        mut recovered,
        mut store,
    } = state;
    replay(&mut store, &mut recovered.entries)?;
    store.migrate();
    let (cluster, id) = (draw_cluster()?, draw_member()?);
    let member = spec.clone().into_member(id, key);
    let others = replace_members(&mut store, &member)?;
    store.record_recovery(&member.name, wall_clock());
    let snapshot = snapshot_after(&recovered, id);
    write_snapshot(&directory.disk(), &snapshot, image::encode(&store))?;
    directory.restart_as_new_cluster(cluster, id)?;
    let state = RecoveredState::restart_log(wal, store, snapshot)?;
    log_outcome(&former, &member, cluster, &recovered, &others);
    PreparedMember::new(directory, state, spec)
}

fn nothing(directory: &DataDir) -> Failure {
    Failure::Options(format!(
        "-force-new-cluster: {} holds no data of a cluster (to found a cluster, start without this option)",
        directory.path().display()
    ))
}

/// Whether [`force_new_cluster`] was interrupted after it wrote the new identity: the log does not name that.
pub(super) fn is_unfinished(directory: &DataDir, state: Option<&RecoveredState>) -> bool {
    directory
        .identity()
        .zip(state)
        .is_some_and(|(identity, state)| {
            let configuration = &state.recovered.snapshot.configuration;
            identity.founding == Founding::Forced
                && !configuration.contains(identity.id.get())
                && !state.store.is_removed(identity.id)
        })
}

/// The same for a member whose data is damaged, which is set aside: the new cluster has what is intact.
///
/// # Errors
///
/// - [`Failure::Directory`]: no snapshot can be read, or an entry of the log cannot be decoded.
/// - [`Failure::Other`]: the directory cannot be written.
pub(super) fn continue_with_intact(
    mut directory: DataDir,
    damage: &str,
    spec: MemberSpec,
    limits: HistoryLimits,
) -> Result<PreparedMember, Failure> {
    let intact = read_intact_store(&directory.disk(), limits)?;
    let is_here = intact.is_some();
    let found = match intact {
        // Its replacement set the data aside, and was interrupted.
        None if directory.identity().is_none() => read_set_aside(&directory, limits)?,
        intact => intact,
    };
    let (store, recovered) =
        found.ok_or_else(|| Failure::Directory(format!("{damage}. No snapshot can be read")))?;
    Note::Forced.save(&directory.disk(), PENDING)?;
    directory.forget_successor()?;
    if is_here {
        let aside = directory.set_aside()?;
        warn!("-force-new-cluster: {damage}");
        warn!(path = %aside.display(), "-force-new-cluster: damaged data set aside");
    } else {
        directory.discard_member()?;
    }
    continue_with_store(directory, spec, store, &recovered)
}

/// The same for a directory without data: an earlier attempt set damaged data aside and got no further, perhaps because the
/// disk was full.
fn continue_with_set_aside(
    mut directory: DataDir,
    spec: MemberSpec,
    limits: HistoryLimits,
) -> Result<PreparedMember, Failure> {
    if Note::Forced.load(&directory.disk())?.as_deref() == Some(PENDING) {
        if let Some((store, recovered)) = read_set_aside(&directory, limits)? {
            directory.discard_member()?;
            return continue_with_store(directory, spec, store, &recovered);
        }
        // It was removed since.
        Note::Forced.remove(&directory.disk())?;
    }
    Err(nothing(&directory))
}

/// The latest data that was set aside and can be read; none if there is none.
fn read_set_aside(
    directory: &DataDir,
    limits: HistoryLimits,
) -> Result<Option<(Store, Recovered)>, Failure> {
    for disk in directory.set_aside_disks() {
        if let Some(found) = read_intact_store(&disk, limits)? {
            let path = disk.root().display();
            info!(%path, "-force-new-cluster: continuing with the data that was set aside");
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// Found a cluster in a directory without a member, with what is intact of its data.
fn continue_with_store(
    directory: DataDir,
    spec: MemberSpec,
    mut store: Store,
    recovered: &Recovered,
) -> Result<PreparedMember, Failure> {
    store.migrate();

    let last = recovered.entries.last().map(|entry| entry.index);
    let last = last.unwrap_or(recovered.snapshot.index);
    let before = SnapshotMeta {
        index: last,
        term: recovered.hard_state.term.max(recovered.snapshot.term),
        ..SnapshotMeta::default()
    };
    warn!("-force-new-cluster: what was written after entry {last} is lost");
    let (directory, state, cluster) = found_with_store(directory, &spec, store, &before, None)?;
    warn!(
        "-force-new-cluster: {} is the only member of the new cluster {cluster}",
        spec.name
    );
    PreparedMember::new(directory, state, spec)
}

/// The store as far as the data of a damaged member is intact, and the log that it was made from, without payloads. None if no snapshot can
/// be read.
///
/// # Errors
///
/// [`Failure`]: the disk failed, or an entry cannot be decoded.
pub(super) fn read_intact_store(
    disk: &RealDisk,
    limits: HistoryLimits,
) -> Result<Option<(Store, Recovered)>, Failure> {
    let Some((snapshot, hard_state, mut entries)) = read_intact_log(disk)? else {
        return Ok(None);
    };
    let mut store = load_store(disk, &snapshot, limits)?;
    replay(&mut store, &mut entries)?;
    let recovered = Recovered {
        hard_state,
        snapshot,
        entries,
        is_end_incomplete: true,
    };
    Ok(Some((store, recovered)))
}

/// Make an empty directory that of the only member of a new cluster, with the store of a backup that was made at
/// `snapshot`. If it fails, the directory is as before.
///
/// The variables of etcd 3 apply to the directory only if the store `is_of_etcd` or of a cluster that was formed with
/// them, or if the directory is within one of etcd: otherwise they may be left over.
///
/// # Errors
///
/// [`Failure::Directory`]: the directory is not empty; [`Failure::Other`]: it cannot be written.
pub(crate) fn restore_from(
    path: &Path,
    spec: MemberSpec,
    store: Store,
    snapshot: &SnapshotMeta,
    is_of_etcd: bool,
    joint: Option<&RestoreInputs>,
) -> Result<ClusterId, Failure> {
    let mut directory = DataDir::open(path)?;
    let is_standby = Note::Standby.load(&directory.disk())?.is_some();
    if directory.identity().is_some() || directory.has_data() || is_standby {
        return Err(Failure::Directory(format!(
            "{} holds the data of a member: move it away, or choose another directory",
            path.display()
        )));
    }
    // A damaged member may have been about to be replaced here.
    directory.forget_successor()?;
    if is_of_etcd || store.is_etcd3() || path.ends_with(OWN_FOLDER) {
        directory.permit_etcd3_options()?;
    } else {
        directory.set_restored(true)?;
    }
    let restored = found_with_store(directory, &spec, store, snapshot, joint);
    let restored = restored.map(|(_, _, cluster)| cluster);
    if restored.is_err() {
        let mut directory = DataDir::open(path)?;
        directory.discard_member()?;
        directory.set_restored(false)?;
    }
    restored
}

fn found_with_store(
    mut directory: DataDir,
    spec: &MemberSpec,
    mut store: Store,
    snapshot: &SnapshotMeta,
    joint: Option<&RestoreInputs>,
) -> Result<(DataDir, RecoveredState, ClusterId), Failure> {
    let id = directory.found(&spec.name, Founding::Forced)?;
    let cluster = draw_cluster()?;
    directory.set_cluster(cluster)?;
    let member = identify(&directory, spec.clone())?;
    replace_members(&mut store, &member)?;
    store.record_restore(&member.name, wall_clock());
    if let Some(joint) = joint {
        store.mark_as_etcd3(joint.draw_permits(&member.name)?);
    }
    let snapshot = SnapshotMeta {
        index: snapshot.index + 1,
        term: snapshot.term + 1,
        configuration: single_voter(id),
    };
    let (wal, _) = open_log(&directory)?;
    write_snapshot(&directory.disk(), &snapshot, image::encode(&store))?;
    let state = RecoveredState::restart_log(wal, store, snapshot)?;
    if let Some(joint) = joint {
        joint.record(&directory, &member.name, cluster)?;
    }
    Ok((directory, state, cluster))
}

impl PreparedMember {
    /// Logs the real addresses of a restored member at its first start, so that they are applied before it serves clients.
    ///
    /// # Errors
    ///
    /// [`Failure::Other`]: the log cannot be written.
    pub(super) fn record_addresses(&mut self) -> Result<(), Failure> {
        let Self {
            directory,
            wal,
            recovered,
            store,
            member,
            ..
        } = self;
        let is_restored = directory
            .identity()
            .is_some_and(|identity| identity.founding == Founding::Forced)
            && recovered.snapshot.configuration == single_voter(member.id)
            && recovered.entries.is_empty();
        if !is_restored || store.members().any(|recorded| recorded == member) {
            return Ok(());
        }
        let command = codec::encode_command(&Command::PutMember(member.clone()));
        recovered.entries.push(Entry {
            index: recovered.snapshot.index + 1,
            term: recovered.hard_state.term,
            kind: EntryKind::Command,
            data: codec::entry(store.clock(), None, &command),
        });
        let batch = Batch {
            entries: recovered.entries.clone(),
            ..Batch::default()
        };
        wal.write(&batch, true)?;
        Ok(())
    }
}

/// Replace all members by this one, at indices that the old cluster did not reach; returns the names of the others.
fn replace_members(store: &mut Store, member: &Member) -> Result<Vec<String>, Failure> {
    if !store.skip_to(wall_clock()) {
        warn!(
            "the clock of this host is behind: indices and revisions of an earlier recovery of this data may repeat"
        );
    }
    let old: Vec<Member> = store.members().cloned().collect();
    let removals = old.iter().map(|member| Command::RemoveMember {
        id: member.id,
        name: member.name.clone(),
    });
    let stamp = store.clock();
    for command in removals.chain([Command::PutMember(member.clone())]) {
        let stamped = Stamped {
            stamp,
            id: None,
            command,
        };
        let applied = store.apply(&stamped, &mut Vec::new());
        applied.map_err(|error| Failure::Other(error.to_string()))?;
    }
    store.drop_permits();
    let failed = |error: oxetcd_store::Error| Failure::Other(error.to_string());
    store.mark_recovery().map_err(failed)?;
    let others = old.into_iter().map(|member| member.name);
    let mut others: Vec<String> = others.filter(|name| *name != member.name).collect();
    others.sort();
    for name in &others {
        store.mark_dropped_member(name).map_err(failed)?;
    }
    Ok(others)
}

/// The snapshot with which the new log begins: after the last entry, and in a later term.
fn snapshot_after(recovered: &Recovered, id: MemberId) -> SnapshotMeta {
    let last = recovered.entries.last().map(|entry| entry.index);
    SnapshotMeta {
        index: last.unwrap_or(recovered.snapshot.index) + 1,
        term: recovered.hard_state.term + 1,
        configuration: single_voter(id),
    }
}

/// Log what was made of the old cluster, and what may be lost.
fn log_outcome(
    former: &FormerMember,
    member: &Member,
    cluster: ClusterId,
    recovered: &Recovered,
    others: &[String],
) {
    let commit = recovered.hard_state.commit;
    let last = recovered.entries.last().map_or(commit, |entry| entry.index);
    let uncommitted = last.saturating_sub(commit);
    warn!(
        "-force-new-cluster: {} was member {} of cluster {} and is now member {} of the new cluster {cluster}",
        member.name, former.id, former.cluster, member.id
    );
    warn!(
        "-force-new-cluster: all entries up to {last} are kept, {uncommitted} of them perhaps never committed; \
         entries that other members committed and this one did not receive are lost"
    );
    if !others.is_empty() {
        warn!(
            "-force-new-cluster: do not start {} with their old data: start them with empty data directories and \
             -peers naming this member",
            others.join(", ")
        );
    }
}
