//! Tracks when each enrolled host's TLS key was last used.
//!
//! A key counts as in use while a connection authenticated with it is open. Unlike tracking
//! requests, this accounts for long-running watches, and costs nothing per request.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use oxetcd_base::access::hosts::{Host, HostChange, Hosts, KeyId};
use oxetcd_base::util::mutex::lock;
use oxetcd_base::util::tick::wait_for_tick;

use crate::service::{Service, unix_time};

/// The minimum interval between the Raft log entries in which a member records when hosts last used
/// their TLS keys.
const INTERVAL: Duration = Duration::from_secs(2);

/// The precision, in seconds, of the stored time at which a client or a worker last used its TLS
/// key. That time is updated at most once per period.
const CLIENT_PERIOD: u64 = 60;
const WORKER_PERIOD: u64 = 3600;

/// The time at which each enrolled host last used its TLS key at this member.
#[derive(Default)]
pub(super) struct Uses(Mutex<BTreeMap<KeyId, Use>>);

#[derive(Default)]
struct Use {
    time: u64,
    /// A counter of open connections: each holds a clone of this `Arc`.
    connections: Arc<()>,
}

impl Uses {
    fn open(&self, key: KeyId, now: u64) -> Arc<()> {
        let mut uses = lock(&self.0);
        let used = uses.entry(key).or_default();
        used.time = now;
        used.connections.clone()
    }

    /// Lists the TLS keys whose last-use time in the store needs updating, each with the time to
    /// record. Also stops tracking TLS keys that belong to no host.
    fn collect_unrecorded(&self, hosts: &Hosts, now: u64) -> Vec<(KeyId, u64)> {
        let mut unrecorded = Vec::new();
        lock(&self.0).retain(|key, used| {
            let is_open = Arc::strong_count(&used.connections) > 1;
            if is_open {
                used.time = now;
            }

            let Some(host) = hosts.find_holder(*key) else {
                // No host in `hosts` has this TLS key. Keep tracking the key while it is in use,
                // because its host may have only just enrolled.
                return used.time >= now;
            };

            let is_worker = host.enrolment.token.is_some();
            let period = if is_worker {
                WORKER_PERIOD
            } else {
                CLIENT_PERIOD
            };
            // Compare the times rounded down to a multiple of `period`. The updates of many hosts
            // then become due together, and can share one log entry.
            let is_in_new_period = host
                .details
                .last_used
                .is_none_or(|last| last / period < used.time / period);
            if is_in_new_period {
                unrecorded.push((*key, used.time));
            }
            true
        });
        unrecorded
    }
}

impl Service {
    /// Marks a host's TLS key as in use until the returned guard is dropped. Returns `None` if
    /// managed TLS is off.
    pub(crate) fn begin_use(&self, key: KeyId) -> Option<Arc<()>> {
        Some(self.registrar().ok()?.uses.open(key, unix_time()))
    }

    /// Returns when a host last used its TLS key. Includes recent connections to this member that
    /// are not recorded in the store yet.
    pub(crate) fn find_last_use(&self, host: &Host) -> Option<u64> {
        let key = &host.enrolment.identity.key;
        let local_use = self
            .registrar()
            .ok()
            .and_then(|registrar| Some(lock(&registrar.uses.0).get(key)?.time));
        local_use.max(host.details.last_used)
    }

    /// Periodically commits the last-used time of each host TLS key that this member has seen in
    /// use. Returns immediately if managed TLS is off.
    pub(crate) async fn record_uses(self: Arc<Self>) {
        while let Ok(registrar) = self.registrar() {
            wait_for_tick(INTERVAL).await;

            let now = unix_time();
            let uses = registrar.uses.collect_unrecorded(&self.hosts(), now);
            if !uses.is_empty() {
                // Ignore a failure, because the next iteration retries all usage times that are
                // still unrecorded.
                let _ = self.change_hosts(&HostChange::RecordUse(uses)).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use oxetcd_base::access::hosts::{Enrolment, HostIdentity};
    use oxetcd_base::cluster::join_token::ShortId;

    use super::*;

    #[test]
    fn a_connected_key_is_recorded_once_in_each_period() {
        for (token, period) in [(None, 60), (Some(ShortId([2; 8])), 3600)] {
            let (uses, mut hosts, key) = (Uses::default(), Hosts::default(), KeyId([1; 32]));
            let identity = HostIdentity {
                key,
                role: "a".to_owned(),
            };
            let enrolment = Enrolment {
                identity,
                token,
                cas: [].into(),
            };
            hosts.enrol("a", &enrolment, None, None).expect("enrolled");
            let mut record = |now: &u64| {
                let unrecorded = uses.collect_unrecorded(&hosts, *now);
                hosts.record_use(&unrecorded);
                !unrecorded.is_empty()
            };
            let connection = uses.open(key, 5);
            assert_eq!(
                Vec::from_iter((5..3 * period).filter(&mut record)),
                [5, period, 2 * period]
            );
            drop(connection);
            assert!(!record(&(9 * period)));
            uses.collect_unrecorded(&Hosts::default(), 9 * period);
            assert!(lock(&uses.0).is_empty());
        }
    }
}
