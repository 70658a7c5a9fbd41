//! The decision between the first contenders of a lock's v2 and v3 queues.
//!
//! No transaction spans both keyspaces. So each reads the other queue after it has become first in its own, and of two at
//! least one sees the other. It runs only if those that it sees have yielded to it, by a note in their values: a promise not
//! to run while it exists. Other programs never yield, and are awaited.
//!
//! A v2 contender yields once, to those that it sees first; later v3 contenders yield to it. So no two yield to each other,
//! and the keyspaces take turns.

use crate::agent::hook::Api;

/// The beginning of the note, which is the first word of a value.
const NOTE: &str = "after=";

/// The first contender of a queue.
#[derive(Clone, Debug)]
pub(crate) struct Contender {
    /// The index or the revision of its creation.
    id: u64,
    /// The ids of those in the other keyspace that it has yielded to.
    after: Vec<u64>,
}

/// The next step of a contender.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Turn {
    Run,
    Wait,
    /// It puts this note at the beginning of its value, and waits.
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

    /// Decides for a contender in the keyspace `api`. The v3 keyspace has a queue for each form of a name.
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
