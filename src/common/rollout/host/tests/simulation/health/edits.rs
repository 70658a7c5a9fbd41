//! The edits that restart a hook: those of the key that defines it, and those of a local command.

use super::config::Deployment;
use super::keys::DEFINITION_KEY;
use super::{Defect, World};
use crate::host::deployer::{Stop, Succession};
use crate::host::turn::TurnPhase;

/// The prefix from which the hosts load hooks.
pub(super) const HOOKS_PREFIX: &str = "/hooks";

/// The part of the hook service that starts and stops the versions of one hook.
#[derive(Debug, Default)]
pub(super) struct Loader {
    pub(super) running: usize,
    /// The last version that the host has read. It survives a crash.
    pub(super) stored: usize,
    pub(super) stop: Option<Stop>,
    /// The index up to which the host runs the versions that the keys have.
    pub(super) index: u64,
}

impl Deployment {
    /// Returns the present version of the hook's definition.
    pub(super) fn definition(&self) -> usize {
        if self.is_from_key {
            self.config.value.keys[DEFINITION_KEY]
        } else {
            self.command
        }
    }

    pub(super) fn name_key(&self, key: usize) -> String {
        if self.is_from_key && key == DEFINITION_KEY {
            format!("{HOOKS_PREFIX}/{}.yaml", self.group.hook)
        } else {
            format!("{}/{key}", self.group.key)
        }
    }

    pub(super) fn list_watched_keys(&self) -> Vec<String> {
        let mut keys = vec![self.group.key.clone()];
        keys.extend(self.is_from_key.then(|| self.name_key(DEFINITION_KEY)));
        keys
    }
}

impl World {
    pub(super) fn advance_loader(&mut self, id: usize) {
        let hook = &self.hooks[id];
        if self.is_connected(hook.host) && hook.reads_at.is_none_or(|time| time <= self.now) {
            self.load_definition(id);
        }

        let hook = &self.hooks[id];
        if hook.loader.stop == Some(Stop::Interrupt)
            && let Some(running) = &hook.turn
            && running.turn.phase() != TurnPhase::Command
        {
            self.check_interruption(id);
            self.restart_hook(id);
        }
    }

    pub(super) fn restart_hook(&mut self, id: usize) {
        self.trace(format_args!("hook {id} starts its next version"));
        self.kill_hook(id, 0);
        self.start_hook(id);
    }

    fn load_definition(&mut self, id: usize) {
        let index = self.last_index();
        let hook = &mut self.hooks[id];
        let deployment = &self.deployments[hook.deployment];

        hook.loader.stored = deployment.definition();
        if hook.loader.stop.is_some() {
            return;
        }
        if hook.loader.stored == hook.loader.running {
            hook.loader.index = index;
            return;
        }

        let succession = Succession {
            is_from_key: deployment.is_from_key,
            can_hand_over: true,
            has_other_commands: true,
            is_rolling_back: hook.deployer().is_rolling_back()
                && self.defect != Some(Defect::HidesRollbacks),
        };
        hook.loader.stop = Some(succession.choose_stop());
        if succession.is_from_key && succession.is_rolling_back {
            self.count("edit of a hook during its rollback");
        }
    }
}
