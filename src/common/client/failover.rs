//! The limits of failover: it leads neither to another cluster nor to fewer rights.
//!
//! At the socket root needs no password. Over the network the same caller is a guest, who may see fewer keys without
//! any error. So the client leaves the socket only for a member that gives it the same rights.

use std::sync::atomic::Ordering;

use serde_json::Value;

use oxetcd_base::cluster::Address;
use oxetcd_base::util::mutex::lock;

use super::Client;
use super::error::{Cause, Failure};
use super::response::Response;

#[doc(hidden)]
impl Client {
    /// Returns whether the member of this host has responded at its unix socket.
    pub fn is_local(&self) -> bool {
        self.is_local.load(Ordering::Relaxed)
    }

    /// Returns the index of a unix socket at which no member has responded yet.
    pub(super) fn unused_socket(&self) -> Option<usize> {
        let socket = lock(&self.members).iter().position(Address::is_socket);
        socket.filter(|_| !self.is_local())
    }

    /// Returns whether `member` is only known from the list of a cluster that has an id.
    pub(super) fn is_learned(&self, member: &Address) -> bool {
        !self.configured.contains(member) && self.cluster_id().is_some()
    }

    /// Fails if another cluster has taken the address of a member. A new cluster id, as after a restore, is accepted
    /// from the configured endpoints only.
    pub(super) fn check_same_cluster(&self, response: &Response) -> Result<(), Cause> {
        match (response.cluster_id(), self.cluster_id()) {
            (Some(other), Some(own)) if other != own => Err(Cause::Connection(format!(
                "it belongs to cluster {other}, not to {own}"
            ))),
            _ => Ok(()),
        }
    }

    /// Does the same before a request is sent, if `member` is only known from a list.
    pub(super) async fn probe_if_learned(&self, member: &Address) -> Result<(), Failure> {
        if !self.is_learned(member) {
            return Ok(());
        }
        let probed = self.transport.probe(member, "/v2/machines").await;
        probed
            .and_then(|response| self.check_same_cluster(&response))
            .map_err(Failure::unsent)
    }

    /// Fails if `member` would give this caller other rights than the unix socket did.
    pub(super) async fn check_same_rights(&self, member: &Address) -> Result<(), Failure> {
        if self.transport.shows_host_certificate(member) {
            return self.check_enrolment(member).await;
        }
        if member.is_socket() || !self.is_local() || self.has_user() {
            return Ok(());
        }
        let response = self.transport.probe(member, "/v2/auth/enable").await;
        let response = response.map_err(Failure::unsent)?;
        let json: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let cause = match json["enabled"].as_bool() {
            Some(false) => return Ok(()),
            Some(true) => {
                Cause::Connection("access control is on, and no user is configured".to_owned())
            }
            None => Cause::Status(response.status.as_u16()),
        };
        Err(Failure::unsent(cause))
    }

    /// Fails if `member` refuses this host's certificate. That is no final refusal, because the daemon enrols a forgotten
    /// worker again.
    async fn check_enrolment(&self, member: &Address) -> Result<(), Failure> {
        let response = self.transport.probe(member, "/v2/auth/enable").await;
        if response.map_err(Failure::unsent)?.status.as_u16() == 403 {
            let reason = "it refuses the certificate of this host".to_owned();
            return Err(Failure::unsent(Cause::Connection(reason)));
        }
        Ok(())
    }
}
