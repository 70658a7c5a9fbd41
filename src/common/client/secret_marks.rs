//! Finds the v2 keys that are marked as secret, and removes all secret values from a response.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::Value;

use oxetcd_base::secrecy::{is_covered, is_secret};

use super::answer::parse;
use super::{Answer, Client, Error, Request};

/// The endpoint that lists the marks. Unlike the history, it needs no quorum, and its cost does not grow with the changes.
const PATH: &str = "/mod/dashboard/secrets";

/// The secret v2 keys and prefixes that concern the caller, each without a trailing slash.
#[derive(Default, Deserialize)]
pub struct SecretMarks {
    #[serde(rename = "v2")]
    marks: Vec<String>,
}

#[doc(hidden)]
impl Client {
    /// Fetches the marks. Call this after reading the values, because a write can add a value together with its mark.
    pub async fn fetch_secret_marks(&self) -> Result<SecretMarks, Error> {
        let answer = self.send(&Request::page(PATH)).await?;
        if answer.status == 404 {
            // The server has no marks.
            return Ok(SecretMarks::default());
        }
        serde_json::from_slice(&answer.body).map_err(|_| answer.to_error())
    }
}

impl SecretMarks {
    /// Returns marks that cover every key.
    pub fn all() -> Self {
        Self {
            marks: vec![String::new()],
        }
    }

    /// Returns whether the `value` of a clean `key` is secret.
    pub fn is_secret(&self, key: &str, value: &[u8]) -> bool {
        let key = key.as_bytes();
        let is_marked = self.marks.iter().any(|mark| is_covered(key, mark));
        is_secret(key, value, is_marked)
    }

    /// Replaces each secret value in the response to a listing, a write or a transaction with `"secret":true`. The
    /// results of a transaction's `get` stay.
    pub fn mask(&self, answer: &mut Answer) -> Result<(), Error> {
        let mut json: Value = parse(&answer.body).map_err(|_| answer.to_error())?;
        let mut count = self.mask_event(&mut json);
        if let Some(Value::Array(results)) = json.get_mut("results") {
            for write in results.iter_mut().filter(|event| event["action"] != "get") {
                count += self.mask_event(write);
            }
        }

        // Keep the server's own bytes unless they have a secret.
        if count > 0 {
            answer.body = json.to_string().into();
        }
        Ok(())
    }

    /// Masks the nodes of an event, and returns how many values it has removed.
    fn mask_event(&self, event: &mut Value) -> usize {
        let mask = |name| event.get_mut(name).map_or(0, |node| self.mask_node(node));
        ["node", "prevNode"].into_iter().map(mask).sum()
    }

    fn mask_node(&self, node: &mut Value) -> usize {
        if let Some(Value::Array(children)) = node.get_mut("nodes") {
            return children.iter_mut().map(|child| self.mask_node(child)).sum();
        }

        let text = |field: &str| node[field].as_str().unwrap_or_default();
        let binary = STANDARD.decode(text("valueBase64")).unwrap_or_default();
        let values = [text("value").as_bytes(), &binary];
        let is_secret = values
            .iter()
            .any(|value| self.is_secret(text("key"), value));
        if let Some(fields) = node.as_object_mut()
            && is_secret
            && (fields.remove("value").is_some() || fields.remove("valueBase64").is_some())
        {
            fields.insert("secret".to_owned(), true.into());
            return 1;
        }
        0
    }
}
