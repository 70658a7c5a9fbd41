//! Converts hook statuses to entries in the status report that this host sends to the cluster.

use oxetcd_fleet::hook_source::HookSource;
use oxetcd_fleet::report::{DEAD, FollowerFacts, Item, Items, Level};
use oxetcd_fleet::rollout::progress::HookProgress;

use super::{Condition, HookStatus, Statuses, now};

/// The time, in seconds, that a hook may go without access to its keys before it is reported as
/// unable to apply changes. The time is long enough that a leader election causes no such report.
const CUT_OFF_MAX: u64 = 10;

pub fn to_items(hooks: &Statuses) -> Items {
    let to_item = |(name, hook): (&String, &HookStatus)| {
        if hook.is_removed(name) {
            return Item::of_removed_hook(name, &hook.key);
        }

        let condition = hook.condition();
        // Unwatched keys are among the notices instead.
        let mut doubts = hook.list_doubts();
        doubts.retain(|doubt| hook.unwatched.as_ref() != Some(doubt));
        let has_warnings = !doubts.is_empty() || !hook.unknown_services.is_empty();
        let level_min = if has_warnings {
            Level::Warning
        } else {
            Level::Ok
        };
        let item = if hook.is_dead() {
            Item::new(name, DEAD, Level::Problem)
        } else if hook.is_starting(now()) {
            Item::new(name, condition.name(), Level::Warning)
        } else {
            Item::new(name, condition.name(), condition.level().max(level_min))
        };

        // `etcdctl apply` prints these warnings for the hooks that a change affects.
        let mut notices = hook.notices.clone();
        notices.warnings.extend_from_slice(&hook.unknown_services);
        notices.warnings.extend_from_slice(&hook.setting_warnings);
        notices.warnings.extend(hook.unwatched.clone());

        let item = Item {
            index: hook.index,
            directory: hook
                .directory
                .as_ref()
                .map(|path| path.display().to_string()),
            source: hook.source.clone(),
            follower: hook.to_follower(now()),
            progress: hook.to_progress(now()),
            events: hook.to_events(now()),
            restarts: hook.restarts.clone(),
            failure: hook.failure.clone(),
            notices,
            source_keys: hook.source_keys.clone(),
            inputs: hook.inputs.clone(),
            ..item.with_key(&hook.key).with_detail(hook.detail(now()))
        };
        match &hook.hooks_from {
            Some(source) => Item {
                removed_hooks: hook.removed_hooks.clone(),
                notices: hook.notices.clone(),
                ..hook.to_source_item(hook.with_refused_diff(source.clone()), item)
            },
            None => item,
        }
    };

    Items {
        hooks: hooks.iter().map(to_item).collect(),
        ..Items::default()
    }
}

impl HookStatus {
    /// Returns which keys this hook watches, and how far it has applied their changes. An announcer
    /// uses this to wait until, for example, a load balancer has seen a new instance.
    ///
    /// Returns `None` if announcers do not wait for this hook, or if the hook was stopped
    /// deliberately.
    pub(in crate::hook) fn to_follower(&self, now: u64) -> Option<FollowerFacts> {
        let facts = self.follower.clone()?;
        if self.process.is_none() && !self.should_run {
            return None;
        }

        if let Some(following) = &self.following {
            let is_cut_off = following
                .cut_off_since
                .is_some_and(|since| now >= since + CUT_OFF_MAX);
            let is_paused = self.is_dead() || self.held.is_some();
            return Some(FollowerFacts {
                is_failing: is_paused || is_cut_off || following.fault.is_some(),
                ..facts
            });
        }

        let has_failed = matches!(
            self.condition(),
            Condition::Held | Condition::Failing | Condition::Stopped | Condition::RolledBack
        );
        Some(FollowerFacts {
            is_failing: facts.is_failing || self.is_dead() || has_failed || self.has_lost_keys(now),
            ..facts
        })
    }

    /// Returns a state hook's progress, including the reason if it currently cannot apply changes.
    fn to_progress(&self, now: u64) -> Option<HookProgress> {
        let mut progress = self.progress.clone()?;
        let condition = self.condition();

        if self.is_suspended() {
            progress.inability = self.describe_source();
        } else if matches!(
            condition,
            Condition::NotRunning | Condition::Held | Condition::Stopped
        ) {
            progress.attempt = None;
            progress.inability = Some(condition.name().to_owned());
        } else if self.has_lost_keys(now) {
            progress.inability.clone_from(&self.cut_off_by);
        } else if self.refused_turn.is_some() {
            progress.inability.clone_from(&self.refused_turn);
        } else {
            return Some(progress);
        }

        // The hook's own fault now keeps it from a retry, whatever postponed its last attempt.
        progress.postponed_by = None;
        Some(progress)
    }

    pub(super) fn find_follow_fault(&self) -> Option<&str> {
        self.following.as_ref()?.fault.as_deref()
    }

    fn with_refused_diff(&self, mut source: HookSource) -> HookSource {
        if let Some(site) = &mut source.site {
            site.refused_diff.clone_from(&self.refused_diff);
        }
        source
    }

    pub(super) fn has_lost_keys(&self, now: u64) -> bool {
        self.cut_off_since
            .is_some_and(|since| now >= since + CUT_OFF_MAX)
    }
}

impl Condition {
    fn level(self) -> Level {
        match self {
            Self::Unresponsive
            | Self::Waiting
            | Self::Held
            | Self::Failing
            | Self::Stopped
            | Self::RolledBack => Level::Problem,
            Self::NotRunning | Self::Partial | Self::Halted => Level::Warning,
            Self::Running | Self::Queued | Self::UpToDate => Level::Ok,
        }
    }
}
