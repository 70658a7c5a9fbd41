//! Parsing a hook's YAML file into a validated [`Hook`] or a list of [`Problem`]s. This module does no I/O.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use oxetcd_base::api::Api;
use oxetcd_base::util::nearest::nearest;
use oxetcd_base::yaml::invisible::list_misread;
use oxetcd_base::yaml::node::{Node, Value};
use oxetcd_base::yaml::read::{Unreadable, read_first};
use oxetcd_base::yaml::strict::explain;
use oxetcd_fleet::rollout::MinHealthy;
use oxetcd_template::confd::conversion::is_converted;
use oxetcd_template::watched::subject::Subject;

use super::field::{self, Expected, OnFailure, Reader};
use super::keys::HookKind::{self, Any, Events, State};
use super::keys::{ACTIONS, HOOK_KEYS, names};
use super::path_item::{self, PathItem};
use super::settings::{self, FileSettings};
use super::site_settings::SiteSettings;
use super::template::{self, Check, Template, TemplateText};
use super::turn::{self, TurnSettings};
use super::unit_action::{self, UnitAction};
use super::written_guards::{self, WrittenGuards};
use crate::schema::wait::Wait;

/// The maximum number of unknown settings that are reported for one hook file.
const UNKNOWN_KEYS_MAX: usize = 10;

/// The number of retries in an event hook that sets neither `retry` nor `on-failure`.
const RETRIES: u32 = 5;

pub(super) const HOST_IN_KEY: &str = "`key` is used as it is written, without the host's name; watch the directory above, and read `get('/hosts/' ~ host.name ~ '/port')`";

/// The parsed and validated settings of a hook's YAML definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hook {
    pub api: Api,
    /// The key to watch, without a trailing slash. A v2 key always starts with a slash.
    pub key: String,
    /// The watched keys other than `key`, sorted. Only a state hook can have several keys.
    pub more_keys: Vec<String>,
    pub recursive: bool,
    /// The command and its arguments. May be empty if the hook has templates.
    pub words: Vec<String>,
    pub user: Option<String>,
    pub environment: Vec<(String, String)>,
    pub timeout: Option<Duration>,
    pub debounce: Duration,
    pub initial: bool,
    pub json: bool,
    pub retries: u32,
    /// Whether an event hook stays failing after the last retry, until the same key is handled.
    pub keeps_failures: bool,
    /// Whether the hook stops when the last attempt of its command fails (`on-failure: stop`).
    pub stops: bool,
    /// The health check that must pass after the main command.
    pub verify: Option<Vec<String>>,
    /// The time for which `verify` must keep passing.
    pub healthy_for: Option<Duration>,
    /// The hold of the first host of a rollout, in place of `healthy_for`.
    pub canary_healthy_for: Option<Duration>,
    pub guards: WrittenGuards,
    /// The maximum number of commands that run at once; at least 1.
    pub concurrency: u16,
    /// The items of `templates`, followed by the templates in `files`.
    pub templates: Vec<Template>,
    /// The items of `files` other than templates.
    pub paths: Vec<PathItem>,
    /// The position of each destination in [`Hook::list_dests`].
    pub positions: BTreeMap<PathBuf, usize>,
    /// Whether the hook removes the paths that it has created and no longer names.
    pub prunes: bool,
    /// The command that runs before any file changes, if it is new on the host.
    pub prepare: Option<Vec<String>>,
    /// The command that runs once a retirement has removed the hook's files.
    pub retire_command: Option<Vec<String>>,
    /// The sorted names of the hooks that must pass before this hook begins.
    pub after: Vec<String>,
    pub min_healthy: Option<MinHealthy>,
    /// Whether the command runs once per batch of changes, instead of once per change.
    pub once: bool,
    /// The setting `wait`, if the hook has it. Without it, some changes skip the default times.
    pub wait: Option<Wait>,
    /// The mistakes that only the YAML text shows. Their text is part of the hook's stored identity, so add a
    /// new mistake to [`Hook::list_refusals`] instead.
    pub warnings: Vec<&'static str>,
    /// The commands that are written as scripts of several lines, and so stop at their first failure.
    pub scripts: Vec<Script>,
    pub turn: TurnSettings,
    pub files: FileSettings,
    /// The settings of a hook that was generated for a site.
    pub site: Option<SiteSettings>,
    /// The key that stores this hook's definition; `None` for a hook from a local file.
    pub source: Option<KeySource>,
    /// Whether the host has lost read access to the `source` key. The hook then keeps running, but
    /// does not watch that key for new definitions.
    pub is_detached: bool,
    pub text: HookText,
}

/// The text from which a hook was parsed. It has no part in a comparison, because a comment is no edit.
#[derive(Clone, Debug, Default)]
pub struct HookText(pub Arc<str>);

impl PartialEq for HookText {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for HookText {}

/// A hook definition stored in the cluster: its key and its YAML text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySource {
    pub api: Api,
    pub key: String,
    pub text: String,
    /// The host or `@ROLE` whose entry in `targets` applies. Only the hook of a site has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
}

/// A script that stops at its first failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Script {
    /// The name of its setting in messages.
    pub(super) name: String,
    pub(super) text: String,
}

impl Hook {
    /// Returns whether this is a state hook, which acts on the current keys instead of on each change.
    pub fn is_by_state(&self) -> bool {
        self.once || self.has_files() || self.turn.unit_action.is_some()
    }

    /// Returns whether the hook has `templates` or `files`. With `prune`, `files` may be empty.
    pub fn has_files(&self) -> bool {
        self.prunes || self.list_dests().next().is_some()
    }

    /// Returns the `dest` of each item in `templates` and `files`.
    pub fn list_dests(&self) -> impl Iterator<Item = &Path> {
        let templates = self
            .templates
            .iter()
            .map(|template| template.dest.as_path());
        templates.chain(self.paths.iter().map(|item| item.dest.as_path()))
    }

    /// Returns the position of `dest` in [`Hook::list_dests`].
    fn find_position(&self, dest: &Path) -> Option<usize> {
        self.positions.get(dest).copied()
    }

    pub fn has_dest(&self, dest: &Path) -> bool {
        self.positions.contains_key(dest)
    }

    pub fn find_template(&self, dest: &Path) -> Option<&Template> {
        self.templates.get(self.find_position(dest)?)
    }

    pub fn find_path_item(&self, dest: &Path) -> Option<&PathItem> {
        let position = self.find_position(dest)?;
        self.paths.get(position.checked_sub(self.templates.len())?)
    }

    /// Removes all items of `templates` and `files`.
    pub fn clear_items(&mut self) {
        self.templates.clear();
        self.paths.clear();
        self.positions.clear();
    }

    /// Returns whether the hook is a converted resource of confd.
    pub fn is_converted(&self) -> bool {
        self.templates.iter().any(|template| match &template.text {
            TemplateText::Inline(text) => is_converted(text),
            TemplateText::File(_) | TemplateText::Key(_) => false,
        })
    }

    /// Returns the setting `strict`, or its default.
    pub fn is_strict(&self) -> bool {
        self.files.strict.unwrap_or_else(|| !self.is_converted())
    }

    pub fn site_name(&self) -> Option<&str> {
        self.site.as_ref().map(|site| site.name.as_str())
    }

    /// Returns the main unit that a site's service restarts or reloads.
    pub fn site_unit(&self) -> Option<&str> {
        self.site.as_ref()?.unit()
    }

    pub fn site_units(&self) -> &[String] {
        match &self.site {
            Some(site) => &site.units,
            None => &[],
        }
    }

    pub fn packages(&self) -> &[String] {
        self.site.as_ref().map_or(&[], |site| &site.packages)
    }

    /// Lists the packages that `earlier` does not list.
    pub fn list_added_packages(&self, earlier: Option<&Self>) -> Vec<&str> {
        let known = earlier.map(Self::packages).unwrap_or_default();
        let added = self.packages().iter().filter(|name| !known.contains(name));
        added.map(String::as_str).collect()
    }

    /// Returns the services of the site whose instances the templates list.
    pub fn backends(&self) -> &[String] {
        match &self.site {
            Some(site) => &site.backends,
            None => &[],
        }
    }

    pub fn find_default_mode(&self, dest: &Path) -> Option<u32> {
        self.site.as_ref()?.default_modes.get(dest).copied()
    }

    pub fn wants_absent(&self, dest: &Path) -> bool {
        self.find_path_item(dest)
            .is_some_and(|item| item.kind == path_item::PathKind::Absent)
    }

    /// Returns the parameters for watching the hook's first key.
    pub fn subject(&self) -> Subject {
        Subject {
            api: self.api,
            key: self.key.clone(),
            recursive: self.recursive,
        }
    }

    /// Formats the watched keys on one line, for a table.
    pub fn format_keys(&self) -> String {
        let subjects = self.subject().with_keys(&self.more_keys);
        Vec::from_iter(subjects.iter().map(Subject::to_string)).join(", ")
    }

    /// Returns the keys that store the hook's templates (`source-key`), formatted for display.
    pub fn list_source_keys(&self) -> Vec<String> {
        let keys = self
            .templates
            .iter()
            .filter_map(|template| match &template.text {
                TemplateText::Key(key) => Some(self.api.label(key)),
                TemplateText::File(_) | TemplateText::Inline(_) => None,
            });
        keys.collect()
    }

    /// Formats the destination files and the command on one line, for a table.
    pub fn command_line(&self) -> String {
        self.words.join(" ").replace('\n', " ")
    }
}

/// A syntax or validation error in a hook file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The 1-based line number, or `None` if the problem concerns the whole file.
    pub line: Option<usize>,
    /// The cause of the error. `Display` prints only this cause, without the line number.
    pub kind: ProblemKind,
}

/// The details of a mistake in a hook file. `Problem` adds the line number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProblemKind {
    /// The file has no YAML value, for example because it contains only comments.
    Empty,
    /// The top level of the file is a list or a scalar, instead of `name: value` settings.
    NotAMapping,
    /// The text is not valid YAML. Holds the parser's error message.
    Yaml(String),
    /// The hook file contains an unknown setting, for example because of a typo.
    UnknownKey {
        /// The setting's name, as it is written in the file.
        name: String,
        /// The name of the most similar valid setting, offered as a suggestion.
        nearest: Option<&'static str>,
    },
    /// The file omits a required setting. Holds the setting's name.
    MissingKey(&'static str),
    /// A setting that is valid only for the other kind of hook (event or state).
    OtherKind(&'static str, HookKind),
    /// A known setting has a value of the wrong type, form or range.
    Value {
        /// The setting's name. A nested setting is written with a dot, as in `wait.min`.
        key: String,
        /// A description of the valid values, such as "v2 or v3".
        expected: &'static str,
        /// A description of the invalid value, for the error message.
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
                let mut names = names(HOOK_KEYS);
                names.sort_unstable();
                write!(
                    f,
                    "unknown key `{name}`; expected one of {}",
                    names.join(", ")
                )
            }
            ProblemKind::MissingKey("command") => write!(
                f,
                "required key `command` is missing; set it, or name a unit in `reload` or `restart`"
            ),
            ProblemKind::MissingKey(name) => write!(f, "required key `{name}` is missing"),
            ProblemKind::OtherKind("check", State) => {
                write!(
                    f,
                    "`check` needs `reload`, `restart`, `files` or `once: true`"
                )
            }
            ProblemKind::OtherKind(name, State) if needs_files(name) => {
                write!(f, "`{name}` needs `templates` or `files`")
            }
            ProblemKind::OtherKind(name, State) => {
                write!(f, "`{name}` needs `templates` or `once: true`")
            }
            ProblemKind::OtherKind(name, Any | Events) => write!(
                f,
                "`{name}` does not apply to a hook with `reload`, `restart`, `templates` or `once`; it has `wait`"
            ),
            ProblemKind::Value {
                key,
                expected,
                found,
            } => write!(f, "`{key}`: expected {expected}, found {found}"),
        }
    }
}

/// Parses and validates the text of a hook file.
///
/// # Errors
///
/// Returns every problem found, sorted by line. Examples are invalid YAML, an unknown or missing
/// setting, and a value of the wrong type or out of range.
pub fn parse(text: &str) -> Result<Hook, Vec<Problem>> {
    let node = read_mapping(text)?;
    let mut hook = from_node(&node).map_err(|mut problems| {
        problems.extend(list_misread(text, &node).into_iter().map(|found| Problem {
            line: Some(found.line),
            kind: ProblemKind::Yaml(found.message.to_owned()),
        }));
        problems.sort_by_key(|problem| problem.line);
        problems
    })?;

    hook.text = HookText(text.into());
    Ok(hook)
}

/// Parses a text that must be one YAML mapping.
pub(super) fn read_mapping(text: &str) -> Result<Node, Vec<Problem>> {
    let whole = |line, kind| Err(vec![Problem { line, kind }]);
    let node = match read_first(text) {
        Ok((node, false)) => node,
        Ok((_, true)) => {
            return whole(
                None,
                ProblemKind::Yaml("more than one YAML document".to_owned()),
            );
        }
        Err(error) => {
            let line = Some(error.position.line).filter(|line| *line > 0);
            return whole(line, ProblemKind::Yaml(describe_syntax_error(text, error)));
        }
    };

    if node.value == Value::Null {
        return whole(None, ProblemKind::Empty);
    }
    if !node.is_map() {
        return whole(Some(1), ProblemKind::NotAMapping);
    }
    if let Some(key) = node.find_duplicate() {
        let message = format!("duplicate entry with key {:?}", field::name_of(key));
        return whole(Some(key.position.line), ProblemKind::Yaml(message));
    }
    Ok(node)
}

/// Returns the YAML parser's error message, with a hint if the text shows a common mistake such as a tab.
fn describe_syntax_error(text: &str, error: Unreadable) -> String {
    let message = error.cause.clone();
    let hint = explain(text, error);

    if hint.cause.contains(&message) {
        return message;
    }
    format!("{message} (line {}: {})", hint.position.line, hint.cause)
}

/// Validates a YAML mapping from a hook file or a cloud-config, and builds the hook.
pub fn from_node(mapping: &Node) -> Result<Hook, Vec<Problem>> {
    from_node_in(mapping, Api::default())
}

/// Validates a YAML mapping and builds the hook, using `default_api` if the mapping does not set `api`.
pub(super) fn from_node_in(mapping: &Node, default_api: Api) -> Result<Hook, Vec<Problem>> {
    let mut fields = Fields {
        mapping,
        problems: Vec::new(),
    };
    fields.check_names();
    let mut hook = fields.read(default_api);
    fields.check_needs_turns(&hook);
    if fields.problems.is_empty() {
        hook.scripts = list_scripts(mapping, &hook);
        return Ok(hook);
    }

    let mut problems = fields.problems;
    problems.sort_by_key(|problem| (problem.line, problem.to_string()));
    Err(problems)
}

/// Lists the scripts of `hook`, which was parsed from `mapping`. A command that is written as a list
/// names its own shell, and a command of confd goes on after a failure.
fn list_scripts(mapping: &Node, hook: &Hook) -> Vec<Script> {
    if hook.is_converted() {
        return Vec::new();
    }

    let mut texts = Vec::new();
    for setting in ["command", "check", "verify", "prepare", "retire-command"] {
        let text = mapping.get(setting).and_then(Node::scalar);
        texts.extend(text.map(|text| (format!("`{setting}`"), text)));
    }

    let templates = hook.templates.iter().map(|item| (&item.dest, &item.check));
    for (dest, check) in templates.chain(hook.paths.iter().map(|item| (&item.dest, &item.check))) {
        if let Some(Check::Line(text)) = check {
            texts.push((format!("the `check` of {}", dest.display()), text.as_str()));
        }
    }

    texts.retain(|(_, text)| text.trim().contains('\n'));
    let to_script = |(name, text): (String, &str)| Script {
        name,
        text: text.to_owned(),
    };
    texts.into_iter().map(to_script).collect()
}

/// Finds two mistakes:
///
/// - A placeholder in `key`, where it is never expanded.
/// - An over-indented `user:` or `mode:` line, which YAML reads as part of the preceding value.
fn find_warnings(hook: &Node) -> Vec<&'static str> {
    const USER: &str = "`user:` at the end of another value does not set the hook's user; indent it like `key`, or set `user` too";
    const MODE: &str = "`mode:` at the end of a text does not set the file's mode; indent it like `dest`, or set `mode` too";

    let keys = hook
        .get("key")
        .into_iter()
        .flat_map(|key| key.children().chain([key]));
    let has_variable = |key: &str| {
        ["$hostname", "$hostlabel", "${host", "{{", "%H"]
            .iter()
            .any(|name| key.contains(name))
    };
    let host = keys.filter_map(Node::scalar).any(has_variable);

    let mode = path_item::list_item_nodes(hook).find_map(|item| item.find_swallowed_mode("mode"));
    let user = hook.find_swallowed("user");
    [
        user.map(|_| USER),
        mode.map(|_| MODE),
        host.then_some(HOST_IN_KEY),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// A reader of a hook's YAML mapping that collects all problems instead of stopping at the first.
struct Fields<'a> {
    mapping: &'a Node,
    problems: Vec<Problem>,
}

impl Fields<'_> {
    fn read(&mut self, default_api: Api) -> Hook {
        let mut templates = self.optional("templates", template::templates);
        let once = self.optional("once", field::boolean).unwrap_or(false);
        let is_by_state = once || self.has_files() || self.names_units();
        self.check_kind(if is_by_state { State } else { Events });

        self.check_single_action();
        let unit_action = self.read_unit_action();
        let words = if self.names_units() {
            unit_action.as_ref().map(UnitAction::to_command)
        } else if self.has_files() {
            self.optional("command", field::command)
        } else {
            self.required("command", field::command)
        };

        let api = self.optional("api", field::api).unwrap_or(default_api);
        let recursive = self.switch("recursive", is_by_state);
        let key: Reader<String> = match api {
            Api::V2 => field::key,
            Api::V3 if recursive || is_by_state => field::v3_key,
            Api::V3 => field::single_v3_key,
        };
        let mapping = self.mapping;
        let keys = match mapping.get("key") {
            Some(node) => self.report("key", field::keys(node, key, is_by_state)),
            None => self.required("key", |_| Ok(Vec::new())),
        };

        let to_subject = |key: &String| Subject {
            api,
            key: key.clone(),
            recursive,
        };
        let subjects: Vec<Subject> = keys.iter().flatten().map(to_subject).collect();
        if let (Some(_), Some(templates), Some(node)) =
            (&keys, &mut templates, mapping.get("templates"))
        {
            self.report(
                "templates",
                template::resolve_keys(templates, node, &subjects),
            );
        }

        let mut templates = templates.unwrap_or_default();
        let prunes = self.switch("prune", false);
        let paths = self.read_paths(&subjects, &mut templates, prunes);

        let mut keys = keys.into_iter().flatten();
        let hold: Reader<Duration> = match self.mapping.get("verify") {
            None if is_by_state => field::hold_without_verify,
            Some(_) | None => field::duration,
        };
        let on_failure = self.optional("on-failure", field::on_failure);
        if on_failure == Some(OnFailure::Rollback) {
            self.check_rollback();
        }

        let retries = self.optional("retry", field::count);
        let keeps_failures = !is_by_state && on_failure.is_none();
        let rollout = self.optional("rollout", written_guards::rollout);

        let template_dests = templates.iter().map(|template| template.dest.clone());
        let dests = template_dests.chain(paths.iter().map(|item| item.dest.clone()));
        let positions = dests.zip(0..).collect();

        Hook {
            api,
            key: keys.next().unwrap_or_default(),
            more_keys: keys.collect(),
            recursive,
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
            retries: retries.unwrap_or(if keeps_failures { RETRIES } else { 0 }),
            keeps_failures,
            stops: on_failure == Some(OnFailure::Stop),
            verify: self.optional("verify", field::command),
            healthy_for: self.optional("healthy-for", hold),
            canary_healthy_for: self.optional("canary-healthy-for", field::duration),
            guards: WrittenGuards {
                on_failure,
                rollout,
            },
            concurrency: self
                .optional("concurrency", field::concurrency)
                .unwrap_or(1),
            templates,
            paths,
            positions,
            prunes,
            prepare: self.optional("prepare", field::command),
            retire_command: self.optional("retire-command", field::command),
            after: self.optional("after", turn::after).unwrap_or_default(),
            min_healthy: self.optional("min-healthy", turn::min_healthy),
            once,
            wait: self.optional("wait", field::wait),
            warnings: find_warnings(self.mapping),
            scripts: Vec::new(),
            turn: self.read_turn(unit_action),
            files: self.read_file_settings(&subjects),
            site: None,
            source: None,
            is_detached: false,
            text: HookText::default(),
        }
    }

    fn has_files(&self) -> bool {
        self.mapping.get("templates").is_some() || self.mapping.get("files").is_some()
    }

    fn names_units(&self) -> bool {
        self.mapping.get("reload").is_some() || self.mapping.get("restart").is_some()
    }

    fn read_unit_action(&mut self) -> Option<UnitAction> {
        let reloads = self.mapping.get("reload").is_some();
        let setting = if reloads { "reload" } else { "restart" };
        let units = self.optional(setting, unit_action::units)?;
        Some(UnitAction { units, reloads })
    }

    /// Rejects a hook that has more than one of `reload`, `restart` and `command`.
    fn check_single_action(&mut self) {
        let mapping = self.mapping;
        let mut actions = ACTIONS
            .into_iter()
            .filter_map(|name| Some((name, mapping.get(name)?)));
        let (Some((first, _)), Some((second, value))) = (actions.next(), actions.next()) else {
            return;
        };

        let what = "only one of `reload`, `restart` and `command`";
        self.refuse(second, Expected::at(value, what, &format!("`{first}` too")));
    }

    /// Parses `files`. Appends its templates to `templates`, and returns the other items.
    fn read_paths(
        &mut self,
        subjects: &[Subject],
        templates: &mut Vec<Template>,
        prunes: bool,
    ) -> Vec<PathItem> {
        const NOT_EMPTY: &str = "at least one item, or `prune: true` to remove the hook's files";

        // The items are validated against the watched keys, so skip them if those are unknown.
        let node = match self.mapping.get("files") {
            Some(node) if !subjects.is_empty() => node,
            Some(_) | None => return Vec::new(),
        };

        let mut paths = path_item::files(node, subjects, templates);
        if paths.as_ref().is_ok_and(Vec::is_empty) && templates.is_empty() && !prunes {
            paths = field::expected(NOT_EMPTY, node);
        }
        self.report("files", paths).unwrap_or_default()
    }

    /// Rejects the settings that mean nothing in a hook that takes no turns.
    fn check_needs_turns(&mut self, hook: &Hook) {
        // An invalid `rollout` has its own problem.
        let is_unreadable = self.mapping.get("rollout").is_some() && hook.guards.rollout.is_none();
        if is_unreadable || hook.takes_turns() {
            return;
        }

        for name in ["min-healthy", "canary-healthy-for"] {
            if let Some(node) = self.mapping.get(name) {
                let what = "`rollout` too, since all hosts change at once without it";
                self.refuse(name, Expected::at(node, what, "no `rollout`"));
            }
        }
    }

    /// Parses the settings that apply to all templates. `subjects` holds the hook's watched keys,
    /// and is empty if the `key` setting is invalid.
    fn read_file_settings(&mut self, subjects: &[Subject]) -> FileSettings {
        // `vars` is validated against the watched keys, so skip it if they are unknown.
        let vars = match self.mapping.get("vars") {
            Some(node) if !subjects.is_empty() => {
                self.report("vars", settings::vars(node, subjects))
            }
            Some(_) | None => None,
        };

        FileSettings {
            strict: self.optional("strict", field::boolean),
            vars: vars.unwrap_or_default(),
            check: self.optional("check", field::command),
            drift: self.optional("drift", settings::drift).unwrap_or_default(),
        }
    }

    fn read_turn(&mut self, unit_action: Option<UnitAction>) -> TurnSettings {
        TurnSettings {
            unit_action,
            services: self.optional("services", turn::services),
            withdraws: self.switch("withdraw", true),
            verify_timeout: self.optional("verify-timeout", field::seconds),
            may_follow: self.switch("follower", true),
            show_output: self
                .optional("show-output", turn::show_output)
                .unwrap_or_default(),
        }
    }

    /// Rejects `on-failure: rollback` if the hook has no files.
    fn check_rollback(&mut self) {
        if let Some(value) = self.mapping.get("on-failure")
            && !self.has_files()
        {
            let what =
                "stop or continue, since a hook without `templates` has no files to roll back";
            self.refuse("on-failure", Expected::at(value, what, "rollback"));
        }
    }

    fn switch(&mut self, name: &str, default: bool) -> bool {
        self.optional(name, field::boolean).unwrap_or(default)
    }

    /// Rejects the settings that are valid only for the other kind of hook (event or state). Also
    /// rejects template settings, such as `vars`, if the hook has no `templates`.
    fn check_kind(&mut self, kind: HookKind) {
        let has_templates = self.has_files();
        let others = HOOK_KEYS.iter().filter(|key| {
            let lacks_templates = key.needs_files && !has_templates;
            lacks_templates || ![Any, kind].contains(&key.of)
        });

        for key in others.filter(|key| !["templates", "once"].contains(&key.name)) {
            if let Some(value) = self.mapping.get(key.name) {
                self.problems.push(Problem {
                    line: Some(value.position.line),
                    kind: ProblemKind::OtherKind(key.name, key.of),
                });
            }
        }
    }

    fn check_names(&mut self) {
        let known = names(HOOK_KEYS);
        for key in self.mapping.other_keys(&known).take(UNKNOWN_KEYS_MAX) {
            let name = field::name_of(key);
            self.problems.push(Problem {
                line: Some(key.position.line),
                kind: ProblemKind::UnknownKey {
                    nearest: nearest(&name.to_ascii_lowercase(), known.iter().copied()),
                    name,
                },
            });
        }
    }

    fn required<T>(&mut self, name: &'static str, read: Reader<T>) -> Option<T> {
        if self.mapping.get(name).is_none() {
            self.problems.push(Problem {
                line: None,
                kind: ProblemKind::MissingKey(name),
            });
        }
        self.optional(name, read)
    }

    fn optional<T>(&mut self, name: &str, read: Reader<T>) -> Option<T> {
        self.report(name, read(self.mapping.get(name)?))
    }

    /// Returns the parsed value of the setting `name`. On an error, records the problem and returns `None`.
    fn report<T>(&mut self, name: &str, result: Result<T, Expected>) -> Option<T> {
        result.map_err(|error| self.refuse(name, error)).ok()
    }

    fn refuse(&mut self, name: &str, error: Expected) {
        let key = match &error.below {
            Some(below) => format!("{name}.{below}"),
            None => name.to_owned(),
        };
        self.problems.push(to_problem(key, error));
    }
}

fn needs_files(setting: &str) -> bool {
    let mut keys = HOOK_KEYS.iter();
    keys.any(|key| key.name == setting && key.needs_files)
}

/// Converts the `error` in the value of the setting `key`.
pub(super) fn to_problem(key: String, error: Expected) -> Problem {
    Problem {
        line: Some(error.line),
        kind: ProblemKind::Value {
            key,
            expected: error.what,
            found: error.found,
        },
    }
}
