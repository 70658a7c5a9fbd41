//! The records of cluster versions 4 and 5, as the API shows them.

use std::collections::BTreeSet;

use super::{Records, Rollout, TurnQueue};
use crate::rollout::advice::format_resume;
use crate::rollout::overview::{
    Drain, ListedHalt, ListedHost, ListedOut, ListedReboot, ListedRollout, Overview, OwnRecords,
};
use crate::rollout::{Cause, Group, Obstacle, OutCause};

impl Records {
    /// Lists all rollouts and drains.
    pub fn overview(&self) -> Overview {
        Overview {
            revision: self.revision,
            rollouts: self.rollouts.iter().map(list_rollout).collect(),
            drains: self.drains.iter().map(list_drain).collect(),
            ..Overview::default()
        }
    }

    /// Lists the same with the hosts that are out, and what each waiter waits for.
    pub fn overview_with(&self, queue: &TurnQueue<'_>) -> Overview {
        let mut overview = self.overview();
        overview.has_shared_queue = true;
        let out = queue
            .outages
            .iter()
            .filter(|one| one.cause != OutCause::Drained);
        overview.out.extend(out.map(|one| ListedOut {
            host: one.host.to_owned(),
            cause: one.cause.clone(),
        }));
        overview
            .reboots
            .extend(self.reboots.keys().map(|host| ListedReboot {
                host: host.clone(),
                waits_for: queue.find_obstacle(host, None),
                blocker: None,
            }));
        for rollout in &mut overview.rollouts {
            for host in &mut rollout.hosts {
                let out = overview.out.iter().find(|one| one.host == host.name);
                host.out = out.map(|one| one.cause.clone());
                host.waits_for = queue.find_obstacle(&host.name, Some(&rollout.group));
                host.wait_reason = host.waits_for.as_ref().map(Obstacle::to_string);
                host.override_command = host.waits_for.as_ref().and_then(Obstacle::advice);
                host.is_drained = self.has_drain(&host.name, Cause::Operator);
                host.lacks_rule = host.file.is_none();
            }
        }
        overview
    }

    /// Lists the records of a host.
    pub fn own(&self, host: &str) -> OwnRecords {
        let causes = (host.to_owned(), Cause::Operator)..=(host.to_owned(), Cause::Reboot);
        let has_turn = |(_, rollout): &(&Group, &Rollout)| {
            (rollout.hosts.get(host)).is_some_and(|own| own.turn.is_some())
        };
        let is_running = |(_, rollout): &(&Group, &Rollout)| {
            (rollout.hosts.get(host))
                .is_some_and(|own| own.is_running() && own.standing.trust.is_trusted())
        };
        let name = |(group, _): (&Group, &Rollout)| group.clone();
        OwnRecords {
            host: host.to_owned(),
            revision: self.revision,
            drains: self.drains.range(causes).map(list_drain).collect(),
            rollouts: self.rollouts_of(host).map(name).collect(),
            turns: self.rollouts_of(host).filter(has_turn).map(name).collect(),
            running: self
                .rollouts_of(host)
                .filter(is_running)
                .map(name)
                .collect(),
            has_shared_queue: false,
            taken_over: Vec::new(),
            needs_followers: Vec::new(),
        }
    }
}

fn list_rollout((group, rollout): (&Group, &Rollout)) -> ListedRollout {
    let list_halt = |is_ended| {
        let halt = rollout.halt.as_ref();
        let halt = halt.filter(|halt| halt.ended.is_some() == is_ended)?;
        let detail = halt.detail.as_ref();

        Some(ListedHalt {
            host: halt.host.clone(),
            index: halt.view.index,
            state: halt.view.state.clone(),
            reason: halt.reason.clone(),
            time: detail.map(|one| one.time).filter(|time| *time > 0),
            step: detail
                .map(|one| one.step.clone())
                .filter(|text| !text.is_empty()),
            output: detail
                .map(|one| one.output.clone())
                .filter(|text| !text.is_empty()),
            is_proven: detail.is_some_and(|one| one.trust.is_trusted()),
            is_of_file: detail.is_some_and(|one| one.is_of_file),
            resume_command: format_resume(group),
            is_output_withheld: false,
            suspects: None,
            is_undo_futile: false,
        })
    };

    let hosts = rollout.hosts.iter().map(|(name, host)| ListedHost {
        name: name.clone(),
        phase: host.phase,
        index: host.view.index,
        state: host.view.state.clone(),
        applied_index: host.applied,
        has_turn: host.turn.is_some(),
        reason: (host.phase.is_failure() || !host.reason.is_empty()).then(|| host.reason.clone()),
        recursive: host.recursive,
        waits_for: None,
        blocker: None,
        set_aside: None,
        service_fault: None,
        restart: None,
        wait_reason: None,
        override_command: None,
        out: None,
        is_drained: false,
        lacks_rule: false,
        is_proven: host.standing.trust.is_trusted(),
        has_never_passed: host.standing.is_new,
        confirmed: host.standing.confirmed,
        file: host.standing.file.clone(),
    });

    let more = BTreeSet::from_iter(rollout.hosts.values().flat_map(|one| &one.standing.keys));
    ListedRollout {
        group: group.clone(),
        at_once: rollout.at_once(),
        halt: list_halt(false),
        ended_halt: list_halt(true),
        hosts: hosts.collect(),
        keys: [&group.key].into_iter().chain(more).cloned().collect(),
        probe: rollout.probe,
        absent_followers: Vec::new(),
        paused_at: None,
        last_change: None,
    }
}

fn list_drain(((host, cause), reason): (&(String, Cause), &String)) -> Drain {
    Drain {
        host: host.clone(),
        cause: *cause,
        reason: reason.clone(),
    }
}
