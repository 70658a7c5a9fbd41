//! Keeps the bytes of v2 values that are not UTF-8.
//!
//! The JSON of an event has such a value as `valueBase64`, from which the command gets it. The parsed
//! node has the text with U+FFFD instead, because state files hold the digests of that text.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use oxetcd_base::util::lossy::lossy;
use oxetcd_client::Node;
use oxetcd_client::watch::Change;

use crate::hook::process::environment::has_encoded_value;

/// Converts a change in which the member has encoded values. A member also encodes valid text that
/// contains U+FFFD, and that becomes an ordinary value again.
pub(super) fn decode(change: Arc<Change>) -> Arc<Change> {
    if !has_encoded_value(&change) {
        return change;
    }

    let mut event = change.event.clone();
    let mut json: Value = serde_json::from_slice(&change.json).unwrap_or_default();
    let nodes = [
        ("node", Some(&mut event.node)),
        ("prevNode", event.prev_node.as_mut()),
    ];
    for (name, node) in nodes {
        let encoded = json[name]["valueBase64"].as_str();
        let value = encoded.and_then(|text| STANDARD.decode(text).ok());
        if let Some((node, value)) = node.zip(value) {
            set_value(node, &mut json[name], &value);
        }
    }

    let json = json.to_string().into();
    Arc::new(Change { event, json })
}

/// Puts `value` into a node, and into the JSON of that node.
pub(super) fn set_value(node: &mut Node, json: &mut Value, value: &[u8]) {
    node.value = Some(lossy(value).into_owned());

    let Some(fields) = json.as_object_mut() else {
        return;
    };
    fields.remove("value");
    fields.remove("valueBase64");
    match str::from_utf8(value) {
        Ok(text) => fields.insert("value".to_owned(), text.into()),
        Err(_) => fields.insert("valueBase64".to_owned(), STANDARD.encode(value).into()),
    };
}
