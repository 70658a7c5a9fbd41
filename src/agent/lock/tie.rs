//! Breaks the tie between the heads of a lock's v2 and v3 queues.
//!
//! No transaction spans both keyspaces. Each contender therefore reads the other queue after reaching the head of its own,
//! so at least one of two contenders sees the other. A contender runs only if every rival that it sees has yielded to it.
//! A rival yields by writing `after=ID` into its value, which promises not to run while contender ID exists. Other programs
//! never yield, so we wait for them.
//!
//! A v2 contender yields only once, to the first rivals that it sees. Later v3 contenders yield to it. Thus two contenders
//! never yield to each other, and the keyspaces alternate.

use crate::agent::hook::Api;

/// The prefix with which a contender's value lists the rivals that may run first, as in
/// `after=12,34`.
const NOTE: &str = "after=";

/// The process at the head of a lock's queue.
#[derive(Clone, Debug)]
pub(crate) struct Contender {
    /// The index or revision at which the contender's key was created.
    id: u64,
    /// The ids of the rivals in the other keyspace that this contender has yielded to.
    after: Vec<u64>,
}

/// The next step of a contender.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Turn {
    Run,
    Wait,
    /// The contender must prepend this `after=...` note to its value, and then wait.
    Yield(String),
}

impl Contender {
    pub(crate) fn new(id: u64, value: &[u8]) -> Self {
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

    /// Returns the next step for this contender, which is in the keyspace `api`.
    ///
    /// There can be several `rivals`, because v3 has a separate queue for each spelling of the lock's name.
    pub(super) fn decide(&self, api: Api, rivals: &[Self]) -> Turn {
        if rivals.iter().all(|rival| rival.after.contains(&self.id)) {
            return Turn::Run;
        }

        let must_yield = |rival: &Self| match api {
            Api::V2 => self.after.is_empty(),
            Api::V3 => !rival.after.is_empty() && !self.after.contains(&rival.id),
        };
        if !rivals.iter().any(must_yield) {
            return Turn::Wait;
        }

        let ids = Vec::from_iter(rivals.iter().map(|rival| rival.id.to_string()));
        Turn::Yield(format!("{NOTE}{}", ids.join(",")))
    }
}
