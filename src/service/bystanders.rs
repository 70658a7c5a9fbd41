//! Handles rollout requests from "bystanders": hosts that are enrolled as clients, not as workers
//! or members. Their hooks take no turns and cannot halt other hosts, so their state is not
//! replicated.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use crate::cluster::ClusterVersion;
use crate::fleet::rollout::legacy::Records;
use crate::fleet::rollout::{Change, Group, Refusal, Request, Response, RolloutStep, Verdict};
use crate::store::Store;

/// Separate, unreplicated rollout records for each host that is enrolled as a client. They remember
/// the values that failed on the client, so that its hook does not apply and roll back those values
/// forever.
#[derive(Default)]
pub(super) struct Bystanders(Mutex<BTreeMap<String, Records>>);

impl Bystanders {
    /// Handles a rollout request from a host that is enrolled as a client. Such a host takes no
    /// turns. It must wait only if the requested values have already failed, either on that host or
    /// on a host of the rollout.
    pub(super) fn take_step(
        &self,
        store: &Store,
        (group, host): (Group, String),
        request: Request,
    ) -> Result<Response, Refusal> {
        let mut by_client = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !by_client.contains_key(&host) {
            by_client.retain(|name, _| is_bystander(store, name));
        }

        let records = by_client.entry(host.clone()).or_default();
        // Clear the client's halt when its hook restarts (`seen` is 0). `rollout resume` cannot
        // clear it, because a client's records exist only in this member's memory.
        if request.seen == 0 {
            records.rollouts.remove(&group);
        }

        let halt = if let RolloutStep::Ask {
            view,
            is_retry: false,
            ..
        } = &request.step
        {
            store.records().find_halt(&group, &host, view)
        } else {
            None
        };
        let verdict = match halt {
            Some(halt) => Verdict::Wait(halt),
            None => records.apply(&Change::Step {
                group,
                host,
                instance: None,
                origin: None,
                request,
            })?,
        };

        let revision = records.revision;
        Ok(Response::new(revision, verdict))
    }
}

/// Returns whether `name` is an enrolled client. Clients take no part in rollouts. Always returns
/// false below cluster version 5, because a member of an older release may still register the
/// client in a rollout.
pub(super) fn is_bystander(store: &Store, name: &str) -> bool {
    store.version() >= ClusterVersion::V5
        && store
            .hosts()
            .get(name)
            .is_some_and(|host| host.enrolment.token.is_none())
        && !store.has_member_named(name)
}
