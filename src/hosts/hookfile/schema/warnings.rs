//! Finds likely mistakes in a hook file that is otherwise valid. This module does no I/O.

use super::file::Hook;
use super::path_item::{PathItem, PathKind};
use super::settings::HOST;

/// A warning about one setting of a hook. Its text quotes no value other than a watched key.
pub struct SettingWarning {
    /// The position of the item in [`Hook::list_dests`], or `None` for a setting of the hook.
    pub template: Option<usize>,
    pub setting: &'static str,
    pub text: String,
}

impl Hook {
    /// Returns all warnings about the hook.
    ///
    /// Add new kinds of warning here, not to the `warnings` field. The field is hashed into the
    /// hook's digest, so a new warning there would make an unchanged hook look edited after an
    /// upgrade.
    pub fn list_warnings(&self) -> Vec<String> {
        let warnings = self.list_setting_warnings().into_iter();
        warnings.map(|warning| warning.text).collect()
    }

    /// Returns the warnings that a host reports to the cluster, where `doctor` finds them.
    pub fn list_reported_warnings(&self) -> Vec<String> {
        let mut warnings = self.list_warnings();
        warnings.retain(|text| !self.warnings.iter().any(|parsed| parsed == text));
        warnings
    }

    /// Returns all warnings about the hook, each with its setting.
    pub fn list_setting_warnings(&self) -> Vec<SettingWarning> {
        let mut warnings = Vec::new();
        let mut add = |template: Option<usize>, setting: &'static str, text: Option<String>| {
            warnings.extend(text.map(|text| SettingWarning {
                template,
                setting,
                text,
            }));
        };

        for &text in &self.warnings {
            add(None, "key", Some(text.to_owned()));
        }
        add(None, "after", self.warn_of_waiting_balancer());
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
        warnings
    }

    fn warn_of_waiting_balancer(&self) -> Option<String> {
        if self.after.is_empty() || !self.is_balancer() || !self.turn.may_follow {
            return None;
        }
        Some(String::from(
            "with `after`, this hook applies no announcement while it waits, so a failed backend keeps its traffic; \
             render the backends in a hook without `after`",
        ))
    }

    /// Returns whether the hook watches announcements, and applies them without a turn.
    fn is_balancer(&self) -> bool {
        let mut keys = self.more_keys.iter().chain([&self.key]);
        let follows_services =
            keys.any(|key| key.trim_start_matches('/').split('/').next() == Some("services"));
        follows_services && self.at_once.is_none()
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

    /// Returns the names in `services` that should already exist on a host; none without turns.
    /// Omits a service whose unit file this hook writes, because it may not exist yet.
    pub fn list_expected_services(&self) -> Vec<String> {
        // A site generates the announcer of its unit, so the two cannot disagree.
        if !self.takes_turns() || self.site.is_some() {
            return Vec::new();
        }

        let writes_unit = |name: &str| {
            let unit = format!("{}.service", name.trim_end_matches(".service"));
            self.list_dests().any(|dest| dest.ends_with(&unit))
        };
        let names = self.turn.services.iter().flatten();
        names.filter(|name| !writes_unit(name)).cloned().collect()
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
        let mut warnings = hook.list_setting_warnings();
        warnings.extend(hook.list_literal_braces());
        Vec::from_iter(warnings.iter().map(|warning| warning.setting)).join(" ")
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
    fn a_balancer_should_not_wait_for_another_hook() {
        for (key, rest, expected) in [
            ("/services/web", "after: [tls]", "after"),
            ("/services/web", "after: [tls]\nfollower: false", ""),
            ("/a", "after: [tls]", ""),
        ] {
            assert_eq!(
                list_settings(key, "dest: /a", rest),
                expected,
                "{key} {rest}"
            );
        }
    }
}
