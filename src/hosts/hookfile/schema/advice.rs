//! Finds odd keys, and commands that work until changes come in a burst. This module does no I/O.

use super::file::{HOST_IN_KEY, Hook};
use super::odd_key::warn_of_odd_key;
use super::warnings::SettingWarning;
use crate::loaded_units::restarts_unit;

/// Returns the warnings about odd keys and fragile commands. Working hooks can have both, so these
/// warnings never fail a check, even with `--strict`.
pub fn list_advice(hook: &Hook) -> Vec<SettingWarning> {
    let mut advice = Vec::new();
    if !hook.is_by_state() && restarts_unit(&hook.words) {
        advice.push(SettingWarning {
                template: None,
                setting: "command",
                text: String::from(
                    "`command` restarts a unit for every single change, so a few quick changes reach systemd's start limit \
                 and leave the unit down; use `restart: UNIT` instead, with `files` for what the unit reads",
                ),
            });
    }

    if hook.site.is_none() {
        advice.extend(warn_of_keys(hook));
    }
    advice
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
