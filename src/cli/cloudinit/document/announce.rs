//! Parses the `coreos.announce` section of a cloud-config, which lists the services to announce.

use oxetcd_base::api::Api;
use oxetcd_base::util::duration::{self, Unit};
use oxetcd_base::yaml::node::{Entry, Located, Node, Value};
use oxetcd_base::yaml::report::{Position, Report, quoted, suggestion};
use oxetcd_base::yaml::scalar::{parse_bool, parse_integer};
use oxetcd_hookfile::announce_settings::{self, CHECKS, DELAYS, Kind, SECONDS, SETTINGS};

use super::Variables;

/// An item of `coreos.announce`, before validation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Announcement {
    /// The position of the item's first line in the document.
    pub(crate) position: Position,
    /// The name of the systemd unit whose service is announced.
    pub(crate) unit: Option<Located<String>>,
    /// The item's settings, as environment variables for `etcdctl announce`.
    pub(crate) variables: Variables,
}

/// Parses an item of `coreos.announce`. Any invalid setting is an error, because ignoring a
/// mistyped health check could announce a broken service.
pub(super) fn parse(node: &Node, report: &mut Report) -> Option<Announcement> {
    const WHAT: &str = "an item of coreos.announce";
    let position = node.position.without_column();
    if !node.is_map() {
        let message = format!("{WHAT} must be a mapping with unit and value");
        return report.reject(position, message);
    }

    let mut item = Announcement {
        position,
        ..Announcement::default()
    };
    for entry in node.entries(WHAT, report) {
        let name = entry.name.replace('_', "-");
        if name == "unit" {
            item.unit = value(&entry, Kind::Text, report).map(|value| Located {
                value,
                position: entry.position,
            });
        } else if let Some((_, kind)) = SETTINGS.iter().find(|(known, _)| *known == name) {
            // Store an invalid value as empty, so that it is not reported a second time as missing.
            let value = value(&entry, *kind, report).or(Some(String::new()));
            let variable = announce_settings::variable(&name);
            item.variables.set(&variable, value, entry.position);
        } else {
            let known = SETTINGS.map(|(name, _)| name);
            let mut hint = suggestion(&name, known.into_iter().chain(["unit"]));
            if hint.is_empty() {
                hint = format!("; expected unit, {}", known.join(", "));
            }
            let message = format!("unknown key {} in {WHAT}{hint}", quoted(entry.written));
            report.error(entry.position, message);
        }
    }
    Some(item)
}

/// Validates a setting, and converts it to the value of its environment variable.
fn value(entry: &Entry<'_>, kind: Kind, report: &mut Report) -> Option<String> {
    let what = format!("{} in coreos.announce", entry.written);
    let Value::Scalar { text, plain } = &entry.value.value else {
        let message = match entry.value.value {
            Value::Null => format!("{what} is empty; give it a value, or remove it"),
            Value::Scalar { .. }
            | Value::Bytes(_)
            | Value::Invalid(_)
            | Value::List(_)
            | Value::Map(_) => format!("{what} must be text; put JSON or a command in quotes"),
        };
        return report.reject(entry.position, message);
    };

    let expected = match kind {
        Kind::Text => return Some(text.clone()),
        Kind::Api if Api::from_name(text).is_some() => return Some(text.clone()),
        Kind::Api => Api::NAMES.join(" or "),
        Kind::Boolean => match parse_bool(text) {
            Some(value) => return Some(value.to_string()),
            None => String::from("true or false"),
        },
        Kind::Seconds | Kind::Delay | Kind::Checks => {
            let (range, unit) = if kind == Kind::Seconds {
                (SECONDS, "seconds")
            } else if kind == Kind::Delay {
                (DELAYS, "seconds")
            } else {
                (CHECKS, "checks")
            };

            let number = parse_integer(text, *plain).and_then(|number| number.try_into().ok());
            let with_unit = duration::parse_whole(text, Unit::SECONDS).ok();
            let number = if kind == Kind::Checks {
                number
            } else {
                number.or(with_unit)
            };
            if let Some(number) = number.filter(|number: &u64| range.contains(number)) {
                return Some(number.to_string());
            }

            let (least, most) = range.into_inner();
            format!("a whole number of {unit} from {least} to {most}")
        }
    };

    let message = format!("{what} is {}, expected {expected}", quoted(text));
    report.reject(entry.position, message)
}
