//! The announcer's main loop, which keeps a service's key in the cluster while the service is
//! healthy, and removes the key otherwise.

use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout};

use oxetcd_client::{Client, v3};
use oxetcd_fleet::report::{ANNOUNCED, CUT_OFF, DRAINED, Level, STOPPING, WITHDRAWN};

use super::claim::{Claim, ClaimAction, Found, StorePosition};
use super::delays::Transition;
use super::health::CheckedHealth;
use super::keyspace::{AnnounceFailure, Entry, Keyspace};
use super::lease_watch::LeaseWatch;
use super::settling::Settling;
use super::sharing::SharedRenewal;
use super::status::AnnouncerStatus;
use super::{SECOND, assignment, handover};
use crate::drain::{DrainWatch, HostState};

/// The delay before retrying a failed request, and the minimum interval between rewrites of a removed key.
const RETRY_AFTER: Duration = Duration::from_millis(250);

#[derive(Clone, Default)]
pub(super) struct AnnouncerInput {
    pub(super) health: CheckedHealth,
    pub(super) is_stopping: bool,
}

/// A callback that updates the client's list of members before the announcer's first request. On
/// failure, it returns the error message.
pub(super) type Connect<'a> = &'a dyn Fn() -> LocalBoxFuture<'a, Result<(), String>>;

#[derive(Clone, Copy)]
pub(super) struct AnnouncerParts<'a> {
    pub(super) client: &'a Arc<Client>,
    pub(super) may_leave_endpoints: bool,
    pub(super) entry: Entry<'a>,
    pub(super) drain: &'a DrainWatch,
    pub(super) leases: &'a LeaseWatch<'a>,
    /// The signal that a hook has stopped withholding the service, although its check has not passed.
    pub(super) release: &'a Notify,
    pub(super) settling: &'a Settling<'a>,
    pub(super) status: &'a AnnouncerStatus<'a>,
}

/// A reason to remove the announced key, whatever the service's health is.
#[derive(Clone, Copy)]
enum RemovalCause<'a> {
    Stop,
    Drain { reason: &'a str },
    Turn { hook: &'a str },
}

impl<'a> RemovalCause<'a> {
    fn find(input: &AnnouncerInput, host: &'a HostState, hook: Option<&'a str>) -> Option<Self> {
        match (host.reason(), hook) {
            _ if input.is_stopping => Some(Self::Stop),
            (Some(reason), _) => Some(Self::Drain { reason }),
            (None, Some(hook)) if input.health != CheckedHealth::Unknown => {
                Some(Self::Turn { hook })
            }
            (None, _) => None,
        }
    }
}

/// The task that writes, renews and removes the announced key.
pub(super) struct Announcer<'a, 'c, K> {
    parts: AnnouncerParts<'a>,
    connect: Connect<'c>,
    /// The handle through which the announced key is read and written, using the v2 or v3 API.
    keyspace: K,
    /// Whether a member has responded.
    is_connected: bool,
    claim: Claim,
    sharing: SharedRenewal,
    /// The cluster id and store index at the last successful update, used to detect a restore from backup.
    sighting: StorePosition,
    /// The watch on the announced key. It yields true when the key is removed, and false if the
    /// watch fails.
    removal: Option<Pin<Box<dyn Future<Output = bool> + 'a>>>,
    /// The earliest time at which to react to the key's removal. It prevents a busy loop if another
    /// client keeps removing the key.
    next_reaction: Instant,
    /// Whether load balancers may have this instance as a backend. Set before each write of the
    /// key, because even a write that seems to fail may take effect. Cleared when the key is
    /// withdrawn.
    may_be_listed: bool,
    /// Whether this host may have been away, because the announcer is new or its key has expired.
    /// A withdrawal does not set it, so that an instance can return if its retirement has to wait.
    may_be_reassigned: bool,
    /// Whether this announcer has neither written the key, nor removed that of a predecessor.
    is_new: bool,
    /// Whether the current cluster outage has already been reported, so that it is logged only
    /// once.
    is_waiting: bool,
}

impl<'a, 'c, K: Keyspace<'a> + 'a> Announcer<'a, 'c, K> {
    pub(super) fn new(parts: AnnouncerParts<'a>, connect: Connect<'c>) -> Self {
        Self {
            parts,
            connect,
            keyspace: K::new(Arc::clone(parts.client), parts.entry),
            is_connected: false,
            claim: Claim::default(),
            sharing: SharedRenewal::default(),
            sighting: StorePosition::default(),
            removal: None,
            next_reaction: Instant::now(),
            may_be_listed: false,
            may_be_reassigned: true,
            is_new: true,
            is_waiting: false,
        }
    }

    /// Keeps the key in sync with the service's health. Returns once a stop is requested and the key is withdrawn.
    pub(super) async fn follow(
        mut self,
        mut inputs: watch::Receiver<AnnouncerInput>,
    ) -> Result<(), v3::Error> {
        let AnnouncerParts {
            entry,
            drain,
            leases,
            release,
            status,
            ..
        } = self.parts;
        let mut drains = drain.subscribe();
        let mut was_withheld = false;

        loop {
            let input = inputs.borrow_and_update().clone();
            let host = drains.borrow_and_update().clone();
            let hook = leases.find_hook(self.may_be_listed);
            let blocker = RemovalCause::find(&input, &host, hook.as_deref());
            let mut next = Instant::now() + entry.ttl / 3;

            if was_withheld
                && hook.is_none()
                && blocker.is_none()
                && input.health != CheckedHealth::Passing
            {
                release.notify_one();
            }
            was_withheld = hook.is_some();

            let result = match (blocker, &input.health) {
                (Some(RemovalCause::Stop), _) if !self.is_connected => return Ok(()),
                // Leave the key of a previous announcer alone until the health is known.
                (None, CheckedHealth::Unknown) => Ok(None),
                (None, CheckedHealth::Passing) => self.update(true).await,
                (Some(_), _) | (None, CheckedHealth::Failing(_)) => self.update(false).await,
            };

            match result {
                Ok(left) => {
                    next = self.sharing.take_due().unwrap_or(next);
                    self.report_state(blocker, &input.health, left);
                    if input.is_stopping {
                        return Ok(());
                    }

                    if self.is_connected {
                        self.refresh_members().await;
                    }
                }
                Err(AnnounceFailure::Refused(error)) => {
                    status.set_refused(&entry.explain_refusal(&error));
                    return Err(error);
                }
                Err(AnnounceFailure::KeptOut) => continue,
                Err(AnnounceFailure::Unavailable(_))
                    if input.is_stopping && !self.may_be_listed =>
                {
                    return Ok(());
                }
                Err(AnnounceFailure::Unavailable(why)) => {
                    self.report_outage(&why);
                    next = Instant::now() + RETRY_AFTER;
                }
            }

            tokio::select! {
                _ = inputs.changed() => {}
                _ = drains.wait_for(|new| new.reason() != host.reason()) => {}
                () = leases.wait_for_change(self.may_be_listed, hook.as_deref()) => {}
                () = sleep_until(next) => {}
                () = self.wait_for_removal() => {}
            }
        }
    }

    /// Refreshes the ways to the members. Ignores a failure, because the known ones remain usable.
    async fn refresh_members(&self) {
        let AnnouncerParts {
            client,
            entry,
            may_leave_endpoints,
            ..
        } = self.parts;
        let limit = SECOND.min(entry.ttl / 6);

        let _ = timeout(limit, client.sync_again()).await;
        if may_leave_endpoints {
            let _ = timeout(limit, Box::pin(client.refresh_fallback())).await;
        }
    }

    /// Waits until the watch reports that the announced key was removed. Stays pending if the watch
    /// fails, so call this in a `select!` with the renewal timer. The next renewal starts a new
    /// watch.
    async fn wait_for_removal(&mut self) {
        if let Some(removal) = &mut self.removal {
            let is_removed = removal.await;
            self.removal = None;

            // Make the next renewal bypass the local daemon's batch. A direct renewal reads the
            // current store index, which is needed to start a new watch.
            self.sharing.end();
            if is_removed {
                sleep_until(self.next_reaction).await;
                self.next_reaction = Instant::now() + RETRY_AFTER;
                return;
            }
        }
        pending().await
    }

    /// Updates the announcer's status, and logs the transition. If a withdrawal did not
    /// remove the key, `left` is the message that explains why.
    fn report_state(
        &mut self,
        blocker: Option<RemovalCause<'_>>,
        health: &CheckedHealth,
        left: Option<String>,
    ) {
        let status = self.parts.status;
        let key = self.parts.entry.key;
        self.is_waiting = false;

        let line = match (blocker, health) {
            (None, CheckedHealth::Unknown) => {
                return status.set_state("starting", Level::Warning, "");
            }
            (None, CheckedHealth::Passing) => {
                status.set_state(ANNOUNCED, Level::Ok, "");
                format!("announcing {key}")
            }
            (None, CheckedHealth::Failing(reason)) => {
                status.set_state("failing", Level::Problem, &reason.to_string());
                format!("not announcing {key}: {reason}")
            }
            (Some(RemovalCause::Drain { reason }), _) => {
                status.set_kept_out(DRAINED, health);
                format!("not announcing {key}: {reason}")
            }
            (Some(RemovalCause::Turn { hook }), _) => {
                status.set_kept_out(WITHDRAWN, health);
                format!("not announcing {key}: the hook {hook} is applying a change")
            }
            (Some(RemovalCause::Stop), _) => {
                if self.parts.settling.is_pending() {
                    status.set_state(STOPPING, Level::Ok, "");
                }
                format!("withdrew {key}")
            }
        };

        status.show(match left {
            None => line,
            Some(left) if matches!(blocker, Some(RemovalCause::Stop)) => left,
            Some(left) => format!("{line}; {left}"),
        });
    }

    fn report_outage(&mut self, why: &str) {
        // Log only the first error of an outage. Deduplicating by text would not work, because the
        // text differs from member to member.
        if !self.is_waiting {
            self.report(format!("waiting for the cluster: {why}"));
            self.parts.status.set_state(CUT_OFF, Level::Problem, why);
            self.is_waiting = true;
        }
    }

    fn report(&mut self, line: String) {
        self.is_waiting = false;
        self.parts.status.show(line);
    }

    /// Announces or withdraws the key. Returns an explanation if a withdrawal had to leave the key in place.
    async fn update(&mut self, is_wanted: bool) -> Result<Option<String>, AnnounceFailure> {
        if !self.is_connected {
            (self.connect)()
                .await
                .map_err(AnnounceFailure::Unavailable)?;
            self.is_connected = true;
        }

        let left = if is_wanted {
            self.announce().await?;
            None
        } else {
            self.withdraw().await?
        };
        self.sighting = self.keyspace.sighting();
        Ok(left)
    }

    /// Reads the announced key. If a restore from backup has brought back an old version of the
    /// key, returns `Found::Orphaned`, meaning that no announcer owns it.
    ///
    /// Without this check, the old version would look like another announcer's write, and would not
    /// be removed when the service stops.
    async fn read(&mut self) -> Result<Found, AnnounceFailure> {
        let found = self.keyspace.read().await?;
        let is_revived = self.keyspace.sighting().is_revived_since(&self.sighting);
        Ok(if is_revived { Found::Orphaned } else { found })
    }

    async fn announce(&mut self) -> Result<(), AnnounceFailure> {
        let AnnouncerParts {
            client,
            entry,
            drain,
            ..
        } = self.parts;
        if let Some(receipt) = self.sharing.renew(client, entry).await? {
            drain.confirm(receipt.drains);
            return Ok(());
        }

        if !self.claim.is_made() || !self.keep().await? {
            if self.claim.is_made() {
                let key = entry.key;
                self.report(format!(
                    "{key} has expired or was changed; writing it again"
                ));
                self.claim = Claim::default();
                self.may_be_reassigned = true;
            }

            // Restart the watch for the key's removal. If the key vanished in a restore from
            // backup, the old watch's index is no longer valid.
            self.removal = None;
            if self.may_be_reassigned {
                self.check_assignment().await?;
            }
            self.check_drain().await?;
            // Check again whether a hook has suspended the service's announcement. A hook may have
            // begun its turn while the requests above were in flight.
            if self.parts.leases.find_hook(self.may_be_listed).is_some() {
                return Err(AnnounceFailure::KeptOut);
            }

            self.may_be_listed = true;
            self.take_key().await?;
            self.may_be_reassigned = false;
            self.parts
                .settling
                .begin(Transition::Return, self.keyspace.changed_at());
            self.claim.make();
            self.sharing.begin(client, self.keyspace.own_index());
        } else if self.keyspace.sighting().is_restored_since(&self.sighting) {
            // The cluster was restored from a backup, which breaks the watch for the key's removal.
            // Restart that watch now, instead of waiting for the next TTL renewal.
            self.removal = None;
        }

        self.removal
            .get_or_insert_with(|| Box::pin(self.keyspace.removal()));
        Ok(())
    }

    /// Makes this announcer the key's owner. Writes the key, unless it can be inherited from a
    /// predecessor that an upgrade has killed. Refuses to begin by overwriting a permanent key.
    async fn take_key(&mut self) -> Result<(), AnnounceFailure> {
        let mut is_inherited = false;
        if self.is_new {
            let entry = self.parts.entry;
            match self.keyspace.read().await {
                Ok(Found::Permanent) => return Err(entry.refuse_permanent_key()),
                Ok(Found::Shared(_)) if handover::is_pending(entry.ttl) => {
                    is_inherited = self.keyspace.inherit().await?;
                }
                // A user who may not read the key may still be allowed to write it.
                Ok(_) | Err(AnnounceFailure::Refused(_)) => {}
                Err(failure) => return Err(failure),
            }
        }

        if !is_inherited {
            self.keyspace.write().await?;
        }
        // Stay new after a failed write, so that the next attempt looks for a permanent key again.
        self.is_new = false;
        Ok(())
    }

    /// Fails if a site has taken the service from this host, or if the cluster is unreachable.
    async fn check_assignment(&mut self) -> Result<(), AnnounceFailure> {
        let AnnouncerParts { client, entry, .. } = self.parts;
        let checked = assignment::check(client, entry).await;
        if !matches!(checked, Err(AnnounceFailure::Unavailable(_))) {
            return checked;
        }

        // If the cluster serves the key, ask only once more. A fault of the check alone must not
        // keep every instance out of its balancers.
        self.keyspace.read().await?;
        match assignment::check(client, entry).await {
            Err(AnnounceFailure::Unavailable(_)) => Ok(()),
            checked => checked,
        }
    }

    /// Fails unless the host is known to be active (not drained). Falls back to the last known
    /// drain state if the cluster is reachable but the current state cannot be fetched.
    async fn check_drain(&mut self) -> Result<(), AnnounceFailure> {
        let limit = self.parts.entry.request_timeout();
        let mut checked = self.parts.drain.check(limit).await;
        // If the drain check failed, read the service's key to test whether the cluster is
        // reachable. If so, retry the check once.
        if checked.is_err() {
            self.keyspace.read().await?;
            checked = self.parts.drain.check(limit).await;
        }

        match self.parts.drain.state() {
            HostState::Active => Ok(()),
            HostState::Drained(_) => Err(AnnounceFailure::KeptOut),
            HostState::Unknown => Err(AnnounceFailure::Unavailable(
                checked.err().unwrap_or_default(),
            )),
        }
    }

    /// Renews the announced key's TTL, unless another announcer shares the key and is renewing it.
    /// Returns false if the key must be written again.
    async fn keep(&mut self) -> Result<bool, AnnounceFailure> {
        // Try twice, because the key may change between the read and the renewal.
        for _ in 0..2 {
            let found = self.read().await?;
            match self.claim.keep(found) {
                None => return Ok(true),
                Some(ClaimAction::Renew) if self.keyspace.renew().await? => {
                    self.sharing
                        .begin(self.parts.client, self.keyspace.own_index());
                    return Ok(true);
                }
                Some(ClaimAction::Renew) => {}
                Some(ClaimAction::Write | ClaimAction::Remove) => break,
            }
        }
        Ok(false)
    }

    async fn withdraw(&mut self) -> Result<Option<String>, AnnounceFailure> {
        self.removal = None;
        self.sharing.end();

        let mut found = self.read().await?;

        // A predecessor's key would send clients to the service while the hook repeats its command.
        // Remove it only once, so that a running announcer of the same key can take it back for good.
        let inherits_key = self.is_new && self.parts.leases.is_leftover();
        if inherits_key && matches!(found, Found::Shared(_)) {
            found = Found::Orphaned;
        }

        while self.claim.give_up(found) == Some(ClaimAction::Remove)
            && !self.keyspace.remove().await?
        {
            found = self.read().await?;
        }
        self.keyspace.release().await;
        self.is_new &= !inherits_key;

        let left = self.claim.describe_left(self.parts.entry.key, found);
        if std::mem::take(&mut self.may_be_listed) || inherits_key {
            if matches!(found, Found::Shared(_)) {
                // Another announcer keeps the key alive, so load balancers see no change. Do not
                // wait for them.
                self.parts.settling.end();
            } else {
                self.parts
                    .settling
                    .begin(Transition::Withdrawal, self.keyspace.changed_at());
            }
        }
        Ok(left)
    }
}
