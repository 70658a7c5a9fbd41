//! The check of each refused undo: the reason that the cluster gives must be true.

use oxetcd_fleet::rollout::Suspect;

use super::super::keys::{Command, UNTRACKED_KEY, Write};
use super::super::{Millis, World};
use super::Promise;
use super::attempts::Attempts;

impl World {
    /// Judges the refusal to undo `write`, which was made at `time`.
    pub(super) fn check_refusal(
        &mut self,
        write: Write,
        time: Millis,
        reason: &str,
        suspects: &[Suspect],
    ) {
        let (situation, is_true) = match reason {
            "it is not the only suspect" => {
                let other = suspects
                    .iter()
                    .find_map(|suspect| self.confirm_suspect(write, suspect));
                (other.unwrap_or_default(), other.is_some())
            }
            "the hook was failing before the change" => {
                ("no undo: earlier failure", self.has_earlier_failure(write))
            }
            "a later change has replaced some of its values" | "its keys have changed since" => {
                ("no undo: replaced", self.was_replaced(write))
            }
            "the cluster was restored while it was in progress" => {
                ("no undo: restore", self.judge.records_lost_at >= time)
            }
            "the failed hook is not one of those that watched its keys" => {
                let mut failed = self.list_failed(write);
                (
                    "no undo: unknown hook",
                    failed.any(|(host, _)| self.may_not_know_hooks(host, time)),
                )
            }
            "no host has tried it" => {
                let mut hosts = 0..self.hosts.len();
                (
                    "no undo: no host",
                    hosts.all(|host| self.may_leave_out(host, time)),
                )
            }
            "it is not to blame for the faults of these hosts"
            | "nothing shows that it has caused the loss of the service" => {
                ("no undo: not to blame", !self.is_convicted(write, time))
            }
            _ => ("no undo: unknown reason", false),
        };

        self.count(situation);
        if !is_true {
            let id = write.id;
            let detail = format!("change {id} stays, but it is false that {reason} ({suspects:?})");
            self.fail(Promise::RefusesUndoTruly, detail);
        }
    }

    pub(super) fn was_replaced(&self, write: Write) -> bool {
        self.list_writes(write.deployment)
            .any(|later| later.id > write.id && later.key == write.key)
    }

    /// Returns the kind of `suspect` if it is not `write`, and was untried on a hook that has failed.
    fn confirm_suspect(&self, write: Write, suspect: &Suspect) -> Option<&'static str> {
        let is_untried = |index: u64| {
            self.list_failed(write)
                .any(|(_, attempts)| index > attempts.proven_index)
        };

        match suspect {
            Suspect::Change { id } => {
                let other = self
                    .list_writes(write.deployment)
                    .find(|other| other.id == *id)?;
                let kind = if other.command == Command::Set {
                    "no undo: manual write"
                } else {
                    "no undo: overlapping apply"
                };
                let is_standing = other.id != write.id
                    && self
                        .find_undo(other)
                        .is_none_or(|undo| undo.index > self.cluster.decided_index);
                (is_standing && is_untried(other.index)).then_some(kind)
            }
            Suspect::UntrackedKey { .. } => {
                let index = self.find_untracked_write(write.deployment)?;
                is_untried(index).then_some("no undo: untracked key")
            }
            Suspect::HookFile { host } => {
                let is_edited = self.has_untried_file(write, self.find_host(host));
                is_edited.then_some("no undo: hook file")
            }
        }
    }

    fn has_untried_file(&self, write: Write, host: usize) -> bool {
        let attempts = &self.judge.attempts[self.hosts[host].hooks.start + write.deployment];
        attempts.passed_command != self.deployments[write.deployment].command
            || attempts.proven_file != Some(self.deployments[write.deployment].config.file)
    }

    fn find_untracked_write(&self, deployment: usize) -> Option<u64> {
        let group = &self.deployments[deployment].group;
        let key = (group.api, format!("{}/{UNTRACKED_KEY}", group.key));
        self.keys.log.untracked.get(&key).copied()
    }

    /// Returns whether a hook has failed with earlier keys, and neither a success nor an automatic undo has followed.
    fn has_earlier_failure(&self, write: Write) -> bool {
        let was_undone = |index: u64| {
            self.list_writes(write.deployment).any(|earlier| {
                let undo = self.find_undo(earlier);
                self.is_shown_as_undone(earlier.id)
                    && undo.is_some_and(|undo| (earlier.index..undo.index).contains(&index))
            })
        };

        self.list_attempts(write.deployment)
            .flat_map(|(_, attempts)| &attempts.failures)
            .any(|failure| failure.index < write.index && !was_undone(failure.index))
    }

    fn find_undo(&self, write: &Write) -> Option<&Write> {
        self.list_writes(write.deployment)
            .find(|later| later.command == Command::Undo(write.id))
    }

    /// Returns whether the bad value of `write` has failed on a healthy host that the outcome covers.
    fn is_convicted(&self, write: Write, time: Millis) -> bool {
        let is_last = self.deployments[write.deployment].index == write.index;
        is_last
            && self
                .list_attempts(write.deployment)
                .any(|(host, attempts)| {
                    attempts.convicted == Some(write.index) && !self.may_leave_out(host, time)
                })
    }

    /// Lists the hooks that have failed with keys which include `write`, each with its host.
    fn list_failed(&self, write: Write) -> impl Iterator<Item = (usize, &Attempts)> {
        self.list_attempts(write.deployment)
            .filter(move |(_, attempts)| {
                attempts
                    .failures
                    .iter()
                    .any(|failure| failure.index >= write.index)
            })
    }

    fn list_attempts(&self, deployment: usize) -> impl Iterator<Item = (usize, &Attempts)> {
        let hooks = self
            .hosts
            .iter()
            .map(move |host| &self.judge.attempts[host.hooks.start + deployment]);
        let plain: &[Attempts] = if deployment == 0 {
            &self.judge.plain_attempts
        } else {
            &[]
        };
        hooks.enumerate().chain(plain.iter().enumerate())
    }

    fn list_writes(&self, deployment: usize) -> impl Iterator<Item = &Write> {
        self.keys
            .writes
            .iter()
            .filter(move |write| write.deployment == deployment)
    }
}
