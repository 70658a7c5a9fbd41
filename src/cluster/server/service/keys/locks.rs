//! Tells the contenders for a lock about holders that its own queue does not show.

use std::time::Duration;

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::KeyRange;
use oxetcd_store::Path;
use oxetcd_store::mvcc::{Op, Range};

use crate::service::Service;

impl Service {
    /// Returns how long the cluster has run since its last restore or recovery, if it has had one.
    pub(crate) fn find_time_since_recovery(&self) -> Option<Duration> {
        let applied = self.applied();
        Some(applied.now().since(applied.store.find_recovery_time()?))
    }

    /// Returns whether `caller` may read the queue of the v3 lock `name`.
    pub(crate) fn may_read_v3_lock(&self, caller: &Principal, name: &str) -> bool {
        let queue = Op::Range(Range {
            range: KeyRange::prefix(format!("{name}/").as_bytes()),
            limit: 1,
            ..Range::default()
        });
        self.applied().store.read_v3(caller, &queue).is_ok()
    }

    /// Returns whether `directory` has a key with a TTL and a numeric name, as a contender for a v2 lock creates it.
    pub(crate) fn has_v2_contender(&self, directory: &Path) -> bool {
        let (found, now) = {
            let store = &self.applied().store;
            (store.get(directory), store.clock())
        };
        let Ok(found) = found else {
            return false;
        };

        found.listing(false, now).nodes.iter().any(|child| {
            let name = child.node.path.name();
            child.node.deadline.is_some() && name.bytes().all(|byte| byte.is_ascii_digit())
        })
    }
}
