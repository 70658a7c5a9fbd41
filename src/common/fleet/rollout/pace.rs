//! The settings and stages with which the hosts of a site's service take turns side by side.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The way in which a site's service shares its turns. A hand-written hook has none.
///
/// With a pace, a host that is already down holds no turn of the healthy ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Pace {
    pub at_once: AtOnce,
    pub has_before_start: bool,
}

/// The number of hosts that may change at the same time, once the canary has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AtOnce {
    Hosts(u32),
    Percent(u32),
}

/// The progress of a turn, as far as other turns depend on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TurnStage {
    /// The host prepares, checks or withdraws.
    Preparing,
    /// The host may run `before-start`, so no other host may. A turn without a [`Pace`] stays here.
    #[default]
    Starting,
    /// `prepare`, `check`, `before-start` and the start of the units have succeeded.
    Started,
}

impl AtOnce {
    pub const ONE: Self = Self::Hosts(1);
    pub const ALL: Self = Self::Percent(100);

    /// Parses a positive number, or a percentage from `1%` to `100%`.
    pub fn parse(text: &str) -> Option<Self> {
        let percent = text.strip_suffix('%');
        let digits = percent.unwrap_or(text);
        if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }

        match (digits.parse().ok()?, percent) {
            (count @ 1.., None) => Some(Self::Hosts(count)),
            (share @ 1..=100, Some(_)) => Some(Self::Percent(share)),
            _ => None,
        }
    }

    /// Returns the limit for a service on `hosts` hosts. A percentage is rounded down, but not below one.
    pub fn to_count(self, hosts: usize) -> u32 {
        let hosts = u32::try_from(hosts).unwrap_or(u32::MAX);
        let count = match self {
            Self::Hosts(count) => count,
            Self::Percent(share) => hosts.saturating_mul(share) / 100,
        };
        count.max(1)
    }
}

impl fmt::Display for AtOnce {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hosts(count) => write!(f, "{count}"),
            Self::Percent(share) => write!(f, "{share}%"),
        }
    }
}

impl TurnStage {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentage_is_rounded_down_to_at_least_one_host() {
        for (text, hosts, count) in [("25%", 30, 7), ("25%", 3, 1), ("100%", 9, 9), ("4", 30, 4)] {
            let limit = AtOnce::parse(text).expect(text);
            assert_eq!(limit.to_count(hosts), count, "{text}");
            assert_eq!(limit.to_string(), text);
        }

        for text in ["", "%", "0", "0%", "101%", "+2", "-1", "2.5", "25 %", "all"] {
            assert_eq!(AtOnce::parse(text), None, "{text}");
        }
    }
}
