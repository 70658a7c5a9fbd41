//! Announces a service with a v3 key. The announcer recognizes its own write by the key's lease,
//! which no other key uses.

use std::sync::Arc;

use bytes::Bytes;
use tonic::Code;

use oxetcd_base::proto::{
    Compare, CompareTarget, DeleteRangeRequest, FilterType, LeaseGrantRequest,
    LeaseKeepAliveRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, OpRequest, PutRequest,
    RangeRequest, RequestOp, ResponseHeader, TargetUnion, TxnRequest, WatchCreateRequest,
};
use oxetcd_client::v3::{Call, Error, Watch, WatchEvent};
use oxetcd_client::{Client, Fault};

use super::claim::{Found, StorePosition};
use super::keyspace::{AnnounceFailure, Entry, Keyspace};

/// A handle with which an announcer reads and writes its key through the v3 API.
pub(super) struct Key<'a> {
    client: Arc<Client>,
    entry: Entry<'a>,
    key: Bytes,
    /// The id of the lease that this announcer attaches to the key, once one is granted.
    lease: Option<i64>,
    /// The lease of the other announcer's key that the last read found.
    shared_lease: Option<i64>,
    /// The key's `mod_revision` when this announcer last read or wrote it. `remove` requires that
    /// the key still has this revision, so that it cannot delete someone else's later write.
    mod_revision: i64,
    /// The revision of the store at the last read or write.
    revision: i64,
    cluster_id: Option<u64>,
    shared_write: Option<u64>,
}

impl Key<'_> {
    async fn call<C: Call>(&self, call: &C) -> Result<C::Response, AnnounceFailure> {
        let called = self.entry.limit(&self.client, self.client.call(call));
        called.await?.map_err(|error| {
            if is_transient(&error) {
                AnnounceFailure::Unavailable(error.to_string())
            } else {
                AnnounceFailure::Refused(error)
            }
        })
    }

    fn record_header(&mut self, header: Option<&ResponseHeader>) {
        self.revision = header.map_or(0, |header| header.revision);
        self.cluster_id = header.map(|header| header.cluster_id);
        self.shared_write = None;
    }
}

/// Returns whether an error may go away without intervention, such as an outage, a full quota or an expired lease.
fn is_transient(error: &Error) -> bool {
    error.fault() == Fault::Unavailable || error.code() == Some(Code::NotFound)
}

impl<'a> Keyspace<'a> for Key<'a> {
    fn new(client: Arc<Client>, entry: Entry<'a>) -> Self {
        Self {
            client,
            entry,
            key: entry.key.to_owned().into(),
            lease: None,
            shared_lease: None,
            mod_revision: 0,
            revision: 0,
            cluster_id: None,
            shared_write: None,
        }
    }

    async fn read(&mut self) -> Result<Found, AnnounceFailure> {
        let range = RangeRequest {
            key: self.key.clone(),
            ..RangeRequest::default()
        };
        let mut response = self.call(&range).await?;
        self.record_header(response.header.as_ref());

        let Some(found) = response.kvs.pop() else {
            return Ok(Found::Missing);
        };
        if found.value != self.entry.value {
            return Ok(match found.lease {
                0 => Found::Permanent,
                _ => Found::Different,
            });
        }

        self.mod_revision = found.mod_revision;
        Ok(match found.lease {
            0 => Found::Orphaned,
            id if Some(id) == self.lease => Found::Own,
            id => {
                self.shared_lease = Some(id);
                self.shared_write = Some(found.mod_revision.cast_unsigned());
                let left = self
                    .call(&LeaseTimeToLiveRequest { id, keys: false })
                    .await?;
                // Add one to round the TTL up, because the server rounds it down. This also turns
                // the -1 of an expired lease into 0.
                Found::Shared(left.ttl.saturating_add(1).try_into().unwrap_or(0))
            }
        })
    }

    async fn write(&mut self) -> Result<(), AnnounceFailure> {
        if !self.renew().await? {
            let ttl = self.entry.ttl.as_secs().cast_signed();
            self.lease = Some(self.call(&LeaseGrantRequest { ttl, id: 0 }).await?.id);
        }

        let put = PutRequest {
            key: self.key.clone(),
            value: self.entry.value.to_owned().into(),
            lease: self.lease.unwrap_or_default(),
            ..PutRequest::default()
        };
        let response = self.call(&put).await?;

        self.record_header(response.header.as_ref());
        self.mod_revision = self.revision;
        Ok(())
    }

    async fn inherit(&mut self) -> Result<bool, AnnounceFailure> {
        let Some(id) = self.shared_lease.take() else {
            return Ok(false);
        };

        // A lease keeps the TTL with which it was granted, so an edited TTL needs a new lease.
        let renewed = self.call(&LeaseKeepAliveRequest { id }).await?;
        let has_same_ttl = renewed.ttl == self.entry.ttl.as_secs().cast_signed();
        if has_same_ttl {
            self.lease = Some(id);
            self.shared_write = None;
        }
        Ok(has_same_ttl)
    }

    async fn renew(&mut self) -> Result<bool, AnnounceFailure> {
        match self.lease {
            Some(id) => Ok(self.call(&LeaseKeepAliveRequest { id }).await?.ttl > 0),
            None => Ok(false),
        }
    }

    fn own_index(&self) -> Option<u64> {
        Some(self.mod_revision.cast_unsigned())
    }

    async fn remove(&mut self) -> Result<bool, AnnounceFailure> {
        self.shared_write = None;
        let is_unchanged = Compare {
            target: CompareTarget::Mod as i32,
            key: self.key.clone(),
            target_union: Some(TargetUnion::ModRevision(self.mod_revision)),
            ..Compare::default()
        };
        let delete = OpRequest::RequestDeleteRange(DeleteRangeRequest {
            key: self.key.clone(),
            ..DeleteRangeRequest::default()
        });
        let txn = TxnRequest {
            compare: vec![is_unchanged],
            success: vec![RequestOp {
                request: Some(delete),
            }],
            failure: Vec::new(),
        };

        let response = self.call(&txn).await?;
        self.record_header(response.header.as_ref());
        Ok(response.succeeded)
    }

    async fn release(&mut self) {
        if let Some(id) = self.lease.take() {
            // Revoke the lease, which also voids any put in flight. Ignore a failure, because the lease expires anyway.
            let _ = self.call(&LeaseRevokeRequest { id }).await;
        }
    }

    fn removal(&self) -> impl Future<Output = bool> + 'a {
        let request = WatchCreateRequest {
            key: self.key.clone(),
            start_revision: self.revision.saturating_add(1),
            filters: vec![FilterType::Noput as i32],
            ..WatchCreateRequest::default()
        };
        let mut watch = Watch::start(Arc::clone(&self.client), request);
        async move {
            loop {
                match watch.next().await {
                    Ok(WatchEvent::Events(_)) => return true,
                    Ok(_) => {}
                    // A compaction may have hidden the removal.
                    Err(error) => return error.is_compacted(),
                }
            }
        }
    }

    fn sighting(&self) -> StorePosition {
        StorePosition {
            cluster_id: self.cluster_id.map(|id| format!("{id:x}")),
            index: self.revision.cast_unsigned(),
            shared_write: self.shared_write,
        }
    }

    fn changed_at(&self) -> u64 {
        self.revision.cast_unsigned()
    }
}
