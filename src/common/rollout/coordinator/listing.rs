//! Converts the state of rollouts, drains and reboots into API responses.

use std::collections::BTreeSet;

use oxetcd_fleet::rollout::advice::format_resume;
use oxetcd_fleet::rollout::overview::{
    ListedHalt, ListedHost, ListedInstance, ListedOut, ListedReboot, ListedRollout, Overview,
    ServiceFault,
};
use oxetcd_fleet::rollout::state::{
    FleetState, Halt, Participant, ParticipantState, Redundancy, Rollout, Watch,
};
use oxetcd_fleet::rollout::{Cause, Group, ListedChange};

use super::queue::{Queue, describe_health, describe_set_aside};
use super::watch::find_doubt;
use crate::verdict::list_exceptions;

impl Queue<'_> {
    /// Lists all rollouts, drains, reboots and instances, with the cause of each wait.
    pub fn overview(&self) -> Overview {
        let state = self.state;
        let mut overview = Overview {
            revision: state.revision,
            rollouts: state
                .rollouts
                .iter()
                .map(|(group, rollout)| self.list_rollout(group, rollout))
                .collect(),
            out: self
                .list_out()
                .map(|(host, cause)| ListedOut {
                    host: host.to_owned(),
                    cause,
                })
                .collect(),
            has_coordinator: true,
            ..Overview::default()
        };

        for (host, record) in &state.hosts {
            overview.drains.extend(state.list_drains(host));
            if record.reboot.is_some() {
                overview.reboots.push(ListedReboot {
                    host: host.clone(),
                    waits_for: self.find_obstacle(host, None),
                    blocker: self.explain(host, None),
                });
            }
        }

        for (host, key, instance) in state.list_instances() {
            if instance.health.is_remembered() {
                overview.instances.push(ListedInstance {
                    host: host.clone(),
                    key: format!("/{key}"),
                    health: instance.health.name().to_owned(),
                    is_redundant: instance.redundancy == Redundancy::Redundant,
                });
            }
        }
        overview
    }

    fn list_rollout(&self, group: &Group, rollout: &Rollout) -> ListedRollout {
        let further_keys = BTreeSet::from_iter(
            rollout
                .participants
                .values()
                .flat_map(|participant| &participant.hook.keys),
        );
        let ended_halt = match rollout.active_halt() {
            Some(_) => None,
            None => rollout.ended_halt.as_ref(),
        };
        let last_change = self
            .state
            .changes
            .iter()
            .rfind(|(_, record)| record.covers(group));

        ListedRollout {
            group: group.clone(),
            at_once: rollout.at_once(),
            halt: rollout.active_halt().map(|halt| list_halt(group, halt)),
            ended_halt: ended_halt.map(|halt| list_halt(group, halt)),
            hosts: rollout
                .participants
                .iter()
                .map(|(host, participant)| self.list_host(group, host, participant))
                .collect(),
            keys: [&group.key]
                .into_iter()
                .chain(further_keys)
                .cloned()
                .collect(),
            absent_followers: self.list_absent_followers(rollout),
            probe: rollout.probe,
            paused_at: rollout.pause.map(|pause| pause.time),
            last_change: last_change.map(|(&id, record)| ListedChange {
                id,
                outcome: record.outcome.clone(),
                undoes: record.undoes,
                except_on: list_exceptions(id, record),
            }),
        }
    }

    fn list_host(&self, group: &Group, host: &str, participant: &Participant) -> ListedHost {
        let blocker = self.explain(host, Some(group));
        let waits_for = self.find_obstacle(host, Some(group));
        let reason = if let ParticipantState::Unable { reason, .. } = &participant.attempt.state {
            Some(reason.clone())
        } else {
            participant.failure().map(|failure| failure.reason.clone())
        };

        ListedHost {
            name: host.to_owned(),
            phase: participant.phase(),
            index: participant.attempt.view.index,
            state: participant.attempt.view.state.clone(),
            applied_index: participant.installed.index,
            has_turn: participant.has_turn(),
            reason,
            recursive: participant.hook.recursive,
            waits_for,
            wait_reason: blocker.as_ref().map(|blocker| blocker.reason.clone()),
            override_command: blocker.as_ref().and_then(|blocker| blocker.command.clone()),
            blocker,
            set_aside: participant
                .set_aside()
                .map(|cause| describe_set_aside(cause).to_owned()),
            service_fault: find_service_fault(self.state, host, participant),
            restart: participant.restart.clone(),
            out: self
                .list_out()
                .find(|(out, _)| *out == host)
                .map(|(_, cause)| cause),
            is_drained: self.state.has_drain(host, Cause::Operator),
            is_proven: participant.hook.trust.is_trusted(),
            has_never_passed: participant.hook.is_new,
            is_primary: self.state.has_primary(host, &participant.hook),
            confirmed: participant.confirmed,
            file: participant.hook.file.clone(),
        }
    }
}

pub(super) fn find_service_fault(
    state: &FleetState,
    host: &str,
    participant: &Participant,
) -> Option<ServiceFault> {
    let watch = participant.watch()?;
    let reason = match watch {
        Watch::Observing { .. } => {
            let (key, health) = find_doubt(state, host, participant)?;
            describe_health(host, &format!("/{key}"), health)
        }
        Watch::Lost {
            lost,
            is_shared: true,
            ..
        } => format!("/{lost} went down after the change, as did hosts without the change"),
        Watch::Lost { lost: key, .. }
        | Watch::Down {
            key,
            was_working: true,
        } => format!("/{key} went down after the change"),
        Watch::Returning => {
            String::from("its services were down before the change, and are not back yet")
        }
        Watch::Down {
            key,
            was_working: false,
        } => format!("/{key} was down before the change, and has not come back"),
    };

    Some(ServiceFault {
        reason,
        is_final: matches!(watch, Watch::Down { .. }),
    })
}

fn list_halt(group: &Group, halt: &Halt) -> ListedHalt {
    let unless_empty = |text: &String| (!text.is_empty()).then(|| text.clone());
    ListedHalt {
        host: halt.host.clone(),
        index: halt.view.index,
        state: halt.view.state.clone(),
        reason: halt.reason.clone(),
        time: (halt.time > 0).then_some(halt.time),
        step: unless_empty(&halt.step),
        output: unless_empty(&halt.output),
        is_proven: halt.hook.trust.is_trusted(),
        is_of_file: halt.is_of_file,
        retry_at: halt.retry_at(),
        resume_command: format_resume(group),
        is_output_withheld: false,
        suspects: None,
        is_undo_futile: false,
        first_failed: None,
    }
}
