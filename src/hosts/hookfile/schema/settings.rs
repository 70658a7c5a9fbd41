//! The settings that all of a hook's templates share: `vars`, `strict`, `check` and `drift`. This
//! module does no I/O.

use oxetcd_base::api::is_clean;
use oxetcd_base::yaml::node::Node;
use oxetcd_template::confd::conversion::is_converted;
use oxetcd_template::watched::subject::Subject;

use super::field::{Expected, as_name, as_str, expected, list_values, require};
use super::template::WATCHED;

/// The placeholder for the host's name in `vars`.
pub const HOST: &str = "${host}";

const VARS_MAX: usize = 64;

/// The settings of a hook's files. Only `check` and `strict` are also valid without files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileSettings {
    /// The keys whose values define template variables. Later keys override earlier keys.
    pub vars: Vec<VarsKey>,
    /// The setting `strict` as it is written. `is_strict_for` supplies its default.
    pub strict: Option<bool>,
    /// The command that must pass before the hook's command, with all new files in place.
    pub check: Option<Vec<String>>,
    pub drift: OnDrift,
}

impl FileSettings {
    /// Returns whether a type mistake in `template`, such as text used as a number, fails the
    /// rendering. A template of confd tests text on purpose, so it is not strict by default.
    pub(crate) fn is_strict_for(&self, template: &str) -> bool {
        self.strict.unwrap_or_else(|| !is_converted(template))
    }
}

/// The action when another program changes a rendered file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnDrift {
    /// Write the file again, and run the command.
    #[default]
    Restore,
    /// Report the edit, and keep the edited file until the rendered content changes.
    Report,
}

/// A normalized key from the `vars` setting. It may contain the placeholder `${host}`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VarsKey(String);

impl VarsKey {
    /// Returns the key without expanding `${host}`.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the key on the host with the name `host`.
    pub fn expand(&self, host: &str) -> String {
        self.0.replace(HOST, host)
    }

    /// Returns whether the key contains `${host}`. A per-host key is optional, whereas every other
    /// `vars` key must exist.
    pub fn is_per_host(&self) -> bool {
        self.0.contains(HOST)
    }
}

/// Parses the `vars` setting, which is a key or a list of keys. Fails unless the hook watches all
/// of those keys.
pub(super) fn vars(node: &Node, subjects: &[Subject]) -> Result<Vec<VarsKey>, Expected> {
    let items = list_values(node);
    if !(1..=VARS_MAX).contains(&items.len()) {
        return expected("from 1 to 64 keys", node);
    }

    let mut keys = Vec::new();
    for item in items {
        let key = vars_key(item, subjects)?;
        if keys.contains(&key) {
            return expected("each key only once", item);
        }
        keys.push(key);
    }
    Ok(keys)
}

fn vars_key(node: &Node, subjects: &[Subject]) -> Result<VarsKey, Expected> {
    const KEY: &str = "a key that holds a YAML or JSON document, such as /config/web/vars.yml, without //, . or .. in it";
    const PLAIN: &str = "a key without a pattern, and with no placeholder other than ${host}";

    let text = as_name(node).filter(|text| is_clean(text) && !text.contains(char::is_control));
    let text = require(text, KEY, node)?;

    let literal = text.replace(HOST, "");
    if literal.contains(['$', '{', '}', '*']) || literal.contains("%H") {
        return expected(PLAIN, node);
    }

    // Require the `vars` key to be at or below one of the hook's watched keys.
    //
    // A watched key such as `/config/${host}` does not count. It is watched literally, whereas the
    // same text in `vars` expands to a key such as `/config/web1`.
    let watched = subjects
        .iter()
        .filter(|subject| !subject.key.contains(HOST))
        .find_map(|subject| subject.api.to_key(text).filter(|key| subject.has_key(key)));
    require(watched, WATCHED, node).map(VarsKey)
}

pub(super) fn drift(node: &Node) -> Result<OnDrift, Expected> {
    match as_str(node) {
        Some("restore") => Ok(OnDrift::Restore),
        Some("report") => Ok(OnDrift::Report),
        _ => expected("restore or report", node),
    }
}
