//! Decides how to repair missing or externally edited files while the hook may not apply its
//! current keys. A repair restores the last good files, and needs no turn.

use oxetcd_fleet::rollout::Obstacle;

use super::{Deployer, HostFacts, ServiceProbe, Task, TrialKind};
use crate::host::Status;

#[derive(Debug)]
pub(super) struct Repair {
    phase: Option<RepairPhase>,
    /// Whether the files on disk may have changed since the last search for damage.
    pub(super) is_unchecked: bool,
    /// Whether an output file was missing when the hook started, and no command has run since.
    pub(super) began_without_files: bool,
    /// Whether missing files were restored, and the command has yet to run for them.
    pub(super) owes_command: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RepairPhase {
    Comparing(Damage),
    Restoring(Damage),
    /// A hook without rollback keeps no copies, so it renders its lost files again.
    Rewriting,
    Probing,
    Starting(TrialKind),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Damage {
    /// Files have disappeared, for example from `/run` after a reboot.
    Lost,
    /// Files have disappeared, and cannot be rendered, because the cluster lacks the hook's keys.
    LostWhileHeld,
    /// Another program has touched the files after a rollback or during a halt.
    Edited,
}

impl Repair {
    pub(super) fn new(facts: &HostFacts) -> Self {
        Self {
            phase: None,
            is_unchecked: true,
            began_without_files: facts.has_missing_file,
            owes_command: false,
        }
    }

    pub(super) fn awaits_probe(&self) -> bool {
        self.phase == Some(RepairPhase::Probing)
    }

    pub(super) fn probed(&mut self, probe: ServiceProbe, is_drained: bool) {
        let was_lost_at_start = std::mem::take(&mut self.began_without_files);
        let is_down = match probe.passes {
            Some(passes) => !passes,
            None => was_lost_at_start && !probe.is_announced,
        };

        // The command cannot disrupt a service that is already down, so run it without a turn,
        // unless the host is drained.
        self.phase = if is_down && !is_drained {
            Some(RepairPhase::Starting(TrialKind::Restart))
        } else {
            None
        };
    }
}

impl Deployer {
    /// Records the result of [`Task::CompareFiles`].
    pub fn compared(&mut self, lacks_good_files: bool) {
        let Some(RepairPhase::Comparing(damage)) = self.repair.phase.take() else {
            return;
        };
        if !lacks_good_files {
            return;
        }

        match damage {
            Damage::LostWhileHeld => {
                self.repair.phase = Some(RepairPhase::Starting(TrialKind::Recreate))
            }
            Damage::Edited if !self.settings.has_rollout() => self.machine.repair_rollback(),
            // Only restore the files. The command would need a turn, and the rollout grants none.
            Damage::Edited | Damage::Lost => {
                self.repair.phase = Some(RepairPhase::Restoring(damage))
            }
        }
    }

    /// Records whether [`Task::RestoreFiles`] or [`Task::RewriteFiles`] has written the files.
    pub fn restored(&mut self, is_written: bool) {
        let were_lost = matches!(
            self.repair.phase.take(),
            Some(RepairPhase::Rewriting | RepairPhase::Restoring(Damage::Lost))
        );
        if is_written && were_lost {
            self.repair.owes_command = true;
            self.repair.phase = Some(RepairPhase::Probing);
        }
    }

    pub(super) fn find_repair(&mut self, facts: &HostFacts) -> Option<Task> {
        // Leave the files to a refresh that is owed, because the last good ones have older expiring keys.
        let may_search = !facts.lacks_claims && !self.refresh.is_owed();
        if self.repair.phase.is_none() && self.repair.is_unchecked && may_search {
            self.repair.phase = Some(self.find_damage(facts)?);
            self.repair.is_unchecked = false;
        }

        Some(match self.repair.phase? {
            RepairPhase::Comparing(_) => Task::CompareFiles,
            RepairPhase::Restoring(_) => Task::RestoreFiles,
            RepairPhase::Rewriting => Task::RewriteFiles,
            RepairPhase::Probing => Task::ProbeService,
            RepairPhase::Starting(kind) => {
                self.repair.phase = None;
                self.begin_trial(kind)
            }
        })
    }

    /// Returns the first phase of the repair that the files may need.
    fn find_damage(&self, facts: &HostFacts) -> Option<RepairPhase> {
        let rolls_back = self.settings.definition.rolls_back;
        let status = self.machine.status();
        if self.is_held {
            if rolls_back && facts.has_missing_file && !matches!(status, Status::Failed(_)) {
                return Some(RepairPhase::Comparing(Damage::LostWhileHeld));
            }
            return None;
        }

        let is_blocked = self.machine.queue_status().is_some()
            && matches!(status, Status::Waiting(_) | Status::RolledBack(_));
        let had_good_files = !facts.has_never_passed && !facts.is_command_pending;
        if is_blocked && had_good_files && facts.has_missing_file {
            if rolls_back {
                return Some(RepairPhase::Comparing(Damage::Lost));
            }
            return Some(RepairPhase::Rewriting);
        }

        let has_failed = matches!(
            status,
            Status::RolledBack(_) | Status::Waiting(Obstacle::Halted { .. })
        );
        if has_failed && rolls_back && !facts.has_intact_files {
            return Some(RepairPhase::Comparing(Damage::Edited));
        }
        None
    }
}
