//! The released functions of the store that take a `Caller`.

use std::sync::Arc;

use bytes::Bytes;

use oxetcd_base::access::{Caller, Principal, Rules};

use crate::mvcc::{self, Error, Op, OpResult, Operation, Reply, Submission};
use crate::{ClusterTime, CommandId, Event, FoundNode, Interest, LogEntry, Store, codec};

/// A v3 operation in the log, with its caller.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "it is public for tests/simulation")]
pub struct Command {
    pub caller: Caller,
    pub operation: Operation,
}

impl FoundNode {
    /// Returns the same node, with only those keys in its listing that `caller` may read.
    #[must_use]
    pub fn readable_by(self, caller: &Caller, rules: &Arc<Rules>) -> Self {
        self.visible_to(&caller.to_principal(), rules)
    }
}

impl Interest {
    /// Returns whether `caller` may see an event that matches.
    pub fn is_readable_by(&self, caller: &Caller, rules: &Rules, event: &Event) -> bool {
        self.is_visible_to(&caller.to_principal(), rules, event)
    }
}

impl Store {
    /// Applies a v3 entry of `term`. Returns `None` if its id was applied before.
    #[doc(hidden)]
    pub fn apply_v3(
        &mut self,
        stamp: ClusterTime,
        id: Option<CommandId>,
        term: u64,
        command: &Command,
    ) -> Option<Result<Reply, Error>> {
        let submission = Submission {
            caller: command.caller.to_principal(),
            operation: command.operation.clone(),
        };
        self.apply_v3_entry(stamp, id, term, &submission, None)
    }

    /// Authorizes and carries out an operation that only reads.
    ///
    /// # Errors
    ///
    /// As for the same operation in the log; [`Error::PermissionDenied`] for a put or a deletion.
    #[doc(hidden)]
    pub fn read_v3(&self, caller: &Caller, op: &Op) -> Result<OpResult, Error> {
        self.read_v3_for(&caller.to_principal(), op)
    }
}

/// Encodes the body of a v3 command.
pub fn encode(caller: &Caller, operation: &Operation) -> Bytes {
    mvcc::encode_for(&caller.to_principal(), operation)
}

/// Decodes an entry into its stamp, id and command; `None` unless it is a valid v3 entry with a [`Caller`].
pub fn decode_entry(entry: &Bytes) -> Option<(ClusterTime, Option<CommandId>, Command)> {
    let Ok(LogEntry::V3 { stamp, id, command }) = codec::decode_entry(entry) else {
        return None;
    };
    let Submission { caller, operation } = command;
    let caller = match caller {
        Principal::Anonymous => Caller::Anonymous,
        Principal::User { name, password } => Caller::User { name, password },
        Principal::Root => Caller::Root,
        Principal::Host(_) => return None,
    };
    Some((stamp, id, Command { caller, operation }))
}
