//! Provides the template variable `host`, which holds the name and address that the local daemon
//! reports.

use std::sync::{Arc, Mutex};

use minijinja::value::Value;
use serde::{Deserialize, Serialize};

use oxetcd_base::util::mutex::lock;
use oxetcd_client::{Client, Fault, RecordError};

use super::source::{Tag, list_tags};
use super::text::invalid;

const NO_ADDRESS: &str =
    "host.address is not known: the etcd of this host has no route to a member";

/// The host's name and address as the local daemon last reported them. Clones share the same data.
#[derive(Clone, Debug, Default)]
pub struct HostVariable(Arc<Mutex<HostFacts>>);

/// The data behind the `host` template variable. The name and the address may each be unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostFacts {
    pub name: Option<String>,
    pub address: Option<String>,
    /// The reason why the name or the address is missing.
    pub failure: String,
}

impl HostFacts {
    /// Returns the `host` template variable.
    ///
    /// If the host's name or address is unknown, reading that field fails. The field is not left
    /// undefined, because the `default` filter would then hide the problem.
    pub(crate) fn to_value(&self) -> Value {
        let failure = if self.failure.is_empty() {
            NO_ADDRESS
        } else {
            self.failure.as_str()
        };
        let to_field = |known: &Option<String>| match known {
            Some(text) => Value::from(text),
            None => Value::from(invalid(failure)),
        };

        Value::from_pairs([
            ("address", to_field(&self.address)),
            ("name", to_field(&self.name)),
        ])
    }
}

impl HostVariable {
    /// Fetches the host's name and address from the local daemon. If the request fails, keeps the
    /// old values. Returns an error only if the daemon is unavailable and has never responded.
    pub async fn refresh(&self, client: &Client) -> Result<(), RecordError> {
        let response = client.fetch_own_address().await;
        let mut facts = lock(&self.0);
        match response {
            Ok(reported) => {
                facts.name = Some(reported.host);
                facts.failure.clear();
                facts.address = reported.address.or(facts.address.take());
            }
            Err(error) => {
                facts.failure =
                    format!("`host` needs the etcd of this host as an endpoint: {error}");
                if facts.name.is_none() && error.fault() == Fault::Unavailable {
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Uses the facts of an earlier process until the local daemon responds.
    pub fn assume(&self, earlier: &HostFacts) {
        let mut facts = lock(&self.0);
        if facts.name.is_none() && earlier.name.is_some() {
            facts.clone_from(earlier);
        }
    }

    /// Returns the host's name and address, as last fetched from the local daemon.
    pub fn facts(&self) -> HostFacts {
        lock(&self.0).clone()
    }
}

/// Returns whether a template reads `host.name` or `host.address` without defining `host` itself.
///
/// Only these templates get the built-in `host` variable. Other templates may rely on `host` being
/// undefined, as in `host | default('*')`.
pub fn has_host_read(text: &str) -> bool {
    let mut depth = 0_usize;
    // The scope depth at which the template has defined its own `host`.
    let mut bound_at = None::<usize>;

    for Tag { tokens, .. } in list_tags(text) {
        let find = |token: &str| {
            tokens
                .iter()
                .position(|found| *found == token)
                .unwrap_or(tokens.len())
        };

        let mut outside = tokens.len();
        let mut binds = false;
        match tokens.first().copied().unwrap_or_default() {
            "for" => {
                depth += 1;
                binds = find("host") < find("in");
                if binds {
                    outside = find("if");
                }
            }
            "macro" | "call" | "with" => {
                depth += 1;
                binds = tokens
                    .windows(2)
                    .any(|pair| matches!(pair, ["host", "," | "=" | ")"]));
            }
            "set" => binds = find("host") < find("=").min(find(".")),
            "endfor" | "endmacro" | "endcall" | "endwith" => {
                if bound_at == Some(depth) {
                    bound_at = None;
                }
                depth = depth.saturating_sub(1);
            }
            _ => {}
        }

        let is_read = |at: usize| {
            let is_field = matches!(tokens[at..], ["host", "." | "[", field, ..]
                if ["name", "address"].contains(&field.trim_matches(['"', '\''])));
            is_field && tokens[..at].last() != Some(&".")
        };
        if bound_at.is_none() && (0..outside).any(is_read) {
            return true;
        }

        if binds && bound_at.is_none() {
            bound_at = Some(depth);
        }
    }
    false
}
