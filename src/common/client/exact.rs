//! Reads v2 values without loss. Ordinary responses have U+FFFD for each byte that is not UTF-8.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Deserialize;

use oxetcd_system::net::watch::EXACT_PARAMETER;

use super::answer::parse;
use super::{Answer, Error, Get, Request};

/// The keys that a listing has in Base64, with their values.
pub type ExactValues = Vec<(String, Bytes)>;

#[derive(Deserialize)]
struct ExactListing {
    node: ExactNode,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ExactNode {
    key: String,
    value_base64: Option<String>,
    nodes: Vec<ExactNode>,
}

/// The values of an event, with all their bytes.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EventValues {
    pub node: NodeValue,
    pub prev_node: Option<NodeValue>,
}

/// The value of a node, which is empty if the node has none.
#[derive(Deserialize)]
#[serde(try_from = "EncodedValue")]
pub struct NodeValue(pub Vec<u8>);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct EncodedValue {
    value: Option<String>,
    value_base64: Option<String>,
}

impl TryFrom<EncodedValue> for NodeValue {
    type Error = base64::DecodeError;

    fn try_from(node: EncodedValue) -> Result<Self, Self::Error> {
        match node.value_base64 {
            Some(encoded) => STANDARD.decode(encoded).map(Self),
            None => Ok(Self(node.value.unwrap_or_default().into_bytes())),
        }
    }
}

#[doc(hidden)]
impl Get {
    /// Returns a request for `key` whose response has Base64 for each value that would contain
    /// U+FFFD. Other servers send the ordinary response.
    pub fn request_exactly(&self, key: &str) -> Request {
        let mut request = self.request(key);
        request.target.extend(["&", EXACT_PARAMETER]);
        request
    }
}

#[doc(hidden)]
impl Answer {
    pub fn read_exact_values(&self) -> Result<ExactValues, Error> {
        // Most listings have no such value, so avoid parsing them a second time.
        if memchr::memmem::find(&self.body, b"\"valueBase64\"").is_none() {
            return Ok(Vec::new());
        }

        let invalid = |cause: String| Error::InvalidResponse {
            member: self.member.clone(),
            status: self.status,
            cause,
        };
        let listing: ExactListing =
            parse(&self.body).map_err(|error| invalid(error.to_string()))?;

        let mut values = Vec::new();
        let mut rest = vec![listing.node];
        while let Some(node) = rest.pop() {
            if let Some(encoded) = node.value_base64 {
                let value = STANDARD
                    .decode(encoded)
                    .map_err(|error| invalid(error.to_string()))?;
                values.push((node.key, Bytes::from(value)));
            }
            rest.extend(node.nodes);
        }
        Ok(values)
    }
}
