//! The messages of the services Cluster and Maintenance.

use super::ResponseHeader;

enums! {
    AlarmType { 0 None "NONE", 1 Nospace "NOSPACE", 2 Corrupt "CORRUPT" }
    AlarmAction { 0 Get "GET", 1 Activate "ACTIVATE", 2 Deactivate "DEACTIVATE" }
    DowngradeAction { 0 Validate "VALIDATE", 1 Enable "ENABLE", 2 Cancel "CANCEL" }
}

messages! {
    HashRequest {}
    HashKVRequest { 1 revision: i64 }
    HashKVResponse { 1 header: ResponseHeader, 2 hash: u32, 3 compact_revision: i64, 4 hash_revision: i64 }
    HashResponse { 1 header: ResponseHeader, 2 hash: u32 }
    SnapshotRequest {}
    SnapshotResponse { 1 header: ResponseHeader, 2 remaining_bytes: u64, 3 blob: Bytes, 4 version: String }
    Member {
        1 id as "ID": u64,
        2 name: String,
        3 peer_urls as "peerURLs": [String],
        4 client_urls as "clientURLs": [String],
        5 is_learner as "isLearner": bool,
    }
    MemberListRequest { 1 linearizable: bool }
    MemberListResponse { 1 header: ResponseHeader, 2 members: [Member] }
    MemberAddRequest { 1 peer_urls as "peerURLs": [String], 2 is_learner as "isLearner": bool }
    MemberAddResponse { 1 header: ResponseHeader, 2 member: Member, 3 members: [Member] }
    MemberRemoveRequest { 1 id as "ID": u64 }
    MemberRemoveResponse { 1 header: ResponseHeader, 2 members: [Member] }
    MemberUpdateRequest { 1 id as "ID": u64, 2 peer_urls as "peerURLs": [String] }
    MemberUpdateResponse { 1 header: ResponseHeader, 2 members: [Member] }
    MemberPromoteRequest { 1 id as "ID": u64 }
    MemberPromoteResponse { 1 header: ResponseHeader, 2 members: [Member] }
    DefragmentRequest {}
    DefragmentResponse { 1 header: ResponseHeader }
    MoveLeaderRequest { 1 target_id as "targetID": u64 }
    MoveLeaderResponse { 1 header: ResponseHeader }
    AlarmRequest { 1 action: (AlarmAction), 2 member_id as "memberID": u64, 3 alarm: (AlarmType) }
    AlarmMember { 1 member_id as "memberID": u64, 2 alarm: (AlarmType) }
    AlarmResponse { 1 header: ResponseHeader, 2 alarms: [AlarmMember] }
    DowngradeRequest { 1 action: (DowngradeAction), 2 version: String }
    DowngradeResponse { 1 header: ResponseHeader, 2 version: String }
    DowngradeInfo { 1 enabled: bool, 2 target_version as "targetVersion": String }
    StatusRequest {}
    StatusResponse {
        1 header: ResponseHeader,
        2 version: String,
        3 db_size as "dbSize": i64,
        4 leader: u64,
        5 raft_index as "raftIndex": u64,
        6 raft_term as "raftTerm": u64,
        7 raft_applied_index as "raftAppliedIndex": u64,
        8 errors: [String],
        9 db_size_in_use as "dbSizeInUse": i64,
        10 is_learner as "isLearner": bool,
        11 storage_version as "storageVersion": String,
        12 db_size_quota as "dbSizeQuota": i64,
        13 downgrade_info as "downgradeInfo": DowngradeInfo,
    }
}
