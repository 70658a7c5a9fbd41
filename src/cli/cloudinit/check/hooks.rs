//! Validates `coreos.hooks`, and decides which hook files to write and remove.

use std::collections::BTreeSet;

use serde_yaml::{Mapping, Value};

use oxetcd_base::yaml::node::Located;
use oxetcd_base::yaml::report::{Position, Report, quoted};

use crate::document::{self, Setting};
use crate::hook_record::{HookFile, HostHooks};
use crate::{paths, quote};

/// The changes that a cloud-config makes to a host's hook files. An obsolete file is kept if it was
/// edited on the host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HookChanges {
    /// The hook files to write, one for each hook in the document.
    pub write: Vec<HookFile>,
    /// The hook files to remove, with their contents. An earlier run of `etcd-cloudinit` wrote
    /// them, but the cloud-config no longer lists them.
    pub remove: Vec<HookFile>,
    /// Whether the host has hook files other than those in `remove`. If so, the removal does not
    /// stop `etcd-hooks.service`.
    pub has_others: bool,
    /// Whether an earlier run of `etcd-cloudinit` left a list of the hook files that it wrote.
    pub has_record: bool,
}

pub(super) fn check(
    document: &document::Document,
    host: &HostHooks,
    report: &mut Report,
) -> Option<HookChanges> {
    let mut write = to_files(document.hooks.as_ref()?, report);
    let paths = document.list_paths();
    let paths: BTreeSet<String> = paths.map(|path| paths::clean(&path.value)).collect();
    let names = BTreeSet::from_iter(write.iter().map(|hook| hook.name.as_str()));
    let is_written = |name: &str| names.contains(name) || paths.contains(&paths::hook(name));

    let mut remove = Vec::new();
    for (name, content) in &host.recorded {
        if is_written(name) || !host.files.contains_key(name) {
            continue;
        }
        if host.is_unchanged(name) {
            let name = name.clone();
            let content = content.clone();
            remove.push(HookFile { name, content });
            continue;
        }

        let message = format!(
            "hook {name} is no longer in the document, but {} was changed since it was written; the file is kept",
            paths::hook(name)
        );
        report.note(Position::default(), message);
    }

    if document.ignored.hooks {
        for hook in remove.drain(..) {
            let message = format!(
                "hook {} is kept, because a part of the document that may define it is ignored; correct or remove that part",
                hook.name
            );
            report.warning(Position::default(), message);
            write.push(hook);
        }
    }

    let is_other = |name: &String| remove.iter().all(|hook: &HookFile| hook.name != *name);
    Some(HookChanges {
        has_others: host.files.keys().any(is_other),
        has_record: !host.recorded.is_empty(),
        write,
        remove,
    })
}

fn to_files(hooks: &[document::Hook], report: &mut Report) -> Vec<HookFile> {
    let mut names = BTreeSet::new();
    let mut files = Vec::new();
    for hook in hooks {
        let Some(file) = to_file(hook, report) else {
            continue;
        };
        if !names.insert(file.name.clone()) {
            let message = format!("duplicate hook name {}", file.name);
            report.error(hook.position, message);
        }
        files.push(file);
    }
    files
}

fn to_file(hook: &document::Hook, report: &mut Report) -> Option<HookFile> {
    let name = name(hook, report);
    let file = group(hook, &hook.settings, report)?;
    let name = name?;

    let content = match serde_yaml::to_string(&file) {
        Ok(content) => content,
        Err(error) => {
            return report.reject(
                hook.position,
                format!("hook {name} cannot be written: {error}"),
            );
        }
    };

    // Validate the generated file again here, because a user of this library can build a hook
    // directly, and so bypass the checks in `document::parse`.
    let problems = oxetcd_hookfile::schema::file::parse(&content)
        .err()
        .unwrap_or_default();
    for problem in &problems {
        report.error(hook.position, format!("hook {name}: {problem}"));
    }
    problems.is_empty().then_some(HookFile { name, content })
}

/// Converts settings to the YAML mapping that is written to the hook file.
fn group(
    hook: &document::Hook,
    settings: &[(&'static str, Setting)],
    report: &mut Report,
) -> Option<Value> {
    let mut mapping = Mapping::new();
    for (key, setting) in settings {
        mapping.insert(Value::from(*key), value(hook, key, setting, report)?);
    }
    Some(Value::Mapping(mapping))
}

fn value(
    hook: &document::Hook,
    key: &str,
    setting: &Setting,
    report: &mut Report,
) -> Option<Value> {
    Some(match setting {
        Setting::Bool(value) => Value::from(*value),
        Setting::Text(text) => Value::from(text.as_str()),
        Setting::Number(text) => number(key, text, report)?,
        Setting::List(words) => words
            .iter()
            .map(|word| Value::from(word.as_str()))
            .collect(),
        Setting::Map(variables) => environment(hook, variables, report)?,
        Setting::Group(settings) => group(hook, settings, report)?,
        Setting::Groups(groups) => {
            let groups = groups.iter().map(|group| value(hook, key, group, report));
            Value::Sequence(groups.collect::<Option<_>>()?)
        }
    })
}

fn name(hook: &document::Hook, report: &mut Report) -> Option<String> {
    let Some(Located { value, position }) = &hook.name else {
        return report.reject(hook.position, "a hook has no name");
    };

    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let is_valid = value.bytes().all(is_allowed) && !value.starts_with(['.', '-']);
    if !is_valid || value.is_empty() || value.len() > 200 {
        let message = format!(
            "{} is not a valid name of a hook, expected at most 200 letters, digits, -, _ and .",
            quoted(value)
        );
        return report.reject(*position, message);
    }
    Some(value.clone())
}

fn number(key: &str, value: &Located<String>, report: &mut Report) -> Option<Value> {
    let text = value.value.as_str();
    let digits = text.starts_with(|letter: char| letter.is_ascii_digit() || letter == '.');
    match (text.parse::<u64>(), text.parse::<f64>()) {
        (Ok(whole), _) => Some(Value::from(whole)),
        (Err(_), Ok(number)) if digits && number.is_finite() => Some(Value::from(number)),
        (Err(_), _) => {
            let message = format!("the {key} of a hook is {}, expected a number", quoted(text));
            report.reject(value.position, message)
        }
    }
}

fn environment(
    hook: &document::Hook,
    variables: &[(String, String)],
    report: &mut Report,
) -> Option<Value> {
    let mut mapping = Mapping::new();
    for (name, value) in variables {
        if let Some(reason) = quote::find_unfit(name, value) {
            let message = format!("the value of {} of a hook {reason}", quoted(name));
            return report.reject(hook.position, message);
        }
        mapping.insert(Value::from(name.as_str()), Value::from(value.as_str()));
    }
    Some(Value::Mapping(mapping))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn located(value: &str) -> Located<String> {
        Located {
            value: String::from(value),
            position: Position::default(),
        }
    }

    fn hook(settings: Vec<(&'static str, Setting)>) -> document::Hook {
        document::Hook {
            position: Position::default(),
            name: Some(located("proxy")),
            settings,
        }
    }

    fn text(text: &str) -> Setting {
        Setting::Text(String::from(text))
    }

    #[test]
    fn the_file_of_a_hook_is_read_back() {
        let words = ["echo", "yes", "0x1", "a: b\n"].map(String::from);
        let hook = hook(vec![
            ("key", text("/services")),
            ("command", Setting::List(words.to_vec())),
            ("recursive", Setting::Bool(true)),
            ("timeout", Setting::Number(located("2.5"))),
            ("debounce", Setting::Number(located("100"))),
            (
                "environment",
                Setting::Map(vec![("A".into(), "null".into())]),
            ),
        ]);
        let mut report = Report::default();
        let checked = to_files(&[hook], &mut report);
        assert_eq!(report, Report::default());
        let read: Value = serde_yaml::from_str(&checked[0].content).expect("YAML");
        assert_eq!(read["key"], "/services");
        assert_eq!(read["recursive"], true);
        assert_eq!(read["timeout"], 2.5);
        assert_eq!(read["debounce"], 100);
        assert_eq!(read["environment"]["A"], "null");
        let read = read["command"].as_sequence().expect("a list").iter();
        assert_eq!(read.filter_map(Value::as_str).collect::<Vec<_>>(), words);
    }

    #[test]
    fn templates_are_written_as_they_are_in_the_document() {
        let template = Setting::Group(vec![
            ("dest", text("/etc/app.conf")),
            ("inline", text("a\n{{ get('/a') }}\n")),
            ("mode", text("0640")),
        ]);
        let wait = Setting::Group(vec![("min", Setting::Number(located("2")))]);
        let hook = hook(vec![
            ("key", text("/a")),
            ("templates", Setting::Groups(vec![template])),
            ("wait", wait),
        ]);
        let mut report = Report::default();
        let checked = to_files(&[hook], &mut report);
        assert_eq!(report, Report::default());
        let read: Value = serde_yaml::from_str(&checked[0].content).expect("YAML");
        assert_eq!(read["templates"][0]["mode"], "0640");
        assert_eq!(read["wait"]["min"], 2);
        assert!(oxetcd_hookfile::schema::file::parse(&checked[0].content).is_ok());
    }

    #[test]
    fn missing_and_invalid_settings_are_rejected() {
        let is_rejected = |hooks: &[document::Hook]| {
            let mut report = Report::default();
            to_files(hooks, &mut report);
            report.has_errors()
        };
        let (key, command) = (("key", text("/k")), ("command", text("true")));
        let good = hook(vec![key.clone(), command.clone()]);
        assert!(!is_rejected(std::slice::from_ref(&good)));
        assert!(is_rejected(&[hook(vec![key.clone()])]));
        assert!(is_rejected(&[hook(vec![command.clone()])]));
        let with = |more| hook(vec![key.clone(), command.clone(), more]);
        assert!(is_rejected(&[with((
            "timeout",
            Setting::Number(located("soon"))
        ))]));
        assert!(is_rejected(&[with((
            "environment",
            Setting::Map(vec![("1=".into(), "x".into())])
        ))]));
        for name in [
            None,
            Some(located("../x")),
            Some(located("")),
            Some(located(".x")),
        ] {
            assert!(is_rejected(&[document::Hook {
                name,
                ..good.clone()
            }]));
        }
        assert!(is_rejected(&[good.clone(), good]));
    }
}
