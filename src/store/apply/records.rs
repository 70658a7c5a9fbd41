//! Rollouts and drains; their rules are in `rollout`.

use crate::access::ranges::KeyRange;
use crate::cluster::ClusterVersion;
use crate::fleet::rollout::legacy::{Records, TurnQueue};
use crate::fleet::rollout::{Change, Overview, Refusal, Verdict};
use crate::store::{Action, Code, Error, Event, Path, Store};

/// The largest number of keys of one directory that are examined for the instances of a service.
const INSTANCES_MAX: usize = 10_000;

impl Store {
    /// Lists the rollouts and drains, from cluster version 5 on with the waits.
    pub(crate) fn list_records(&self) -> Overview {
        let records = self.records();
        if !self.has_rule() {
            return records.overview();
        }
        records.overview_with(&TurnQueue::new(records, &|below| {
            self.list_announced(below)
        }))
    }

    /// Returns the rollouts and drains.
    pub(crate) fn records(&self) -> &Records {
        &self.records
    }

    /// Fails unless the cluster version has rollouts and drains.
    pub(crate) fn check_records(&self) -> Result<(), Refusal> {
        let is_supported = self.version >= ClusterVersion::V4;
        is_supported.then_some(()).ok_or(Refusal::Unsupported)
    }

    /// Returns whether turns and reboots share one queue.
    pub(crate) fn has_rule(&self) -> bool {
        self.version >= ClusterVersion::V5
    }

    /// Returns the records as they would be after a change, and its verdict.
    pub(crate) fn try_record_change(&self, change: &Change) -> Result<(Records, Verdict), Refusal> {
        self.check_records()?;
        let mut records = self.records.clone();
        let verdict = if self.has_rule() {
            records.apply_ruled(change, &|directory| self.list_announced(directory))?
        } else if change.needs_version_5() {
            return Err(Refusal::OldVersion);
        } else {
            records.apply(change)?
        };
        Ok((records, verdict))
    }

    /// Lists the keys with a TTL or a lease below a directory, in both keyspaces and without a leading slash.
    pub(crate) fn list_announced(&self, directory: &str) -> Vec<String> {
        let (absolute, mut keys) = (format!("/{directory}"), Vec::new());
        let (mut pending, mut left) = (Vec::from_iter(Path::parse(&absolute).ok()), INSTANCES_MAX);
        while let Some(parent) = pending.pop() {
            for (path, node) in self.tree.children(&parent).take(left) {
                left -= 1;
                // No balancer sees such a key, so it cannot stand in for an instance.
                if path.is_hidden() {
                    continue;
                }
                if node.is_directory() {
                    pending.push(path.clone());
                } else if node.deadline.is_some() {
                    keys.push(path.text().trim_start_matches('/').to_owned());
                }
            }
        }
        for prefix in [absolute.as_str(), directory] {
            let range = KeyRange::prefix(prefix.as_bytes());
            let leased = self.keyspace().list_leased(&range, INSTANCES_MAX);
            keys.extend(leased.map(|key| {
                String::from_utf8_lossy(key)
                    .trim_start_matches('/')
                    .to_owned()
            }));
        }
        keys
    }

    /// Applies a change of the records from the log; the index stays. The result tells only whether it was accepted.
    pub(super) fn apply_record_change(&mut self, change: &Change) -> Result<Event, Error> {
        if let Ok((records, verdict)) = self.try_record_change(change) {
            self.records = records;
            if verdict == Verdict::Accepted {
                return Ok(self.answer_without_change(Action::Update));
            }
        }
        Err(Error {
            code: Code::TestFailed,
            cause: String::new(),
            index: self.index,
        })
    }
}
