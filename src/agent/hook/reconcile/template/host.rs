//! The variable `host` of templates: the name and the address of this host's daemon.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use minijinja::value::Value;
use serde::{Deserialize, Serialize};

use super::source;
use super::text::invalid;
use crate::client::{Client, Fault, RecordError};

const NO_ADDRESS: &str = "host.address is not known: the etcd of this host is older than 0.3.0, or has no route to a member";

/// The daemon's last response. A clone shares it.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostVariable(Arc<Mutex<HostFacts>>);

/// The name and the address of a host, as far as they are known.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HostFacts {
    pub(crate) name: Option<String>,
    pub(crate) address: Option<String>,
    /// The reason why the name or the address is missing.
    pub(crate) failure: String,
}

impl HostFacts {
    /// Returns the variable. An unknown field is an error where it is read, so that no default hides it.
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

impl From<HostFacts> for HostVariable {
    fn from(facts: HostFacts) -> Self {
        Self(Arc::new(Mutex::new(facts)))
    }
}

impl HostVariable {
    /// Asks the daemon. Fails if it has never responded, and may do so later; otherwise its last response stays valid.
    pub(crate) async fn refresh(&self, client: &Client) -> Result<(), RecordError> {
        let response = client.fetch_own_address().await;
        let mut facts = self.lock();
        match response {
            Ok(own) => {
                facts.name = Some(own.host);
                facts.failure.clear();
                facts.address = own.address.or(facts.address.take());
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

    /// Returns the daemon's last response.
    pub(crate) fn facts(&self) -> HostFacts {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, HostFacts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns whether a template reads a field of `host` where that is none of its own variables. Any other template does not
/// get the variable, since it may rely on `host` being undefined, as in `host | default('*')`.
pub(crate) fn has_host_read(text: &str) -> bool {
    // The number of open scopes, and that at which the template has bound the name.
    let (mut depth, mut bound_at) = (0_usize, None::<usize>);
    for (_, tokens) in source::list_tags(text) {
        let find = |token: &str| {
            tokens
                .iter()
                .position(|own| *own == token)
                .unwrap_or(tokens.len())
        };
        let (mut outside, mut binds) = (tokens.len(), false);
        match tokens.first().copied().unwrap_or_default() {
            "for" => {
                (depth, binds) = (depth + 1, find("host") < find("in"));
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
                bound_at.take_if(|at| *at == depth);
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
        bound_at = bound_at.or(binds.then_some(depth));
    }
    false
}
