//! The `-proxy` option.

use super::Merged;
use crate::config::errors::ConfigError;
use crate::config::table::OptionId;
use crate::config::values::{InvalidValue, invalid, parse_bool};

/// The requests that a proxy forwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyMode {
    ReadWrite,
    ReadOnly,
}

impl Merged {
    /// Validates `-proxy` and its combination with other options.
    pub(crate) fn proxy(&self) -> Result<Option<ProxyMode>, ConfigError> {
        let is_set = |key| {
            self.find(key)
                .is_some_and(|(_, text)| !text.trim().is_empty())
        };
        let is_forced = self.require(OptionId::ForceNewCluster, parse_bool)?;
        let mode = self.get(OptionId::Proxy, |text| match parse_mode(text)? {
            Some(_) if is_forced => invalid(
                "cannot be combined with -force-new-cluster",
                "one of the two",
            ),
            Some(_)
                if ![OptionId::Peers, OptionId::PeersFile, OptionId::Discovery]
                    .into_iter()
                    .any(is_set) =>
            {
                invalid(
                    "is set without a cluster to forward to",
                    "-peers or -discovery as well",
                )
            }
            mode @ (Some(_) | None) => Ok(mode),
        });
        Ok(mode?.flatten())
    }
}

pub fn parse_mode(text: &str) -> Result<Option<ProxyMode>, InvalidValue> {
    // Tools that rewrite YAML 1.1 turn `on` and `off` into `true` and `false`.
    match text.trim() {
        "off" | "false" | "" => Ok(None),
        "on" | "true" => Ok(Some(ProxyMode::ReadWrite)),
        "readonly" => Ok(Some(ProxyMode::ReadOnly)),
        _ => invalid("is not a proxy mode", "on, readonly or off"),
    }
}
