//! Parses and holds the guards that a hook writes. `guards` says what they mean.

use oxetcd_base::yaml::node::Node;

use super::field::{Expected, OnFailure, as_bool, as_count, describe, expected, name_of};
use super::keys::{AT_ONCE, EXPIRING_KEYS};

/// The settings `on-failure` and `rollout`, if the hook has them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WrittenGuards {
    pub(super) on_failure: Option<OnFailure>,
    pub(super) rollout: Option<Rollout>,
}

/// The value of the setting `rollout`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rollout {
    Declined,
    Turns { at_once: u32, expiring_keys: bool },
}

impl Rollout {
    pub(super) fn to_at_once(self) -> Option<u32> {
        match self {
            Self::Declined => None,
            Self::Turns { at_once, .. } => Some(at_once),
        }
    }
}

/// Parses the `rollout` setting.
pub(super) fn rollout(node: &Node) -> Result<Rollout, Expected> {
    const WHAT: &str = "{at-once: NUMBER}, {expiring-keys: true}, both, or false";
    if as_bool(node) == Some(false) {
        return Ok(Rollout::Declined);
    }
    if let Some(key) = node.other_keys(&[AT_ONCE, EXPIRING_KEYS]).next() {
        return Err(Expected::stray_key(&name_of(key), key, WHAT));
    }
    if node.pairs().is_empty() {
        return expected(WHAT, node);
    }

    let refuse = |name, value, what| Expected::inside(name, value, what, &describe(value));
    let at_once = match node.get(AT_ONCE) {
        Some(value) => as_count::<u32>(value)
            .filter(|count| *count > 0)
            .ok_or_else(|| refuse(AT_ONCE, value, "a number of hosts, 1 or more"))?,
        None => 1,
    };
    let expiring_keys = match node.get(EXPIRING_KEYS) {
        Some(value) => {
            as_bool(value).ok_or_else(|| refuse(EXPIRING_KEYS, value, "true or false"))?
        }
        None => false,
    };
    Ok(Rollout::Turns {
        at_once,
        expiring_keys,
    })
}
