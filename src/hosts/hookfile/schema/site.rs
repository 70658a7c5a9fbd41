//! Parses the settings that only the generated hooks of a site have: `site`, `targets` and
//! `default-mode`. This module does no I/O.

use std::path::Path;
use std::time::Duration;

use oxetcd_base::access::site_layout::{UNIT_DIRECTORY, is_valid_name};
use oxetcd_base::yaml::node::{Node, Value};

use super::announcer::Announcer;
use super::field::{Expected, as_integer, expected, require};
use super::health;
use super::probe::{PrimaryProbe, Probe};
use super::site_keys::read_settings;
use super::template::{self, optional};

pub use super::site_keys::is_package_name;
pub use super::site_settings::{SiteSettings, find_main_unit};

/// The `verify-timeout` of a service that does not set `health-timeout`.
pub const DEFAULT_HEALTH_TIMEOUT: Duration = Duration::from_secs(30);

/// The `verify-timeout` of a service that sets `health-timeout` to the default. The unit
/// tells it from the number that a service without that setting has.
pub const WRITTEN_DEFAULT_TIMEOUT: &str = "30s";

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
        let mut names = entry.get("for").into_iter().flat_map(Node::children);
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

/// Takes the default modes out of `files`. Drops the announcer's item, because a host derives that
/// unit from the hook's settings.
fn extract_from_files(hook: &mut Node, settings: &mut SiteSettings) -> Result<(), Expected> {
    let Value::Map(pairs) = &mut hook.value else {
        return Ok(());
    };

    for (key, files) in pairs {
        let (Some("files"), Value::List(items)) = (key.scalar(), &mut files.value) else {
            continue;
        };
        if let Some(path) = settings.announcer.as_ref().map(Announcer::to_path) {
            items.retain(|item| item.get("dest").and_then(Node::scalar) != path.to_str());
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
