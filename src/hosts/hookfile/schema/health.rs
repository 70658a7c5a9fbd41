//! Reads the checks `health` and `primary` of a site's service from its stored hook.
//!
//! The path or the command of `health` is the last word of `verify`, as in every release. A `health` that is
//! written as a mapping has its other settings in `site.health`. All of `primary` is in `site.primary`.

use std::collections::BTreeMap;
use std::time::Duration;

use oxetcd_base::yaml::node::Node;

use super::field::{self, Expected, require};
use super::template::{check_names, optional};

/// The time that one check may take, unless `health` sets `timeout`.
pub const DEFAULT_CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// The time that an HTTP check gets beyond its timeout, to query the units and to name its failure.
const HTTP_MARGIN: Duration = Duration::from_secs(1);

/// The expectation in the error for an unknown setting of a stored service.
pub(super) const KNOWN_SETTINGS: &str =
    "only the settings that this release knows (upgrade this host)";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthSetting {
    pub test: HealthTest,
    /// The other settings, if `health` is a mapping.
    pub options: Option<HealthOptions>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HealthTest {
    Path(String),
    Command(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthOptions {
    /// The headers by name. A value that depends on a secret is `None`, because it is in a file.
    pub headers: BTreeMap<String, Option<String>>,
    pub timeout: Option<Duration>,
    pub interval: Option<Duration>,
}

impl HealthSetting {
    pub fn is_command(&self) -> bool {
        matches!(self.test, HealthTest::Command(_))
    }

    pub fn is_plain_path(&self) -> bool {
        !self.is_command() && self.options.is_none()
    }

    /// Returns the time after which the process of one check is ended, if `health` is a mapping.
    pub fn to_process_limit(&self) -> Option<Duration> {
        let timeout = self.options.as_ref().map(|_| self.to_timeout())?;
        Some(match self.test {
            HealthTest::Path(_) => timeout + HTTP_MARGIN,
            HealthTest::Command(_) => timeout,
        })
    }

    pub(super) fn to_timeout(&self) -> Duration {
        let timeout = self.options.as_ref().and_then(|options| options.timeout);
        timeout.unwrap_or(DEFAULT_CHECK_TIMEOUT)
    }

    /// Formats the setting for a plan. It omits the headers' values, which may be credentials.
    pub fn describe(&self) -> String {
        let (kind, text) = match &self.test {
            HealthTest::Path(path) => ("path", path),
            HealthTest::Command(command) => ("command", command),
        };
        let Some(options) = &self.options else {
            return text.clone();
        };

        let mut parts = vec![format!("{kind}: {text}")];
        if !options.headers.is_empty() {
            let headers = Vec::from_iter(options.headers.keys().map(|name| format!("{name}: ...")));
            parts.push(format!("headers: {{{}}}", headers.join(", ")));
        }
        for (name, time) in [("timeout", options.timeout), ("interval", options.interval)] {
            parts.extend(time.map(|time| format!("{name}: {}", time.as_secs())));
        }
        format!("{{{}}}", parts.join(", "))
    }
}

/// Reads the setting from a hook and from its `site`.
pub(super) fn read(hook: &Node, site: &Node) -> Result<Option<HealthSetting>, Expected> {
    let words = hook.get("verify").into_iter().flat_map(Node::children);
    let test = match Vec::from_iter(words.filter_map(Node::scalar))[..] {
        [.., "--path", path] => HealthTest::Path(path.to_owned()),
        [.., "--command", command] => HealthTest::Command(command.to_owned()),
        _ => return Ok(None),
    };

    let options = optional(site, "health", read_options)?;
    Ok(Some(HealthSetting { test, options }))
}

pub(super) fn read_primary(node: &Node) -> Result<HealthSetting, Expected> {
    check_names(node, &["path", "command", "options"], KNOWN_SETTINGS)?;

    let text = |name| node.get(name).and_then(Node::scalar).map(String::from);
    let test = text("path")
        .map(HealthTest::Path)
        .or_else(|| text("command").map(HealthTest::Command));
    Ok(HealthSetting {
        test: require(test, "a `path` or a `command`", node)?,
        options: optional(node, "options", read_options)?,
    })
}

fn read_options(node: &Node) -> Result<HealthOptions, Expected> {
    check_names(node, &["headers", "timeout", "interval"], KNOWN_SETTINGS)?;

    let mut headers = BTreeMap::new();
    for (name, value) in node.get("headers").map(Node::pairs).unwrap_or_default() {
        let name = require(name.scalar(), "the name of a header", name)?;
        headers.insert(name.to_owned(), value.scalar().map(String::from));
    }

    Ok(HealthOptions {
        headers,
        timeout: optional(node, "timeout", field::duration)?,
        interval: optional(node, "interval", field::duration)?,
    })
}
