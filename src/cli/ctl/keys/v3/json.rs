//! The JSON of etcd's `etcdctl`, which is Go's encoding of its structs. Unlike the gateway's, its numbers are no strings.

use std::fmt::{self, Display};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use oxetcd_base::proto::{KeyValue, ResponseHeader};

/// An object whose fields keep their order.
#[derive(Default)]
pub(super) struct Object(Vec<String>);

impl Object {
    /// Returns the fields of a header.
    pub(super) fn from_header(header: Option<&ResponseHeader>) -> Self {
        let header = header.cloned().unwrap_or_default();
        Self::default()
            .optional("cluster_id", header.cluster_id)
            .optional("member_id", header.member_id)
            .optional("revision", header.revision)
            .optional("raft_term", header.raft_term)
    }

    /// Returns an object with the field `header`, if there is one.
    pub(super) fn with_header(header: Option<&ResponseHeader>) -> Self {
        header.map_or_else(Self::default, |_| {
            Self::default().field("header", Self::from_header(header))
        })
    }

    /// Adds a field whose value is JSON.
    pub(super) fn field(mut self, name: &str, json: impl Display) -> Self {
        self.0.push(format!("\"{name}\":{json}"));
        self
    }

    /// Adds a field, unless its value is zero or empty.
    pub(super) fn optional(self, name: &str, json: impl Display) -> Self {
        match json.to_string().as_str() {
            "" | "0" | "false" | "\"\"" | "[]" => self,
            json => self.field(name, json),
        }
    }

    /// Adds a key, if there is one.
    pub(super) fn key(self, name: &str, kv: Option<&KeyValue>) -> Self {
        self.optional(name, kv.map(key_value).unwrap_or_default())
    }
}

impl Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{{{}}}", self.0.join(","))
    }
}

pub(super) fn key_value(kv: &KeyValue) -> String {
    Object::default()
        .optional("key", bytes(&kv.key))
        .optional("create_revision", kv.create_revision)
        .optional("mod_revision", kv.mod_revision)
        .optional("version", kv.version)
        .optional("value", bytes(&kv.value))
        .optional("lease", kv.lease)
        .to_string()
}

pub(super) fn bytes(bytes: &[u8]) -> String {
    format!("\"{}\"", STANDARD.encode(bytes))
}

/// Returns a string, in which Go also escapes what is special in HTML and JavaScript.
pub(super) fn text(text: &str) -> String {
    let escape = |json: String, c: char| json.replace(c, &format!("\\u{:04x}", u32::from(c)));
    "<>&\u{2028}\u{2029}"
        .chars()
        .fold(serde_json::json!(text).to_string(), escape)
}

pub(super) fn texts(texts: &[String]) -> String {
    list(texts.iter().map(|one| text(one)))
}

pub(super) fn list<T: Display>(items: impl Iterator<Item = T>) -> String {
    let items: Vec<String> = items.map(|item| item.to_string()).collect();
    format!("[{}]", items.join(","))
}
