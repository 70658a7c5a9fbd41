//! The stored form of a [`Participant`], which also reads the records of all releases since 0.4.0.
//!
//! A leader before 0.8.0 has copied the keys that it did not know, and has left them as they were. So
//! each newer key shows whether it is outdated. Leaders of 0.8.0 rely on that too.

use std::collections::BTreeSet;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::rollout::state::{
    Began, Files, HookSettings, Installed, LatestAttempt, Participant, ParticipantState, Priority,
    Setback, TurnRequest, Watch,
};
use crate::rollout::{HostRestart, View};

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct StoredParticipant {
    revision: u64,
    hook: HookSettings,
    request: Option<TurnRequest>,
    priority: Priority,
    succeeded_file: Option<String>,
    confirmed: u64,
    overridden: Option<View>,
    #[serde(skip_serializing_if = "Option::is_none")]
    restart: Option<HostRestart>,
    is_stopped: bool,

    state: ParticipantState,
    view: View,
    began_at: u64,
    began_index: u64,
    retries: u8,
    disrupted: BTreeSet<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    setback: Option<Setback>,

    passed: Option<View>,
    applied_index: Option<u64>,
    passed_file: Option<String>,
    earlier_began_at: u64,
    /// Leaders before 0.7.0 do not update it.
    earlier_began_index: Option<u64>,
    /// The `revision` at which `earlier_began_index` was last known to be current.
    earlier_began_revision: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unjudged_turns: Vec<Began>,
    has_lost_passed_files: bool,
    rollback_index: u64,
    /// Only an active watch, because an older leader would act on it even during a turn.
    watch: Option<Watch>,
    /// Written even as null, because a missing key would be copied from the previous document.
    suspended_watch: Option<SuspendedWatch>,
    former_roles: BTreeSet<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    was_repaired: bool,
}

#[derive(Serialize, Deserialize)]
struct SuspendedWatch {
    /// The turn that has suspended the watch.
    turn: Began,
    watch: Watch,
}

impl<'de> Deserialize<'de> for Participant {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let stored = StoredParticipant::deserialize(deserializer)?;
        let latest_turn = Began {
            at: stored.began_at,
            index: stored.began_index,
        };

        // Infer the last passed turn as older leaders do, if one of them has changed the record.
        let may_be_outdated = stored.earlier_began_revision != Some(stored.revision);
        let has_passed_later_turn = stored.applied_index >= Some(stored.began_index)
            && stored.earlier_began_index < Some(stored.began_index);
        let passed_turn = if may_be_outdated && has_passed_later_turn {
            latest_turn
        } else {
            Began {
                at: stored.earlier_began_at,
                index: stored.earlier_began_index.unwrap_or(0),
            }
        };

        // Drop a suspended watch once an older leader has ended its turn, or has granted another.
        let is_changing = matches!(stored.state, ParticipantState::Changing { .. });
        let watch = match stored.suspended_watch {
            Some(suspended) if is_changing && suspended.turn == latest_turn => {
                Some(suspended.watch)
            }
            Some(_) | None => stored.watch,
        };

        Ok(Self {
            revision: stored.revision,
            hook: stored.hook,
            installed: Installed {
                passed: stored.passed,
                index: stored.applied_index,
                file: stored.passed_file,
                began: passed_turn,
                unjudged: stored.unjudged_turns,
                files: if stored.has_lost_passed_files {
                    Files::Unknown
                } else {
                    Files::Intact
                },
                rollback_index: stored.rollback_index,
                watch,
                former_roles: stored.former_roles,
                was_repaired: stored.was_repaired,
            },
            attempt: LatestAttempt {
                state: stored.state,
                view: stored.view,
                began: latest_turn,
                retries: stored.retries,
                disrupted: stored.disrupted,
                setback: stored.setback,
            },
            request: stored.request,
            priority: stored.priority,
            succeeded_file: stored.succeeded_file,
            confirmed: stored.confirmed,
            overridden: stored.overridden,
            restart: stored.restart,
            is_stopped: stored.is_stopped,
        })
    }
}

impl Serialize for Participant {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let installed = self.installed.clone();
        let attempt = self.attempt.clone();

        let suspended_watch = match installed.watch {
            Some(watch) if self.has_open_attempt() => Some(SuspendedWatch {
                turn: attempt.began,
                watch,
            }),
            Some(_) | None => None,
        };

        let stored = StoredParticipant {
            revision: self.revision,
            hook: self.hook.clone(),
            request: self.request.clone(),
            priority: self.priority,
            succeeded_file: self.succeeded_file.clone(),
            confirmed: self.confirmed,
            overridden: self.overridden.clone(),
            restart: self.restart.clone(),
            is_stopped: self.is_stopped,

            state: attempt.state,
            view: attempt.view,
            began_at: attempt.began.at,
            began_index: attempt.began.index,
            retries: attempt.retries,
            disrupted: attempt.disrupted,
            setback: attempt.setback,

            passed: installed.passed,
            applied_index: installed.index,
            passed_file: installed.file,
            earlier_began_at: installed.began.at,
            earlier_began_index: Some(installed.began.index),
            earlier_began_revision: Some(self.revision),
            unjudged_turns: installed.unjudged,
            has_lost_passed_files: installed.files == Files::Unknown,
            rollback_index: installed.rollback_index,
            watch: self.watch().cloned(),
            suspended_watch,
            former_roles: installed.former_roles,
            was_repaired: installed.was_repaired,
        };
        stored.serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const FIXTURES: [(&[u8], usize); 5] = [
        (
            include_bytes!("../../../../tests/data/cluster-version-6/backup.snap"),
            2,
        ),
        (
            include_bytes!("../../../../tests/data/cluster-version-6/migration-4.txt"),
            6,
        ),
        (
            include_bytes!("../../../../tests/data/cluster-version-6/migration-5.txt"),
            5,
        ),
        (
            include_bytes!("../../../../tests/data/cluster-version-6/outcomes.snap"),
            1,
        ),
        (
            include_bytes!("../../../../tests/data/cluster-version-7/backup.snap"),
            1,
        ),
    ];

    /// Finds the participants in a file. Their keys are sorted, so each begins with the same one.
    fn list_documents(file: &[u8]) -> Vec<Value> {
        let starts = (0..file.len()).filter(|at| file[*at..].starts_with(b"{\"applied_index\":"));
        let parse = |at: usize| {
            let mut values = serde_json::Deserializer::from_slice(&file[at..]).into_iter();
            values.next().expect("a value").expect("JSON")
        };
        starts.map(parse).collect()
    }

    fn read(document: &Value) -> Participant {
        serde_json::from_value(document.clone()).expect("a participant")
    }

    /// Asserts that `written` has each value of `stored`. It may add the defaults of missing keys.
    fn assert_keeps(stored: &Value, written: &Value) {
        match stored.as_object() {
            Some(fields) => {
                for (key, value) in fields {
                    assert_keeps(value, &written[key]);
                }
            }
            None => assert_eq!(stored, written),
        }
    }

    /// Returns a record in the form of release 0.7.0, with a value in each key.
    fn rejected_after_a_loss() -> Value {
        let view = |index: u64| json!({"index": index, "state": "s", "content": "c"});
        json!({
            "revision": 1,
            "hook": HookSettings { at_once: 2, ..HookSettings::default() },
            "state": {"kind": "rejected", "failure": {"reason": "r", "set_aside": null, "may_retry": false}},
            "view": view(3),
            "request": {
                "ticket": {"number": 4, "overtaken": 0}, "wanted": view(5),
                "is_idle": false, "is_unfinished": false, "is_retry": true,
            },
            "priority": "canary",
            "passed": view(6),
            "passed_file": "passed",
            "succeeded_file": "succeeded",
            "applied_index": 7,
            "began_at": 8,
            "began_index": 9,
            "earlier_began_at": 10,
            "earlier_began_index": 11,
            "has_lost_passed_files": true,
            "rollback_index": 12,
            "retries": 13,
            "watch": {"kind": "down", "key": "web/a", "was_working": true},
            "disrupted": ["mail/a"],
            "former_roles": ["replica/a"],
            "confirmed": 14,
            "overridden": view(15),
            "restart": HostRestart { id: "restart".to_owned(), is_done: true },
            "is_stopped": true,
            "setback": {"reason": "disk full", "seconds": 16},
            "was_repaired": true,
        })
    }

    #[test]
    fn the_records_of_earlier_releases_survive_a_round_trip() {
        for (file, count) in FIXTURES {
            let documents = list_documents(file);
            assert_eq!(documents.len(), count);

            for stored in documents {
                let written = json!(read(&stored));
                assert_keeps(&stored, &written);
                assert_eq!(read(&written), read(&stored));
            }
        }
    }

    #[test]
    fn each_key_of_release_0_7_0_is_written_as_it_was_read() {
        let mut stored = rejected_after_a_loss();
        let participant = read(&stored);

        assert_eq!(participant.attempt.began, Began { at: 8, index: 9 });
        assert_eq!(participant.installed.began, Began { at: 10, index: 11 });
        assert_eq!(participant.installed.files, Files::Unknown);

        stored["earlier_began_revision"] = json!(1);
        stored["suspended_watch"] = Value::Null;
        assert_eq!(json!(participant), stored);
    }

    #[test]
    fn a_pass_that_an_older_leader_has_recorded_replaces_the_installed_turn() {
        let mut participant = Participant::default();
        participant.installed.began = Began { at: 10, index: 2 };
        participant.attempt.began = Began { at: 20, index: 3 };
        participant.installed.index = Some(3);

        // The host has returned its latest turn, and has then needed none for those keys.
        let mut stored = json!(participant);
        assert_eq!(read(&stored).installed.began, Began { at: 10, index: 2 });

        stored["revision"] = json!(1);
        assert_eq!(read(&stored).installed.began, Began { at: 20, index: 3 });
    }

    #[test]
    fn the_passed_turn_is_inferred_from_a_record_of_release_0_6_0() {
        for (applied, expected) in [
            (9, Began { at: 8, index: 9 }),
            (7, Began { at: 3, index: 0 }),
        ] {
            let stored = json!({
                "applied_index": applied, "began_at": 8, "began_index": 9, "earlier_began_at": 3,
            });
            assert_eq!(read(&stored).installed.began, expected);
        }
    }

    #[test]
    fn a_suspended_watch_is_hidden_from_an_older_leader_and_ends_with_its_decisions() {
        let mut participant = read(&rejected_after_a_loss());
        participant.begin(&View::default(), None);

        let stored = json!(participant);
        assert_eq!(stored["watch"], Value::Null);
        assert!(read(&stored).installed.watch.is_some());
        assert_eq!(read(&stored), participant);

        // The older leader copies the suspended watch while it grants another turn, or records a pass.
        for (key, value) in [
            ("began_at", json!(20)),
            ("state", json!({"kind": "applied"})),
        ] {
            let mut decided = stored.clone();
            decided[key] = value;
            assert_eq!(read(&decided).installed.watch, None, "{key}");
        }
    }
}
