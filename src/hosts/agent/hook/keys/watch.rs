//! Wraps v2 and v3 watches in one type, so that hooks handle both APIs in the same way.

use std::sync::Arc;

use oxetcd_base::api::Api;
use oxetcd_base::cluster::Address;
use oxetcd_base::proto;
use oxetcd_client::watch::Change;
use oxetcd_client::{Client, v3, watch as v2};
use oxetcd_template::watched::coverage::Coverage;
use oxetcd_template::watched::subject::Subject;
use oxetcd_template::watched::v3::{RangeWatch, to_index};

use super::read_error::ReadError;

/// A stream of changes to a hook's keys, from either the v2 or the v3 API.
pub(crate) enum Watch {
    V2(v2::Watch),
    V3(RangeWatch),
}

/// A notification from a v2 or v3 watch. For v3, each index is a revision.
pub(crate) enum Update {
    /// A member accepted the watch when its store was at `index`. All changes from index `since` on will be delivered.
    Established {
        member: Address,
        index: u64,
        since: u64,
    },
    Changes(Changes),
    /// All changes up to this index have been delivered.
    Progress(u64),
    /// The watch was interrupted, and is trying to reconnect to any member. Holds the reason for
    /// the interruption.
    Lost(String),
}

/// The changes delivered by one watch response.
pub(crate) enum Changes {
    V2(Arc<Change>),
    /// All events of one or more v3 revisions. A revision is never split.
    V3(Vec<proto::Event>),
}

impl Changes {
    pub(super) fn last_index(&self) -> u64 {
        match self {
            Self::V2(change) => change.event.node.modified_index,
            Self::V3(events) => {
                let last = events.iter().rev().find_map(|event| event.kv.as_ref());
                last.map_or(0, |kv| to_index(kv.mod_revision))
            }
        }
    }
}

impl Watch {
    /// Starts a watch at index `since`. Its events include each key's previous value.
    pub(crate) fn since(client: &Arc<Client>, subject: &Subject, since: u64) -> Self {
        Self::start(client, subject, Some(since), true)
    }

    /// Starts a watch like [`Watch::since`], in which v2 values that are not UTF-8 come as Base64.
    pub(crate) fn exact_since(client: &Arc<Client>, subject: &Subject, since: u64) -> Self {
        if subject.api == Api::V3 {
            return Self::since(client, subject, since);
        }
        Self::V2(v2::Watch::start_exact(
            Arc::clone(client),
            to_v2(subject, Some(since)),
        ))
    }

    /// Starts a watch at the current index. Its events may omit previous values.
    pub(super) fn from_now(client: &Arc<Client>, subject: &Subject) -> Self {
        Self::start(client, subject, None, false)
    }

    fn start(client: &Arc<Client>, subject: &Subject, since: Option<u64>, prev_kv: bool) -> Self {
        let client = Arc::clone(client);
        match subject.api {
            Api::V2 => Self::V2(v2::Watch::start(client, to_v2(subject, since))),
            Api::V3 => Self::V3(RangeWatch::new(
                client,
                subject.clone(),
                since.unwrap_or(0),
                prev_kv,
            )),
        }
    }

    /// Returns whether this watch covers different keys than the latest read did (`listed`).
    ///
    /// For example, after a v3 user gains a read permission, a new read covers more keys. A running
    /// watch keeps its original range.
    pub(crate) fn differs_from(&self, listed: Coverage) -> bool {
        matches!(self, Self::V3(RangeWatch::Running(running)) if running.coverage != listed)
    }

    /// Returns whether the watch has just reconnected without missing any change. If so, the keys
    /// need not be reread.
    pub(crate) fn is_continuous(&self) -> bool {
        match self {
            Self::V2(watch) => watch.is_continuous(),
            Self::V3(RangeWatch::Running(running)) => running.is_continuous(),
            Self::V3(RangeWatch::Starting(_) | RangeWatch::Failed(_)) => false,
        }
    }

    /// Waits for the next changes, progress notification or connection event. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Update, ReadError> {
        Ok(match self {
            Self::V2(watch) => from_v2(watch.next().await?),
            Self::V3(watch) => from_v3(watch.next().await?),
        })
    }
}

pub(crate) fn to_v2(subject: &Subject, since: Option<u64>) -> v2::WatchSubject {
    v2::WatchSubject {
        key: subject.key.clone(),
        recursive: subject.recursive,
        since,
    }
}

fn from_v2(event: v2::WatchEvent) -> Update {
    match event {
        v2::WatchEvent::Established {
            member,
            index,
            since,
            ..
        } => Update::Established {
            member,
            index,
            since,
        },
        v2::WatchEvent::Change(change) => Update::Changes(Changes::V2(change)),
        v2::WatchEvent::Progress { index } => Update::Progress(index),
        v2::WatchEvent::Lost { cause } => Update::Lost(cause),
    }
}

fn from_v3(event: v3::WatchEvent) -> Update {
    match event {
        v3::WatchEvent::Established {
            member,
            revision,
            since,
        } => Update::Established {
            member,
            index: to_index(revision),
            since: to_index(since),
        },
        v3::WatchEvent::Events(response) => Update::Changes(Changes::V3(response.events)),
        v3::WatchEvent::Progress { revision } => Update::Progress(to_index(revision)),
        v3::WatchEvent::Lost { cause } => Update::Lost(cause),
    }
}
