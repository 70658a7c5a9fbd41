//! The schema of a hook's file: YAML in, a checked [`Hook`] or all [`Problem`]s out. Pure.

use std::fmt;
use std::time::Duration;

use serde_yaml::{Mapping, Value};

use super::field::{self, Expected};
use super::template::{self, Template};
use crate::config::nearest::nearest;
use crate::hook::reconcile::Wait;
use HookKind::{Any, Events, State};

/// One key of the schema, as help and man page show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyDoc {
    /// The key.
    pub name: &'static str,
    /// Its default, or an example if it has none.
    pub value: &'static str,
    /// Whether `value` is the default.
    pub is_default: bool,
    /// What it sets, with its unit.
    pub help: &'static str,
    /// The hooks that take it.
    pub of: HookKind,
}

/// What makes a hook act.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HookKind {
    /// Any hook.
    Any,
    /// One that runs its command for each change.
    Events,
    /// One with `templates` or `once`, which keeps files or a service in line with the keys.
    State,
}

/// A key whose value is an example.
const fn example(
    of: HookKind,
    name: &'static str,
    value: &'static str,
    help: &'static str,
) -> KeyDoc {
    KeyDoc {
        name,
        value,
        is_default: false,
        help,
        of,
    }
}

/// A key with its default.
const fn default(
    of: HookKind,
    name: &'static str,
    value: &'static str,
    help: &'static str,
) -> KeyDoc {
    KeyDoc {
        is_default: true,
        ..example(of, name, value, help)
    }
}

/// All keys, in the order they are shown. `key` is required, and `command` without `templates`.
#[rustfmt::skip]
pub const KEYS: [KeyDoc; 15] = [
    example(Any, "key", "/services", "Key to watch (required)."),
    example(Any, "command", "[reload, --now]", "Command to run: a list of words, or one line for /bin/sh -c (required without \
        templates)."),
    default(Any, "recursive", "false", "Also watch all keys below the key (default with templates or once: true)."),
    example(Any, "user", "www-data", "User to run the command as, with all its groups (default: the user who runs the hooks)."),
    example(Any, "environment", "{SITE: a}", "Additional environment variables."),
    default(Any, "timeout", "300", "Timeout for the command, in seconds."),
    default(Any, "on-failure", "continue", "Action after the last failed attempt: continue, or stop the hook until its file \
        changes or the service restarts."),
    default(Events, "debounce", "0", "Time without further changes of a key before its latest change is handled, in \
        milliseconds (0 = handle every change)."),
    default(Events, "initial", "false", "At start, run the command for every existing key (action get)."),
    default(Events, "json", "false", "Write the event to the command's stdin, as JSON."),
    default(Events, "retry", "0", "Number of times a failed command is run again."),
    default(Events, "concurrency", "1", "Number of commands that may run at once; changes of one key stay in order."),
    example(State, "templates", "[{source: app.conf, dest: /etc/app.conf}]", "Files to render from the keys; the command \
        runs once if one has changed."),
    default(State, "once", "false", "Run the command once for all changes together, without variables for each."),
    default(State, "wait", "{min: 1, max: 10}", "Time without further changes before the hook acts, and the longest time it \
        waits, in seconds."),
];

/// The keys of an item of `templates`. `dest` is required, and one of `source` and `inline`.
#[rustfmt::skip]
pub const TEMPLATE_KEYS: [KeyDoc; 6] = [
    example(State, "source", "app.conf", "Path of the template; a relative one is below the directory of the hooks."),
    example(State, "inline", "\"{{ get('/motd') }}\"", "Text of the template, instead of source."),
    example(State, "dest", "/etc/app.conf", "Path of the file to write (required)."),
    example(State, "mode", "\"0644\"", "Permissions of the file (default: those it has, or 0644)."),
    example(State, "owner", "root:adm", "Owner and group of the file (default: those it has, or the user who runs the hooks)."),
    example(State, "check", "[app, --check, \"{{path}}\"]", "Command that checks the new file, at {{path}}, before it \
        replaces the old one."),
];

/// The longest file, in bytes.
pub(crate) const FILE_BYTES_MAX: u64 = 1 << 20;

/// A hook as its file describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hook {
    /// The key to watch, with a leading slash and without a trailing one.
    pub(crate) key: String,
    pub(crate) recursive: bool,
    /// The command and its arguments; empty only with templates.
    pub(crate) words: Vec<String>,
    pub(crate) user: Option<String>,
    pub(crate) environment: Vec<(String, String)>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) debounce: Duration,
    pub(crate) initial: bool,
    pub(crate) json: bool,
    pub(crate) retries: u32,
    /// Whether a command that fails for the last time ends the watch.
    pub(crate) stops: bool,
    /// At least 1.
    pub(crate) concurrency: u16,
    pub(crate) templates: Vec<Template>,
    /// Whether the command runs once for all changes together.
    pub(crate) once: bool,
    pub(crate) wait: Wait,
}

impl Hook {
    /// Whether it acts on the state of the keys, and not on each change.
    pub(crate) fn is_by_state(&self) -> bool {
        self.once || !self.templates.is_empty()
    }

    /// The key it watches, for a table.
    pub(crate) fn subject(&self) -> String {
        let below = if self.recursive { " (recursive)" } else { "" };
        format!("{}{below}", self.key)
    }

    /// The files it writes and the command on one line, for a table.
    pub(crate) fn command_line(&self) -> String {
        let files = self
            .templates
            .iter()
            .map(|template| template.dest.display());
        let files: Vec<String> = files.map(|path| format!("{path}:")).collect();
        let words = files.iter().chain(&self.words);
        let words: Vec<&str> = words.map(String::as_str).collect();
        words.join(" ").replace('\n', " ")
    }
}

/// Something wrong with a hook's file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The line, from 1; none if it is about the file as a whole.
    pub line: Option<usize>,
    /// What is wrong.
    pub kind: ProblemKind,
}

/// What is wrong with a hook's file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProblemKind {
    /// The file has no content.
    Empty,
    /// The YAML is not a mapping.
    NotAMapping,
    /// The text is not YAML; the parser's message.
    Yaml(String),
    /// The schema has no such key.
    UnknownKey {
        /// The key.
        name: String,
        /// The key of the schema that is nearest to it.
        nearest: Option<&'static str>,
    },
    /// A required key is missing.
    MissingKey(&'static str),
    /// A key that this kind of hook does not take.
    OtherKind(&'static str, HookKind),
    /// A value that its key does not take.
    Value {
        /// The key, with the one inside its value after a dot.
        key: String,
        /// What it takes.
        expected: &'static str,
        /// What was found.
        found: String,
    },
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            ProblemKind::Empty => write!(f, "the file is empty"),
            ProblemKind::NotAMapping => {
                write!(f, "expected keys and values, as in `key: /services`")
            }
            ProblemKind::Yaml(error) => write!(f, "not valid YAML: {error}"),
            ProblemKind::UnknownKey {
                name,
                nearest: Some(nearest),
            } => write!(f, "unknown key `{name}`; did you mean `{nearest}`?"),
            ProblemKind::UnknownKey {
                name,
                nearest: None,
            } => {
                let mut names = KEYS.map(|key| key.name);
                names.sort_unstable();
                write!(
                    f,
                    "unknown key `{name}`; expected one of {}",
                    names.join(", ")
                )
            }
            ProblemKind::MissingKey(name) => write!(f, "required key `{name}` is missing"),
            ProblemKind::OtherKind(name, State) => {
                write!(f, "`{name}` needs `templates` or `once: true`")
            }
            ProblemKind::OtherKind(name, Any | Events) => write!(
                f,
                "`{name}` does not apply to a hook with `templates` or `once`; it has `wait`"
            ),
            ProblemKind::Value {
                key,
                expected,
                found,
            } => write!(f, "`{key}`: expected {expected}, found {found}"),
        }
    }
}

/// Parse and check the text of a hook's file.
///
/// # Errors
///
/// All problems, in the order of their lines: the text is empty, not YAML, or not a mapping; a key is not
/// part of the schema; a required key is missing; a value is of the wrong type or out of range.
pub fn parse(text: &str) -> Result<Hook, Vec<Problem>> {
    let whole = |line, kind| Err(vec![Problem { line, kind }]);
    let mapping = match serde_yaml::from_str(text) {
        Ok(Value::Mapping(mapping)) => mapping,
        Ok(Value::Null) => return whole(None, ProblemKind::Empty),
        Ok(_) => return whole(Some(1), ProblemKind::NotAMapping),
        Err(error) => {
            let line = error.location().map(|location| location.line());
            return whole(line, ProblemKind::Yaml(error.to_string()));
        }
    };
    let mut fields = Fields {
        text,
        mapping,
        problems: Vec::new(),
    };
    fields.check_names();
    let hook = fields.read();
    if fields.problems.is_empty() {
        return Ok(hook);
    }
    let mut problems = fields.problems;
    problems.sort_by_key(|problem| (problem.line, problem.to_string()));
    Err(problems)
}

/// The mapping while its values are read.
struct Fields<'a> {
    text: &'a str,
    mapping: Mapping,
    problems: Vec<Problem>,
}

impl Fields<'_> {
    fn read(&mut self) -> Hook {
        let templates = self.optional("templates", template::templates);
        let once = self.optional("once", field::boolean).unwrap_or(false);
        let is_by_state = once || self.mapping.contains_key("templates");
        self.check_kind(if is_by_state { State } else { Events });
        let words = if self.mapping.contains_key("templates") {
            self.optional("command", field::command)
        } else {
            self.required("command", field::command)
        };
        Hook {
            key: self.required("key", field::key).unwrap_or_default(),
            recursive: self.switch("recursive", is_by_state),
            words: words.unwrap_or_default(),
            user: self.optional("user", field::user),
            environment: self
                .optional("environment", field::environment)
                .unwrap_or_default(),
            timeout: self.optional("timeout", field::seconds),
            debounce: self
                .optional("debounce", field::milliseconds)
                .unwrap_or_default(),
            initial: self.switch("initial", false),
            json: self.switch("json", false),
            retries: self.optional("retry", field::count).unwrap_or(0),
            stops: self.optional("on-failure", field::stops).unwrap_or(false),
            concurrency: self
                .optional("concurrency", field::concurrency)
                .unwrap_or(1),
            templates: templates.unwrap_or_default(),
            once,
            wait: self.optional("wait", field::wait).unwrap_or_default(),
        }
    }

    fn switch(&mut self, name: &str, default: bool) -> bool {
        self.optional(name, field::boolean).unwrap_or(default)
    }

    /// Report the keys that only the other kind of hook takes.
    fn check_kind(&mut self, kind: HookKind) {
        let others = KEYS.iter().filter(|key| ![Any, kind].contains(&key.of));
        for key in others.filter(|key| !["templates", "once"].contains(&key.name)) {
            if self.mapping.contains_key(key.name) {
                self.problems.push(Problem {
                    line: find_line(self.text, &[key.name]),
                    kind: ProblemKind::OtherKind(key.name, key.of),
                });
            }
        }
    }

    fn check_names(&mut self) {
        let known = KEYS.map(|key| key.name);
        for name in self.mapping.keys() {
            let name = name
                .as_str()
                .map_or_else(|| field::describe(name), str::to_owned);
            if known.contains(&name.as_str()) {
                continue;
            }
            self.problems.push(Problem {
                line: find_line(self.text, &[&name]),
                kind: ProblemKind::UnknownKey {
                    nearest: nearest(&name, known),
                    name,
                },
            });
        }
    }

    fn required<T>(
        &mut self,
        name: &'static str,
        read: fn(&Value) -> Result<T, Expected>,
    ) -> Option<T> {
        if !self.mapping.contains_key(name) {
            self.problems.push(Problem {
                line: None,
                kind: ProblemKind::MissingKey(name),
            });
        }
        self.optional(name, read)
    }

    fn optional<T>(&mut self, name: &str, read: fn(&Value) -> Result<T, Expected>) -> Option<T> {
        match read(self.mapping.get(name)?) {
            Ok(value) => Some(value),
            Err(Expected { what, found, below }) => {
                let names: Vec<&str> = std::iter::once(name).chain(below.as_deref()).collect();
                self.problems.push(Problem {
                    line: find_line(self.text, &names),
                    kind: ProblemKind::Value {
                        key: names.join("."),
                        expected: what,
                        found,
                    },
                });
                None
            }
        }
    }
}

/// The line, from 1, of the last of these keys, each after the one before it.
fn find_line(text: &str, names: &[&str]) -> Option<usize> {
    let mut found = None;
    let mut lines = text.lines().enumerate();
    for (depth, name) in names.iter().enumerate() {
        found = lines
            .find(|(_, line)| {
                let is_opening = |letter: char| match letter {
                    '{' | '"' | '\'' | ' ' => true,
                    '-' | '[' => depth > 0,
                    _ => false,
                };
                let bare = line.trim_start_matches(is_opening);
                let rest = bare.strip_prefix(name).unwrap_or_default();
                let is_key = rest
                    .trim_start_matches(['"', '\''])
                    .trim_start()
                    .starts_with(':');
                is_key && (depth > 0 || !line.starts_with(' '))
            })
            .map(|(index, _)| index + 1)
            .or(found);
    }
    found
}
