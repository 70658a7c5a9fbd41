//! The messages of the services Lock and Election.

use super::{KeyValue, ResponseHeader};

messages! {
    LockRequest { 1 name: Bytes, 2 lease: i64 }
    LockResponse { 1 header: ResponseHeader, 2 key: Bytes }
    UnlockRequest { 1 key: Bytes }
    UnlockResponse { 1 header: ResponseHeader }
    CampaignRequest { 1 name: Bytes, 2 lease: i64, 3 value: Bytes }
    CampaignResponse { 1 header: ResponseHeader, 2 leader: LeaderKey }
    LeaderKey { 1 name: Bytes, 2 key: Bytes, 3 rev: i64, 4 lease: i64 }
    LeaderRequest { 1 name: Bytes }
    LeaderResponse { 1 header: ResponseHeader, 2 kv: KeyValue }
    ResignRequest { 1 leader: LeaderKey }
    ResignResponse { 1 header: ResponseHeader }
    ProclaimRequest { 1 leader: LeaderKey, 2 value: Bytes }
    ProclaimResponse { 1 header: ResponseHeader }
}
