//! The rules for when a rollout halts, which hosts the halt blocks, and when it ends.

use std::collections::BTreeSet;

use crate::rollout::state::{
    Availability, Halt, HaltKind, HookSettings, Participant, ParticipantState, Priority, Rollout,
    Watch,
};
use crate::rollout::{ListedHalt, Obstacle, Phase, View};

impl Rollout {
    /// Returns the halt, if any, that forbids `host` to apply the key values in `view`. Its hook watches
    /// the further `keys`.
    ///
    /// This is for clients that are not registered in the rollout, such as CI. For a registered host,
    /// use [`Self::find_prohibition`], which exempts the host from a halt in more cases.
    pub fn find_halt(&self, host: &str, keys: &[String], view: &View) -> Option<Obstacle> {
        self.halts()
            .find(|halt| halt.forbids(host, view) || self.has_other_keys(halt, host, keys))
            .map(to_obstacle)
    }

    /// Returns why `host` may not apply the version of the keys that it has requested. There are
    /// two possible reasons:
    ///
    /// - A halt blocks that version.
    /// - The host's hook lacks `recursive`, and so sees fewer keys than the same hook on another
    ///   host.
    pub fn find_prohibition(
        &self,
        host: &str,
        participant: &Participant,
        availability: Availability,
    ) -> Option<Obstacle> {
        let request = participant.request.as_ref()?;
        let wanted = request.wanted.as_ref()?;
        let hook = &participant.hook;

        // A host that was already down has lost nothing by the failed values, so it needs no retry
        // of halted ones.
        if request.is_retry
            && participant.has_failed_repair()
            && let Some(halt) = self.halts().find(|halt| halt.forbids(host, wanted))
        {
            return Some(to_obstacle(halt));
        }

        // A host is released if an operator has told the rollout to continue without it. A hook
        // that has never succeeded on the host keeps its right to retry even then.
        let is_released = participant.priority == Priority::Released && !hook.is_new;
        // Allow a retry of the failed values despite a halt, unless the host was released. A host
        // requests a retry only if it cannot roll back, so it needs the retry to recover.
        if request.is_retry && !is_released {
            return None;
        }

        let binds = |halt: &&Halt| {
            let has_other_file = halt.is_of_file && !halt.covers_file(hook);
            let needs_recovery = halt.cause == HaltKind::FailedRecovery
                && availability == Availability::Down
                && wanted.has_values_of(&halt.view);
            !has_other_file
                && !needs_recovery
                && (halt.forbids(host, wanted) || self.has_other_keys(halt, host, &hook.keys))
        };
        if let Some(halt) = self.halts().find(binds)
            && !self.wants_fleet_values(participant)
        {
            return Some(to_obstacle(halt));
        }

        let wider = self.find_recursive_mismatch(host, hook, wanted)?;
        Some(Obstacle::Recursive {
            host: wider.to_owned(),
        })
    }

    /// Returns whether a new host is asking to apply key values that already work on other hosts.
    /// Halts do not block this request.
    pub fn wants_fleet_values(&self, participant: &Participant) -> bool {
        let Some(wanted) = participant.wanted() else {
            return false;
        };

        let is_last_good = self
            .find_last_good(participant)
            .is_some_and(|good| good.has_values_of(wanted));
        let is_running = || {
            self.participants
                .values()
                .any(|other| other.has_passed_with(wanted))
        };
        is_last_good || participant.is_idle() && self.is_known_good(wanted) && is_running()
    }

    /// Returns the last good version of the keys, which a host's first install gets while a newer one
    /// is halted or still rolling out. Returns `None` for other hosts, or if no version is good.
    pub fn find_last_good(&self, participant: &Participant) -> Option<&View> {
        if !participant.hook.is_new {
            return None;
        }

        let is_not_halted = |view: &&View| {
            let mut halts = self.halts();
            !halts.any(|halt| view.has_values_of(&halt.view) && halt.blocks(view))
        };
        if let Some(proven) = self.find_proven().filter(is_not_halted) {
            return Some(proven);
        }

        let halt = self.halts().next()?;
        let running = self
            .participants
            .values()
            .filter(|other| other.hook.keys == participant.hook.keys)
            .filter_map(|other| other.installed.passed.as_ref())
            .filter(is_not_halted)
            .max_by_key(|view| view.index);
        if running.is_none() && halt.cause == HaltKind::LostService {
            // No host still runs good values, so use the last good values from before the rollout.
            return self.known_good.iter().find(is_not_halted);
        }
        running
    }

    /// Returns whether a first install of `view` would try values that the fleet has not proven,
    /// although it has good ones. Such an install needs a turn, or it could spread a bad value.
    pub fn is_ahead_of_fleet(&self, participant: &Participant, view: &View) -> bool {
        let last_good = self.find_last_good(participant);
        last_good.is_some_and(|good| !good.has_values_of(view)) && !self.is_known_good(view)
    }

    /// Ends the halt if the keys' values have changed since the failure. `view` is the version of
    /// the keys that `host` has reported.
    pub fn note_version(&mut self, host: &str, hook: &HookSettings, view: &View) {
        let Some(mut halt) = self.halts().next().cloned() else {
            return;
        };

        let is_comparable = self.find_recursive_mismatch(host, hook, view).is_none()
            && !self.has_other_keys(&halt, host, &hook.keys);
        if is_comparable {
            halt.note_version(view);
            self.halt(halt);
        }
    }

    /// Builds the halt for a failure on `host`. The caller fills in `revision`, `cause` and `step`.
    pub fn describe_halt(&self, host: &str, view: &View, reason: &str, time: u64) -> Halt {
        let failed = self.participants.get(host);
        let hook = failed.map(|failed| failed.hook.clone()).unwrap_or_default();

        // If a new or edited hook file could have caused the failure, also block the new or edited
        // hook files on other hosts. Include files that differ from the failed one, for example in
        // a host-specific path, because they can still contain the same mistake.
        let suspect_files = match self.active_halt() {
            // Keep the earlier list if the same hook file has failed again on the same host. Other
            // hosts' files could have been corrected since then, and a new list would block those
            // files too.
            Some(earlier) if earlier.host == host && earlier.hook.file == hook.file => {
                earlier.suspect_files.clone()
            }
            _ if failed.is_some_and(Participant::has_edited_file) => self.list_edited_files(host),
            _ if hook.is_new && !self.has_passed_anywhere(&hook) => {
                self.list_untried_new_files(host)
            }
            Some(_) | None => Vec::new(),
        };

        Halt {
            host: host.to_owned(),
            hook,
            view: view.clone(),
            reason: reason.to_owned(),
            time,
            suspect_files,
            ..Halt::default()
        }
    }

    /// Builds the halt record for a service that went down after `host` had applied a change. The
    /// caller fills in `revision` and `cause`.
    ///
    /// `key` is the service's announced key. `view` is the version of the keys that `host` applied.
    pub fn describe_loss(&self, host: &str, view: &View, key: &str, time: u64) -> Halt {
        let reason = format!("/{key} went down after the host had passed");
        Halt {
            step: String::from(ListedHalt::OBSERVATION),
            ..self.describe_halt(host, view, &reason, time)
        }
    }

    /// Halts the rollout after a failure. If an earlier halt already blocks the failed keys,
    /// decides whether `new` replaces it.
    pub fn begin_halt(&mut self, mut new: Halt) {
        // Let `new` replace an active halt for the same values if that halt does not show that the
        // values are bad. There are two such cases:
        //
        // - The old failure was attributed to the hook's YAML file.
        // - The old failure came from a hook that had never succeeded, while the new one comes from
        //   a hook that used to work.
        let is_weaker = |old: &Halt| old.is_of_file || old.hook.is_new && !new.hook.is_new;
        if self
            .active_halt()
            .is_some_and(|old| old.view.has_values_of(&new.view) && is_weaker(old))
        {
            self.end_halt();
        }

        let covering = self
            .halts()
            .next()
            .filter(|old| old.blocks(&new.view))
            .cloned();
        if let Some(old) = covering {
            let is_retry = old.host == new.host && old.view.has_values_of(&new.view);
            if is_retry {
                let has_other_directories = old.view.state != new.view.state;
                new.view.index = if has_other_directories {
                    old.view.index.max(new.view.index)
                } else {
                    old.view.index
                };
                self.halt(Halt {
                    revision: old.revision,
                    fixed_at: old.fixed_at,
                    ..new
                });
            }
            return;
        }

        // Check whether the bad values were corrected before this failure was reported. Other hooks
        // that watch the same keys might already have seen newer values. Presume that those values
        // are the fix, and record their index in `new.fixed_at`.
        let is_recursive = self.participants.values().any(|other| other.hook.recursive);
        for other in self.participants.values() {
            if other.hook.recursive == is_recursive && other.hook.keys == new.hook.keys {
                new.note_version(&other.attempt.view);
            }
        }
        self.halt(new);
    }

    /// Halts the rollout only for hosts that have the failed hook file, or one of
    /// `halt.suspect_files`. Does nothing if that list is empty, or if bad key values have already
    /// halted the rollout.
    ///
    /// Call this when a new hook fails with values that work on other hosts, which makes its hook
    /// file the likely cause.
    pub fn halt_first_files(&mut self, halt: Halt) {
        let are_values_halted = self.active_halt().is_some_and(|active| !active.is_of_file);
        if halt.suspect_files.is_empty() || are_values_halted {
            return;
        }

        self.begin_halt(Halt {
            is_of_file: true,
            ..halt
        });
    }

    /// Re-evaluates the halt if `host` has now succeeded with the values that caused it. The halt
    /// may end, block fewer hosts, or stay as it is.
    ///
    /// `view` is the version of the keys that succeeded, and `before` is the host's previous
    /// record.
    pub fn reconsider_halt(&mut self, host: &str, before: &Participant, view: &View) {
        let Some(mut halt) = self
            .active_halt()
            .filter(|halt| halt.view.has_values_of(view))
            .cloned()
        else {
            return;
        };

        if halt.host != host {
            // The values that failed on `halt.host` have now succeeded on `host`. If the hook had
            // never succeeded on `halt.host`, blame that host instead of the values, and end the
            // halt.
            if halt.hook.is_new && !halt.is_of_file {
                self.end_halt();
            }
            return;
        }

        // Do not take a repeated `Applied` report as a sign of recovery, because a host keeps
        // sending that report even while its service is down. An edit that needed no turn has
        // restarted nothing, so it is no such sign either.
        let is_repetition = before.attempt.state == ParticipantState::Applied
            || before.phase() == Phase::Applied && view.content == halt.view.content;
        if is_repetition && matches!(halt.cause, HaltKind::LostService | HaltKind::FailedRecovery) {
            return;
        }

        // Keep the halt after a repair of lost files without a turn, because no monitoring follows it.
        let is_repair = before.phase() == Phase::Waiting && view.content == halt.view.content;
        if is_repair && halt.cause == HaltKind::LostService {
            return;
        }

        // If the host recovered by reverting its hook file, other hosts may have received the same
        // bad edit. Record their edited hook files, so that the halt keeps blocking those files.
        let was_reverted =
            before.installed.file == before.hook.file || halt.cause == HaltKind::LostService;
        if was_reverted && !halt.is_of_file {
            halt.suspect_files = self.list_edited_files(host);
        }
        halt.suspect_files
            .retain(|file| Some(file) != before.hook.file.as_ref());

        if halt.hook.file != before.hook.file && self.is_file_pending(&halt) {
            // Blame the old hook file, because the same values have now succeeded with a different
            // one. From now on, block only the hosts that have the old file or one of
            // `suspect_files`.
            self.halt(Halt {
                is_of_file: true,
                ..halt
            });
        } else if halt.view.state != view.state {
            // The values that failed have now succeeded, but empty v2 directories were added or
            // removed in between. That could be what fixed the failure, so keep blocking hosts that
            // still see the old directories.
            let fixed_at = (view.index > halt.view.index).then_some(view.index);
            self.halt(Halt { fixed_at, ..halt });
        } else {
            self.end_or_transfer_halt(&halt);
        }
    }

    /// Ends a halt caused by a bad hook file, once no host is still waiting to apply that file.
    pub fn end_halt_of_replaced_file(&mut self) {
        if self
            .active_halt()
            .is_some_and(|halt| halt.is_of_file && !self.is_file_pending(halt))
        {
            self.end_halt();
        }
    }

    /// Ends the halt `refuted`, because the host that caused it has since succeeded. If another
    /// host has failed with the same values, the rollout stays halted for that failure instead.
    fn end_or_transfer_halt(&mut self, refuted: &Halt) {
        let successor = self.others(&refuted.host).find_map(|(host, other)| {
            let failure = other.failure()?;
            if !other.has_failed_with(&refuted.view)
                || other.hook.is_new
                || failure.set_aside.is_some()
            {
                return None;
            }

            let view = View {
                content: other.attempt.view.content.clone(),
                ..refuted.view.clone()
            };
            let cause = if other.phase() == Phase::Rejected {
                HaltKind::Rejection
            } else {
                HaltKind::FailedTurn
            };
            Some(Halt {
                revision: refuted.revision,
                cause,
                ..self.describe_halt(host, &view, &failure.reason, refuted.time)
            })
        });

        match successor.or_else(|| self.find_lost_service(refuted)) {
            Some(halt) => self.halt(halt),
            None => self.end_halt(),
        }
    }

    /// Returns a halt to replace `refuted`, a halt whose failed host has since recovered. A
    /// replacement is needed if a second host applied the same values and its service then went
    /// down.
    fn find_lost_service(&self, refuted: &Halt) -> Option<Halt> {
        // Do not halt again if the failed host recovered because its rendered files or hook
        // settings changed. The other broken hosts need the same fix, and a new halt would block
        // it.
        let passed = self.participants.get(&refuted.host)?;
        if passed.attempt.view.content != refuted.view.content {
            return None;
        }

        self.others(&refuted.host).find_map(|(host, other)| {
            let Some(Watch::Down {
                key,
                was_working: true,
            }) = other.watch()
            else {
                return None;
            };
            let view = View {
                index: refuted.view.index,
                ..other.installed.passed.clone()?
            };
            view.has_values_of(&refuted.view).then(|| Halt {
                revision: refuted.revision,
                cause: HaltKind::LostService,
                ..self.describe_loss(host, &view, key, refuted.time)
            })
        })
    }

    /// Returns whether `host` must wait because it watches different keys than the host that caused
    /// `halt`.
    ///
    /// A halt stores only a digest of the failed host's keys. The digest cannot show whether a
    /// different set of keys contains the bad value, so `host` is blocked as a precaution.
    fn has_other_keys(&self, halt: &Halt, host: &str, keys: &[String]) -> bool {
        // Stop blocking `host` once the bad values are replaced. Also stop if the failed host has
        // left the rollout, because then there might be no host left to report a fix.
        let can_be_ended = halt.fixed_at.is_none()
            && halt.host != host
            && self.participants.contains_key(&halt.host);
        can_be_ended && halt.hook.keys != keys
    }

    /// Returns another host whose hook sees more keys than `hook`, because only the other hook sets
    /// `recursive`. `view` identifies the keys and values that `hook` has read on `host`.
    fn find_recursive_mismatch<'a>(
        &'a self,
        host: &'a str,
        hook: &HookSettings,
        view: &View,
    ) -> Option<&'a str> {
        let recursive = || self.others(host).filter(|(_, other)| other.hook.recursive);
        // Omitting `recursive` is harmless if another host sets it and still sees the same keys and
        // values.
        if hook.recursive || recursive().any(|(_, other)| other.attempt.view.state == view.state) {
            return None;
        }
        recursive().next().map(|(name, _)| name.as_str())
    }

    fn list_edited_files(&self, except: &str) -> Vec<String> {
        self.list_files(except, Participant::has_edited_file)
    }

    /// Lists the digests of new hook files that are waiting for a turn and have not succeeded on
    /// any host.
    ///
    /// Called when a new hook file has failed on the host `except`, to find files on other hosts
    /// that could have the same mistake.
    fn list_untried_new_files(&self, except: &str) -> Vec<String> {
        let is_untried = |other: &Participant| {
            let needs_turn = other.request.is_some() && !other.is_idle();
            other.hook.is_new
                && needs_turn
                && other.failure().is_none()
                && !self.has_passed_anywhere(&other.hook)
        };

        self.list_files(except, is_untried)
    }

    /// Lists the distinct digests of the hook files on the selected hosts, apart from the host `except`.
    fn list_files(&self, except: &str, is_selected: impl Fn(&Participant) -> bool) -> Vec<String> {
        let files: BTreeSet<String> = self
            .others(except)
            .filter(|(_, other)| is_selected(other))
            .filter_map(|(_, other)| other.hook.file.clone())
            .collect();
        files.into_iter().collect()
    }

    fn has_passed_anywhere(&self, hook: &HookSettings) -> bool {
        self.participants
            .values()
            .any(|other| other.installed.file.is_some() && other.installed.file == hook.file)
    }

    /// Returns whether any host has yet to apply the hook file that caused `halt`, or a hook file
    /// that may contain the same mistake.
    fn is_file_pending(&self, halt: &Halt) -> bool {
        let is_pending =
            |other: &Participant| other.phase() != Phase::Applied && halt.covers_file(&other.hook);
        halt.hook.file.is_some() && self.participants.values().any(is_pending)
    }
}

fn to_obstacle(halt: &Halt) -> Obstacle {
    Obstacle::Halted {
        host: halt.host.clone(),
        reason: halt.reason.clone(),
    }
}
