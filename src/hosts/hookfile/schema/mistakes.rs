//! Recognizes the mistakes in a hook that is otherwise valid. This module does no I/O.
//!
//! The parser accepts such a hook, so that a cloud-config with it still boots, and so that a host can still
//! read the definition that it has stored.

use super::file::{HOST_IN_KEY, Hook};
use super::odd_key::warn_of_odd_key;
use super::path_item::{PathItem, PathKind};
use super::settings::HOST;
use super::warnings::SettingWarning;

impl Hook {
    /// Returns the mistakes for which a host refuses the hook.
    pub fn list_refusals(&self) -> Vec<SettingWarning> {
        if !self.is_strict() {
            return Vec::new();
        }

        let mut mistakes = self.list_written_mistakes();
        for mistake in &mut mistakes {
            mistake.text += "; if you mean it as it is, set `strict: false`";
        }
        mistakes
    }

    /// Returns the mistakes that `strict: false` lets pass, and the keys that look like mistakes. Working hooks
    /// can have both, so advice never fails a check, even with `--strict`.
    pub fn list_advice(&self) -> Vec<SettingWarning> {
        if self.site.is_some() {
            return Vec::new();
        }

        // Other programs choose the names of keys, so only the store can tell whether an odd one is wrong.
        let keys = self.list_keys().filter(|key| !has_variable(key));
        let odd_keys = keys.filter_map(|key| warn_of_odd_key(key));
        let mut advice = Vec::from_iter(odd_keys.map(to_key_mistake));
        if !self.is_strict() {
            advice.extend(self.list_written_mistakes());
        }
        advice
    }

    fn list_keys(&self) -> impl Iterator<Item = &String> {
        [&self.key].into_iter().chain(&self.more_keys)
    }

    /// Lists the mistakes of a hand-written hook. A site has checks of its own, and generates its hooks.
    fn list_written_mistakes(&self) -> Vec<SettingWarning> {
        if self.site.is_some() {
            return Vec::new();
        }

        let mut texts = Vec::from_iter(self.warnings.iter().map(|text| (*text).to_owned()));
        // That mistake has better advice for the host's name.
        if !self.warnings.contains(&HOST_IN_KEY) {
            let keys = self.list_keys().filter(|key| has_variable(key));
            texts.extend(keys.filter_map(|key| warn_of_odd_key(key)));
        }

        let mut mistakes = Vec::from_iter(texts.into_iter().map(to_key_mistake));
        mistakes.extend(self.list_literal_braces());
        mistakes.extend(self.list_value_mistakes());
        mistakes
    }

    /// Lists the mistakes that can also reach the hook of a site's service.
    pub(super) fn list_value_mistakes(&self) -> Vec<SettingWarning> {
        let mut mistakes = Vec::new();
        let mut add = |template: Option<usize>, setting: &'static str, text: Option<String>| {
            mistakes.extend(text.map(|text| SettingWarning {
                template,
                setting,
                text,
            }));
        };

        add(None, "min-healthy", self.warn_of_useless_minimum());

        for command in self.list_commands() {
            let text = self.warn_of_host(&command.name, &command.text);
            add(command.template, command.setting, text);
        }

        let templates = self
            .templates
            .iter()
            .map(|item| (&item.dest, &item.owner, &item.check_dir));
        let paths = self
            .paths
            .iter()
            .map(|item| (&item.dest, &item.owner, &item.check_dir));
        for (index, (dest, owner, check_dir)) in templates.chain(paths).enumerate() {
            let path = index
                .checked_sub(self.templates.len())
                .map(|at| &self.paths[at]);
            add(Some(index), "mode", path.and_then(warn_of_closed_directory));

            for (setting, value) in [
                ("dest", dest.to_str()),
                (
                    "check-dir",
                    check_dir.as_ref().and_then(|path| path.to_str()),
                ),
                ("owner", owner.as_deref()),
                ("link", path.and_then(to_link_target)),
            ] {
                if value.is_some_and(has_variable) {
                    let text = format!(
                        "a placeholder stays literal in {}, which is the same on all hosts; write the name itself",
                        self.name_item_setting(index, setting)
                    );
                    add(Some(index), setting, Some(text));
                }
            }
        }
        mistakes
    }

    fn warn_of_useless_minimum(&self) -> Option<String> {
        let has_no_services = self.turn.services.as_ref().is_some_and(Vec::is_empty);
        if self.min_healthy.is_none() || !has_no_services {
            return None;
        }
        Some("`min-healthy` protects nothing with `services: []`; name the service".to_owned())
    }

    /// Warns of `${host}`, which nothing replaces in `line`, which is the setting `name`.
    fn warn_of_host(&self, name: &str, line: &str) -> Option<String> {
        let rest = line.replace(HOST, "");
        let mut words = rest.split(|letter: char| !letter.is_alphanumeric() && letter != '-');
        let may_define_host = words.any(|word| word == "host")
            || self
                .environment
                .iter()
                .any(|(variable, _)| variable == "host");
        if line.contains(HOST) && !may_define_host {
            return Some(format!(
                "{HOST} is not the host's name in {name}, because only `vars` replaces it; use $(hostname) in a line for the shell"
            ));
        }
        None
    }
}

fn to_key_mistake(text: String) -> SettingWarning {
    SettingWarning {
        template: None,
        setting: "key",
        text,
    }
}

/// Warns of a directory that has the mode of a file, such as 0644.
fn warn_of_closed_directory(item: &PathItem) -> Option<String> {
    let owner_may_only_list = item.mode? & 0o500 == 0o400;
    if item.kind != PathKind::Directory || !owner_may_only_list {
        return None;
    }
    Some(String::from(
        "the `mode` of a directory lacks the execute bit, so its owner cannot open files in it; use a mode such as \"0755\" or \"0700\"",
    ))
}

fn to_link_target(item: &PathItem) -> Option<&str> {
    let PathKind::Link(target) = &item.kind else {
        return None;
    };
    target.to_str()
}

/// Returns whether a path or a name has a variable of a shell, of systemd or of Jinja.
fn has_variable(text: &str) -> bool {
    let is_name_start = |letter: char| letter.is_alphabetic() || "{(".contains(letter);
    text.split('$')
        .skip(1)
        .any(|rest| rest.starts_with(is_name_start))
        || text.contains("%H")
        || text.contains("{{")
}

#[cfg(test)]
mod tests {
    use super::super::file::parse;

    fn list_settings(key: &str, file: &str, rest: &str) -> String {
        let text = format!("key: {key}\ntemplates: [{{inline: x, {file}}}]\n{rest}");
        let hook = parse(&text).expect(&text);
        Vec::from_iter(hook.list_refusals().iter().map(|mistake| mistake.setting)).join(" ")
    }

    #[test]
    fn braces_of_other_programs_are_no_mistake() {
        for (command, expected) in [
            ("fetch {{ version }}", "command"),
            ("[fetch, '{{app.version|int}}']", "command"),
            ("run {% if a %}-v{% endif %}", "command"),
            ("run --host ${host}", "command"),
            ("docker inspect -f '{{.Id}}' {{ name }}", "command"),
            (
                "docker inspect -f '{{range .Mounts}}{{json .}}{{end}}' a",
                "",
            ),
            ("ansible all -a '{{ name }}'\nstrict: false", ""),
            ("for host in a b; do ping ${host}; done", ""),
            ("curl -w '%{http_code}' ${URL%/} | awk '{{print $1}}'", ""),
        ] {
            let found = list_settings("/a", "dest: /a", &format!("command: {command}"));
            assert_eq!(found, expected, "{command}");
        }
    }

    #[test]
    fn only_the_path_of_a_check_is_replaced() {
        for (file, expected) in [
            ("dest: '/${host}.conf'", "dest"),
            ("dest: /$HOSTNAME/a", "dest"),
            ("dest: /a-%H", "dest"),
            ("dest: /a, owner: '{{user}}'", "owner"),
            ("dest: /a, check: 't {{ path }} {{ port }}'", "check"),
            ("dest: /a@.service, check: 't {{ path }}'", ""),
        ] {
            assert_eq!(list_settings("/a", file, ""), expected, "{file}");
        }
    }

    #[test]
    fn other_paths_and_prepare_have_no_placeholders() {
        for (rest, expected) in [
            ("prepare: fetch {{ version }}", "prepare"),
            ("files: [{dest: '/${host}', directory: true}]", "dest"),
            ("files: [{dest: /b, link: /srv/$VERSION}]", "link"),
            (
                "files: [{dest: /b, copy: /a/b, check: 't {{ x }}'}]",
                "check",
            ),
            ("files: [{dest: /b, copy: /a/b, check: 't {{path}}'}]", ""),
        ] {
            let rest = format!("rollout: {{at-once: 1}}\n{rest}");
            assert_eq!(list_settings("/a", "dest: /a", &rest), expected, "{rest}");
        }
    }

    #[test]
    fn a_directory_needs_the_execute_bit() {
        for (item, expected) in [
            ("directory: true, mode: '0644'", "mode"),
            ("directory: true, mode: '0700'", ""),
            ("copy-dir: /a/b, mode: '0644'", ""),
        ] {
            let rest = format!("files: [{{dest: /b, {item}}}]");
            assert_eq!(list_settings("/a", "dest: /a", &rest), expected, "{item}");
        }
    }

    #[test]
    fn a_key_that_may_exist_gets_only_advice() {
        let hook = parse("key: /hosts/*\ncommand: id").expect("a hook");
        assert_eq!(
            (hook.list_refusals().len(), hook.list_advice().len()),
            (0, 1)
        );
    }

    #[test]
    fn strict_decides_between_a_refusal_and_advice() {
        for text in [
            "key: /a\ncommand: rm -rf /srv/cache/${host}",
            "key: /a\ncommand: echo {{ version }}",
            "key: /a\ncommand: id\nenvironment:\n  A: b\n  user: nobody",
            "key: /a\nfiles:\n- dest: /a\n  inline: |\n    text\n    mode: \"0600\"",
            "key: /a\nfiles: [{dest: '/${host}', inline: x}]",
            "key: /a\nrestart: a\nservices: []\nmin-healthy: 2",
            "key: /hosts/$hostname\ncommand: id",
            "key: /hosts/$HOSTNAME\ncommand: id",
        ] {
            for (setting, expected) in [("", (1, 0)), ("strict: false\n", (0, 1))] {
                let hook = parse(&format!("{setting}{text}\n")).expect(text);
                let found = (hook.list_refusals().len(), hook.list_advice().len());
                assert_eq!(found, expected, "{setting}{text}");
                assert!(hook.list_warnings().is_empty(), "{setting}{text}");
            }
        }
    }
}
