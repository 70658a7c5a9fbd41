//! Conversion of v2 and v3 watch responses to a common representation, the v2 event.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::json;

use oxetcd_base::proto::{self, EventType, KeyValue};
use oxetcd_client::Event;
use oxetcd_client::watch::Change;
use oxetcd_template::watched::subject::Subject;
use oxetcd_template::watched::tree::has_ambiguous_value;
use oxetcd_template::watched::v3::{Warnings, has_nul, is_within, to_index, to_text};

use super::queue::Item;
use super::relist::to_node;
use super::values;
use crate::hook::keys::watch::Changes;

/// The changes from one watch response, with warnings about skipped keys. After this batch, all
/// changes up to `index` have been received.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) items: Vec<Item>,
    pub(super) index: u64,
    pub(super) warnings: Warnings,
    /// The v3 keys whose changes were skipped because the key's name cannot be passed to the hook's
    /// command. The flag is true for a put and false for a delete.
    pub(super) omitted: Vec<(Bytes, bool)>,
}

impl Batch {
    /// Converts `changes`. With `omits_nul`, skips the v3 keys that contain a NUL byte.
    pub(super) fn new(changes: Changes, subject: &Subject, omits_nul: bool) -> Self {
        let change = match changes {
            Changes::V2(change) => change,
            Changes::V3(events) => return from_events(&events, subject, omits_nul),
        };

        // Only etcd and the members of earlier releases send U+FFFD as text.
        let mut warnings = Warnings::default();
        if has_ambiguous_value(&change.event) {
            warnings.add(format!(
                "the value of {} has U+FFFD, which this server also sends for bytes that are not UTF-8",
                change.event.node.key
            ));
        }

        let index = change.event.node.modified_index;
        Self {
            items: vec![Item::new(index, values::decode(change))],
            index,
            warnings,
            ..Self::default()
        }
    }
}

/// Converts v3 events to a batch. `events` must hold whole revisions.
fn from_events(events: &[proto::Event], subject: &Subject, omits_nul: bool) -> Batch {
    let mut batch = Batch::default();
    let mut below = 0;

    for event in events {
        let Some(kv) = &event.kv else {
            continue;
        };
        if batch.index != to_index(kv.mod_revision) {
            batch.index = to_index(kv.mod_revision);
            below = 0;
        }
        if !is_within(subject, &kv.key) {
            continue;
        }

        // Number the events within each revision, so that the state file can record which were
        // handled.
        //
        // The watched key always gets 0, and the keys below it count from 1. Their numbers then
        // stay the same if the hook lacks permission to see the watched key's event.
        let is_below = kv.key != subject.key;
        below += u64::from(is_below);
        if let Some(key) = to_text(&kv.key, &mut batch.warnings)
            && !(omits_nul && has_nul(key, &mut batch.warnings))
        {
            batch.items.push(Item {
                position: batch.index,
                place: Some(if is_below { below } else { 0 }),
                change: to_change(key, kv, event),
            });
        } else {
            let is_put = event.r#type != EventType::Delete as i32;
            batch.omitted.push((kv.key.clone(), is_put));
        }
    }

    batch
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
