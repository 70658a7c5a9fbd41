//! The named checks of a site, and the settings that decide which of them count.
//!
//! - `table` has one row for each check.
//! - `policy` drops the diagnostics that `allow` exempts.
//! - `mentions` finds a name in the site's texts.
//! - Each other module finds one family of mistakes in the sources. The checks of rendered files are in `content`.

pub(crate) mod conflicts;
pub(crate) mod folding;
pub(crate) mod hidden_hooks;
pub(crate) mod loops;
pub(crate) mod mentions;
pub(crate) mod mounts;
mod policy;
pub(crate) mod siblings;
pub(crate) mod slips;
mod table;
pub(crate) mod tags;
pub(crate) mod unread;

#[cfg(test)]
mod tests;

use std::fmt;

pub(super) use policy::Extent;
pub(crate) use policy::Policy;
pub use table::Check;

/// The properties of a check.
struct Row {
    name: &'static str,
    severity: Severity,
    since: Release,
    can_allow: bool,
    summary: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Severity {
    Error,
    Warning,
}

/// A release that may add checks. A patch release adds none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    major: u16,
    minor: u16,
}

impl Check {
    pub fn name(self) -> &'static str {
        self.to_row().name
    }

    pub(super) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|check| check.name() == name)
    }

    /// Lists the checks that `allow` accepts.
    pub(super) fn list_allowable() -> impl Iterator<Item = Self> {
        Self::ALL.iter().copied().filter(|check| check.can_allow())
    }

    pub(super) fn can_allow(self) -> bool {
        self.to_row().can_allow
    }

    pub(super) fn is_error(self) -> bool {
        self.to_row().severity == Severity::Error
    }

    /// Returns the release that introduced the check.
    pub(super) fn since(self) -> Release {
        self.to_row().since
    }

    pub(super) fn summary(self) -> &'static str {
        self.to_row().summary
    }
}

impl Release {
    const V0_5: Self = Self { major: 0, minor: 5 };
    const V0_6: Self = Self { major: 0, minor: 6 };
    const V0_7: Self = Self { major: 0, minor: 7 };
    const V0_8: Self = Self { major: 0, minor: 8 };

    /// The newest release that `checks` may name.
    pub const LATEST: Self = Self::V0_8;

    /// Parses `0.6.0` or `0.6`. Returns `None` for a release whose checks this program does not know.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let numbers: Option<Vec<u16>> = text.split('.').map(|part| part.parse().ok()).collect();
        let release = match numbers?.as_slice() {
            &[major, minor] | &[major, minor, _] => Self { major, minor },
            _ => return None,
        };
        (Self::V0_5..=Self::LATEST)
            .contains(&release)
            .then_some(release)
    }
}

impl Default for Release {
    /// Returns the release that a site file without `checks` has opted in to.
    fn default() -> Self {
        Self::V0_5
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.0", self.major, self.minor)
    }
}
