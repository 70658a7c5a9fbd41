//! The changes of a hook's keys in either API, in one form: that of v2 events.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::json;

use super::queue::Item;
use super::relist::to_node;
use crate::client::watch::{Change, Watch, WatchEvent, WatchSubject};
use crate::client::{Client, Event, v3};
use crate::cluster::Address;
use crate::hook::read_error::ReadError;
use crate::hook::subject::{Api, Subject};
use crate::hook::v3::{RangeWatch, Warnings, is_within, to_index, to_text};
use crate::proto::{self, EventType, KeyValue};

/// A running watch.
pub(super) enum Changes {
    V2(Watch),
    V3(RangeWatch, Subject),
}

/// An item of a watch. For v3, each index is a revision.
pub(super) enum Update {
    /// A member at `index` accepted the watch. Each change from `since` on follows.
    Established {
        member: Address,
        index: u64,
        since: u64,
    },
    /// The next changes, which are all up to `index`, and warnings about those that were left out.
    Changes {
        items: Vec<Item>,
        index: u64,
        warnings: Warnings,
        /// The keys of those that were left out, each with whether it exists afterwards.
        omitted: Vec<(Bytes, bool)>,
    },
    /// There are no more changes up to this index.
    Progress(u64),
    /// No member can be watched, for this cause; all are retried.
    Lost(String),
}

impl Changes {
    /// Starts a watch from index `since` on.
    pub(super) fn start(client: Arc<Client>, subject: Subject, since: u64) -> Self {
        match subject.api {
            Api::V2 => {
                let subject = WatchSubject {
                    key: subject.key,
                    recursive: subject.recursive,
                    since: Some(since),
                };
                Self::V2(Watch::start(client, subject))
            }
            Api::V3 => Self::V3(
                RangeWatch::new(client, subject.clone(), since, true),
                subject,
            ),
        }
    }

    /// Returns the next item. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Update, ReadError> {
        Ok(match self {
            Self::V2(watch) => from_v2(watch.next().await?),
            Self::V3(watch, subject) => from_v3(watch.next().await?, subject),
        })
    }
}

fn from_v2(event: WatchEvent) -> Update {
    match event {
        WatchEvent::Established {
            member,
            index,
            since,
            ..
        } => Update::Established {
            member,
            index,
            since,
        },
        WatchEvent::Change(change) => {
            let index = change.event.node.modified_index;
            Update::Changes {
                items: vec![Item::new(index, change)],
                index,
                warnings: Warnings::default(),
                omitted: Vec::new(),
            }
        }
        WatchEvent::Progress { index } => Update::Progress(index),
        WatchEvent::Lost { cause } => Update::Lost(cause),
    }
}

fn from_v3(event: v3::WatchEvent, subject: &Subject) -> Update {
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
        v3::WatchEvent::Events(response) => from_events(&response.events, subject),
        v3::WatchEvent::Progress { revision } => Update::Progress(to_index(revision)),
        v3::WatchEvent::Lost { cause } => Update::Lost(cause),
    }
}

/// Converts the events of whole revisions. The hook's own key has place 0 and those below it count from 1, so that a place
/// does not depend on the range that the user may read.
fn from_events(events: &[proto::Event], subject: &Subject) -> Update {
    let (mut items, mut omitted, mut warnings) = (Vec::new(), Vec::new(), Warnings::default());
    let (mut index, mut below) = (0, 0);
    for event in events {
        let Some(kv) = &event.kv else {
            continue;
        };
        if index != to_index(kv.mod_revision) {
            (index, below) = (to_index(kv.mod_revision), 0);
        }
        if !is_within(subject, &kv.key) {
            continue;
        }
        let is_below = kv.key != subject.key;
        below += u64::from(is_below);
        match to_text(&kv.key, &mut warnings) {
            Some(key) => items.push(Item {
                position: index,
                place: Some(if is_below { below } else { 0 }),
                change: to_change(key, kv, event),
            }),
            None => omitted.push((kv.key.clone(), event.r#type != EventType::Delete as i32)),
        }
    }
    Update::Changes {
        items,
        index,
        warnings,
        omitted,
    }
}

fn to_change(key: &str, kv: &KeyValue, event: &proto::Event) -> Arc<Change> {
    let is_put = event.r#type != EventType::Delete as i32;
    let action = if is_put { "set" } else { "delete" };
    let (mut node, mut node_json) = to_node(key, kv);
    if !is_put {
        node.value = None;
        node_json = json!({ "key": key, "modifiedIndex": node.modified_index, "createdIndex": 0 });
    }
    let mut json = json!({ "action": action, "node": node_json });
    let prev_node = event.prev_kv.as_ref().map(|previous| {
        let (node, node_json) = to_node(key, previous);
        json["prevNode"] = node_json;
        node
    });
    let event = Event {
        action: action.to_owned(),
        node,
        prev_node,
    };
    let json = json.to_string().into();
    Arc::new(Change { event, json })
}
