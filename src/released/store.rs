//! The released items of `oxetcd::store`.

pub use oxetcd_base::util::lossy::lossy;
pub use oxetcd_store::{
    Absent, Action, Alarm, AlarmChange, Check, ClusterTime, Code, Command, CommandId, Condition,
    Content, Counts, EXPIRE_MAX, Error, Event, FoundNode, HistoryLimits, Interest, Listing,
    Malformed, NodeView, Outcome, PastEvents, Path, PathError, Place, SCAN_MAX, Size, Stamped,
    Step, Store, Transaction, TransactionResult, Value, Walk, WallTime, WatcherIndex, count_names,
};

pub mod codec {
    pub use oxetcd_store::codec::{
        Malformed, decode_command, decode_stamped, encode_command, encode_stamped, entry,
        needs_space, stamp_of,
    };
}

pub mod command {
    pub use oxetcd_store::command::{Absent, Check, Command, CommandId, Condition, Stamped};
}

pub mod error {
    pub use oxetcd_store::error::{Code, Error};
}

pub mod event {
    pub use oxetcd_store::event::{Action, Event, NodeView};
}

pub mod history {
    pub use oxetcd_store::watch::history::{HistoryLimits, PastEvents, SCAN_MAX};
}

pub mod image {
    pub use oxetcd_store::image::{CHUNK_BYTES, Decoder, ImageError, decode, encode};
}

pub mod mvcc {
    pub use oxetcd_base::access::ranges::{KeyRange, Permission};
    pub use oxetcd_store::mvcc::{
        Command, Compare, Delete, Error, KeyValue, Keyspace, LeaseId, Notice, Op, OpResult,
        Operand, Operation, Put, Range, RangeResult, RangeView, Relation, Reply, Revision,
        SortOrder, SortTarget, Txn, WatchError, WatchEvent, WatchId, WatchIndex, WatchSpec,
        WatchStream, decode_entry, encode,
    };
}

pub mod path {
    pub use oxetcd_store::tree::path::{
        PATH_BYTES_MAX, PATH_LEVELS_MAX, Path, PathError, count_names,
    };
}

pub mod reserved {
    pub use oxetcd_store::tree::reserved::{CONFIG, MACHINES};
}

pub mod time {
    pub use oxetcd_store::time::{ClusterTime, WallTime};
}

pub mod transaction {
    pub use oxetcd_store::transaction::{
        Comparison, OPERATIONS_MAX, Operation, Outcome, Test, Transaction, TransactionResult,
    };
}
