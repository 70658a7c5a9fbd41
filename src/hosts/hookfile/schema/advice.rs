//! Finds odd keys, and commands that work until changes come in a burst. This module does no I/O.

use super::file::{HOST_IN_KEY, Hook};
use super::odd_key::warn_of_odd_key;
use super::warnings::SettingWarning;

/// Returns the warnings about odd keys and fragile commands. Working hooks can have both, so these
/// warnings never fail a check, even with `--strict`.
pub fn list_advice(hook: &Hook) -> Vec<SettingWarning> {
    if hook.site.is_some() {
        return Vec::new();
    }
    warn_of_keys(hook)
}

fn warn_of_keys(hook: &Hook) -> Vec<SettingWarning> {
    // That warning has better advice for the host's name.
    if hook.warnings.contains(&HOST_IN_KEY) {
        return Vec::new();
    }

    let keys = [&hook.key].into_iter().chain(&hook.more_keys);
    let to_warning = |text| SettingWarning {
        template: None,
        setting: "key",
        text,
    };
    let texts = keys.filter_map(|key| warn_of_odd_key(key));
    texts.map(to_warning).collect()
}
