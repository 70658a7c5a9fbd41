//! Parses the settings that only the generated hooks of a site have: `site`, `targets` and
//! `default-mode`. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use oxetcd_base::access::site_layout::{UNIT_DIRECTORY, is_valid_name};
use oxetcd_base::yaml::node::{Node, Value};
use oxetcd_fleet::rollout::{AtOnce, Pace};
use oxetcd_template::quote::is_name;

use super::announcer::Announcer;
use super::field::{self, Expected, as_integer, as_name, expected, require};
use super::health::{self, HealthSetting, KNOWN_SETTINGS};
use super::keys::SITE_KEYS;
use super::migrate;
use super::probe::{PrimaryProbe, Probe};
use super::template::{self, optional};

/// The `verify-timeout` of a service that does not set `health-timeout`.
pub const DEFAULT_HEALTH_TIMEOUT: Duration = Duration::from_secs(30);

/// The `verify-timeout` of a service that sets `health-timeout` to the default. The unit
/// tells it from the number that a service without that setting has.
pub const WRITTEN_DEFAULT_TIMEOUT: &str = "30s";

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

/// A kind of file that systemd reads at boot, and that a site's service also applies in its turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SystemFile {
    Sysusers,
    Tmpfiles,
    Sysctl,
}

impl SystemFile {
    pub fn from_path(path: &Path) -> Option<Self> {
        if path.extension()? != "conf" {
            return None;
        }
        match path.parent()?.to_str()? {
            "/etc/sysusers.d" => Some(Self::Sysusers),
            "/etc/tmpfiles.d" => Some(Self::Tmpfiles),
            "/etc/sysctl.d" => Some(Self::Sysctl),
            _ => None,
        }
    }
}

/// Returns whether apt and dnf take `text` for a name, and not for an option, a file, a pattern or a removal.
pub fn is_package_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"+-._".contains(&byte);
    let has_other_meaning = ["-", ".deb", ".rpm"].iter().any(|end| text.ends_with(end));
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(is_allowed)
        && !has_other_meaning
}

/// Returns the unit to which a service's announcer is bound: the first `.service`, or else the first unit.
pub fn find_main_unit(units: &[String]) -> Option<&str> {
    let service = units.iter().find(|unit| unit.ends_with(".service"));
    service.or(units.first()).map(String::as_str)
}

/// Returns whether `path` configures only an announcer, so that a change of it restarts no service.
/// A service names such a path to keep or to remove a hand-written announcer. A secret header of
/// `primary` has such a path too.
pub fn is_announcer_path(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_in = |directory: &str| path.parent() == Some(Path::new(directory));

    is_primary_header(path)
        || is_in("/etc/etcd/announce.d")
        || is_in(UNIT_DIRECTORY) && name.starts_with("etcd-announce@")
}

/// Returns whether `path` has the form `/etc/etcd/primary.SITE.SERVICE.HEADER`.
pub fn is_primary_header(path: &Path) -> bool {
    if path.parent() != Some(Path::new("/etc/etcd")) {
        return false;
    }

    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let ["primary", site, service, header] = Vec::from_iter(name.splitn(4, '.'))[..] else {
        return false;
    };
    is_valid_name(site) && is_valid_name(service) && header.starts_with(char::is_alphanumeric)
}

/// Removes the site's settings from `hook`, which leaves the ordinary hook of `target`.
///
/// Leaves a hook alone that has no `site`, or whose `key` is not that of a site's hook. Without a
/// `target`, uses the first entry of `targets`.
pub(super) fn extract(
    hook: &mut Node,
    key: &str,
    target: Option<&str>,
) -> Result<Option<SiteSettings>, Expected> {
    let segments = Vec::from_iter(key.split('/'));
    let ["", "sites", name, "hooks", service] = segments[..] else {
        return Ok(None);
    };
    if hook.get("site").is_none() {
        return Ok(None);
    }

    if let Some(targets) = take(hook, "targets") {
        merge_target(hook, &targets, target)?;
    }
    let Some(node) = take(hook, "site") else {
        return Ok(None);
    };

    let mut settings = read_settings(&node, name)?;
    settings.health = health::read(hook, &node)?;
    settings.probe = Probe::new(
        (name, service),
        settings.units.clone(),
        settings.port,
        settings.health.as_ref(),
    );
    settings.announcer = settings.unit().map(|unit| {
        let probe = settings.probe.clone();
        let mut announcer = Announcer::new((name, service), unit, probe, settings.health.as_ref());
        let primary = settings.primary.as_ref();
        announcer.primary =
            primary.map(|primary| PrimaryProbe::new((name, service), settings.port, primary));
        announcer
    });

    let timeout = hook.get("verify-timeout");
    settings.has_health_timeout =
        timeout.and_then(as_integer) != Some(DEFAULT_HEALTH_TIMEOUT.as_secs());
    extract_from_files(hook, &mut settings)?;
    Ok(Some(settings))
}

/// Replaces top-level settings by those in the entry of `target`. A null removes the setting.
fn merge_target(hook: &mut Node, targets: &Node, target: Option<&str>) -> Result<(), Expected> {
    let is_selected = |entry: &&Node| {
        let mut names = list_items(entry, "for");
        target.is_none() || names.any(|name| name.scalar() == target)
    };
    let entry = targets.children().find(is_selected);
    let entry = require(entry, "an entry for this host in `targets`", targets)?;

    for (key, value) in entry.pairs() {
        match key.scalar() {
            Some("for") => {}
            Some("key") | None => return expected("the same `key` for all targets", key),
            Some(name) => {
                take(hook, name);
                if let Value::Map(pairs) = &mut hook.value
                    && value.value != Value::Null
                {
                    pairs.push((key.clone(), value.clone()));
                }
            }
        }
    }
    Ok(())
}

fn read_settings(node: &Node, name: &str) -> Result<SiteSettings, Expected> {
    let known = Vec::from_iter(SITE_KEYS.iter().map(|(name, _)| *name));
    template::check_names(node, &known, KNOWN_SETTINGS)?;
    if node.get("name").and_then(Node::scalar) != Some(name) {
        return expected("the `name` of the site that stores the hook", node);
    }

    let mut units = Vec::from_iter(optional(node, "unit", unit)?);
    for item in list_items(node, "more-units") {
        units.push(unit(item)?);
    }
    let reloading_paths = list_items(node, "reloading-paths").map(template::dest_path);

    Ok(SiteSettings {
        name: name.to_owned(),
        units,
        reloading_paths: reloading_paths.collect::<Result<_, _>>()?,
        before_start: optional(node, "before-start", script)?,
        after_start: optional(node, "after-start", script)?,
        port: optional(node, "port", port)?,
        primary: optional(node, "primary", health::read_primary)?,
        at_once: optional(node, "at-once", at_once)?,
        canary_healthy_for: optional(node, "canary-healthy-for", field::duration)?,
        backends: optional(node, "backends", backends)?.unwrap_or_default(),
        overwrites: optional(node, "overwrite", field::boolean)?.unwrap_or(false),
        packages: optional(node, "packages", packages)?.unwrap_or_default(),
        ..SiteSettings::default()
    })
}

fn list_items<'n>(node: &'n Node, name: &str) -> impl Iterator<Item = &'n Node> {
    node.get(name).into_iter().flat_map(Node::children)
}

fn script(node: &Node) -> Result<String, Expected> {
    require(node.scalar(), "a shell command", node).map(String::from)
}

fn unit(node: &Node) -> Result<String, Expected> {
    require(as_name(node), "the name of a unit", node).map(String::from)
}

fn port(node: &Node) -> Result<u16, Expected> {
    let port = as_integer::<u16>(node).filter(|port| *port > 0);
    require(port, "a port from 1 to 65535", node)
}

fn at_once(node: &Node) -> Result<AtOnce, Expected> {
    let limit = node.scalar().and_then(AtOnce::parse);
    require(limit, "a number or a percentage of hosts", node)
}

fn backends(node: &Node) -> Result<Vec<String>, Expected> {
    let items = field::list(node, "a list of services")?;

    let names = items.iter().map(|item| {
        let name = as_name(item).filter(|name| is_name(name));
        require(name, "the name of a service", item).map(String::from)
    });
    names.collect()
}

fn packages(node: &Node) -> Result<Vec<String>, Expected> {
    let items = field::list(node, "a list of packages")?;

    let names = items.iter().map(|item| {
        let name = item.scalar().filter(|name| is_package_name(name));
        require(name, "the name of a package", item).map(String::from)
    });
    names.collect()
}

/// Takes the default modes out of `files`.
fn extract_from_files(hook: &mut Node, settings: &mut SiteSettings) -> Result<(), Expected> {
    let Value::Map(pairs) = &mut hook.value else {
        return Ok(());
    };

    for (key, files) in pairs {
        let (Some("files"), Value::List(items)) = (key.scalar(), &mut files.value) else {
            continue;
        };
        if let Some(announcer) = &settings.announcer {
            migrate::drop_announcer_item(items, announcer);
        }

        for item in items {
            if let Some(mode) = optional(item, "default-mode", template::mode)?
                && let Some(dest) = optional(item, "dest", template::dest_path)?
                && item.get("mode").is_none()
            {
                settings.default_modes.insert(dest, mode);
            }
            take(item, "default-mode");
        }
    }
    Ok(())
}

/// Removes the setting `name` from a mapping, and returns its value.
fn take(mapping: &mut Node, name: &str) -> Option<Node> {
    let Value::Map(pairs) = &mut mapping.value else {
        return None;
    };
    let position = pairs
        .iter()
        .position(|(key, _)| key.scalar() == Some(name))?;
    Some(pairs.remove(position).1)
}
