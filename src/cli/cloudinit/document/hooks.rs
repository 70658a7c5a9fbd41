//! Parses `coreos.hooks`, which defines hooks in a cloud-config.
//!
//! The items have the same schema as hook files, but a more lenient syntax. They may use YAML 1.1,
//! merge keys and `_` in place of `-`, and keys that resemble no setting are ignored. Each item is therefore
//! normalized to hook file syntax before validation.

use oxetcd_base::util::nearest::nearest;
use oxetcd_base::yaml::node::{Entry, Located, Node, Value};
use oxetcd_base::yaml::report::{Position, Report, quoted};
use oxetcd_hookfile::schema::file;
use oxetcd_hookfile::schema::keys::{
    FILE_ITEM_KEYS, HOOK_KEYS, HookKey, Shape, TEMPLATE_ITEM_KEYS,
};

use super::ignored::find_meant;

/// The security settings of a hook. A misspelling of these names is an error, because ignoring the
/// setting could make a command run as root, or leave a file world-readable.
const RESTRICTIONS: [&str; 3] = ["user", "mode", "owner"];

/// A hook defined by one item of the document's `coreos.hooks` list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hook {
    /// The position of the item's first line in the document.
    pub position: Position,
    /// The hook's name. Its file is called `<name>.yaml`.
    pub name: Option<Located<String>>,
    /// The settings to write to the hook's file, as (name, value) pairs. If a name is repeated, the
    /// last value wins.
    pub settings: Vec<(&'static str, Setting)>,
}

/// The value of one setting in a hook's YAML file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Setting {
    /// The value of a flag, as in `recursive: true`.
    Bool(bool),
    /// A single string, such as a key or a shell command.
    Text(String),
    /// A number, kept as its original text.
    Number(Located<String>),
    /// A list of strings, such as the arguments of a command.
    List(Vec<String>),
    /// The names and values of environment variables.
    Map(Vec<(String, String)>),
    /// A nested mapping of settings, as in `wait: {min: 1, max: 10}`.
    Group(Vec<(&'static str, Setting)>),
    /// A list of nested mappings, such as the templates of a hook.
    Groups(Vec<Setting>),
}

/// A value in two forms: a YAML node for schema validation, and the setting to write to the hook file.
type Normalized<T = Setting> = (Node, T);

/// Parses a hook. Adds it to `skipped` if it would do something else than was meant.
pub(super) fn parse(node: &Node, skipped: &mut Vec<String>, report: &mut Report) -> Option<Hook> {
    let mut entries = node.entries("a hook", report);
    if !node.is_map() {
        return None;
    }

    let names = entries.extract_if(.., |entry| entry.name == "name");
    let name = names
        .filter_map(|entry| entry.text("the name of a hook", report))
        .last();
    let known: Vec<_> = shapes(HOOK_KEYS).chain([("name", Shape::Text)]).collect();
    let (mapping, settings) = settings(node, &entries, "a hook", &known, report);

    let position = node.position.without_column();
    let shown = name.as_ref().map_or("without a name", |name| &name.value);
    let checked = file::from_node(&mapping);
    // Only the hook service refuses such a hook, so that the rest of the document still applies.
    for mistake in checked.iter().flat_map(file::Hook::list_refusals) {
        report.warning(
            position,
            format!("hook {shown} will not run: {}", mistake.text),
        );
    }
    // Report advice as notes, because a warning would change the exit status of `--validate`.
    for advice in checked.iter().flat_map(file::Hook::list_advice) {
        report.note(position, format!("hook {shown}: {}", advice.text));
    }

    let problems = checked.err().unwrap_or_default();
    for problem in &problems {
        let line = problem.line.map_or(position, Position::line);
        report.error(line, format!("hook {shown}: {problem}"));
    }

    if let Some(part) = find_essential_ignored(&entries) {
        report.warning(
            position,
            format!("hook {shown} is not applied, because it could destroy data without {part}"),
        );
        skipped.push(format!("the hook {shown}"));
        return None;
    }
    if let Some(key) = find_faulty_key(&entries, &known) {
        skipped.push(format!(
            "the hook {shown}, because its {key} would be ignored"
        ));
        return None;
    }

    problems.is_empty().then_some(Hook {
        position,
        name,
        settings,
    })
}

/// Describes an ignored part of a hook without which the rest would do something else than was meant.
fn find_essential_ignored(entries: &[Entry<'_>]) -> Option<&'static str> {
    for entry in entries {
        let shape = shapes(HOOK_KEYS).find(|(name, _)| name.replace('-', "_") == entry.name);
        let mut items = entry.value.children();
        if matches!(shape, Some((_, Shape::Command))) && items.any(|word| word.scalar().is_none()) {
            return Some("the ignored word of its command; put that word in quotes");
        }
        if matches!(shape, Some((_, Shape::Templates)))
            && items.any(|item| item.get("append").is_some())
        {
            return Some("append; a template replaces its whole file");
        }
    }
    None
}

/// Returns a key of a hook, or of one of its parts, that is misspelled, or that has a mapping in place of a command.
fn find_faulty_key(entries: &[Entry<'_>], known: &[(&'static str, Shape)]) -> Option<&'static str> {
    let names = Vec::from_iter(known.iter().map(|(name, _)| *name));
    entries.iter().find_map(|entry| {
        let own = known
            .iter()
            .find(|(key, _)| key.replace('-', "_") == entry.name);
        match own {
            None => find_meant(entry, &names),
            Some((key, Shape::Command)) if entry.value.is_map() => Some(*key),
            Some((_, Shape::Group(inner) | Shape::OptionalGroup(inner))) => {
                find_faulty_key(&entry.value.quiet_entries(), inner)
            }
            Some((_, Shape::Templates)) => {
                find_faulty_key(&entry.value.nested_entries(), &list_template_keys())
            }
            Some(_) => None,
        }
    })
}

fn list_template_keys() -> Vec<(&'static str, Shape)> {
    shapes(TEMPLATE_ITEM_KEYS)
        .chain(shapes(FILE_ITEM_KEYS))
        .collect()
}

fn shapes(keys: &[HookKey]) -> impl Iterator<Item = (&'static str, Shape)> {
    keys.iter().map(|key| (key.name, key.shape))
}

fn settings(
    node: &Node,
    entries: &[Entry<'_>],
    what: &str,
    known: &[(&'static str, Shape)],
    report: &mut Report,
) -> Normalized<Vec<(&'static str, Setting)>> {
    let names: Vec<_> = known.iter().map(|(name, _)| *name).collect();
    let pairs = entries.iter().filter_map(|entry| {
        let name = entry.name.split([':', '=', ' ']).next().unwrap_or_default();
        if let Some(meant) = nearest(&name.to_ascii_lowercase(), RESTRICTIONS)
            && (!names.contains(&entry.written) || entry.value.scalar().is_none())
        {
            let message = format!(
                "{} in {what} cannot be applied, and a security setting is never ignored; \
                 write {meant}: TEXT (user in a hook; mode and owner in a template)",
                quoted(entry.written)
            );
            return report.reject(entry.position, message);
        }

        let Some(&(key, shape)) = known
            .iter()
            .find(|(key, _)| key.replace('-', "_") == entry.name)
        else {
            entry.report_unknown(what, &names, report);
            return None;
        };

        let (value, setting) = setting(
            shape,
            entry,
            &format!("the {} of {what}", entry.name),
            report,
        )?;
        Some(((scalar(entry.position, key, false), value), (key, setting)))
    });

    let (pairs, settings) = pairs.unzip();
    (with_value(node, Value::Map(pairs)), settings)
}

fn group(
    node: &Node,
    what: &str,
    known: &[(&'static str, Shape)],
    report: &mut Report,
) -> Normalized {
    let (mapping, settings) = settings(node, &node.entries(what, report), what, known, report);
    (mapping, Setting::Group(settings))
}

fn setting(shape: Shape, entry: &Entry<'_>, what: &str, report: &mut Report) -> Option<Normalized> {
    let node = entry.value;
    let position = entry.position;

    Some(match shape {
        Shape::Variables => variables(node, what, report),
        Shape::OptionalGroup(_) if node.scalar().is_some() => {
            return setting(Shape::Switch, entry, what, report);
        }
        Shape::Group(known) | Shape::OptionalGroup(known) => group(node, what, known, report),
        Shape::Templates => {
            let known = list_template_keys();
            let items = node.items(what, report).iter();
            let (items, groups) = items
                .map(|item| group(item, "a template of a hook", &known, report))
                .unzip();
            (
                with_value(node, Value::List(items)),
                Setting::Groups(groups),
            )
        }
        Shape::Command | Shape::Texts if matches!(node.value, Value::List(_)) => {
            let words = entry.texts(what, report).into_iter();
            let (items, words) = words
                .map(|word| (scalar(word.position, &word.value, false), word.value))
                .unzip();
            (with_value(node, Value::List(items)), Setting::List(words))
        }
        Shape::Switch => {
            let value = node.bool(what, report)?;
            (
                scalar(position, &value.to_string(), true),
                Setting::Bool(value),
            )
        }
        Shape::Text
        | Shape::Choice(_)
        | Shape::Texts
        | Shape::Command
        | Shape::Number
        | Shape::Mode => {
            let text = entry.text(what, report)?;
            // An unquoted `644` is a mistake for `0644`: YAML reads it as decimal, but file modes
            // are octal. Pass it on as a number, which the hook's validation rejects.
            let is_decimal = matches!(shape, Shape::Mode)
                && node.plain().is_some_and(|mode| !mode.starts_with('0'));
            let is_numeric = is_decimal || matches!(shape, Shape::Number);
            match text.value.parse::<f64>() {
                Ok(number) if is_numeric => (
                    scalar(position, &number.to_string(), true),
                    Setting::Number(text),
                ),
                _ => (
                    scalar(position, &text.value, false),
                    Setting::Text(text.value),
                ),
            }
        }
    })
}

fn variables(node: &Node, what: &str, report: &mut Report) -> Normalized {
    let pairs = node.entries(what, report).into_iter().filter_map(|entry| {
        let value = entry
            .value
            .text("an environment variable of a hook", report)?;
        let [name, text] = [entry.written, &value].map(|text| scalar(entry.position, text, false));
        Some(((name, text), (entry.written.to_owned(), value)))
    });

    let (pairs, variables) = pairs.unzip();
    (with_value(node, Value::Map(pairs)), Setting::Map(variables))
}

fn scalar(position: Position, text: &str, plain: bool) -> Node {
    let text = text.to_owned();
    let value = Value::Scalar { text, plain };
    Node { position, value }
}

fn with_value(&Node { position, .. }: &Node, value: Value) -> Node {
    Node { position, value }
}
