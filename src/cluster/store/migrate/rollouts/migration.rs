//! The conversion of the records to the documents of cluster version 6.
//!
//! Every member runs it when it applies the entry that raises the version, so its output must never change. That is why it
//! spells out the JSON, instead of serializing the types of `state`, which later releases extend.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use oxetcd_fleet::rollout::state::RecordTable;

use super::messages::{Cause, Phase, View};
use super::{Halt, QueueTicket, Rank, Records, Registration, Rollout};

impl Records {
    /// Returns the same turns, halts, drains and queue as records of cluster version 6.
    pub(super) fn migrate(&self) -> RecordTable {
        let fleet = json!({"removed": self.removed, "drained": self.drained, "is_migrating": true});
        let mut documents = vec![(json!(["fleet"]), fleet)];
        let mut hosts = BTreeSet::from_iter(self.absences.keys().chain(self.reboots.keys()));
        hosts.extend(self.drains.keys().map(|(host, _)| host));

        for (group, rollout) in &self.rollouts {
            let name = json!(["rollout", group.api, group.key, group.hook]);
            documents.push((name, convert_rollout(rollout)));
            for (host, registration) in &rollout.hosts {
                let name = json!(["participant", group.api, group.key, group.hook, host]);
                documents.push((name, convert_registration(registration)));
                if !list_services_in_turn(registration).is_empty() {
                    hosts.insert(host);
                }
            }
        }
        for host in hosts {
            documents.push((json!(["host", host]), self.convert_host(host)));
        }

        let encoded = documents.into_iter().map(|(name, mut document)| {
            // Sort the fields, so that the bytes do not depend on the features of serde_json.
            document.sort_all_objects();
            (name.to_string(), document.to_string())
        });
        RecordTable::load(self.revision, encoded)
    }

    fn convert_host(&self, host: &str) -> Value {
        let drains: BTreeMap<Cause, &String> = [Cause::Operator, Cause::Reboot]
            .into_iter()
            .filter_map(|cause| Some((cause, self.drains.get(&(host.to_owned(), cause))?)))
            .collect();

        // Keep the instances that are out, because no announcement shows them to the coordinator.
        let mut instances = BTreeMap::new();
        let mut remember = |keys: &[String], is_trusted: bool| {
            for key in keys {
                let instance =
                    json!({"health": "withdrawn", "had_peer": true, "is_unproven": !is_trusted});
                instances.insert(key.clone(), instance);
            }
        };
        for registration in self
            .rollouts
            .values()
            .filter_map(|rollout| rollout.hosts.get(host))
        {
            remember(
                list_services_in_turn(registration),
                registration.standing.trust.is_trusted(),
            );
        }
        let absence = self.absences.get(host);
        if let Some(absence) = absence.filter(|absence| !absence.is_released) {
            remember(&absence.services, true);
        }

        json!({
            "drains": drains,
            "instances": instances,
            "absence": absence.map(|absence| json!({
                "revision": absence.revision,
                "cause": absence.cause,
                "is_released": absence.is_released,
            })),
            "reboot": self.reboots.get(host).map(|reboot| json!({
                "ticket": convert_ticket(reboot.ticket),
                "is_trusted": reboot.is_trusted,
            })),
        })
    }
}

fn list_services_in_turn(registration: &Registration) -> &[String] {
    let is_broken = registration.phase == Phase::Failed && registration.rank != Rank::Last;
    if registration.turn.is_some() || is_broken {
        &registration.standing.services
    } else {
        &[]
    }
}

fn convert_rollout(rollout: &Rollout) -> Value {
    let halt = rollout.halt.as_ref();
    let state = match halt {
        Some(halt) if halt.ended.is_none() => json!({"kind": "halted", "halt": convert_halt(halt)}),
        Some(_) | None => json!({"kind": "canary"}),
    };

    // Take the oldest version that a host runs as the one that the whole fleet has run.
    let passed = rollout.hosts.values().filter_map(Registration::good);
    let known_good = passed.min_by_key(|view| view.index).map(convert_view);

    json!({
        "state": state,
        "ended_halt": halt.filter(|halt| halt.ended.is_some()).map(convert_halt),
        "known_good": Vec::from_iter(known_good),
        "proven_files": rollout.held,
        "probe": rollout.probe,
    })
}

fn convert_halt(halt: &Halt) -> Value {
    let detail = halt.detail.clone().unwrap_or_default();
    json!({
        "revision": halt.revision,
        "cause": if halt.is_harmless { "rejection" } else { "failed-turn" },
        "host": halt.host,
        "hook": {
            "trust": detail.trust,
            "file": detail.file,
            "keys": detail.keys,
            "is_new": detail.is_new,
        },
        "view": convert_view(&halt.view),
        "reason": halt.reason,
        "time": detail.time,
        "step": detail.step,
        "output": detail.output,
        "fixed_at": halt.ended,
        "suspect_files": detail.suspect_files,
        "is_of_file": detail.is_of_file,
    })
}

fn convert_registration(registration: &Registration) -> Value {
    let standing = &registration.standing;
    let priority = match registration.rank {
        _ if standing.is_behind => "catching-up",
        Rank::First => "canary",
        Rank::Normal => "normal",
        Rank::Last => "released",
    };

    json!({
        "revision": registration.revision,
        "hook": {
            "at_once": registration.at_once,
            "recursive": registration.recursive,
            "trust": standing.trust,
            "file": standing.file,
            "keys": standing.keys,
            "source_keys": standing.source_keys,
            "is_new": standing.is_new,
        },
        "state": convert_phase(registration),
        "view": convert_view(&registration.view),
        "request": standing.ticket.map(|ticket| json!({
            "ticket": convert_ticket(ticket),
            "wanted": standing.wanted.as_ref().map(convert_view),
            "is_idle": standing.is_idle,
            "is_unfinished": standing.is_broken,
            "is_retry": standing.is_retry,
        })),
        "priority": priority,
        "passed": registration.good().map(convert_view),
        "passed_file": standing.good_file,
        "applied_index": registration.applied,
        "confirmed": standing.confirmed,
    })
}

fn convert_phase(registration: &Registration) -> Value {
    let reason = &registration.reason;
    let failure = json!({"reason": reason});
    let turn = registration.turn.map(|revision| {
        json!({
            "revision": revision,
            "holder": registration.holder,
            "working": registration.standing.services,
        })
    });

    let state = match registration.phase {
        Phase::Changing => json!({"kind": "changing", "turn": turn}),
        Phase::RollingBack => json!({"kind": "rolling-back", "turn": turn, "failure": failure}),
        Phase::Failed => json!({"kind": "broken", "turn": turn, "failure": failure}),
        Phase::Applied => json!({"kind": "applied"}),
        Phase::Waiting if reason.is_empty() => json!({"kind": "waiting"}),
        Phase::Waiting => json!({"kind": "unable", "reason": reason}),
        Phase::RolledBack => json!({"kind": "rolled-back", "failure": failure}),
        Phase::Rejected => json!({"kind": "rejected", "failure": failure}),
    };

    // Only a restore gives a turn to a host that is not changing.
    if turn.is_some() && state.get("turn").is_none() {
        return json!({"kind": "unconfirmed", "turn": turn, "in_backup": state});
    }
    state
}

fn convert_ticket(ticket: QueueTicket) -> Value {
    json!({"number": ticket.number, "overtaken": ticket.overtaken})
}

fn convert_view(view: &View) -> Value {
    json!({"index": view.index, "state": view.state, "content": view.content})
}
