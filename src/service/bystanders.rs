//! The hooks of enrolled clients in rollouts. They take no turn and halt no other host, so nothing about them is replicated.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use crate::cluster::ClusterVersion;
use crate::fleet::rollout::legacy::Records;
use crate::fleet::rollout::{Change, Group, Refusal, Request, Response, RolloutStep, Verdict};
use crate::store::Store;

/// For each enrolled client, records in which it is the only host. Without a halt there, its hook would apply a bad state
/// and roll it back without end.
#[derive(Default)]
pub(super) struct Bystanders(Mutex<BTreeMap<String, Records>>);

impl Bystanders {
    /// Carries out the step of a client. It waits only for a state that has failed, on itself or on a host of the rollout.
    pub(super) fn take_step(
        &self,
        store: &Store,
        (group, host): (Group, String),
        request: Request,
    ) -> Result<Response, Refusal> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !all.contains_key(&host) {
            all.retain(|name, _| is_bystander(store, name));
        }
        let own = all.entry(host.clone()).or_default();
        // `rollout resume` does not reach these records, so a restart of the hook takes its place.
        if request.seen == 0 {
            own.rollouts.remove(&group);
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
            None => own.apply(&Change::Step {
                group,
                host,
                instance: None,
                origin: None,
                request,
            })?,
        };
        let revision = own.revision;
        Ok(Response::new(revision, verdict))
    }
}

/// Returns whether a name is that of a client that takes no part in rollouts. Below version 5, another member may register it.
pub(super) fn is_bystander(store: &Store, name: &str) -> bool {
    store.version() >= ClusterVersion::V5
        && store
            .hosts()
            .get(name)
            .is_some_and(|host| host.enrolment.token.is_none())
        && !store.has_member_named(name)
}
