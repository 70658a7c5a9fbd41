//! Finds out that a host cannot take turns. Its hook then starts again without them, and asks anew
//! before each release.

use std::time::Duration;

use tokio::time::timeout;

use oxetcd_client::{Client, Fault, RecordError};
use oxetcd_fleet::rollout::{Group, HookFacts, Request, RolloutStep, View};

use super::Executor;
use crate::hook::record::registration::{is_held, to_group};
use crate::hook::render::prepare::Prepared;

/// The time for which a change waits to learn whether the cluster still refuses the turns.
const INQUIRY_TIMEOUT: Duration = Duration::from_secs(2);

/// The reason that the status gives on a host without a daemon.
pub(super) const NO_WORKER: &str =
    "this host is no member and no worker, so no wait includes it either";

/// A response to a rollout step that may rule out turns.
pub(super) enum Exclusion {
    /// The host is neither a member nor a worker.
    NoWorker,
    /// No response of the server has shown that it is oxetcd.
    OtherServer,
    Unauthorized,
    Other(String),
}

impl Exclusion {
    pub(super) fn classify(error: &RecordError, client: &Client) -> Option<Self> {
        match error {
            RecordError::Hostless(_) => Some(Self::NoWorker),
            RecordError::Unauthorized(_) => Some(Self::Unauthorized),
            RecordError::Blocked(..) | RecordError::Refused(_) => {
                Some(Self::Other(error.to_string()))
            }
            _ if !client.is_at_oxetcd() => Some(Self::OtherServer),
            _ if error.fault() == Fault::Unsupported => Some(Self::Other(error.to_string())),
            RecordError::Client(_) | RecordError::Unsupported(_) | RecordError::Unavailable(_) => {
                None
            }
        }
    }
}

impl Executor {
    /// Makes the hook exit and start again without its turns, if the last step has ruled them out.
    pub(super) async fn forgo_refused_turns(&mut self) {
        let plan = &self.applier.plan;
        let (Some(exclusion), Some(prepared), false) = (
            self.turn.exclusion.take(),
            &self.prepared,
            plan.requires_turns(),
        ) else {
            return;
        };

        // Judge by the keys that were read, because an outage or a wrong password must not end the turns.
        let is_at_other_server =
            (prepared.basis.as_ref()).is_some_and(|basis| !basis.tree.is_oxetcd);
        let has_taken_part = self.deployer.machine().queue_status().is_some();
        let may_see_rollout = matches!(exclusion, Exclusion::NoWorker | Exclusion::Other(_));
        let reason = match exclusion {
            // Wait for the end of a later refusal, or it would let this host pass a halt.
            Exclusion::NoWorker | Exclusion::Other(_) if has_taken_part => return,
            Exclusion::NoWorker => String::from(NO_WORKER),
            Exclusion::OtherServer if is_at_other_server => {
                String::from("the server is not oxetcd")
            }
            Exclusion::Unauthorized if prepared.is_partial || prepared.gap.is_some() => {
                String::from("its user may read only a part of its keys")
            }
            Exclusion::Other(reason) => reason,
            Exclusion::OtherServer | Exclusion::Unauthorized => return,
        };

        // A hook that has just started does not know whether it took part before, so look for a halt.
        let group = to_group(&plan.name, &plan.rollout_subject);
        if may_see_rollout && may_be_held(&self.applier.client, &group).await {
            return;
        }

        self.print(&format!("taking no turns: {reason}"));
        plan.turn_refusal.set(Some(reason));
        self.update(|status| status.refused_turn = None);
        self.code = Some(0);
    }

    /// Makes the hook exit and start again with its turns, if `latest` is another release and
    /// the cluster no longer refuses them. Returns whether it does.
    pub(super) async fn regain_turns(&mut self, latest: &Prepared) -> bool {
        let (plan, client) = (&self.applier.plan, &self.applier.client);
        let lacks_turns = plan.at_once.is_none() && plan.turn_refusal.find().is_some();
        // The first rendering follows the refusal at once, so it needs no inquiry.
        let is_new =
            (self.prepared.as_ref()).is_some_and(|earlier| is_other_release(earlier, latest));
        if !lacks_turns || !is_new || !client.is_at_oxetcd() {
            return false;
        }

        // No records have this revision, so the cluster validates the step but does not record it.
        let request = Request {
            seen: u64::MAX,
            at_once: 1,
            recursive: plan.options().recursive,
            step: RolloutStep::Applied {
                view: View {
                    gap: latest.gap,
                    ..View::none()
                },
            },
            hook: Some(HookFacts {
                file: latest.sources.digest.clone(),
                ..self.turn.to_facts(&self.applier)
            }),
        };
        let group = to_group(&plan.name, &plan.rollout_subject);
        let response = timeout(INQUIRY_TIMEOUT, client.send_step(&group, &request)).await;
        if !matches!(response, Ok(Ok(response)) if response.queue_status.is_some()) {
            return false;
        }

        self.print("taking turns again");
        plan.turn_refusal.set(None);
        self.code = Some(0);
        true
    }
}

/// Returns whether the rollout is halted or paused, or the cluster cannot tell at the moment.
async fn may_be_held(client: &Client, group: &Group) -> bool {
    match timeout(INQUIRY_TIMEOUT, is_held(client, group)).await {
        Ok(Ok(held)) => held,
        Ok(Err(error)) => error.fault() == Fault::Unavailable,
        Err(_) => true,
    }
}

fn is_other_release(earlier: &Prepared, latest: &Prepared) -> bool {
    match (&earlier.basis, &latest.basis) {
        (Some(earlier), Some(latest)) => !earlier.digests.has_release_of(&latest.digests),
        _ => earlier.digest != latest.digest,
    }
}
