//! Decides who gets a lock when processes wait for it in both the v2 and the v3 keyspace.
//!
//! The process at the head of each keyspace's queue is a *contender*. No transaction spans both
//! keyspaces, so each contender reads the other queue after it has reached the head of its own. If
//! there are two contenders, at least one of them therefore sees the other.
//!
//! - A contender runs only if every contender that it sees has yielded to it.
//! - To yield, a contender writes `after=ID` into its key's value. This is a promise not to run
//!   while contender `ID` exists.
//! - A v2 contender yields once, to the first v3 contenders that it sees. Any later v3 contender
//!   yields to the v2 contender. This prevents deadlock, and makes the keyspaces alternate.
//! - Other programs, including etcd's own `etcdctl`, never yield, so this program waits for them.

use oxetcd_base::api::Api;

/// The prefix of a list of IDs in a lock key's value, as in `after=12,34`. The key's owner lets the
/// listed processes go first. They hold or want the same lock in the other keyspace (v2 or v3).
const NOTE: &str = "after=";

/// The process at the head of a lock's queue in one keyspace. A v2 lock and a v3 lock of the same
/// name exclude each other, so the heads of their two queues compete.
#[derive(Clone, Debug)]
pub struct Contender {
    /// The index or revision at which the contender's key was created.
    id: u64,
    /// The IDs of the processes that this contender has promised to let go first. They want the
    /// same lock in the other keyspace (v2 or v3).
    after: Vec<u64>,
}

/// The next step for the process at the head of a lock's queue.
#[derive(Debug, PartialEq, Eq)]
pub enum TieBreak {
    Run,
    Wait,
    /// Wait, and let the lock's contenders in the other keyspace (v2 or v3) go first.
    ///
    /// The string lists their IDs, as in `after=12,34`. The caller must prepend it to the value of
    /// its own lock key, where those contenders read it.
    Yield(String),
}

impl Contender {
    pub fn new(id: u64, value: &[u8]) -> Self {
        let text = str::from_utf8(value).unwrap_or_default();
        let ids = text
            .split(' ')
            .next()
            .and_then(|word| word.strip_prefix(NOTE));
        let after = ids.unwrap_or_default().split(',').flat_map(str::parse);

        Self {
            id,
            after: after.collect(),
        }
    }

    /// Decides whether this process takes the lock, waits, or lets `rivals` go first.
    ///
    /// This process is first in the lock's queue in the keyspace `api`. Each rival is first in a
    /// queue of the other keyspace. There can be several rivals, because v3 has separate queues for
    /// the lock names `a` and `/a`.
    pub(super) fn decide(&self, api: Api, rivals: &[Self]) -> TieBreak {
        if rivals.iter().all(|rival| rival.after.contains(&self.id)) {
            return TieBreak::Run;
        }

        let must_yield = |rival: &Self| match api {
            // A v2 process yields only if it has not yielded before. Later v3 rivals must then wait
            // for it, so v2 and v3 take turns holding the lock.
            Api::V2 => self.after.is_empty(),
            // A v2 rival that has yielded before will not do so again, so yield to it.
            Api::V3 => !rival.after.is_empty() && !self.after.contains(&rival.id),
        };
        if !rivals.iter().any(must_yield) {
            return TieBreak::Wait;
        }

        let ids = Vec::from_iter(rivals.iter().map(|rival| rival.id.to_string()));
        TieBreak::Yield(format!("{NOTE}{}", ids.join(",")))
    }
}
