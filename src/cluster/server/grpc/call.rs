//! The context of one call.

use std::net::SocketAddr;
use std::sync::Arc;

use tonic::Status;

use oxetcd_base::access::Principal;
use oxetcd_base::cluster::{ClusterId, MemberId};
use oxetcd_base::proto::ResponseHeader;
use oxetcd_lifecycle::membership::Administration;
use oxetcd_system::limits::{Client, Resource, Share};

use super::UnsentBytes;
use crate::service::Service;

/// The member that serves a call, and the client that makes it. It is cheap to clone.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) service: Arc<Service>,
    pub(crate) administration: Arc<Administration>,
    pub(crate) caller: Principal,
    pub(crate) cluster_id: ClusterId,
    pub(crate) member_id: MemberId,
    /// Whether the client is a program on this host, and the call comes from no proxy or foreign web page.
    pub(crate) is_local: bool,
    /// Whether it may administer while access control is off: it is local, or comes straight from the holder of a certificate
    /// that etcd's options trust.
    pub(crate) may_administer: bool,
    /// The client's address; none at the unix socket.
    pub(crate) address: Option<SocketAddr>,
    pub(crate) client: Client,
    /// The capacity that its responses share with those of other calls.
    pub(crate) unsent: UnsentBytes,
}

impl Call {
    /// Returns the header of a response.
    pub(crate) fn header(&self, revision: i64, raft_term: u64) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.cluster_id.get(),
            member_id: self.member_id.get(),
            revision,
            raft_term,
        }
    }

    /// Takes `amount` of a resource from the client's budget, until the share is dropped.
    ///
    /// # Errors
    ///
    /// `ResourceExhausted`, which names the limit.
    pub(crate) fn take(&self, resource: Resource, amount: usize) -> Result<Share, Status> {
        Ok(self.client.take(resource, amount)?)
    }
}
