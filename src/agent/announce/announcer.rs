//! The loop that makes the key follow the health of the service.

use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use super::SECOND;
use super::claim::{Action, Claim, Found, Sighting};
use super::health::Health;
use super::keyspace::{AnnounceFailure, Entry, Keyspace};
use crate::agent::drain::{DrainWatch, HostState};
use crate::client::report::Publisher;
use crate::client::{Client, v3};
use crate::fleet::report::{ANNOUNCED, CUT_OFF, DRAINED, Item, Items, Level, STOPPING};
use crate::host::{stderr, systemd};

/// The delay before a failed request is repeated, and the shortest time between two reactions to a removal.
const RETRY_AFTER: Duration = Duration::from_millis(250);

/// The input of an announcer.
#[derive(Clone, PartialEq)]
pub(super) enum AnnouncerInput {
    Running(Health),
    Stopping,
}

/// A function that fetches the list of members, or says why none responds.
pub(super) type Connect<'a> = &'a dyn Fn() -> LocalBoxFuture<'a, Result<(), String>>;

/// The writer of the key.
pub(super) struct Announcer<'a, K> {
    client: &'a Arc<Client>,
    connect: Connect<'a>,
    entry: Entry<'a>,
    publisher: &'a Publisher,
    drain: &'a DrainWatch,
    /// None until a member has responded.
    keyspace: Option<K>,
    claim: Claim,
    /// The position of the last successful update.
    sighting: Sighting,
    /// The watch for the removal of the announced key.
    removal: Option<Pin<Box<dyn Future<Output = bool> + 'a>>>,
    /// The earliest time to react to a removal, so that a client that keeps removing the key causes no busy loop.
    next_reaction: Instant,
    /// Whether the key may have existed since the last withdrawal.
    may_be_listed: bool,
    /// The end of the stop delay after the last write or removal, while that is ahead.
    settles_at: Option<Instant>,
    status: String,
    /// Whether `status` reports an outage of the cluster.
    is_waiting: bool,
}

impl<'a, K: Keyspace<'a> + 'a> Announcer<'a, K> {
    pub(super) fn new(
        client: &'a Arc<Client>,
        connect: Connect<'a>,
        entry: Entry<'a>,
        publisher: &'a Publisher,
        drain: &'a DrainWatch,
    ) -> Self {
        Self {
            client,
            connect,
            entry,
            publisher,
            drain,
            keyspace: None,
            claim: Claim::default(),
            sighting: Sighting::default(),
            removal: None,
            next_reaction: Instant::now(),
            may_be_listed: false,
            settles_at: None,
            status: String::new(),
            is_waiting: false,
        }
    }

    /// Makes the key follow the health of the service, until it has been removed for a stop. Returns the end of the stop delay.
    pub(super) async fn follow(
        mut self,
        mut changes: watch::Receiver<AnnouncerInput>,
    ) -> Result<Option<Instant>, v3::Error> {
        let Entry { key, ttl, .. } = self.entry;
        let mut drains = self.drain.subscribe();
        loop {
            let state = changes.borrow_and_update().clone();
            let host = drains.borrow_and_update().clone();
            let mut next = Instant::now() + ttl / 3;
            let (is_wanted, status) = match (&state, &host) {
                (AnnouncerInput::Running(_), HostState::Drained(reason)) => {
                    (false, format!("not announcing {key}: {reason}"))
                }
                (AnnouncerInput::Running(Health::Unknown), _) => {
                    self.publish("starting", Level::Warning, "");
                    tokio::select! {
                        _ = changes.changed() => {}
                        _ = drains.changed() => {}
                    }
                    continue;
                }
                (AnnouncerInput::Running(Health::Passing), _) => {
                    (true, format!("announcing {key}"))
                }
                (AnnouncerInput::Running(Health::Failing(reason)), _) => {
                    (false, format!("not announcing {key}: {reason}"))
                }
                (AnnouncerInput::Stopping, _) if self.keyspace.is_none() => return Ok(None),
                (AnnouncerInput::Stopping, _) => (false, format!("withdrew {key}")),
            };
            match self.update(is_wanted).await {
                Ok(left) => {
                    self.settles_at.take_if(|end| *end <= Instant::now());
                    next = self.settles_at.map_or(next, |end| end.min(next));
                    match &state {
                        AnnouncerInput::Running(health)
                            if matches!(host, HostState::Drained(_)) =>
                        {
                            let detail = match health {
                                Health::Failing(reason) => reason.to_string(),
                                Health::Passing | Health::Unknown => String::new(),
                            };
                            self.publish_item(Item {
                                is_failing: Some(matches!(health, Health::Failing(_))),
                                ..self.to_item(DRAINED, Level::Ok, &detail)
                            });
                        }
                        AnnouncerInput::Running(Health::Passing) => {
                            self.publish(ANNOUNCED, Level::Ok, "")
                        }
                        AnnouncerInput::Running(Health::Failing(reason)) => {
                            self.publish("failing", Level::Problem, &reason.to_string());
                        }
                        AnnouncerInput::Stopping if self.settles_at.is_some() => {
                            self.publish(STOPPING, Level::Ok, "");
                        }
                        AnnouncerInput::Running(Health::Unknown) | AnnouncerInput::Stopping => {}
                    }
                    self.report(match left {
                        None => status,
                        Some(left) if state == AnnouncerInput::Stopping => left,
                        Some(left) => format!("{status}; {left}"),
                    });
                    if state == AnnouncerInput::Stopping {
                        return Ok(self.settles_at);
                    }
                    if let Some(keyspace) = &self.keyspace {
                        // After a failure the known members stay in use.
                        let _ = timeout(SECOND.min(ttl / 6), keyspace.client().sync_again()).await;
                    }
                }
                Err(AnnounceFailure::Refused(error)) => {
                    self.publish("refused", Level::Problem, &error.to_string());
                    return Err(error);
                }
                Err(AnnounceFailure::Drained) => continue,
                Err(AnnounceFailure::Unavailable(why)) => {
                    // The reason differs from member to member; one line for each outage is enough.
                    if !self.is_waiting {
                        self.report(format!("waiting for the cluster: {why}"));
                        self.publish(CUT_OFF, Level::Problem, &why);
                        self.is_waiting = true;
                    }
                    next = Instant::now() + RETRY_AFTER;
                }
            }
            tokio::select! {
                _ = changes.changed() => {}
                _ = drains.wait_for(|new| new.reason() != host.reason()) => {}
                () = sleep_until(next) => {}
                () = self.wait_for_removal() => {}
            }
        }
    }

    /// Waits until the key is removed. A watch that fails is started again after the next renewal.
    async fn wait_for_removal(&mut self) {
        if let Some(removal) = &mut self.removal {
            let is_removed = removal.await;
            self.removal = None;
            if is_removed {
                sleep_until(self.next_reaction).await;
                self.next_reaction = Instant::now() + RETRY_AFTER;
                return;
            }
        }
        pending().await
    }

    /// Sets the status in the report of this host.
    fn publish(&self, state: &str, level: Level, detail: &str) {
        self.publish_item(self.to_item(state, level, detail));
    }

    /// Returns a status of the service. A key below `/services/NAME` is listed as NAME.
    fn to_item(&self, state: &str, level: Level, detail: &str) -> Item {
        let key = self.entry.key;
        let below = key
            .strip_prefix("/services/")
            .and_then(|rest| rest.split_once('/'));
        let item = Item::new(below.map_or(key, |(name, _)| name), state, level);
        Item {
            api: Some(self.entry.api),
            stop_delay: Some(self.entry.stop_delay.as_secs()).filter(|seconds| *seconds > 0),
            is_settling: self.settles_at.is_some() && state != CUT_OFF,
            ..item.with_key(key).with_detail(detail)
        }
    }

    fn publish_item(&self, item: Item) {
        self.publisher.set(Items {
            services: vec![item],
            ..Items::default()
        });
    }

    fn report(&mut self, status: String) {
        self.is_waiting = false;
        if status != self.status {
            stderr::line(&status);
            systemd::status(&status);
            self.status = status;
        }
    }

    /// Announces or withdraws the key. Returns a description of it if it stays although it is not wanted.
    async fn update(&mut self, is_wanted: bool) -> Result<Option<String>, AnnounceFailure> {
        let mut keyspace = match self.keyspace.take() {
            Some(keyspace) => keyspace,
            None => {
                (self.connect)()
                    .await
                    .map_err(AnnounceFailure::Unavailable)?;
                K::new(Arc::clone(self.client), self.entry)
            }
        };
        let result = if is_wanted {
            self.announce(&mut keyspace).await.map(|()| None)
        } else {
            self.withdraw(&mut keyspace).await
        };
        if result.is_ok() {
            self.sighting = keyspace.sighting();
        }
        self.keyspace = Some(keyspace);
        result
    }

    /// Reads the key. A restore brings back the write of a predecessor, which must not pass for that of a successor: the
    /// service would stop while it is announced.
    async fn read(&self, keyspace: &mut K) -> Result<Found, AnnounceFailure> {
        let found = keyspace.read().await?;
        let is_revived = keyspace.sighting().is_revived_since(&self.sighting);
        Ok(if is_revived { Found::Orphaned } else { found })
    }

    async fn announce(&mut self, keyspace: &mut K) -> Result<(), AnnounceFailure> {
        if !self.claim.is_made() || !self.keep(keyspace).await? {
            if self.claim.is_made() {
                let key = self.entry.key;
                self.report(format!(
                    "{key} has expired or was changed; writing it again"
                ));
                self.claim = Claim::default();
            }
            // The store may have been replaced, and with it the position of the watch.
            self.removal = None;
            self.check_drain(keyspace).await?;
            self.may_be_listed = true;
            keyspace.write().await?;
            self.settles_at = Some(Instant::now() + self.entry.stop_delay);
            self.claim.make();
        } else if keyspace.sighting().is_restored_since(&self.sighting) {
            // The watch of the old cluster fails, and would be missing until the next renewal.
            self.removal = None;
        }
        self.removal
            .get_or_insert_with(|| Box::pin(keyspace.removal()));
        Ok(())
    }

    /// Fails if the host is drained. Its last known state counts only while the cluster serves the key and the check still fails.
    async fn check_drain(&self, keyspace: &mut K) -> Result<(), AnnounceFailure> {
        let limit = self.entry.request_timeout();
        let mut checked = self.drain.check(limit).await;
        if checked.is_err() {
            keyspace.read().await?;
            checked = self.drain.check(limit).await;
        }
        match self.drain.state() {
            HostState::Active => Ok(()),
            HostState::Drained(_) => Err(AnnounceFailure::Drained),
            HostState::Unknown => Err(AnnounceFailure::Unavailable(
                checked.err().unwrap_or_default(),
            )),
        }
    }

    /// Renews the key, or leaves it to another announcer. Returns false if it must be written.
    async fn keep(&mut self, keyspace: &mut K) -> Result<bool, AnnounceFailure> {
        // The key may change between the read and the renewal.
        for _ in 0..2 {
            let found = self.read(keyspace).await?;
            match self.claim.keep(found) {
                None => return Ok(true),
                Some(Action::Renew) if keyspace.renew().await? => return Ok(true),
                Some(Action::Renew) => {}
                Some(Action::Write | Action::Remove) => break,
            }
        }
        Ok(false)
    }

    async fn withdraw(&mut self, keyspace: &mut K) -> Result<Option<String>, AnnounceFailure> {
        self.removal = None;
        let mut found = self.read(keyspace).await?;
        while self.claim.give_up(found) == Some(Action::Remove) && !keyspace.remove().await? {
            found = self.read(keyspace).await?;
        }
        keyspace.release().await;
        let left = self.claim.describe_left(self.entry.key, found);
        if std::mem::take(&mut self.may_be_listed) {
            // Balancers have nothing to follow if another announcer keeps the key.
            self.settles_at = (!matches!(found, Found::Shared(_)))
                .then(|| Instant::now() + self.entry.stop_delay);
        }
        Ok(left)
    }
}
