//! The parsed settings of a site's service.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use oxetcd_fleet::rollout::{AtOnce, Pace};

use super::announcer::Announcer;
use super::health::HealthSetting;
use super::probe::Probe;

/// The settings of a hook that implements one service of a site.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SiteSettings {
    pub name: String,
    /// The units of `restart` or `reload`.
    pub units: Vec<String>,
    /// The paths with `on-change: reload`.
    pub reloading_paths: BTreeSet<PathBuf>,
    pub before_start: Option<String>,
    pub after_start: Option<String>,
    pub port: Option<u16>,
    pub health: Option<HealthSetting>,
    pub primary: Option<HealthSetting>,
    /// The check that follows from the units, the port and `health`.
    pub probe: Probe,
    /// Whether the service sets `health-timeout`, which then applies to reloads too.
    pub has_health_timeout: bool,
    /// The announcer, if the service has a unit.
    pub announcer: Option<Announcer>,
    pub at_once: Option<AtOnce>,
    pub canary_healthy_for: Option<Duration>,
    /// The services whose instances the templates list.
    pub backends: Vec<String>,
    /// Whether the hook may replace a differing file that no hook has written.
    pub overwrites: bool,
    /// The sorted names of the packages that the host must have.
    pub packages: Vec<String>,
    /// The `default-mode` of each file that has one, by destination.
    pub default_modes: BTreeMap<PathBuf, u32>,
}

impl SiteSettings {
    pub fn unit(&self) -> Option<&str> {
        find_main_unit(&self.units)
    }

    pub fn to_pace(&self) -> Pace {
        Pace {
            at_once: self.at_once.unwrap_or(AtOnce::ONE),
            has_before_start: self.before_start.is_some(),
        }
    }
}

/// Returns the unit to which a service's announcer is bound: the first `.service`, or else the first unit.
pub fn find_main_unit(units: &[String]) -> Option<&str> {
    let service = units.iter().find(|unit| unit.ends_with(".service"));
    service.or(units.first()).map(String::as_str)
}
