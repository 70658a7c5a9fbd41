//! The schema of `templates` in a hook's file. Each template renders one file. This module does no I/O.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use oxetcd_base::api::is_clean;
use oxetcd_base::yaml::node::Node;
use oxetcd_template::watched::subject::Subject;

use super::field::{self, Expected, Reader, as_str, expected, require};
use super::keys::{FILE_ITEM_KEYS, TEMPLATE_ITEM_KEYS, names};

/// The placeholder in a check command for the path of the new file.
const PATH: &str = "{{path}}";

const SOURCE_KEY: &str = "source-key";

/// The description of a valid source key, for error messages.
pub(super) const WATCHED: &str = "a key that the hook watches: at or below its `key`, and in v2 without a name that begins with _";

/// The description of a valid template, for error messages.
const KEYS: &str = "a template with `dest`, one of `source`, `inline` and `source-key`, and perhaps `syntax`, `mode`, `owner`, `check`, `check-dir` and `create-dirs`";

/// One item of a hook's `templates` setting: a template, and the file to render it to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template {
    pub text: TemplateText,
    /// The absolute path of the rendered file.
    pub dest: PathBuf,
    /// The permissions of the rendered file, or `None` to keep the existing file's permissions.
    pub mode: Option<u32>,
    /// The owner as `USER`, `USER:GROUP` or `:GROUP`, by name or ID. `None` keeps the existing file's owner.
    pub owner: Option<String>,
    pub check: Option<Check>,
    /// The directory in which the new file is staged for the check command. Defaults to the directory of `dest`.
    pub check_dir: Option<PathBuf>,
    /// Whether to create missing directories: the parent of `dest`, and `check_dir`.
    pub creates_dirs: bool,
    pub syntax: Syntax,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Syntax {
    #[default]
    Jinja,
    /// Jinja with Ansible's whitespace rules, its `#jinja2:` header and its way of printing values.
    Ansible,
}

/// The place where a template's text is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TemplateText {
    /// A template file. A relative path starts at the hook directory.
    File(PathBuf),
    /// Template text written in the hook's file.
    Inline(String),
    /// A watched key whose value is the template.
    Key(String),
}

/// A command that validates a newly rendered file before the file is installed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Check {
    /// A program and its arguments.
    Words(Vec<String>),
    /// A command line that is run by the shell.
    Line(String),
}

impl Check {
    /// Returns whether the check has `{{path}}`. Without it, the check needs the new file in place.
    pub fn names_path(&self) -> bool {
        self.command("a") != self.command("b")
    }

    /// Returns the check's command line, with `{{path}}` replaced by `path`.
    pub fn command(&self, path: &str) -> Vec<String> {
        let spaced = "{{ path }}";
        match self {
            Self::Words(words) => {
                let insert = |word: &String| word.replace(PATH, path).replace(spaced, path);
                words.iter().map(insert).collect()
            }
            Self::Line(line) => {
                let quoted = quote(path);
                let line = line.replace(PATH, &quoted).replace(spaced, &quoted);
                ["/bin/sh", "-c", &line].map(String::from).to_vec()
            }
        }
    }
}

/// Quotes a path as one shell word, if necessary.
fn quote(path: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-_.,:@+%=".contains(&byte);
    if path.bytes().all(is_plain) {
        return String::from(path);
    }
    format!("'{}'", path.replace('\'', r"'\''"))
}

/// Parses a hook's `templates` setting. Rejects an empty list, and two templates with the same
/// `dest`.
pub(super) fn templates(node: &Node) -> Result<Vec<Template>, Expected> {
    let items = field::list(node, "a list of templates")?;
    if items.is_empty() {
        return expected("at least one template", node);
    }

    let mut paths = BTreeSet::new();
    let templates = items.iter().map(|item| {
        let template = template(item)?;
        if paths.insert(template.dest.clone()) {
            return Ok(template);
        }
        let what = "a path of its own for each template";
        let found = format!("{} twice", template.dest.display());
        Err(Expected::inside(
            "dest",
            item.get("dest").unwrap_or(item),
            what,
            &found,
        ))
    });
    templates.collect()
}

/// Normalizes each template's `source-key` setting, and checks that the hook watches that key.
/// `node` is the YAML `templates` list, which supplies the line numbers for errors.
pub(super) fn resolve_keys(
    templates: &mut [Template],
    node: &Node,
    subjects: &[Subject],
) -> Result<(), Expected> {
    for (template, item) in templates.iter_mut().zip(node.children()) {
        resolve_key(template, item, subjects)?;
    }
    Ok(())
}

pub(super) fn resolve_key(
    template: &mut Template,
    item: &Node,
    subjects: &[Subject],
) -> Result<(), Expected> {
    if let (TemplateText::Key(key), Some(value)) = (&mut template.text, item.get(SOURCE_KEY)) {
        *key = find_watched(key, subjects)
            .ok_or_else(|| Expected::inside(SOURCE_KEY, value, WATCHED, &field::describe(value)))?;
    }
    Ok(())
}

/// Returns the normalized form of `key`, if the hook watches that key.
pub(super) fn find_watched(key: &str, subjects: &[Subject]) -> Option<String> {
    let resolve = |subject: &Subject| subject.api.to_key(key).filter(|key| subject.has_key(key));
    subjects.iter().find_map(resolve)
}

/// Rejects the settings of an item that are not `known`, or that have no effect.
pub(super) fn check_names(node: &Node, known: &[&str], what: &'static str) -> Result<(), Expected> {
    if let Some(key) = node.other_keys(known).next() {
        return Err(Expected::stray_key(&field::name_of(key), key, what));
    }
    if let (Some(directory), None) = (node.get("check-dir"), node.get("check")) {
        return Err(Expected::inside(
            "check-dir",
            directory,
            "a `check` that uses it",
            "no `check`",
        ));
    }
    Ok(())
}

pub(super) fn template(node: &Node) -> Result<Template, Expected> {
    if !node.is_map() {
        return expected(KEYS, node);
    }
    if let Some(key) = FILE_ITEM_KEYS
        .iter()
        .find(|key| node.get(key.name).is_some())
    {
        let what = "a template (rename `templates` to `files` for other kinds of item)";
        return Err(Expected::stray_key(key.name, node, what));
    }
    check_names(node, &names(TEMPLATE_ITEM_KEYS), KEYS)?;

    let dest = optional(node, "dest", dest_path)?;
    Ok(Template {
        dest: dest.ok_or_else(|| Expected::inside("dest", node, KEYS, "no `dest`"))?,
        text: text(node)?,
        mode: optional(node, "mode", mode)?,
        owner: optional(node, "owner", owner)?,
        check: optional(node, "check", check)?,
        check_dir: optional(node, "check-dir", check_dir)?,
        creates_dirs: optional(node, "create-dirs", field::boolean)?.unwrap_or(false),
        syntax: optional(node, "syntax", syntax)?.unwrap_or_default(),
    })
}

fn syntax(node: &Node) -> Result<Syntax, Expected> {
    match as_str(node) {
        Some("jinja") => Ok(Syntax::Jinja),
        Some("ansible") => Ok(Syntax::Ansible),
        _ => expected("jinja or ansible", node),
    }
}

fn text(node: &Node) -> Result<TemplateText, Expected> {
    const WHAT: &str =
        "either `source`, the path of a template, or `inline`, its text, or `source-key`, its key";
    match (
        optional(node, "source", source)?,
        optional(node, "inline", inline)?,
        optional(node, SOURCE_KEY, source_key)?,
    ) {
        (Some(path), None, None) => Ok(TemplateText::File(path)),
        (None, Some(text), None) => Ok(TemplateText::Inline(text)),
        (None, None, Some(key)) => Ok(TemplateText::Key(key)),
        (None, None, None) => Err(Expected::inside("dest", node, WHAT, "neither")),
        (Some(_), Some(_), None) => Err(Expected::inside("inline", node, WHAT, "both")),
        (_, _, Some(_)) => Err(Expected::inside(SOURCE_KEY, node, WHAT, "more than one")),
    }
}

fn source_key(node: &Node) -> Result<String, Expected> {
    const WHAT: &str =
        "a key such as /config/app/app.conf, without //, . or .. in it and without a template";
    let key = as_str(node)
        .filter(|key| is_clean(key) && !key.contains(char::is_control) && !key.contains("{{"));
    require(key, WHAT, node).map(String::from)
}

pub(super) fn optional<T>(
    mapping: &Node,
    key: &str,
    read: Reader<T>,
) -> Result<Option<T>, Expected> {
    let value = mapping.get(key).map(read).transpose();
    value.map_err(|error| Expected {
        below: Some(key.to_owned()),
        ..error
    })
}

fn inline(node: &Node) -> Result<String, Expected> {
    require(as_str(node), "the text of a template", node).map(String::from)
}

fn source(node: &Node) -> Result<PathBuf, Expected> {
    const WHAT: &str = "the path of a template (`inline` is for its text)";
    let path = field::as_name(node).filter(|path| !path.contains('\n'));
    require(path, WHAT, node).map(PathBuf::from)
}

pub(super) fn dest_path(value: &Node) -> Result<PathBuf, Expected> {
    const WHAT: &str =
        "an absolute path such as /etc/nginx/nginx.conf, without `..` and without a template";
    let path = as_str(value).filter(|text| is_plain_path(text) && !text.ends_with('/'));
    require(path, WHAT, value).map(PathBuf::from)
}

pub(super) fn check_dir(value: &Node) -> Result<PathBuf, Expected> {
    const WHAT: &str = "an absolute path such as /run/app, without `..` and without a template";
    require(
        as_str(value).filter(|text| is_plain_path(text)),
        WHAT,
        value,
    )
    .map(PathBuf::from)
}

fn is_plain_path(text: &str) -> bool {
    let path = Path::new(text);
    let is_plain = |part: Component<'_>| matches!(part, Component::RootDir | Component::Normal(_));
    path.is_absolute()
        && path.components().all(is_plain)
        && path.file_name().is_some()
        && !text.contains(char::is_control)
        && !has_template(text)
}

pub(super) fn mode(value: &Node) -> Result<u32, Expected> {
    let mode = as_str(value).and_then(parse_mode);
    require(mode, "octal permissions in quotes, such as \"0644\"", value)
}

/// Parses permissions of three or four octal digits.
pub fn parse_mode(text: &str) -> Option<u32> {
    if !(3..=4).contains(&text.len()) || text.starts_with('+') {
        return None;
    }
    u32::from_str_radix(text, 8).ok()
}

/// Returns whether `text` has the start of an expression or a statement of Jinja.
pub fn has_template(text: &str) -> bool {
    text.contains("{{") || text.contains("{%")
}

pub(super) fn owner(value: &Node) -> Result<String, Expected> {
    let number = field::as_integer::<u64>(value).map(|number| number.to_string());
    let text = number.or_else(|| as_str(value).map(String::from));
    let text = text.unwrap_or_default();

    let is_blank = |letter: char| letter.is_whitespace() || letter.is_control();
    let has_name = !matches!(text.as_str(), "" | ":");
    let is_valid = has_name && text.matches(':').count() <= 1 && !text.contains(is_blank);

    if is_valid {
        Ok(text)
    } else {
        expected("a user, or USER:GROUP", value)
    }
}

pub(super) fn check(value: &Node) -> Result<Check, Expected> {
    const WHAT: &str = "a command that checks the new file, as a list or as a line for the shell";
    match as_str(value) {
        Some(line) if !line.trim().is_empty() && !line.contains('\0') => {
            Ok(Check::Line(String::from(line)))
        }
        Some(_) => expected(WHAT, value),
        None => field::command(value)
            .map(Check::Words)
            .map_err(|error| Expected {
                what: WHAT,
                ..error
            }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(yaml: &str) -> Result<Vec<Template>, Expected> {
        templates(&oxetcd_base::yaml::read::read(yaml, &mut Default::default()).expect("YAML"))
    }

    #[test]
    fn a_template_is_read() {
        let yaml = "[{source: app.conf, dest: /etc/app.conf, mode: '0640', owner: 'root:adm', check: [app, -t, '{{path}}']}]";
        let parsed = parse(yaml).expect("templates");
        let template = &parsed[0];
        assert_eq!(template.text, TemplateText::File(PathBuf::from("app.conf")));
        assert_eq!(
            (template.mode, template.owner.as_deref()),
            (Some(0o640), Some("root:adm"))
        );
        let check = template.check.as_ref().expect("a check");
        assert_eq!(check.command("/a b"), ["app", "-t", "/a b"]);
        // YAML 1.2 reads 0644 without quotes as a text.
        let parsed = parse("[{inline: x, dest: /a, mode: 0644, check: 't {{path}} {{ path }}'}]")
            .expect("templates");
        assert_eq!(parsed[0].mode, Some(0o644));
        let check = parsed[0].check.as_ref().expect("a check");
        assert_eq!(check.command("/a"), ["/bin/sh", "-c", "t /a /a"]);
        assert_eq!(check.command("/a b")[2], "t '/a b' '/a b'");
    }

    #[test]
    fn what_is_wrong_is_named_by_its_key() {
        for (yaml, key) in [
            ("[{inline: x}]", "dest"),
            ("[{dest: /a}]", "dest"),
            ("[{dest: /a, inline: x, source: y}]", "inline"),
            ("[{dest: a, inline: x}]", "dest"),
            ("[{dest: /a/../b, inline: x}]", "dest"),
            ("[{dest: '/a/{{ key }}', inline: x}]", "dest"),
            ("[{dest: /, inline: x}]", "dest"),
            ("[{dest: /a, inline: x, mode: 420}]", "mode"),
            ("[{dest: /a, inline: x, mode: '0999'}]", "mode"),
            ("[{dest: /a, inline: x, owner: 'a b'}]", "owner"),
            ("[{dest: /a, inline: x, check: []}]", "check"),
            ("[{dest: /a, inline: x, check-dir: /run}]", "check-dir"),
            (
                "[{dest: /a, inline: x, check: t, check-dir: run}]",
                "check-dir",
            ),
            ("[{dest: /a, inline: x, create-dirs: /a}]", "create-dirs"),
            ("[{dest: /a, inline: x, colour: red}]", "colour"),
            ("[{dest: /a, inline: x}, {dest: /a, inline: y}]", "dest"),
        ] {
            let error = parse(yaml).expect_err(yaml);
            assert_eq!(error.below.as_deref(), Some(key), "{yaml}");
        }
        assert!(parse("[]").is_err() && parse("{}").is_err() && parse("[1]").is_err());
    }
}
