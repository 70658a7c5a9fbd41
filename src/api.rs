//! The choice between the v2 and the v3 API.

use serde::{Deserialize, Serialize};

/// The API, and with it the keyspace, of a hook or an announcer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Api {
    #[default]
    V2,
    V3,
}

impl Api {
    /// The names that users write.
    pub(crate) const NAMES: [&str; 2] = ["v2", "v3"];

    /// Returns the API of this name.
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        match name {
            "v2" => Some(Self::V2),
            "v3" => Some(Self::V3),
            _ => None,
        }
    }

    /// Returns its name.
    pub(crate) fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }

    /// Returns a key as messages and tables show it.
    pub(crate) fn label(self, key: &str) -> String {
        match self {
            Self::V2 => key.to_owned(),
            Self::V3 => format!("v3:{key}"),
        }
    }
}
