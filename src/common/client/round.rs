//! One attempt at each member, where a name stands for all its addresses.
//!
//! A connection to a name goes to the first address that accepts it, which is enough while that host works. If it hangs or
//! has no quorum, the client adds the name's other hosts to its members.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use tokio::time::timeout;

use oxetcd_base::cluster::Address;
use oxetcd_base::util::mutex::lock;
use oxetcd_system::net::{ConnectError, find_responsive, names};

use super::Client;
use super::error::Cause;

/// The members that a request has not tried yet.
pub(crate) struct Round<'a> {
    client: &'a Client,
    pending: VecDeque<Address>,
    has_resolved: bool,
}

impl Round<'_> {
    /// Returns the next member to try. `tried` has the failures so far.
    pub(crate) async fn next(&mut self, tried: &[(Address, Cause)]) -> Option<Address> {
        if self.pending.is_empty() && !self.has_resolved {
            self.has_resolved = true;
            self.pending = Box::pin(self.client.resolve_names(tried)).await.into();
        }
        self.pending.pop_front()
    }
}

impl Client {
    /// Starts a round at the preferred member.
    pub(crate) fn start_round(&self) -> Round<'_> {
        let mut pending = VecDeque::from(self.members());
        pending.rotate_left(self.preferred() % pending.len().max(1));
        Round {
            client: self,
            pending,
            has_resolved: false,
        }
    }

    /// Makes later rounds start at `member`.
    pub(crate) fn prefer(&self, member: &Address) {
        if let Some(index) = self.find_index(member) {
            self.preferred.store(index, Ordering::Relaxed);
        }
    }

    /// Makes later rounds start after `member`, which has failed. If it is a name, another of its hosts comes next.
    pub(crate) async fn pass_over(&self, member: &Address) {
        if member.is_name() {
            Box::pin(self.resolve_name(member)).await;
        }
        if let Some(index) = self.find_index(member) {
            self.preferred.store(index + 1, Ordering::Relaxed);
        }
    }

    /// Adds the hosts behind the names among the members. Returns those that are not in `tried`.
    pub(crate) async fn resolve_names(&self, tried: &[(Address, Cause)]) -> Vec<Address> {
        // A name without a TCP connection has had an attempt at each of its addresses.
        let is_exhausted = |name: &Address| {
            tried.iter().any(|(member, cause)| {
                member == name
                    && matches!(cause, Cause::Connect(error) if !matches!(error, ConnectError::Tls(..)))
            })
        };
        let mut names = self.members();
        names.retain(|member| member.is_name() && !is_exhausted(member));

        let lookups = names.iter().map(|name| self.resolve_name(name));
        let mut hosts = join_all(lookups).await.concat();
        hosts.retain(|host| tried.iter().all(|(member, _)| member != host));
        hosts
    }

    /// Puts the hosts of `name` that respond behind it in the members, in place of its earlier ones, and returns them.
    pub(crate) async fn resolve_name(&self, name: &Address) -> Vec<Address> {
        let mut hosts = names::resolve(std::slice::from_ref(name)).await;
        hosts.retain(|host| host.ip.is_some());
        let checks = hosts.into_iter().map(async |host| {
            let probing = self.transport.probe(&host, "/version");
            let response = timeout(self.transport.options.timeout, probing).await;
            matches!(response, Ok(Ok(_))).then_some(host)
        });
        let hosts = find_responsive(Vec::from_iter(checks)).await;

        let mut members = lock(&self.members);
        members.retain(|member| member.ip.is_none() || member.with_ip(None) != *name);
        if let Some(index) = members.iter().rposition(|member| member == name) {
            let rest = members.split_off(index + 1);
            members.extend(hosts.iter().cloned().chain(rest));
        }
        hosts
    }

    fn find_index(&self, member: &Address) -> Option<usize> {
        lock(&self.members)
            .iter()
            .rposition(|other| other == member)
    }
}
