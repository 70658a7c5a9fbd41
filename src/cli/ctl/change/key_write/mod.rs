//! The common part of all commands that write or remove keys, in both APIs.
//!
//! A command describes its write as a [`KeyWrite`]. With one of the `flags`, the write runs as a job of `apply`, with the
//! same checks, queue, wait and output. Without them, the command calls [`prepare`], and sends its request itself.
//!
//! - `run` has both of these ways.
//! - `stored` reads the keys that a write affects, and `plan` predicts its change.
//! - `send` makes the command's own request a change in the history.
//! - `consent` asks before a removal of watched keys.

mod consent;
pub(crate) mod flags;
mod plan;
mod run;
mod send;
mod stored;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;

use oxetcd_base::api::Api;

pub(crate) use self::run::{prepare, run_change};
pub(super) use self::send::{check_support, send_as_change};
use crate::Exit;
use crate::frame::secret_write::mark_secret;
use crate::frame::session::Session;

/// The write of one command.
pub(crate) struct KeyWrite<'a> {
    pub(crate) api: Api,
    /// Its effects if its conditions hold.
    pub(crate) edits: Vec<Edit>,
    /// The effects of a transaction whose conditions do not hold.
    pub(crate) other_edits: Vec<Edit>,
    /// The command's own request. It is `None` for an unconditional write of one permanent value, which is sent as an
    /// apply, because that works at every cluster version.
    pub(crate) request: Option<&'a dyn WriteRequest>,
}

/// One effect of a write. A v2 key is clean.
pub(crate) enum Edit {
    Put {
        key: Bytes,
        /// The new value, or `None` if the value stays.
        value: Option<Bytes>,
        /// Whether the key gets a TTL or a lease, or `None` if it keeps what it has.
        expires: Option<bool>,
    },
    Remove(Keys),
    /// Creates a v2 directory, or sets its TTL.
    Directory {
        key: Bytes,
        expires: bool,
    },
}

/// The keys that an edit affects.
#[derive(Clone)]
pub(crate) enum Keys {
    One(Bytes),
    /// A v2 key, or a directory with all its content.
    Tree(Bytes),
    /// The v3 keys from `start` up to `end`, as a request gives them.
    Range {
        start: Bytes,
        end: Bytes,
    },
    /// The v3 keys of a lease.
    Leased(i64),
}

/// The request of a command.
pub(crate) trait WriteRequest {
    /// Returns whether the comparisons of a transaction hold now, without changing a key.
    fn test<'a>(&'a self, _session: &'a Session) -> LocalBoxFuture<'a, Result<bool, Exit>> {
        Box::pin(async { Ok(true) })
    }

    /// Sends the request. Prints only the results that the command line has asked for, such as those of a transaction.
    fn send<'a>(&'a self, session: &'a Session) -> LocalBoxFuture<'a, Result<Sent, Exit>>;
}

/// The result of a request that the cluster has carried out.
pub(crate) struct Sent {
    /// The index or revision of its last write, or else that of the store.
    pub(crate) index: u64,
    pub(crate) has_written: bool,
}

impl<'a> KeyWrite<'a> {
    /// Returns a write with one effect.
    pub(crate) fn new(api: Api, edit: Edit, request: Option<&'a dyn WriteRequest>) -> Self {
        Self {
            api,
            edits: vec![edit],
            other_edits: Vec::new(),
            request,
        }
    }

    fn list_all_edits(&self) -> impl Iterator<Item = &Edit> {
        self.edits.iter().chain(&self.other_edits)
    }

    /// Marks each key to which the write may give a value.
    pub(super) async fn mark_secrets(&self, session: &Session) -> Result<(), Exit> {
        for edit in self.list_all_edits() {
            if let Edit::Put { key, .. } = edit {
                mark_secret(session, self.api, &String::from_utf8_lossy(key)).await?;
            }
        }
        Ok(())
    }
}
