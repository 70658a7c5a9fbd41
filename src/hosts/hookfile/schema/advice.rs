//! Finds odd keys, and commands that work until a line fails or changes come in a burst. This module does no I/O.

use super::file::{HOST_IN_KEY, Hook};
use super::odd_key::warn_of_odd_key;
use super::warnings::SettingWarning;
use crate::unit_calls::list_called_units;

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
        advice.extend(warn_of_ignored_failures(hook));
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

fn warn_of_ignored_failures(hook: &Hook) -> Vec<SettingWarning> {
    let mut warnings = Vec::new();
    let mut add = |template, setting, name: String| {
        let text = format!(
            "{name} has several lines, but only a failure of the last one counts; begin it with `set -e`, or with \
             `set +e` if that is intended"
        );
        warnings.push(SettingWarning {
            template,
            setting,
            text,
        });
    };

    for (setting, words) in [
        ("command", Some(&hook.words)),
        ("check", hook.files.check.as_ref()),
        ("verify", hook.verify.as_ref()),
        ("prepare", hook.prepare.as_ref()),
        ("retire-command", hook.retire_command.as_ref()),
    ] {
        if words.is_some_and(|words| ignores_failures(words)) {
            add(None, setting, format!("`{setting}`"));
        }
    }

    let template_checks = hook.templates.iter().map(|item| item.check.as_ref());
    let checks = template_checks.chain(hook.paths.iter().map(|item| item.check.as_ref()));
    for (index, check) in checks.enumerate() {
        if check.is_some_and(|check| ignores_failures(&check.command("FILE"))) {
            add(Some(index), "check", String::from("the `check` of a file"));
        }
    }
    warnings
}

/// Returns whether a command restarts a fixed unit, with `systemctl` or `service`.
fn restarts_unit(command: &[String]) -> bool {
    !list_called_units(&command.join(" "), |verb| verb.ends_with("restart")).is_empty()
}

/// Returns whether a command is a shell script that goes on to its next line after a failure.
fn ignores_failures(command: &[String]) -> bool {
    let [shell, flags, script, ..] = command else {
        return false;
    };
    let is_shell = matches!(to_program(shell), "sh" | "bash" | "dash");
    if !is_shell || !flags.ends_with('c') || is_errexit(flags) {
        return false;
    }

    let mut lines = Vec::from_iter(script.lines().map(str::trim));
    lines.retain(|line| !line.is_empty() && !line.starts_with('#'));
    if lines.iter().any(|line| chooses_errexit(line)) {
        return false;
    }

    // The status of the last line is that of the script.
    lines.pop();
    lines.iter().any(|line| {
        let continues = line.ends_with(['\\', '|']) || line.ends_with("&&");
        !continues && !line.contains("|| exit")
    })
}

/// Returns whether a line turns the shell's option `-e` on or off.
fn chooses_errexit(line: &str) -> bool {
    line.split([';', '&']).any(|call| {
        let mut words = call.split_whitespace();
        words.next() == Some("set") && words.any(is_errexit)
    })
}

fn is_errexit(word: &str) -> bool {
    word == "errexit" || word.starts_with(['-', '+']) && word.contains('e')
}

fn to_program(word: &str) -> &str {
    word.rsplit_once('/').map_or(word, |(_, name)| name)
}
