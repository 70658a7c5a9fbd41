//! The data directory at startup: what it holds, and the member or the standby that it becomes.

use tracing::{info, warn};

use oxetcd_base::cluster::{
    Address, ClusterId, JoinAnswer, Member, MemberId, MemberList, MemberSpec,
};
use oxetcd_replication::consensus::core::Recovered;
use oxetcd_replication::wal::{
    Batch, Configuration, DataDir, EntryKind, Founding, HardState, LogOptions, Note, RealDisk,
    Snapshot, SnapshotMeta, StorageError, Wal, random_number,
};
use oxetcd_store::{HistoryLimits, Store, codec, image};
use oxetcd_system::config::MemberConfig;
use oxetcd_system::host::{Failure, memory_limit};

use super::plan::LocalState;
use crate::membership::{PeerAccess, api, keep_members};

/// Bytes of entries after which [`describe`] stops at the first client's key: it holds their data a second time.
const DESCRIBED_BYTES_MAX: usize = 1 << 20;

/// A member or a standby that can run.
pub enum Started {
    /// A member.
    Member(Box<PreparedMember>),
    /// A standby: its cluster is full.
    Standby(Box<PreparedStandby>),
}

impl Started {
    /// Its name and addresses, and for a member its id.
    pub fn spec(&self) -> (MemberSpec, Option<MemberId>) {
        match self {
            Self::Member(prepared) => {
                let member = &prepared.member;
                (MemberSpec::from(member.clone()), Some(member.id))
            }
            Self::Standby(standby) => (standby.spec.clone(), None),
        }
    }
}

/// A member that can run.
pub struct PreparedMember {
    /// Its data directory, locked.
    pub directory: DataDir,
    /// The log.
    pub wal: Wal<RealDisk>,
    /// The contents of the log.
    pub recovered: Recovered,
    /// The store as of the recovered snapshot.
    pub store: Store,
    /// Its identity.
    pub member: Member,
    /// Its cluster.
    pub cluster: ClusterId,
    /// The number of starts with this directory.
    pub boot: u32,
    /// The members that the cluster named when it admitted this one; its store does not have them yet.
    pub named_members: Vec<Member>,
}

/// A standby that can run. Its data directory holds the member list of its cluster only.
pub struct PreparedStandby {
    /// Its data directory, locked.
    pub directory: DataDir,
    /// Its name and addresses.
    pub spec: MemberSpec,
    /// The latest known member list.
    pub members: MemberList,
    /// The peers from its options.
    pub contacts: Contacts,
    /// The limits of the store's history, once it is a member.
    pub limits: HistoryLimits,
}

/// The peers to ask for a slot, and how to reach them.
#[derive(Clone)]
pub struct Contacts {
    /// The TLS settings and proofs for them.
    pub access: PeerAccess,
    /// The peers.
    pub peers: Vec<Address>,
}

/// The log of a used data directory, and the store as of its snapshot.
pub(super) struct RecoveredState {
    pub(super) wal: Wal<RealDisk>,
    pub(super) recovered: Recovered,
    pub(super) store: Store,
}

impl RecoveredState {
    /// Restart the log with the snapshot of `store` at this index and in this term, which is on disk, all of it committed.
    /// Until then the old log is valid.
    ///
    /// # Errors
    ///
    /// [`Failure::Other`]: the log cannot be written.
    pub(super) fn restart_log(
        mut wal: Wal<RealDisk>,
        store: Store,
        snapshot: SnapshotMeta,
    ) -> Result<Self, Failure> {
        let hard_state = HardState {
            term: snapshot.term,
            vote: 0,
            commit: snapshot.index,
        };
        let batch = Batch {
            hard_state: Some(hard_state),
            reset: Some(snapshot.clone()),
            ..Batch::default()
        };
        wal.write(&batch, true)?;
        let recovered = Recovered {
            hard_state,
            snapshot,
            entries: Vec::new(),
            is_end_incomplete: false,
        };
        Ok(Self {
            wal,
            recovered,
            store,
        })
    }
}

impl PreparedMember {
    /// The member that the directory belongs to, with the data that it holds. Counts this start.
    ///
    /// # Errors
    ///
    /// [`Failure::Directory`]: the directory does not name a member and its cluster, or was opened too often;
    /// [`Failure::Other`]: it cannot be written.
    pub(super) fn new(
        mut directory: DataDir,
        state: RecoveredState,
        spec: MemberSpec,
    ) -> Result<Self, Failure> {
        directory.rename(&spec.name)?;
        let boot = count_start(&mut directory)?;
        let cluster = directory.identity().and_then(|identity| identity.cluster);
        let cluster = cluster.ok_or_else(|| {
            let path = directory.path().display();
            Failure::Directory(format!("{path} does not name a cluster"))
        })?;
        let member = identify(&directory, spec)?;
        Ok(Self {
            directory,
            wal: state.wal,
            recovered: state.recovered,
            store: state.store,
            member,
            cluster,
            boot,
            named_members: Vec::new(),
        })
    }

    /// The same, for a member that restarts.
    ///
    /// # Errors
    ///
    /// The errors of [`PreparedMember::new`].
    pub(super) fn restart(
        directory: DataDir,
        state: RecoveredState,
        spec: MemberSpec,
    ) -> Result<Self, Failure> {
        let mut member = Self::new(directory, state, spec)?;
        member.record_addresses()?;
        info!(name = %member.member.name, cluster = %member.cluster, "member restarted");
        Ok(member)
    }

    /// A member that was admitted, and has no data of the cluster yet.
    ///
    /// # Errors
    ///
    /// [`Failure`]: the data directory cannot be read or written.
    pub(super) fn admitted(
        mut directory: DataDir,
        spec: MemberSpec,
        answer: JoinAnswer,
        limits: HistoryLimits,
    ) -> Result<Self, Failure> {
        let JoinAnswer {
            cluster,
            members,
            admissions,
        } = answer;
        let own = identify(&directory, spec.clone())?;
        // A host with a permit is listed under the permit's id.
        if members.iter().all(|member| member.id != own.id)
            && let Some(listed) = members.iter().find(|member| member.key == own.key)
        {
            directory.adopt_id(listed.id)?;
        }
        directory.set_admissions(admissions)?;
        // Before it counts as a member: if it is interrupted, it asks these again.
        keep_members(&directory.disk(), cluster, &members)?;
        directory.set_cluster(cluster)?;
        info!(name = %spec.name, %cluster, "cluster joined");
        let (wal, recovered) = open_log(&directory)?;
        let state = RecoveredState {
            wal,
            recovered: Recovered {
                hard_state: recovered.hard_state,
                snapshot: SnapshotMeta::default(),
                entries: recovered.entries,
                is_end_incomplete: recovered.dropped.is_some(),
            },
            store: Store::new(limits),
        };
        Ok(Self {
            named_members: members,
            ..Self::new(directory, state, spec)?
        })
    }
}

impl PreparedStandby {
    /// A standby of the cluster of `members`, which its data directory holds from now on. A member in that directory
    /// is set aside with its data.
    ///
    /// # Errors
    ///
    /// [`Failure::Other`]: the directory cannot be written.
    pub fn new(
        mut directory: DataDir,
        spec: MemberSpec,
        members: MemberList,
        contacts: Contacts,
        limits: HistoryLimits,
    ) -> Result<Self, Failure> {
        let json = api::encode_member_list(&members);
        let disk = directory.disk();
        let is_restart = directory.identity().is_none()
            && read_standby_file(&directory)
                .is_ok_and(|recorded| recorded.as_ref() == Some(&members));
        let saved = Note::Standby
            .save(&disk, &json)
            .and_then(|()| Note::Members.save(&disk, &json));
        match saved {
            // A restart has nothing new to record, so a full disk must not prevent it.
            Err(error) if is_restart => tracing::warn!(%error, "members not recorded again"),
            saved => saved?,
        }

        if directory.identity().is_some()
            && let Some(aside) = directory.retire_member()?
        {
            info!(path = %aside.display(), "data of the former member set aside");
        }
        Ok(Self {
            directory,
            spec,
            members,
            contacts,
            limits,
        })
    }
}

/// The configuration with one voter.
pub(super) fn single_voter(id: MemberId) -> Configuration {
    Configuration {
        voters: vec![id.get()],
        ..Configuration::default()
    }
}

/// Open the directory's log.
///
/// # Errors
///
/// The errors of [`Wal::open`].
pub(super) fn open_log(
    directory: &DataDir,
) -> Result<(Wal<RealDisk>, oxetcd_replication::wal::Recovered), StorageError> {
    let seed = random_number()?;
    Wal::open(directory.disk(), LogOptions::new(seed))
}

/// Whether the data of a directory's member can be used.
pub(super) enum LogCondition {
    /// It is whole; none before its first snapshot.
    Whole(Option<Box<RecoveredState>>),
    /// It is damaged, as this sentence says, or the member has a successor.
    Damaged(String),
}

/// Read the data of the directory's member. With `force`, or in the directory of a standby, data that cannot be read is
/// set aside.
///
/// # Errors
///
/// [`Failure::Directory`]: the data is of a later version; [`Failure::Other`]: it cannot be read.
pub(super) fn recover(
    directory: &mut DataDir,
    limits: HistoryLimits,
    force: bool,
) -> Result<LogCondition, Failure> {
    if let Some(successor) = directory.successor().filter(|_| !force) {
        return Ok(LogCondition::Damaged(successor.damage.clone()));
    }
    match read_data(directory, limits) {
        Err(error) if force => {
            warn!(%error, "data that cannot be read is set aside");
            Ok(LogCondition::Whole(None))
        }
        Err(error) if read_standby_file(directory)?.is_some() => {
            warn!(%error, "data of a former member that cannot be read is set aside");
            directory.retire_member()?;
            Ok(LogCondition::Whole(None))
        }
        Err(error) => error
            .damage()
            .map(LogCondition::Damaged)
            .ok_or_else(|| error.into()),
        Ok(state) => Ok(LogCondition::Whole(state.map(Box::new))),
    }
}

/// Decodes the store in a snapshot file, without holding the file in memory.
///
/// # Errors
///
/// As for [`Snapshot::open`]; an image that cannot be decoded counts as damage.
pub(crate) fn load_store(
    disk: &RealDisk,
    meta: &SnapshotMeta,
    limits: HistoryLimits,
) -> Result<Store, StorageError> {
    decode_store(&Snapshot::open(disk, meta)?, limits, || ())
}

/// Decodes the store in an open snapshot file, and calls `progress` after each part.
///
/// # Errors
///
/// The file cannot be read, or its image cannot be decoded.
pub fn decode_store(
    file: &Snapshot<RealDisk>,
    limits: HistoryLimits,
    progress: impl Fn(),
) -> Result<Store, StorageError> {
    const CHUNK_BYTES: usize = 1 << 20;
    let damaged = |error: image::ImageError| file.damaged(&error.to_string());
    let mut decoder = image::Decoder::new(limits);
    for offset in (0..file.image_bytes()).step_by(CHUNK_BYTES) {
        let chunk = file.chunk(offset, CHUNK_BYTES)?;
        decoder.feed(&chunk).map_err(damaged)?;
        progress();
    }
    decoder.finish().map_err(damaged)
}

pub(super) fn read_data(
    directory: &DataDir,
    limits: HistoryLimits,
) -> Result<Option<RecoveredState>, StorageError> {
    if directory.identity().is_none() {
        return Ok(None);
    }
    let (wal, recovered) = open_log(directory)?;
    let Some(snapshot) = recovered.snapshot else {
        return Ok(None);
    };
    let store = load_store(&directory.disk(), &snapshot, limits)?;
    let recovered = Recovered {
        hard_state: recovered.hard_state,
        snapshot,
        entries: recovered.entries,
        is_end_incomplete: recovered.dropped.is_some() || wal.is_end_uncertain(),
    };
    Ok(Some(RecoveredState {
        wal,
        recovered,
        store,
    }))
}

/// The contents of a data directory.
pub(super) struct Contents {
    pub(super) state: LocalState,
    /// Whether clients have left anything in its store: also a lease, a user or a role.
    pub(super) is_used: bool,
    /// Whether its cluster was formed from etcd 3's options or data.
    pub(super) is_etcd3: bool,
    /// The members of its cluster, if that still waits for a majority of its initial voters and so has never served.
    pub(super) forming_members: Vec<MemberId>,
}

impl Contents {
    /// Returns whether it holds an unused cluster of one member, which a start may set aside.
    pub(super) fn is_untouched(&self) -> bool {
        self.state.is_untouched() && !self.is_used
    }
}

/// Describe what the directory holds, for the plan. A directory whose member has no data yet counts as empty, except
/// with `force`, and except for a standby's. Without `force`, the clients' keys of a long log are counted at an earlier entry
/// that has some.
///
/// # Errors
///
/// As for [`read_standby_file`].
pub(super) fn describe(
    directory: &DataDir,
    state: Option<&RecoveredState>,
    force: bool,
) -> Result<Contents, Failure> {
    let Some((identity, state)) = directory.identity().zip(state) else {
        let founding = directory.identity().map(|identity| identity.founding);
        let state = match founding {
            Some(founding) if force => LocalState::Member {
                founding,
                members: 0,
                client_keys: 0,
            },
            _ if force && Note::Standby.load(&directory.disk())?.is_some() => LocalState::Standby,
            _ if force => LocalState::Empty,
            _ if read_standby_file(directory)?.is_some() => LocalState::Standby,
            _ => LocalState::Empty,
        };
        return Ok(Contents {
            state,
            is_used: false,
            forming_members: Vec::new(),
            is_etcd3: false,
        });
    };
    let entries = &state.recovered.entries;
    let mut store = state.store.clone();
    let mut events = Vec::new();
    let mut bytes = 0;
    // Entries that are not committed count as well: no client's key is ever set aside.
    for entry in entries.iter().filter(|e| e.kind == EntryKind::Command) {
        if !force && bytes > DESCRIBED_BYTES_MAX && store.client_keys() > 0 {
            break;
        }
        bytes += entry.data.len();
        if let Ok(stamped) = codec::decode_entry(&entry.data) {
            // Its result does not matter here.
            let _ = store.apply_entry(&stamped, entry.term, &mut events);
            events.clear();
        }
    }
    // An operator has added or removed members, or those of the first list have come and gone.
    let is_managed = store.is_etcd3()
        && !store.is_forming()
        && (store.join_permits().next().is_some() || store.removed_ids().next().is_some());
    let has_changed = is_managed || entries.iter().any(|e| e.kind == EntryKind::Membership);
    let forming = store.members().filter(|_| store.is_forming());
    let state = LocalState::Member {
        founding: identity.founding,
        members: store.members().count() + usize::from(has_changed),
        client_keys: store.client_keys(),
    };
    Ok(Contents {
        state,
        is_used: store.is_used(),
        forming_members: Vec::from_iter(forming.map(|member| member.id)),
        is_etcd3: store.is_etcd3(),
    })
}

/// Read the member list in a standby's directory; none in other directories. If the file is lost, the directory still names
/// the members of the cluster, and must not found another one.
///
/// # Errors
///
/// [`Failure::Directory`]: it is not a valid member list; [`Failure::Other`]: it cannot be read.
pub fn read_standby_file(directory: &DataDir) -> Result<Option<MemberList>, Failure> {
    let read = |note: Note| {
        let json = note.load(&directory.disk())?;
        Ok::<_, StorageError>(json.map(|json| api::decode_member_list(&json)))
    };
    let error = match read(Note::Standby)? {
        Some(Ok(list)) => return Ok(Some(list)),
        Some(Err(error)) => Some(error),
        None => None,
    };
    if directory.identity().is_none()
        && let Some(Ok(list)) = read(Note::Members)?
        && list.members.len() > 1
    {
        return Ok(Some(list));
    }
    match error {
        None => Ok(None),
        Some(error) => Err(Failure::Directory(format!(
            "cannot read {}/standby: {error} (to join its cluster again, start with -force and with -peers set to a member)",
            directory.path().display()
        ))),
    }
}

/// The id in the directory, made if there is none yet.
///
/// # Errors
///
/// [`Failure::Other`]: the directory cannot be written.
pub(super) fn get_or_create_id(
    directory: &mut DataDir,
    name: &str,
    founding: Founding,
) -> Result<MemberId, Failure> {
    match directory.identity() {
        Some(identity) => Ok(identity.id),
        None => Ok(directory.found(name, founding)?),
    }
}

/// Record the secret of the discovery token, while the member has no cluster yet: later it belongs to the cluster, and
/// another token in the options does not open it.
///
/// # Errors
///
/// [`Failure::Other`]: the directory cannot be written.
pub(super) fn keep_token(directory: &mut DataDir, access: &PeerAccess) -> Result<(), Failure> {
    let identity = directory.identity();
    if identity.is_some_and(|identity| identity.cluster.is_none()) {
        directory.set_token(access.token.clone())?;
    }
    Ok(())
}

/// The member that the directory belongs to, with its name and addresses.
///
/// # Errors
///
/// [`Failure::Directory`]: the directory has no member.
pub(super) fn identify(directory: &DataDir, spec: MemberSpec) -> Result<Member, Failure> {
    let (id, key) = directory.id_and_key().ok_or_else(|| {
        let path = directory.path().display();
        Failure::Directory(format!("{path} does not belong to a member"))
    })?;
    Ok(spec.into_member(id, key))
}

/// Count this start. Command ids have room for 2^24 of them: one every second for half a year.
fn count_start(directory: &mut DataDir) -> Result<u32, Failure> {
    let boot = directory.boot()?;
    u32::try_from(boot).map_err(|_| {
        let path = directory.path().display();
        Failure::Directory(format!("{path} was opened too often"))
    })
}

/// Returns the configured limits of the store's history, lowered to what the memory allows.
pub fn to_history_limits(config: &MemberConfig) -> HistoryLimits {
    let largest = memory_limit::largest_watch_history(memory_limit::read().unwrap_or(u64::MAX));
    HistoryLimits {
        events: config.watch_history,
        bytes: (config.watch_history_bytes).min(usize::try_from(largest).unwrap_or(usize::MAX)),
    }
}
