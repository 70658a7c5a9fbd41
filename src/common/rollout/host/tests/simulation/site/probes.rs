//! The requests with which a job has the hosts confirm the present keys.

use oxetcd_fleet::rollout::{Change, Group, KeyScope, Overview};

use super::member::to_group;
use super::{DB, WEB, World};
use crate::verdict::{AwaitedKeys, KeysVersion, Reversal};

pub(super) struct Probing {
    keys: AwaitedKeys,
    /// The only awaited rollout, or `None` for the whole site.
    only: Option<Group>,
    /// The changes that were in progress when a wait for one rollout began.
    pub(super) open: Vec<u64>,
}

impl World {
    pub(super) fn begin_probing(&self, service: Option<usize>) -> Probing {
        let only = service.map(to_group);
        let mut keys = AwaitedKeys::new(
            Vec::new(),
            only.is_some(),
            self.read_overview(only.as_ref()),
        );
        self.read_versions(&mut keys);

        let mut open = Vec::new();
        if only.is_some() {
            open = self.read_progress(None).in_progress;
        }
        Probing { keys, only, open }
    }

    pub(super) fn poll_keys<'a>(&mut self, probing: &'a mut Probing) -> &'a AwaitedKeys {
        let Probing { keys, only, .. } = probing;
        self.read_versions(keys);
        for group in keys.list_unprobed() {
            if self.member.state.rollouts.contains_key(&group) {
                self.decide(Some(Change::Probe(group)));
            }
        }

        let mut present = self.read_progress(None);
        present
            .hooks
            .retain(|hook| only.iter().all(|group| hook.group == *group));
        keys.observe(self.read_overview(only.as_ref()), present);
        keys
    }

    pub(super) fn list_reversals(&self, probing: &Probing) -> Vec<Reversal> {
        let mut reversals = probing.keys.list_reversals();
        reversals.retain(|Reversal { scope, .. }| {
            self.read_version(scope).digests != probing.keys.versions[scope].digests
        });
        reversals
    }

    fn read_overview(&self, only: Option<&Group>) -> Overview {
        let mut overview = self.member.with_queue(|queue| queue.overview());
        overview
            .rollouts
            .retain(|rollout| only.is_none_or(|group| rollout.group == *group));
        overview
    }

    fn read_versions(&self, keys: &mut AwaitedKeys) {
        for scope in keys.list_unread() {
            let version = self.read_version(&scope);
            keys.versions.insert(scope, version);
        }
    }

    fn read_version(&self, scope: &KeyScope) -> KeysVersion {
        let service = if scope.keys[0] == to_group(DB).key {
            DB
        } else {
            WEB
        };
        let digest = self.store.file()[service].to_digest();
        KeysVersion {
            index: self.store.index(),
            digests: vec![digest],
        }
    }
}
