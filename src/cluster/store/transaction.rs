//! V2 transactions: comparisons select one of two lists of operations, which is applied atomically.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::{Content, Event, Path};

/// Maximum number of comparisons in a transaction, and of operations in each of its branches.
pub const OPERATIONS_MAX: usize = 128;

/// Operations that are all applied in one step, or not at all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transaction {
    /// The comparisons that must all hold for the `then` branch to run.
    pub compare: Vec<Comparison>,
    /// The operations to run if all comparisons hold.
    pub then: Vec<Operation>,
    /// The operations to run if any comparison fails.
    pub otherwise: Vec<Operation>,
}

/// A condition on one key. A transaction's conditions together select which of its two branches
/// runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// The key to test. It need not exist.
    pub path: Path,
    /// The condition to check. A missing key satisfies only `Test::Exists(false)`.
    pub test: Test,
}

/// A condition on a key's value, modification index or existence. A transaction evaluates it before
/// running any operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Test {
    /// The key has exactly this value. A directory never matches.
    Value(Bytes),
    /// The key exists, and was last changed at this store index (its `modifiedIndex`).
    Index(u64),
    /// The key exists (true), or is absent (false).
    Exists(bool),
}

/// A read or write in a branch of a transaction. If it fails, the whole transaction has no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Read a key. A directory is returned without its children.
    Get(Path),
    /// Create a node or overwrite a key's value, as [`Command::Set`](super::Command::Set) does.
    Set {
        /// The key to create or replace. An existing directory is never replaced.
        path: Path,
        /// The new node's content: a value or a directory.
        content: Content,
        /// The node's time to live; `None` for no limit.
        ttl: Option<Duration>,
    },
    /// Create a node, and fail if its key exists.
    Create {
        /// The key to create. Missing parent directories are created too.
        path: Path,
        /// The value to store, or `Content::Directory` to create an empty directory.
        content: Content,
        /// The node's time to live; `None` for no limit.
        ttl: Option<Duration>,
    },
    /// Remove a key. If the key is a directory, `directory` or `recursive` must be set.
    Delete {
        /// The key to remove. The transaction fails if the key does not exist.
        path: Path,
        /// Whether an empty directory may be removed.
        directory: bool,
        /// Whether a directory may be removed with its content.
        recursive: bool,
    },
}

/// The response to a transaction: which branch ran, and what its operations returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionResult {
    /// Whether all comparisons held. If so, the `then` branch ran, and if not, the `otherwise`
    /// branch.
    pub succeeded: bool,
    /// The result of each operation; a read is an event with [`Action::Get`](super::Action::Get).
    pub results: Vec<Arc<Event>>,
    /// The store's index after the transaction.
    pub index: u64,
}

/// The result of a successful v2 command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The result of a command that is not a transaction.
    Event(Arc<Event>),
    /// One event for each operation in the transaction branch that ran.
    Transaction(Arc<TransactionResult>),
}

impl Transaction {
    /// Returns the operations of both branches.
    pub fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.then.iter().chain(&self.otherwise)
    }

    /// Returns whether either branch may create a key or change a value.
    pub(super) fn needs_space(&self) -> bool {
        let needs_space = |operation: &Operation| match operation {
            Operation::Set { .. } | Operation::Create { .. } => true,
            Operation::Get(_) | Operation::Delete { .. } => false,
        };
        self.operations().any(needs_space)
    }
}

impl Operation {
    /// Returns the key that the operation reads or changes.
    pub fn path(&self) -> &Path {
        match self {
            Self::Get(path)
            | Self::Set { path, .. }
            | Self::Create { path, .. }
            | Self::Delete { path, .. } => path,
        }
    }

    /// Returns whether the operation is read-only.
    pub fn is_read(&self) -> bool {
        matches!(self, Self::Get(_))
    }
}

impl Outcome {
    /// Returns the store's index right after the command.
    pub fn index(&self) -> u64 {
        match self {
            Self::Event(event) => event.index(),
            Self::Transaction(result) => result.index,
        }
    }

    /// Returns the command's event, or `None` for a transaction.
    pub fn event(&self) -> Option<&Arc<Event>> {
        match self {
            Self::Event(event) => Some(event),
            Self::Transaction(_) => None,
        }
    }

    /// Returns all events, including those of a transaction's reads.
    pub fn events(&self) -> &[Arc<Event>] {
        match self {
            Self::Event(event) => std::slice::from_ref(event),
            Self::Transaction(result) => &result.results,
        }
    }
}

impl From<Event> for Outcome {
    fn from(event: Event) -> Self {
        Self::Event(Arc::new(event))
    }
}
