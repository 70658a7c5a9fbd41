//! The service Maintenance.

use std::thread;
use std::time::Instant;

use futures_util::{StreamExt, stream};
use tokio::sync::mpsc;
use tonic::Status;
use tracing::{info, warn};

use oxetcd_base::cluster::MemberId;
use oxetcd_base::metrics::rare;
use oxetcd_base::proto::{
    AlarmAction, AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest,
    DefragmentResponse, DowngradeInfo, HashKVRequest, HashKVResponse, HashRequest, HashResponse,
    MINOR_VERSION, MoveLeaderRequest, MoveLeaderResponse, SnapshotRequest, SnapshotResponse,
    StatusRequest, StatusResponse, VERSION,
};
use oxetcd_store::Alarm;

use super::{Call, Messages};
use crate::service::v3::Restriction;

/// The most bytes of a snapshot in one message, and the number of messages that are made ahead of the client.
const BLOB_BYTES_MAX: usize = 64 << 10;
const BLOBS_MAX: usize = 4;

pub(super) async fn status(call: &Call, _: StatusRequest) -> Result<StatusResponse, Status> {
    let header = call.admit(Restriction::User).await?;
    let applied = call.service.applied();
    let leader = applied.raft_status.leader;
    let alarms = applied.store.alarms();
    let alarms = alarms.map(|(id, alarm)| format!("memberID:{} alarm:{}", id.get(), alarm.name()));
    let no_leader = leader.is_none().then(|| "etcdserver: no leader".to_owned());
    let bytes = i64::try_from(applied.store.size().bytes).unwrap_or(i64::MAX);
    Ok(StatusResponse {
        header: call.respond(header),
        version: VERSION.to_owned(),
        db_size: bytes,
        db_size_in_use: bytes,
        leader: leader.map_or(0, MemberId::get),
        raft_index: applied.metrics.committed.get().max(applied.raft_index),
        raft_term: header.term,
        raft_applied_index: applied.raft_index,
        errors: no_leader.into_iter().chain(alarms).collect(),
        is_learner: !applied.is_voter(call.member_id),
        storage_version: MINOR_VERSION.to_owned(),
        // As in etcd, a negative quota is none.
        db_size_quota: match applied.metrics.quota_bytes.get() {
            0 => -1,
            bytes => i64::try_from(bytes).unwrap_or(i64::MAX),
        },
        downgrade_info: Some(DowngradeInfo::default()),
    })
}

pub(super) async fn alarm(call: &Call, request: AlarmRequest) -> Result<AlarmResponse, Status> {
    let unknown = |_| Status::invalid_argument("unknown alarm action or type");
    let action = AlarmAction::try_from(request.action).map_err(unknown)?;
    let kind = AlarmType::try_from(request.alarm).map_err(unknown)?;
    let header = match action {
        AlarmAction::Get => call.admit_current(Restriction::User).await?,
        AlarmAction::Deactivate => call.admit_administrator().await?,
        AlarmAction::Activate => {
            return Err(Status::unimplemented(
                "alarms cannot be activated: members raise and end their own",
            ));
        }
    };
    let mut alarms: Vec<_> = call.service.applied().store.alarms().collect();
    if action == AlarmAction::Get {
        alarms.retain(|(_, alarm)| kind == AlarmType::None || kind == to_type(*alarm));
    } else {
        alarms.retain(|(id, alarm)| id.get() == request.member_id && kind == to_type(*alarm));
        call.service.disarm(&alarms).await?;
    }
    let alarms = alarms.into_iter().map(|(id, alarm)| AlarmMember {
        member_id: id.get(),
        alarm: to_type(alarm) as i32,
    });
    let mut alarms: Vec<_> = alarms.collect();
    // The quota and a full disk are both NOSPACE.
    alarms.dedup();
    Ok(AlarmResponse {
        header: call.respond(header),
        alarms,
    })
}

fn to_type(alarm: Alarm) -> AlarmType {
    match alarm {
        Alarm::Quota | Alarm::DiskFull => AlarmType::Nospace,
        Alarm::Corrupt => AlarmType::Corrupt,
    }
}

/// Responds once the compacted versions are freed, and a snapshot has replaced the log. As in etcd, there is no header.
pub(super) async fn defragment(
    call: &Call,
    _: DefragmentRequest,
) -> Result<DefragmentResponse, Status> {
    call.admit(Restriction::Root).await?;
    let started = Instant::now();
    let _running = rare::raise("etcd_disk_defrag_inflight", &[]);
    if !call.service.defragment().await? {
        return Err(Status::internal(
            "cannot write a snapshot: check the free space of the data directory, and the member's log",
        ));
    }
    rare::observe("etcd_disk_backend_defrag_duration_seconds", &[], started);
    Ok(DefragmentResponse::default())
}

pub(super) async fn hash(call: &Call, _: HashRequest) -> Result<HashResponse, Status> {
    let header = call.respond(call.admit(Restriction::Root).await?);
    let started = Instant::now();
    let hash = shorten(call.service.applied().store.hash());
    rare::observe("etcd_mvcc_hash_duration_seconds", &[], started);
    Ok(HashResponse { header, hash })
}

pub(super) async fn hash_keys(
    call: &Call,
    request: HashKVRequest,
) -> Result<HashKVResponse, Status> {
    call.admit(Restriction::Root).await?;
    let started = Instant::now();
    let (hash, compact_revision, header) = call.service.hash_keys(request.revision).await?;
    rare::observe("etcd_mvcc_hash_rev_duration_seconds", &[], started);
    Ok(HashKVResponse {
        header: call.respond(header),
        hash: shorten(hash),
        compact_revision,
        hash_revision: if request.revision > 0 {
            request.revision
        } else {
            header.revision
        },
    })
}

fn shorten(hash: u64) -> u32 {
    crc32c::crc32c(&hash.to_le_bytes())
}

/// Sends all acknowledged writes, or without a quorum what this member has applied: that is the first step of a recovery.
pub(super) async fn snapshot(
    call: Call,
    _: SnapshotRequest,
) -> Result<Messages<SnapshotResponse>, Status> {
    let is_current = call.service.try_barrier().await?;
    call.check_administrator()?;
    if !is_current {
        warn!("backup requested without a quorum: it may lack writes that other members have");
    }
    let mut header = call.respond(call.service.header());
    let backup = call.service.backup();
    info!(index = backup.position().index, "backup requested");
    let (sender, mut receiver) = mpsc::channel(BLOBS_MAX);
    let encode = move || {
        let started = Instant::now();
        let (mut remaining, pieces) = backup.pieces_with_digest();
        for piece in pieces {
            for blob in piece
                .chunks(BLOB_BYTES_MAX)
                .map(|blob| piece.slice_ref(blob))
            {
                remaining -= blob.len();
                let response = SnapshotResponse {
                    header: header.take(),
                    remaining_bytes: remaining as u64,
                    blob,
                    version: MINOR_VERSION.to_owned(),
                };
                if sender.blocking_send(Ok(response)).is_err() {
                    return;
                }
            }
        }
        rare::observe("etcd_disk_backend_snapshot_duration_seconds", &[], started);
    };
    let started = thread::Builder::new()
        .name("backup".to_owned())
        .spawn(encode);
    started
        .map_err(|error| Status::resource_exhausted(format!("cannot start a thread: {error}")))?;
    Ok(stream::poll_fn(move |context| receiver.poll_recv(context)).boxed())
}

/// Has a header only if leadership moved.
pub(super) async fn move_leader(
    call: &Call,
    request: MoveLeaderRequest,
) -> Result<MoveLeaderResponse, Status> {
    call.admit_administrator().await?;
    let is_moved = call
        .service
        .move_leader(call.member_id, request.target_id)
        .await?;
    let header = call.respond(call.service.header()).filter(|_| is_moved);
    Ok(MoveLeaderResponse { header })
}
