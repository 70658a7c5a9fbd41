//! The recent runs of an event hook, which its host reports for `etcdctl set --wait`.

use oxetcd_fleet::report::events::{EventProgress, EventRun, RecentRuns, Withholding};
use oxetcd_fleet::rollout::KeyScope;
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::turn::ShowOutput;

use super::{Condition, HookStatus};

/// The runs of an event hook, and who may read their output.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunLog {
    audience: ShowOutput,
    /// The runs, from the time at which the hook has first read its keys.
    recent: Option<RecentRuns>,
}

impl HookStatus {
    /// Prepares the status for a start of `hook`. An edited hook keeps its runs, because somebody may
    /// be waiting for them, unless the edit changes who may read them.
    pub(in crate::hook) fn begin_runs(&mut self, hook: &Hook) {
        let subject = hook.subject();
        let scope = (!hook.is_by_state()).then(|| KeyScope {
            api: subject.api,
            keys: vec![subject.key],
            recursive: subject.recursive,
        });

        let audience = hook.turn.show_output;
        if scope != self.event_scope || audience != self.runs.audience {
            self.event_scope = scope;
            self.runs = RunLog {
                audience,
                recent: None,
            };
        }
    }

    /// Records that an event hook has handled all changes up to `index`.
    pub(in crate::hook) fn note_handled(&mut self, index: u64) {
        // The indexes of a replaced store say nothing about the present one.
        let is_rewound = self.index.is_some_and(|before| before > index);
        if is_rewound || self.runs.recent.is_none() {
            self.runs.recent = Some(RecentRuns::starting_at(index));
        }
        self.index = Some(index);
    }

    /// Records a run, and returns whether to report it at once. The runs of a busy hook go with the
    /// regular reports instead, so that it causes no more reports than before it became busy.
    pub(in crate::hook) fn add_run(&mut self, mut run: EventRun) -> bool {
        let Some(recent) = &mut self.runs.recent else {
            return false;
        };

        if self.runs.audience == ShowOutput::Nobody {
            run.withhold(Withholding::OnHost);
        }
        recent.add(run);
        !recent.is_full()
    }

    /// Returns the report of an event hook, or `None` for any other hook.
    pub(super) fn to_events(&self, now: u64) -> Option<EventProgress> {
        let scope = self.event_scope.clone()?;
        let mut recent = self.runs.recent.clone().unwrap_or_default();
        recent.expire(now);

        Some(EventProgress {
            scope,
            inability: self.find_event_inability(now),
            is_running: self.running_since.is_some(),
            is_for_readers: self.runs.audience == ShowOutput::Readers,
            recent,
        })
    }

    fn find_event_inability(&self, now: u64) -> Option<String> {
        let condition = self.condition();
        let has_failed_to_start = self.index.is_none() && self.failing.is_some();

        if has_failed_to_start || matches!(condition, Condition::Held | Condition::Stopped) {
            Some(condition.name().to_owned())
        } else if self.has_lost_keys(now) {
            self.cut_off_by.clone()
        } else {
            None
        }
    }
}
