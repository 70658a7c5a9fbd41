//! The schema of `templates` in a hook's file: each renders one file. Pure.

use std::path::{Component, Path, PathBuf};

use serde_yaml::{Mapping, Value};

use super::field::{self, Expected, expected};

/// In a check, stands for the path of the new file.
const PATH: &str = "{{path}}";

/// The keys of a template, for messages.
const KEYS: &str =
    "a template with `dest`, `source` or `inline`, and perhaps `mode`, `owner` and `check`";

/// A file that is rendered from a template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Template {
    pub(crate) text: TemplateText,
    /// An absolute path.
    pub(crate) dest: PathBuf,
    /// The permissions; none to keep those of the file.
    pub(crate) mode: Option<u32>,
    /// `USER`, `USER:GROUP` or `:GROUP`, by name or number; none to keep those of the file.
    pub(crate) owner: Option<String>,
    pub(crate) check: Option<Check>,
}

/// Where the text of a template is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TemplateText {
    /// In this file; a relative path is below the directory of the hooks.
    File(PathBuf),
    /// Here.
    Inline(String),
}

/// A command that checks a new file before it replaces the old one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Check {
    /// A program and its arguments.
    Words(Vec<String>),
    /// A line for the shell.
    Line(String),
}

impl Check {
    /// The command for the new file at `path`.
    pub(crate) fn command(&self, path: &str) -> Vec<String> {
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

/// A path as one word of a shell's command line.
fn quote(path: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-_.,:@+%=".contains(&byte);
    if path.bytes().all(is_plain) {
        return String::from(path);
    }
    format!("'{}'", path.replace('\'', r"'\''"))
}

/// Parse the value of `templates`.
pub(crate) fn templates(value: &Value) -> Result<Vec<Template>, Expected> {
    let Value::Sequence(items) = value else {
        return expected("a list of templates", value);
    };
    let mut templates: Vec<Template> = Vec::new();
    for item in items {
        let template = template(item)?;
        if templates.iter().any(|other| other.dest == template.dest) {
            let found = format!("{} twice", template.dest.display());
            return Err(inside("dest", "a path of its own for each template", found));
        }
        templates.push(template);
    }
    if templates.is_empty() {
        return expected("at least one template", value);
    }
    Ok(templates)
}

fn template(value: &Value) -> Result<Template, Expected> {
    let Value::Mapping(mapping) = value else {
        return expected(KEYS, value);
    };
    let known = ["source", "inline", "dest", "mode", "owner", "check"];
    if let Some(name) = mapping
        .keys()
        .find(|name| !name.as_str().is_some_and(|name| known.contains(&name)))
    {
        let name = name
            .as_str()
            .map_or_else(|| field::describe(name), String::from);
        return Err(inside(&name.clone(), KEYS, format!("the key `{name}`")));
    }
    let dest = match mapping.get("dest") {
        Some(dest) => at("dest", dest, dest_path)?,
        None => return Err(inside("dest", KEYS, String::from("no `dest`"))),
    };
    Ok(Template {
        text: text(mapping)?,
        dest,
        mode: optional(mapping, "mode", mode)?,
        owner: optional(mapping, "owner", owner)?,
        check: optional(mapping, "check", check)?,
    })
}

fn text(mapping: &Mapping) -> Result<TemplateText, Expected> {
    const WHAT: &str = "either `source`, the path of a template, or `inline`, its text";
    match (mapping.get("source"), mapping.get("inline")) {
        (Some(path), None) => at("source", path, source).map(TemplateText::File),
        (None, Some(text)) => match text.as_str() {
            Some(text) => Ok(TemplateText::Inline(String::from(text))),
            None => Err(inside(
                "inline",
                "the text of a template",
                field::describe(text),
            )),
        },
        (None, None) => Err(inside("dest", WHAT, String::from("neither"))),
        (Some(_), Some(_)) => Err(inside("inline", WHAT, String::from("both"))),
    }
}

/// An error about a key inside the value.
fn inside(key: &str, what: &'static str, found: String) -> Expected {
    let below = Some(String::from(key));
    Expected { what, found, below }
}

fn at<T>(key: &str, value: &Value, read: fn(&Value) -> Result<T, Expected>) -> Result<T, Expected> {
    read(value).map_err(|error| inside(key, error.what, error.found))
}

fn optional<T>(
    mapping: &Mapping,
    key: &str,
    read: fn(&Value) -> Result<T, Expected>,
) -> Result<Option<T>, Expected> {
    let value = mapping.get(key).map(|value| at(key, value, read));
    value.transpose()
}

fn source(value: &Value) -> Result<PathBuf, Expected> {
    match value.as_str() {
        Some(path) if !path.is_empty() && !path.contains(['\0', '\n']) => Ok(PathBuf::from(path)),
        _ => expected("the path of a template (`inline` is for its text)", value),
    }
}

fn dest_path(value: &Value) -> Result<PathBuf, Expected> {
    const WHAT: &str =
        "an absolute path such as /etc/nginx/nginx.conf, without `..` and without a template";
    let is_valid = |text: &&str| {
        let path = Path::new(text);
        let is_plain =
            |part: Component<'_>| matches!(part, Component::RootDir | Component::Normal(_));
        path.is_absolute()
            && path.components().all(is_plain)
            && path.file_name().is_some()
            && !text.ends_with('/')
            && !text.contains(|letter: char| letter.is_control())
            && !text.contains("{{")
            && !text.contains("{%")
    };
    match value.as_str().filter(is_valid) {
        Some(path) => Ok(PathBuf::from(path)),
        None => expected(WHAT, value),
    }
}

fn mode(value: &Value) -> Result<u32, Expected> {
    let digits = value.as_str().filter(|text| {
        (3..=4).contains(&text.len()) && text.bytes().all(|byte| (b'0'..=b'7').contains(&byte))
    });
    match digits.and_then(|digits| u32::from_str_radix(digits, 8).ok()) {
        Some(mode) => Ok(mode),
        None => expected("octal permissions in quotes, such as \"0644\"", value),
    }
}

fn owner(value: &Value) -> Result<String, Expected> {
    let number = value.as_u64().map(|number| number.to_string());
    let text = number.or_else(|| value.as_str().map(String::from));
    let text = text.unwrap_or_default();
    let is_part =
        |part: &str| !part.contains(|letter: char| letter.is_whitespace() || letter.is_control());
    let parts: Vec<&str> = text.split(':').collect();
    let is_valid = parts.len() <= 2
        && parts.iter().any(|part| !part.is_empty())
        && parts.into_iter().all(is_part);
    if is_valid {
        Ok(text)
    } else {
        expected("a user, or USER:GROUP", value)
    }
}

fn check(value: &Value) -> Result<Check, Expected> {
    const WHAT: &str =
        "a command with {{path}} for the new file, as a list or as a line for the shell";
    match value.as_str() {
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
        templates(&serde_yaml::from_str(yaml).expect("YAML"))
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
            ("[{dest: /a, inline: x, colour: red}]", "colour"),
            ("[{dest: /a, inline: x}, {dest: /a, inline: y}]", "dest"),
        ] {
            let error = parse(yaml).expect_err(yaml);
            assert_eq!(error.below.as_deref(), Some(key), "{yaml}");
        }
        assert!(parse("[]").is_err() && parse("{}").is_err() && parse("[1]").is_err());
    }
}
