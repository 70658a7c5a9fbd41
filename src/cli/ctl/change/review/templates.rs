//! Compiles the templates of a hook, and renders them with the new values, because type mistakes
//! appear only with actual values.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use oxetcd_agent::hook::SecretTemplates;
use oxetcd_hookfile::offline::build_tree;
use oxetcd_hookfile::render::{PrepareError, decode_template, describe_error};
use oxetcd_hookfile::schema::settings::HOST;
use oxetcd_template::engine::Options;
use oxetcd_template::host::HostFacts;
use oxetcd_template::sandbox::{self, Job, JobTemplate, SandboxError, Task};
use oxetcd_template::watched::tree::Tree;
use oxetcd_template::watched::v3::Warnings;

use super::Checker;
use super::finding::{Finding, Place, Severity, parse_line};
use super::hooks::{CheckedHook, CheckedTemplate};
use super::keys::HookKeys;
use super::reads::Target;

/// The words before the template's name in the message of a failure.
const FAILURE_START: &str = "cannot render ";

const NO_ADDRESS: &str = "the host has not reported its address";

/// The messages of the engine about several templates.
#[derive(Default)]
struct Messages<'h> {
    warnings: Vec<String>,
    /// Each error with its template, which is `None` if all templates fail, as for invalid `vars`.
    failures: Vec<(Option<&'h CheckedTemplate>, PrepareError)>,
}

impl Checker<'_> {
    /// Compiles the templates that are new to the hook, and returns all that can be rendered.
    pub(super) async fn compile_templates<'h>(
        &mut self,
        hook: &'h CheckedHook,
        keys: &HookKeys,
    ) -> Vec<&'h CheckedTemplate> {
        let origin = format!("a template of {}", hook.describe());
        let mut usable = Vec::new();
        for template in &hook.templates {
            if template.text.is_some() {
                usable.push(template);
            } else if let Some(finding) = self.explain_missing_text(hook, template, keys) {
                self.add(finding.with_origin(&origin));
            }
        }

        let mut new = usable.clone();
        new.retain(|template| hook.is_changed || self.is_changed(&template.key));
        let no_keys = Arc::new(Tree::empty("/", hook.inputs.api, 0));
        let mut job = Job {
            task: Task::Check,
            ..Job::default()
        };
        let messages = run_all(hook, &new, &mut job, &no_keys, None);

        for warning in &messages.warnings {
            self.add_message(hook, Severity::Warning, warning, &origin)
                .await;
        }
        for (template, error) in messages.failures {
            // If the hook's `syntax` is unknown, the template may be written for Ansible.
            if hook.is_guessed && compiles_for_ansible(&mut job, &no_keys) {
                return Vec::new();
            }

            // A failure that names no template, as when no process can be started, concerns all.
            let is_refused = match template {
                Some(failed) => self.is_changed_source(failed),
                None => new.iter().any(|failed| self.is_changed_source(failed)),
            };
            // Still render an unchanged key, because reaching its mistake refuses the change.
            if is_refused || template.is_some_and(|failed| failed.is_inline) {
                remove_failed(&mut usable, template);
            }
            let severity = if is_refused {
                Severity::Error
            } else {
                Severity::Warning
            };
            self.add_message(hook, severity, &error.to_string(), &origin)
                .await;
        }
        usable
    }

    /// Renders templates for each host whose output can differ from that of an earlier host.
    pub(super) async fn render_templates(
        &mut self,
        hook: &CheckedHook,
        mut templates: Vec<&CheckedTemplate>,
        keys: &mut HookKeys,
    ) {
        if templates.is_empty() {
            return;
        }
        if let Some(key) = hook.inputs.vars.iter().find(|key| keys.is_unreadable(key)) {
            let origin = format!("a template of {}", hook.describe());
            for template in templates {
                self.add(describe_unreadable(template, key).with_origin(&origin));
            }
            return;
        }

        for template in &templates {
            keys.add_stand_ins(&template.reads);
        }
        let mut tree = self.build_hook_tree(hook, keys);

        let mut seen_vars = BTreeSet::new();
        for host in &hook.hosts {
            let vars = hook.inputs.vars.iter();
            let documents =
                vars.map(|key| keys.values.get(&key.replace(HOST, &host.name)).cloned());
            let has_new_vars = seen_vars.insert(Vec::from_iter(documents));
            let mut selected = templates.clone();
            selected.retain(|template| has_new_vars || template.reads.has_host);

            let mut job = Job {
                vars: hook.inputs.vars.clone(),
                host: HostFacts {
                    name: Some(host.name.clone()),
                    address: host.address.clone(),
                    failure: NO_ADDRESS.to_owned(),
                },
                ..Job::default()
            };
            let mut messages = run_all(hook, &selected, &mut job, &tree, Some(self.deadline));

            // A type mistake that only a stand-in causes would hide the real ones after it.
            while messages.failures.iter().any(|(_, error)| {
                error.is_template_mistake() && keys.make_stand_in_text(&error.to_string())
            }) {
                tree = self.build_hook_tree(hook, keys);
                messages = run_all(hook, &selected, &mut job, &tree, Some(self.deadline));
            }

            let origin = format!("a template of the hook {} on {}", hook.name, host.name);
            self.add_warnings(hook, &messages.warnings, keys, &origin)
                .await;
            for (template, error) in messages.failures {
                remove_failed(&mut templates, template);
                self.add_failure(hook, template, &error, keys, &origin)
                    .await;
            }

            if Instant::now() >= self.deadline {
                let text = format!(
                    "the hook {} was not checked for all hosts in time; use etcdctl render",
                    hook.name
                );
                return self.add(Finding::new(Severity::Note, text));
            }
        }
    }

    /// Adds a message of the engine. Removes its reason if that could quote a secret template.
    pub(super) async fn add_message(
        &mut self,
        hook: &CheckedHook,
        severity: Severity,
        message: &str,
        origin: &str,
    ) {
        let finding = self.locate_message(hook, severity, message).await;
        self.add(finding.with_origin(origin));
    }

    /// Returns whether the template is in a `source-key` that the change writes.
    fn is_changed_source(&self, template: &CheckedTemplate) -> bool {
        !template.is_inline && self.is_changed(&template.key)
    }

    async fn locate_message(
        &mut self,
        hook: &CheckedHook,
        severity: Severity,
        message: &str,
    ) -> Finding {
        let mut finding = Finding::new(severity, message.to_owned());
        let body = message.trim_start_matches(FAILURE_START);
        let Some(template) = hook.find_template(body) else {
            if severity == Severity::Existing {
                return finding;
            }
            return finding.at(hook.locate_setting(None, "vars"));
        };

        let value = self.find_blamed_value(message);
        let is_hidden = self.proposal.hides_values && self.is_changed(&template.key);
        let text = template.text.as_deref().unwrap_or_default();
        if is_hidden
            || self
                .is_secret(&template.key, text.as_bytes())
                .await
                .unwrap_or(true)
        {
            finding.text = SecretTemplates(vec![template.name.clone()]).hide(message);
            if let Some(value) = &value {
                finding.text += &format!(" (key {})", value.key);
            }
        }

        // Add the value's place too, because the template may belong to another file than the change.
        let line = parse_line(body, &format!("{}:", template.name));
        finding
            .at(hook.locate_line(template, line))
            .at(value)
            .at(hook.locate_setting(Some(template.index), "source-key"))
    }

    /// Returns the key that a message of the engine blames, if the proposal has that key.
    fn find_blamed_value(&self, message: &str) -> Option<Place> {
        let (_, rest) = message.rsplit_once("(key ")?;
        let key = rest.split([',', ')']).next()?;
        if !self.wanted.contains_key(key) {
            return None;
        }
        Some(Place::new(key, None))
    }

    async fn add_warnings(
        &mut self,
        hook: &CheckedHook,
        warnings: &[String],
        keys: &HookKeys,
        origin: &str,
    ) {
        for warning in warnings
            .iter()
            .filter(|warning| !keys.is_about_stand_in(warning))
        {
            // A warning without a template is about a live key, such as a skipped backend.
            let severity = match hook.find_template(warning) {
                Some(_) => Severity::Warning,
                None => Severity::Existing,
            };
            self.add_message(hook, severity, warning, origin).await;
        }
    }

    async fn add_failure(
        &mut self,
        hook: &CheckedHook,
        template: Option<&CheckedTemplate>,
        error: &PrepareError,
        keys: &HookKeys,
        origin: &str,
    ) {
        let severity = match (error, template) {
            (PrepareError::Render(SandboxError::Runaway(..)), _) => Severity::Warning,
            // The guessed settings may lack a key that the template reads.
            _ if hook.is_guessed => return,
            (_, Some(template)) => judge_failure(hook, template, error, keys),
            (_, None) => Severity::Warning,
        };

        let message = describe_error(error, self.proposal.hides_values);
        let mut finding = self.locate_message(hook, severity, &message).await;
        if severity == Severity::Note {
            let caveat = "checked only in part, without all of the host's keys and environment: ";
            finding.text.insert_str(0, caveat);
        }

        // Search the whole error, because a hidden reason no longer names its key.
        let value = self.find_blamed_value(&error.to_string());
        self.add(finding.at(value).with_origin(origin));
    }

    fn explain_missing_text(
        &self,
        hook: &CheckedHook,
        template: &CheckedTemplate,
        keys: &HookKeys,
    ) -> Option<Finding> {
        let key = &template.key;
        let setting = hook.locate_setting(Some(template.index), "source-key");

        if let Some(value) = keys.values.get(key) {
            let error = decode_template(key, value).err()?;
            let severity = if self.is_changed(key) {
                Severity::Error
            } else {
                Severity::Warning
            };
            let finding = Finding::new(severity, error.to_string());
            return Some(finding.at(Place::new(key, None)).at(setting));
        }
        if keys.is_unreadable(key) {
            return Some(describe_unreadable(template, key));
        }

        // The removal of a template that hosts use has a warning of its own.
        let is_removed_in_use = self.is_changed(key) && !hook.is_changed;
        if is_removed_in_use || hook.is_guessed {
            return None;
        }
        let text = PrepareError::MissingKey(key.clone()).to_string();
        Some(Finding::warning(text).at(setting).at(Place::new(key, None)))
    }

    fn build_hook_tree(&mut self, hook: &CheckedHook, keys: &HookKeys) -> Arc<Tree> {
        let values = keys.values.iter();
        let values = Vec::from_iter(values.map(|(key, value)| (key.as_str(), value.as_slice())));
        let mut warnings = Warnings::default();
        let tree = build_tree(&hook.subjects, &values, &mut warnings);

        let origin = format!("a key of {}", hook.describe());
        for warning in warnings.all() {
            self.add(Finding::new(Severity::Existing, warning.clone()).with_origin(&origin));
        }
        Arc::new(tree)
    }
}

/// Runs `job` for all `templates`, in one child process unless a template fails.
fn run_all<'h>(
    hook: &CheckedHook,
    templates: &[&'h CheckedTemplate],
    job: &mut Job,
    tree: &Arc<Tree>,
    deadline: Option<Instant>,
) -> Messages<'h> {
    let mut messages = Messages::default();
    let mut batches = vec![templates];

    while let Some(batch) = batches.pop() {
        if batch.is_empty() || deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            continue;
        }
        job.templates = batch
            .iter()
            .map(|template| to_job_template(hook, template))
            .collect();
        let error = match sandbox::run_blocking(job, tree) {
            Ok(rendering) => {
                messages.warnings.extend(rendering.warnings);
                continue;
            }
            Err(error) => error,
        };

        let name = hook
            .find_template(&error.to_string())
            .map(|failed| &failed.name);
        let position = batch
            .iter()
            .position(|template| Some(&template.name) == name);
        let is_of_whole_job = error.is_of_whole_job();
        let error = PrepareError::from(error);
        messages.warnings.extend_from_slice(error.warnings());
        messages
            .failures
            .push((position.map(|at| batch[at]), error));

        // A failure ends the job, and drops the warnings of the templates before it.
        if let (Some(at), false) = (position, is_of_whole_job) {
            batches.extend([&batch[at + 1..], &batch[..at]]);
        }
    }
    messages
}

fn to_job_template(hook: &CheckedHook, template: &CheckedTemplate) -> JobTemplate {
    let definitions = hook.definition.iter();
    let environment = definitions.flat_map(|definition| definition.hook.environment.clone());
    JobTemplate {
        name: template.name.clone(),
        text: template.text.clone().unwrap_or_default(),
        dest: String::new(),
        options: Options {
            is_ansible: template.is_ansible,
            is_strict: hook.inputs.is_strict,
            ..Options::default()
        },
        environment: environment.collect(),
    }
}

/// Runs the last templates of `job` again with `syntax: ansible`.
fn compiles_for_ansible(job: &mut Job, tree: &Arc<Tree>) -> bool {
    for template in &mut job.templates {
        template.options.is_ansible = true;
    }
    sandbox::run_blocking(job, tree).is_ok()
}

fn remove_failed(templates: &mut Vec<&CheckedTemplate>, failed: Option<&CheckedTemplate>) {
    match failed {
        Some(failed) => templates.retain(|template| template.index != failed.index),
        None => templates.clear(),
    }
}

/// Decides how certain it is that a host fails in the same way.
fn judge_failure(
    hook: &CheckedHook,
    template: &CheckedTemplate,
    error: &PrepareError,
    keys: &HookKeys,
) -> Severity {
    let message = error.to_string();
    let text = template.text.as_deref().unwrap_or_default();

    // Refuse only a mistake in the template itself, because the next change can add a missing key.
    if error.is_template_mistake() && !keys.is_about_stand_in(&message) {
        let may_read_environment = hook.inputs.has_environment && text.contains("env");
        let is_refused = keys.unreadable.is_empty() && !may_read_environment && !template.is_inline;
        return if is_refused {
            Severity::Error
        } else {
            Severity::Warning
        };
    }

    // An inline template also sees the environment of the hook service.
    let lacks_environment =
        template.is_inline || (hook.inputs.has_environment && hook.definition.is_none());
    let line = parse_line(&message, &format!("{FAILURE_START}{}:", template.name));
    let depends_on_unknown = template.reads.calls.iter().any(|call| {
        let is_unknown = match &call.target {
            Target::Key(key) => keys.has_unreadable(key),
            Target::Prefix(prefix) => {
                keys.has_unreadable(prefix) || (lacks_environment && text.contains("getenv"))
            }
            Target::Environment => lacks_environment,
        };
        is_unknown && (call.is_in_statement || line.is_none_or(|line| call.lines.contains(&line)))
    });

    if depends_on_unknown || message.contains(NO_ADDRESS) {
        Severity::Note
    } else {
        Severity::Warning
    }
}

fn describe_unreadable(template: &CheckedTemplate, key: &str) -> Finding {
    let text = format!(
        "{} was not checked for type mistakes, since {key} cannot be read",
        template.name
    );
    Finding::new(Severity::Note, text)
}
