//! Serves the change history, and the `diff`, `apply` and `undo` requests. Callers must first await
//! `Service::barrier`, so that this member's store is up to date.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Instant;

use ring::rand::{SecureRandom, SystemRandom};
use tokio::sync::Semaphore;

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::Permission;
use oxetcd_base::api::Api;
use oxetcd_base::cluster::Address;
use oxetcd_fleet::history::{
    AppliedChange, ChangeRefusal, HistoryPage, HistoryQuery, PlannedChange, WantedKeys,
};
use oxetcd_fleet::hook_keys::{HookKeys, HookPrefixes};
use oxetcd_fleet::rollout::{ChangeQueue, ChangeQueueQuery};
use oxetcd_lifecycle::membership::reports::Reports;
use oxetcd_replication::consensus::Refused;
use oxetcd_rollout::coordinator::{FleetHooks, Queue};
use oxetcd_store::codec::encode_history_command;
use oxetcd_store::encoding::hash;
use oxetcd_store::{HistoryCommand, HistoryOperation, Store};
use oxetcd_system::net::tls::Connector;

use crate::service::Service;
use crate::service::rollouts::observations::observe_hooks;
use crate::service::rollouts::rollout_rights::{has_keys_below, may_follow, may_use_key};
use crate::service::views::outcomes::{add_exceptions, add_failures};

/// The maximum number of times that a command is proposed to Raft. The store can change while a
/// proposal is in flight, so even a validated command may be refused and need another attempt.
const ATTEMPTS_MAX: usize = 3;

/// The limit on concurrent expensive reads, such as searches of the change history and diffs for
/// `etcdctl apply`.
static SEARCHES: Semaphore = Semaphore::const_new(2);

#[derive(Debug, thiserror::Error)]
pub(crate) enum HistoryFailure {
    #[error(transparent)]
    Refused(#[from] ChangeRefusal),
    #[error("cluster unavailable: {0:?}")]
    Unavailable(Refused),
}

impl From<Refused> for HistoryFailure {
    fn from(refused: Refused) -> Self {
        Self::Unavailable(refused)
    }
}

impl Service {
    /// Returns the entries of the change history that match `query`. The search runs on another
    /// thread.
    pub(crate) async fn read_history(
        &self,
        caller: Principal,
        query: HistoryQuery,
        hides_v2: bool,
    ) -> Result<HistoryPage, HistoryFailure> {
        self.search(move |store| {
            let mut page = store.read_history(&caller, &query, hides_v2);
            if query.id.is_some() {
                add_failures(store, &caller, &mut page);
            }
            Ok(add_exceptions(store, page))
        })
        .await
    }

    /// Returns the changes needed to make the stored keys match `wanted`, without applying them.
    pub(crate) async fn diff_keys(
        &self,
        caller: Principal,
        wanted: WantedKeys,
    ) -> Result<PlannedChange, HistoryFailure> {
        self.search(move |store| store.preview_change(&caller, &wanted))
            .await
    }

    /// Returns the open changes of the hooks that watch the keys in `query`. Ignores the keys that
    /// the caller may not read, and fails if no key remains.
    pub(crate) async fn read_change_queue(
        &self,
        caller: Principal,
        reports: Arc<Reports>,
        mut query: ChangeQueueQuery,
    ) -> Result<ChangeQueue, HistoryFailure> {
        let mut earlier_jobs = 0;
        if let Some(mut job) = query.job.take() {
            // Only a writer of a prefix, or of a single key, may delay the other jobs there.
            let store = self.applied().store.clone();
            let may_write =
                |key: &str| may_use_key(&store, &caller, Permission::Write, query.api, key);
            let is_single = |key: &str| !has_keys_below(&store, query.api, key);
            job.prefixes.retain(|root| {
                may_write(&format!("{root}/*")) || may_write(root) && is_single(root)
            });
            earlier_jobs = self.waiting_jobs.renew(query.api, job, Instant::now());
        }

        self.search(move |store| {
            let invalid = |reason: &str| ChangeRefusal::Invalid(reason.to_owned());
            let state = store.records().state();
            let first = query.keys.first().cloned();
            let first = first.ok_or_else(|| invalid("the query needs at least one key"))?;

            query
                .keys
                .retain(|key| may_follow(store, &caller, query.api, key));
            if query.keys.is_empty() {
                return Err(ChangeRefusal::Denied(first));
            }

            let hook_reports = observe_hooks(store, &reports);
            let fleet = FleetHooks::new(state, &hook_reports);
            let list_announced = |directory: &str| store.list_announced(directory);
            let turns = Queue::new(state, &list_announced);
            Ok(ChangeQueue {
                ahead: fleet.list_open_changes(store, &turns, &query),
                unrecorded_write: fleet.find_unrecorded_write(store, &turns, &query),
                earlier_jobs,
                last_change: Some(store.last_key_change_id()),
                is_exclusive: true,
            })
        })
        .await
    }

    /// Returns the keys below the prefixes in `query`. A host loads its hook definitions from these
    /// prefixes.
    pub(crate) async fn read_hook_keys(
        &self,
        caller: Principal,
        query: HookPrefixes,
    ) -> Result<HookKeys, HistoryFailure> {
        self.search(move |store| store.read_hook_keys(&caller, &query))
            .await
    }

    /// Fails unless this member reaches every peer over verified TLS or loopback.
    ///
    /// Call this before serving hook definitions to hosts. An attacker on an unprotected link could
    /// inject a definition into the Raft log.
    pub(crate) fn check_peers(&self, own_name: &str, tls: &Connector) -> Result<(), ChangeRefusal> {
        let store = self.applied().store.clone();

        // Accept a loopback peer without a verified certificate. The traffic stays on this host,
        // and members still authenticate each other with signatures.
        let is_safe = |peer: Address| peer.is_loopback() || tls.is_verifying(&peer);
        for other in store.members().filter(|other| other.name != own_name) {
            if !Address::parse(&other.peer_url).is_ok_and(is_safe) {
                return Err(ChangeRefusal::Unverified(format!(
                    "the member {own_name} reaches its peer {} without verified TLS",
                    other.name
                )));
            }
        }
        Ok(())
    }

    /// Returns the keyspace (v2 or v3) that the operation affects. Returns `None` for an undo of a
    /// change that is unknown or touched no keys.
    pub(crate) fn find_changed_keyspace(&self, order: &HistoryOperation) -> Option<Api> {
        let store = self.applied().store.clone();
        store.find_changed_keyspace(order)
    }

    /// Commits an apply, undo, track or untrack command. A retry with the same idempotency key
    /// returns the first result.
    pub(crate) async fn commit_order(
        &self,
        caller: Principal,
        order: HistoryOperation,
        idempotency_key: Option<&[u8]>,
    ) -> Result<AppliedChange, HistoryFailure> {
        let mut random = [0; 16];
        (SystemRandom::new().fill(&mut random)).map_err(|_| Refused::Busy)?;
        let mut command = HistoryCommand {
            token: hash::wide(idempotency_key.unwrap_or(&random)),
            caller,
            order,
        };

        // Hash the whole command into the deduplication token. A request then counts as a retry
        // only if its idempotency key, caller and operation all match.
        command.token = hash::wide(&encode_history_command(&command));

        let command = Arc::new(command);

        for attempt in 0..=ATTEMPTS_MAX {
            let command = Arc::clone(&command);
            let trial = self.search(move |store| {
                // Look for a stored result first, in case an earlier attempt has already succeeded.
                if let Some(result) = store.find_order_result(command.token) {
                    return Ok(ControlFlow::Break(result));
                }

                // Validate before proposing, to keep a refused command out of the Raft log.
                store.check_order(&command)?;
                Ok(ControlFlow::Continue(store.encode_order(&command)))
            });

            match trial.await? {
                ControlFlow::Break(result) => return Ok(result),
                ControlFlow::Continue(_) if attempt == ATTEMPTS_MAX => {}
                // Wait for each entry, so that heartbeats and other writes pass between them.
                ControlFlow::Continue(entries) => {
                    for entry in entries {
                        self.handle.write_encoded(entry).await?;
                    }
                }
            }
        }

        Err(ChangeRefusal::Contended.into())
    }

    /// Runs a long read of the store on another thread.
    pub(in crate::service) async fn search<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Store) -> Result<T, ChangeRefusal> + Send + 'static,
    ) -> Result<T, HistoryFailure> {
        let permit = SEARCHES.acquire().await;
        let store = self.applied().store.clone();
        let found = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            read(&store)
        });
        Ok(found.await.map_err(|_| Refused::Stopping)??)
    }
}
