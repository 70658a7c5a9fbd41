//! The messages of the services KV, Watch and Lease.

use bytes::Bytes;

use super::{RequestOp, ResponseOp};

enums! {
    EventType { 0 Put "PUT", 1 Delete "DELETE" }
    SortOrder { 0 None "NONE", 1 Ascend "ASCEND", 2 Descend "DESCEND" }
    SortTarget { 0 Key "KEY", 1 Version "VERSION", 2 Create "CREATE", 3 Mod "MOD", 4 Value "VALUE" }
    CompareResult { 0 Equal "EQUAL", 1 Greater "GREATER", 2 Less "LESS", 3 NotEqual "NOT_EQUAL" }
    CompareTarget { 0 Version "VERSION", 1 Create "CREATE", 2 Mod "MOD", 3 Value "VALUE", 4 Lease "LEASE" }
    FilterType { 0 Noput "NOPUT", 1 Nodelete "NODELETE" }
}

oneofs! {
    OpRequest {
        1 RequestRange(RangeRequest) "request_range" (message),
        2 RequestPut(PutRequest) "request_put" (message),
        3 RequestDeleteRange(DeleteRangeRequest) "request_delete_range" (message),
        4 RequestTxn(TxnRequest) "request_txn" (message),
    }
    OpResponse {
        1 ResponseRange(RangeResponse) "response_range" (message),
        2 ResponsePut(PutResponse) "response_put" (message),
        3 ResponseDeleteRange(DeleteRangeResponse) "response_delete_range" (message),
        4 ResponseTxn(TxnResponse) "response_txn" (message),
    }
    TargetUnion {
        4 Version(i64) "version" (int64),
        5 CreateRevision(i64) "create_revision" (int64),
        6 ModRevision(i64) "mod_revision" (int64),
        7 Value(Bytes) "value" (bytes = "bytes"),
        8 Lease(i64) "lease" (int64),
    }
    RequestUnion {
        1 CreateRequest(WatchCreateRequest) "create_request" (message),
        2 CancelRequest(WatchCancelRequest) "cancel_request" (message),
        3 ProgressRequest(WatchProgressRequest) "progress_request" (message),
    }
}

messages! {
    KeyValue { 1 key: Bytes, 2 create_revision: i64, 3 mod_revision: i64, 4 version: i64, 5 value: Bytes, 6 lease: i64 }
    Event { 1 r#type as "type": (EventType), 2 kv: KeyValue, 3 prev_kv: KeyValue }
    ResponseHeader { 1 cluster_id: u64, 2 member_id: u64, 3 revision: i64, 4 raft_term: u64 }
    RangeRequest {
        1 key: Bytes,
        2 range_end: Bytes,
        3 limit: i64,
        4 revision: i64,
        5 sort_order: (SortOrder),
        6 sort_target: (SortTarget),
        7 serializable: bool,
        8 keys_only: bool,
        9 count_only: bool,
        10 min_mod_revision: i64,
        11 max_mod_revision: i64,
        12 min_create_revision: i64,
        13 max_create_revision: i64,
    }
    RangeResponse { 1 header: ResponseHeader, 2 kvs: [KeyValue], 3 more: bool, 4 count: i64 }
    RangeStreamResponse { 1 range_response: RangeResponse }
    PutRequest {
        1 key: Bytes,
        2 value: Bytes,
        3 lease: i64,
        4 prev_kv: bool,
        5 ignore_value: bool,
        6 ignore_lease: bool,
    }
    PutResponse { 1 header: ResponseHeader, 2 prev_kv: KeyValue }
    DeleteRangeRequest { 1 key: Bytes, 2 range_end: Bytes, 3 prev_kv: bool }
    DeleteRangeResponse { 1 header: ResponseHeader, 2 deleted: i64, 3 prev_kvs: [KeyValue] }
    Compare {
        1 result: (CompareResult),
        2 target: (CompareTarget),
        3 key: Bytes,
        64 range_end: Bytes;
        oneof target_union: TargetUnion("TargetUnion", "4, 5, 6, 7, 8")
    }
    TxnRequest { 1 compare: [Compare], 2 success: [RequestOp], 3 failure: [RequestOp] }
    TxnResponse { 1 header: ResponseHeader, 2 succeeded: bool, 3 responses: [ResponseOp] }
    CompactionRequest { 1 revision: i64, 2 physical: bool }
    CompactionResponse { 1 header: ResponseHeader }
    WatchRequest { ; oneof request_union: RequestUnion("RequestUnion", "1, 2, 3") }
    WatchCreateRequest {
        1 key: Bytes,
        2 range_end: Bytes,
        3 start_revision: i64,
        4 progress_notify: bool,
        5 filters: [(FilterType)],
        6 prev_kv: bool,
        7 watch_id: i64,
        8 fragment: bool,
    }
    WatchCancelRequest { 1 watch_id: i64 }
    WatchProgressRequest {}
    WatchResponse {
        1 header: ResponseHeader,
        2 watch_id: i64,
        3 created: bool,
        4 canceled: bool,
        5 compact_revision: i64,
        6 cancel_reason: String,
        7 fragment: bool,
        11 events: [Event],
    }
    LeaseGrantRequest { 1 ttl as "TTL": i64, 2 id as "ID": i64 }
    LeaseGrantResponse { 1 header: ResponseHeader, 2 id as "ID": i64, 3 ttl as "TTL": i64, 4 error: String }
    LeaseRevokeRequest { 1 id as "ID": i64 }
    LeaseRevokeResponse { 1 header: ResponseHeader }
    LeaseKeepAliveRequest { 1 id as "ID": i64 }
    LeaseKeepAliveResponse { 1 header: ResponseHeader, 2 id as "ID": i64, 3 ttl as "TTL": i64 }
    LeaseTimeToLiveRequest { 1 id as "ID": i64, 2 keys: bool }
    LeaseTimeToLiveResponse {
        1 header: ResponseHeader,
        2 id as "ID": i64,
        3 ttl as "TTL": i64,
        4 granted_ttl as "grantedTTL": i64,
        5 keys: [Bytes],
    }
    LeaseLeasesRequest {}
    LeaseStatus { 1 id as "ID": i64 }
    LeaseLeasesResponse { 1 header: ResponseHeader, 2 leases: [LeaseStatus] }
}
