//! The named checks of a site, and the settings that decide which of them count.
//!
//! - `table` has one row for each check.
//! - `policy` drops the diagnostics that `allow` exempts.
//! - `checkout` describes the faults of a git checkout.
//! - `mentions` finds a name in the site's texts.
//! - Each other module finds one family of mistakes in the sources. The checks of rendered files are in `content`.

pub(crate) mod checkout;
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

pub(super) use policy::Extent;
pub(crate) use policy::Policy;
pub use table::Check;
pub(crate) use table::RETIRED_CHECKS;

/// The properties of a check.
struct Row {
    name: &'static str,
    severity: Severity,
    can_allow: bool,
    summary: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Severity {
    /// A mistake that refuses the site.
    Error,
    /// A mistake that refuses a change of the services that it affects. Until then it is a warning, because the hosts
    /// already have it, and a refusal would block every other change and repair nothing.
    Harm,
    /// A guess, or a fact that no apply changes.
    Warning,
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

    pub(super) fn severity(self) -> Severity {
        self.to_row().severity
    }

    pub(super) fn summary(self) -> &'static str {
        self.to_row().summary
    }
}
