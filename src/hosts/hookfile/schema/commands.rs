//! Lists the commands of a hook, and finds the template braces that would stay literal in them.
//! This module does no I/O.

use super::file::Hook;
use super::warnings::SettingWarning;

/// A setting whose text reaches a command.
pub(super) struct CommandText {
    /// The position of the item in [`Hook::list_dests`], or `None` for a setting of the hook.
    pub(super) template: Option<usize>,
    pub(super) setting: &'static str,
    /// The name of the setting in messages.
    pub(super) name: String,
    pub(super) text: String,
}

impl Hook {
    /// Lists the hook's commands and its `environment`.
    pub(super) fn list_commands(&self) -> Vec<CommandText> {
        let variables = Vec::from_iter(self.environment.iter().map(|(_, value)| value.clone()));
        let mut commands = Vec::new();
        for (setting, name, words) in [
            ("command", "`command`", Some(&self.words)),
            ("verify", "`verify`", self.verify.as_ref()),
            ("prepare", "`prepare`", self.prepare.as_ref()),
            (
                "retire-command",
                "`retire-command`",
                self.retire_command.as_ref(),
            ),
            ("check", "the hook-level `check`", self.files.check.as_ref()),
            ("environment", "`environment`", Some(&variables)),
        ] {
            commands.extend(words.map(|words| CommandText {
                template: None,
                setting,
                name: name.to_owned(),
                text: words.join(" "),
            }));
        }

        let template_checks = self.templates.iter().map(|item| item.check.as_ref());
        let checks = template_checks.chain(self.paths.iter().map(|item| item.check.as_ref()));
        for (index, check) in checks.enumerate() {
            commands.extend(check.map(|check| CommandText {
                template: Some(index),
                setting: "check",
                name: self.name_item_setting(index, "check"),
                text: check.command("FILE").join(" "),
            }));
        }
        commands
    }

    /// Returns the name in messages of a `setting` of the item at `index` in [`Hook::list_dests`].
    pub(super) fn name_item_setting(&self, index: usize, setting: &str) -> String {
        if index < self.templates.len() {
            format!("the `{setting}` of template {}", index + 1)
        } else {
            format!("the `{setting}` of an item in `files`")
        }
    }

    /// Returns a mistake for each command with template braces, which nothing renders.
    pub(super) fn list_literal_braces(&self) -> Vec<SettingWarning> {
        let to_mistake = |command: CommandText| {
            Some(SettingWarning {
                template: command.template,
                setting: command.setting,
                text: describe_braces(&command.name, &command.text)?,
            })
        };
        self.list_commands()
            .into_iter()
            .filter_map(to_mistake)
            .collect()
    }
}

fn describe_braces(name: &str, line: &str) -> Option<String> {
    if line.replace(' ', "").contains("{{path}}") {
        return Some(format!(
            "{{{{path}}}} stays literal in {name}, because only the `check` of a template replaces it; write the file's path instead"
        ));
    }
    if has_jinja_tag(line) {
        return Some(format!(
            "template braces stay literal in {name}, because only files are rendered; write the value itself, or render a script and run that"
        ));
    }
    None
}

/// Returns whether a command has a tag of Jinja, rather than of Go as in `docker ps --format`.
fn has_jinja_tag(line: &str) -> bool {
    let has_statement = line.split("{%").skip(1).any(|rest| {
        let keyword = rest.trim_start_matches('-').split_whitespace().next();
        matches!(keyword, Some("if" | "for" | "set"))
    });

    let mut tags = line
        .split("{{")
        .skip(1)
        .filter_map(|rest| rest.split_once("}}"));
    let has_expression = tags.any(|(tag, _)| {
        let tag = tag.trim_matches('-').trim();
        let is_go = matches!(tag, "end" | "else" | "println")
            || tag
                .split([' ', '('])
                .any(|word| word.starts_with(['.', '$']));
        !is_go && tag.starts_with(|letter: char| letter.is_alphabetic() || "_('".contains(letter))
    });
    has_statement || has_expression
}
