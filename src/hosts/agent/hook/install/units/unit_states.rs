//! Reads whether a hook's units are running.

use oxetcd_hookfile::schema::file::Hook;

use super::owned_units::has_systemd;
use crate::hook::install::deploy::ApplyError;
use crate::systemd::{BusError, UnitState};

impl From<BusError> for ApplyError {
    fn from(error: BusError) -> Self {
        Self::Postponed(format!("the state of the units is unknown: {error}"))
    }
}

pub(crate) async fn is_down(unit: &str) -> Result<bool, ApplyError> {
    Ok(!UnitState::read(unit).await?.is_active())
}

pub(crate) async fn is_any_down(units: &[impl AsRef<str>]) -> Result<bool, ApplyError> {
    for unit in units {
        if is_down(unit.as_ref()).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Lists the units of a site's service. A host without systemd has none.
pub(crate) fn list_site_units(hook: &Hook) -> &[String] {
    if has_systemd() {
        hook.site_units()
    } else {
        &[]
    }
}

/// Returns whether there are `units`, and all of them are stopping or have stopped without a failure.
pub(crate) async fn are_stopped(units: &[String]) -> Result<bool, ApplyError> {
    for unit in units {
        let state = UnitState::read(unit).await?;
        let is_stopped = matches!(state.active_state.as_str(), "inactive" | "deactivating");
        if !is_stopped || state.result != "success" {
            return Ok(false);
        }
    }
    Ok(!units.is_empty())
}
