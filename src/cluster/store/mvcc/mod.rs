//! The v3 keyspace: revisions, leases and watches. It is separate from the v2 key tree. This module
//! does no I/O.
//!
//! - `command`, `error`: inputs and outputs.
//! - `request`: the conversion of the API's messages to commands.
//! - `validate`: the checks that need no state.
//! - `authorize`: permission checks.
//! - `version`, `past`: how the versions of a key are stored.
//! - `keyspace`: the versions of all keys, and compaction.
//! - `range`: range reads.
//! - `lease`: leases and their deadlines.
//! - `keeper`: the leader's decisions on renewals without the log, and on expiries.
//! - `load`: importing from etcd.
//! - `apply`, `txn`, `renewals`: applying commands. Changing how a command is applied needs a new
//!   cluster version.
//! - `watch`: watch streams.
//! - `watch_index`: finding the watches for a change.
//! - `blocks`: finding the changes for a watch.
//! - `codec`, `image`: the encodings of commands and of the state.

mod apply;
mod authorize;
mod blocks;
pub(super) mod codec;
mod command;
mod cursor;
mod error;
pub(super) mod image;
mod keeper;
mod keyspace;
mod lease;
mod load;
mod past;
mod range;
mod renewals;
mod request;
#[cfg(test)]
mod tests;
mod txn;
mod validate;
mod version;
mod watch;
mod watch_index;

use std::sync::Arc;

use imbl::OrdMap;

use oxetcd_base::access::ranges::Grants;
use oxetcd_base::cluster::MemberId;

pub use codec::encode;
pub(crate) use command::Submission;
pub use command::{
    Compare, Delete, Op, OpResult, Operand, Operation, Put, Relation, Renewals, Reply, Txn,
};
pub use cursor::{Chunk, Progress, RangeCursor};
pub use error::Error;
pub use keeper::{Countdown, LeaseKeeper};
pub use keyspace::Keyspace;
pub(crate) use lease::Leases;
pub use lease::{Lease, LeaseId};
pub use range::{Range, RangeResult, RangeView, SortOrder, SortTarget};
pub use validate::total_ops_max;
pub use version::{KeyValue, Revision};
pub use watch::{Notice, WatchError, WatchEvent, WatchSpec, WatchStream};
pub use watch_index::{WatchId, WatchIndex};

use super::Store;
pub use request::to_op;

/// The replicated state of the v3 API.
#[derive(Clone, Default)]
pub(super) struct State {
    pub(super) keyspace: Keyspace,
    leases: Leases,
    pub(super) grants: Arc<Grants>,
    /// The URL at which each member serves v3 clients (option `-v3-addr`), if the member has
    /// published one.
    pub(super) urls: OrdMap<MemberId, String>,
}

impl State {
    /// Returns the bytes that count towards the quota.
    pub(super) fn bytes(&self) -> usize {
        self.keyspace.bytes() + self.leases.bytes()
    }

    /// Advances to `revision` after a restore from backup (see `Keyspace::skip_to`). Also makes the
    /// next leader restart the TTL of every lease.
    pub(super) fn skip_to(&mut self, revision: Revision) {
        self.keyspace.skip_to(revision);
        self.leases.allow_extensions();
    }

    /// Attaches each key of a newly loaded keyspace to its lease. Returns false if a lease is missing.
    fn attach_keys_to_leases(&mut self) -> bool {
        for (key, version) in &self.keyspace.versions.live {
            if version.lease != 0 && self.leases.get(version.lease).is_none() {
                return false;
            }
            self.leases.move_key(key, 0, version.lease);
        }
        true
    }

    /// Removes the v3 permissions of a deleted role.
    pub(super) fn remove_role(&mut self, role: &str) {
        Arc::make_mut(&mut self.grants).0.remove(role);
    }
}

impl Store {
    /// Returns the v3 keys, including the old versions that compaction has not freed.
    pub fn keyspace(&self) -> &Keyspace {
        &self.v3.keyspace
    }

    pub fn leases(&self) -> &Leases {
        &self.v3.leases
    }

    /// Returns each role's permissions on v3 key ranges.
    pub fn grants(&self) -> &Arc<Grants> {
        &self.v3.grants
    }

    /// Returns the URL of a member's `-v3-addr` listener, if the member has published one.
    pub fn v3_url(&self, member: MemberId) -> Option<&str> {
        self.v3.urls.get(&member).map(String::as_str)
    }
}
