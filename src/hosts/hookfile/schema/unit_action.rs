//! The settings `reload` and `restart`, which name units in place of a command. This module does no I/O.

use oxetcd_base::yaml::node::Node;
use oxetcd_base::yaml::scalar::parse_bool;

use super::field::{Expected, as_name, expected, list_values, require};

/// The unit that runs the hooks.
pub(crate) const OWN_UNIT: &str = "etcd-hooks.service";

const UNITS_MAX: usize = 64;
const UNIT_BYTES_MAX: usize = 240;

const UNIT_SUFFIXES: [&str; 8] = [
    ".service",
    ".socket",
    ".timer",
    ".path",
    ".target",
    ".mount",
    ".automount",
    ".swap",
];

/// The units that a hook reloads or restarts after a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnitAction {
    /// The full names of the units, in their order.
    pub units: Vec<String>,
    pub reloads: bool,
}

impl UnitAction {
    /// Returns the closest single command. It stands for the action in listings and digests, and
    /// runs only on a host that systemd has not booted.
    pub(super) fn to_command(&self) -> Vec<String> {
        let verb = if self.reloads {
            "try-reload-or-restart"
        } else {
            "try-restart"
        };

        let mut words = vec![String::from("systemctl"), String::from(verb)];
        words.extend_from_slice(&self.units);
        words
    }
}

/// Returns the full name of the unit that a user means by `text`, or `None` if it is invalid.
pub fn to_unit_name(text: &str) -> Option<String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || br":_.-@\".contains(&byte);
    let is_flag = text.len() > 1 && parse_bool(text).is_some();
    let is_valid = text.len() <= UNIT_BYTES_MAX
        && text.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '\\')
        && text.split('\\').skip(1).all(begins_with_escape)
        && !text.ends_with('.')
        && text.bytes().all(is_allowed);
    if is_flag || !is_valid {
        return None;
    }

    let has_suffix = UNIT_SUFFIXES.iter().any(|suffix| text.ends_with(suffix));
    let unit = if has_suffix {
        text.to_owned()
    } else {
        format!("{text}.service")
    };
    let lacks_instance = unit.contains("@.");
    (!lacks_instance).then_some(unit)
}

/// Returns whether the text after a backslash is what `systemd-escape` writes there, such as `x2d`.
fn begins_with_escape(text: &str) -> bool {
    matches!(text.as_bytes(), [b'x', high, low, ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit())
}

/// Parses the name of a unit, or a list of names.
pub(super) fn units(node: &Node) -> Result<Vec<String>, Expected> {
    let items = list_values(node);
    if !(1..=UNITS_MAX).contains(&items.len()) {
        return expected("from 1 to 64 units", node);
    }

    let mut names = Vec::new();
    for item in items {
        let name = unit(item)?;
        if names.contains(&name) {
            return expected("each unit only once", item);
        }
        names.push(name);
    }
    Ok(names)
}

fn unit(node: &Node) -> Result<String, Expected> {
    const WHAT: &str = "the name of one systemd unit, such as nginx, or a list such as [a, b]";

    let name = require(as_name(node).and_then(to_unit_name), WHAT, node)?;
    if name == "systemctl.service" {
        return expected("only the names of units, without a command", node);
    }
    if name == OWN_UNIT {
        return expected("a unit other than the one that runs the hook", node);
    }
    Ok(name)
}
