//! Handles rollout requests from "bystanders": hosts that are enrolled as clients, not as workers
//! or members. Their hooks take no turns and cannot halt other hosts, so their state is not
//! replicated.

use std::collections::BTreeMap;
use std::sync::Mutex;

use oxetcd_base::cluster::ClusterVersion;
use oxetcd_base::util::mutex::lock;
use oxetcd_fleet::rollout::legacy::Records;
use oxetcd_fleet::rollout::{Change, Group, Refusal, Request, Response, RolloutStep, Verdict};
use oxetcd_store::Store;

/// In-memory rollout records for hosts that are enrolled as clients, and so take no turns in
/// rollouts.
///
/// The records remember which values failed on each client. Without them, the client's hook would
/// apply and roll back those values forever.
#[derive(Default)]
pub(super) struct Bystanders(Mutex<BTreeMap<String, Records>>);

impl Bystanders {
    /// Handles a rollout request from a hook on a client, such as a CI machine or a laptop. Clients
    /// do not queue for turns. A client must wait only if the values that it wants to apply have
    /// already failed, on the client itself or on a host in the rollout.
    pub(super) fn take_step(
        &self,
        store: &Store,
        (group, host): (Group, String),
        request: Request,
    ) -> Result<Response, Refusal> {
        let mut by_client = lock(&self.0);
        if !by_client.contains_key(&host) {
            by_client.retain(|name, _| is_bystander(store, name));
        }

        let records = by_client.entry(host.clone()).or_default();
        // Forget past failures when the hook restarts (`seen` is 0), so that an operator can force
        // a retry. `etcdctl rollout resume` has no effect on these records, because they are not
        // replicated.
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

/// Returns whether `name` is an enrolled client, and therefore takes no part in rollouts.
///
/// Always returns false below cluster version 5. Such a cluster may have members of an older
/// release, which still let clients join rollouts.
pub(super) fn is_bystander(store: &Store, name: &str) -> bool {
    store.version() >= ClusterVersion::V5
        && store
            .hosts()
            .get(name)
            .is_some_and(|host| host.enrolment.token.is_none())
        && !store.has_member_named(name)
}
