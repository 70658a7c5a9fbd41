//! Checks whether a proposed key change would break a hook. The hook files are not available here,
//! so the check uses what hosts report about their hooks.
//!
//! Templates that are stored in keys are test-rendered with the new values, because type errors
//! appear only with actual values.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::json;

use super::offline::{OfflineHost, render_offline};
use super::preview::KeyChange;
use crate::agent::hook::reconcile::keys::state::read_part;
use crate::agent::hook::reconcile::keys::tree::{Tree, clean};
use crate::agent::hook::reconcile::rendering::render::{PrepareError, check_stored_template};
use crate::agent::hook::reconcile::rendering::secrecy::SecretTemplates;
use crate::agent::hook::schema::file::{Hook, parse};
use crate::agent::hook::schema::settings::HOST;
use crate::agent::hook::subject::Subject;
use crate::agent::hook::v3::Warnings;
use crate::client::Client;
use crate::fleet::report::inputs::{RenderingHook, RenderingHost, StoredTemplate, TemplateInputs};
use crate::fleet::report::is_valid_name;
use crate::template::engine::{Options, check_vars};
use crate::template::host::has_host_read;
use crate::template::sandbox::SandboxError;
use crate::util::user_file::excerpt;

/// The time limit for test-rendering the templates that a change affects. After this time, no
/// further rendering is started.
const RENDERING_MAX: Duration = Duration::from_secs(30);

/// The value that a test rendering uses for a key that the caller may not read. `1` suits most
/// templates, because it parses as a number, as a boolean and as JSON.
const STAND_IN: &[u8] = b"1";

/// The severity of a problem that was found by test-rendering templates with a proposed change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
    /// A problem that causes the proposed change to be refused.
    Error,
    Warning,
    /// Part of the change could not be checked.
    Note,
}

/// A check of a proposed key change against the hosts' hooks, with the errors and warnings found so
/// far.
pub(crate) struct Review<'a> {
    client: &'a Client,
    changes: &'a [KeyChange<'a>],
    hides_values: bool,
    deadline: Instant,
    /// The cached contents of each watched key or subtree. `None` means that the read failed.
    listings: BTreeMap<Subject, Option<Tree>>,
    /// The problems found so far. The key is a problem's severity and message, and the value names
    /// the first affected hook and host.
    pub(crate) findings: BTreeMap<(Severity, String), String>,
}

/// The keys that one hook would see if the reviewed change were applied.
#[derive(Default)]
struct HookKeys {
    values: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The watched keys or prefixes that the caller can read only in part, or not at all.
    unreadable: Vec<Subject>,
    /// The keys that the caller may not read, and whose values are therefore replaced by the
    /// placeholder [`STAND_IN`].
    stand_ins: Vec<String>,
}

impl<'a> Review<'a> {
    pub(crate) fn new(
        client: &'a Client,
        changes: &'a [KeyChange<'a>],
        hides_values: bool,
    ) -> Self {
        Self {
            client,
            changes,
            hides_values,
            deadline: Instant::now() + RENDERING_MAX,
            listings: BTreeMap::new(),
            findings: BTreeMap::new(),
        }
    }

    /// Returns whether a hook watches a changed key.
    pub(crate) fn is_affected(&self, inputs: &TemplateInputs) -> bool {
        let subjects = to_subjects(inputs);
        self.list_changes()
            .any(|(key, _)| subjects.iter().any(|subject| subject.has_key(key)))
    }

    /// Removes the reasons from the findings about the secret templates of a hook.
    pub(crate) async fn hide_secrets(&mut self, inputs: &TemplateInputs) {
        let mut secret = SecretTemplates::default();
        for StoredTemplate { key, .. } in &inputs.templates {
            let place = format!("{key}:");
            if !self.findings.keys().any(|(_, text)| text.contains(&place)) {
                continue;
            }

            let is_hidden =
                self.hides_values && self.list_changes().any(|(changed, _)| changed == key);
            if is_hidden
                || self
                    .client
                    .is_secret_key(inputs.api, key)
                    .await
                    .unwrap_or(true)
            {
                secret.0.push(key.clone());
            }
        }

        for ((severity, text), origin) in std::mem::take(&mut self.findings) {
            self.add(severity, secret.hide(&text), &origin);
        }
    }

    /// Checks that the proposed change does not break the hook's `vars` or templates. Only
    /// templates that are stored in keys are checked.
    ///
    /// `is_guessed` means that the hook's settings, such as `syntax`, had to be guessed.
    pub(crate) async fn check(&mut self, hook: &RenderingHook, is_guessed: bool) {
        let Some(first_host) = hook.hosts.first() else {
            return;
        };
        let user = format!("the hook {} on {}", hook.name, first_host.name);

        let has_valid_vars = self.check_changed_vars(hook, &user);
        let mut templates = hook.inputs.templates.clone();
        templates.retain(|template| {
            self.check_changed_template(template, &hook.inputs, is_guessed, &user)
        });
        if !has_valid_vars || templates.is_empty() {
            return;
        }

        let mut keys = self.read_keys(&hook.inputs).await;
        for template in &templates {
            match keys.find_unreadable_input(template, &hook.inputs) {
                Some(key) => {
                    let text = format!(
                        "{} was not checked for type mistakes, since {key} cannot be read",
                        template.key
                    );
                    self.add(Severity::Note, text, &format!("a template of {user}"));
                }
                None => self.render(hook, template, &mut keys, is_guessed),
            }
        }
    }

    /// Validates the changed keys from which the hook reads template variables (its `vars`
    /// setting). Returns whether the hook can use the new values.
    fn check_changed_vars(&mut self, hook: &RenderingHook, user: &str) -> bool {
        let inputs = &hook.inputs;
        let origin = format!("variables of {user}");
        let mut is_valid = true;

        for (key, value) in self.list_changes() {
            let is_template = inputs.templates.iter().any(|template| template.key == key);
            // Check only the keys that hold variables. `is_vars_key` accepts any host name for
            // `${host}`, so this includes the variables of hosts that have not joined yet.
            if is_template || !inputs.vars.iter().any(|pattern| is_vars_key(pattern, key)) {
                continue;
            }

            if let Some(Err(error)) = value.map(|document| check_vars(key, document)) {
                // If no known host reads the key, report a warning instead of an error. The key may
                // match by chance, as `/vars/README` matches `/vars/${host}`.
                let is_read = hook.hosts.iter().any(|host| {
                    inputs
                        .vars
                        .iter()
                        .any(|pattern| pattern.replace(HOST, &host.name) == key)
                });
                let severity = if is_read {
                    Severity::Error
                } else {
                    Severity::Warning
                };
                self.add(severity, error.to_string(), &origin);
                is_valid &= !is_read;
            } else if value.is_none() && inputs.vars.iter().any(|required| required == key) {
                let text = format!("this removes {key}, without which the hook fails");
                self.add(Severity::Warning, text, &origin);
                is_valid = false;
            }
        }
        is_valid
    }

    /// Checks that a template stored in a key still compiles after the proposed change. Returns
    /// whether the template can be rendered. An unchanged template is assumed to be valid.
    fn check_changed_template(
        &mut self,
        template: &StoredTemplate,
        inputs: &TemplateInputs,
        is_guessed: bool,
        user: &str,
    ) -> bool {
        let value = match self.list_changes().find(|(key, _)| *key == template.key) {
            Some((_, Some(value))) => value,
            Some((_, None)) => return false,
            None => return true,
        };
        let compile = |is_ansible| {
            let options = Options {
                is_ansible,
                is_strict: inputs.is_strict,
            };
            check_stored_template(&template.key, value, options)
        };

        let origin = format!("a template of {user}");
        match compile(template.is_ansible) {
            Ok(warnings) => {
                for warning in warnings {
                    self.add(Severity::Warning, warning, &origin);
                }
                true
            }
            // If the hook's `syntax` setting is unknown, the template may be written for Ansible.
            // Report no error if it compiles that way.
            Err(_) if is_guessed && compile(true).is_ok() => false,
            Err(error) => {
                self.add(Severity::Error, error.to_string(), &origin);
                false
            }
        }
    }

    /// Reads the hook's keys, as far as the caller's permissions allow, and applies the proposed
    /// change to them in memory.
    async fn read_keys(&mut self, inputs: &TemplateInputs) -> HookKeys {
        let mut keys = HookKeys::default();
        for subject in to_subjects(inputs) {
            if !self.listings.contains_key(&subject) {
                let listing =
                    read_part(self.client, &subject, 0, None, &mut Warnings::default()).await;
                self.listings.insert(subject.clone(), listing.ok());
            }

            let tree = self.listings[&subject].as_ref();
            if let Some(tree) = tree {
                keys.add_listing(tree, &subject);
            }
            if tree.is_none_or(|tree| tree.coverage.is_partial()) {
                keys.unreadable.push(subject);
            }
        }

        for &(key, value) in self.changes {
            match value {
                Some(value) => keys.values.insert(key.to_vec(), value.to_vec()),
                None => keys.values.remove(key),
            };
        }
        keys
    }

    /// Test-renders a template for the hook's hosts. If several hosts would get identical output,
    /// renders it for only one of them. Stops at the first failure.
    fn render(
        &mut self,
        hook: &RenderingHook,
        template: &StoredTemplate,
        keys: &mut HookKeys,
        is_guessed: bool,
    ) {
        let Some(settings) = to_hook(&hook.inputs, template) else {
            return;
        };
        let source = keys.values.get(template.key.as_bytes());
        let source =
            String::from_utf8_lossy(source.map(Vec::as_slice).unwrap_or_default()).into_owned();
        keys.add_stand_ins(&source);

        let may_read_environment = hook.inputs.has_environment && source.contains("env");
        let is_exact = keys.unreadable.is_empty() && !may_read_environment && !is_guessed;
        let values: Vec<(&[u8], &[u8])> = keys
            .values
            .iter()
            .map(|(key, value)| (key.as_slice(), value.as_slice()))
            .collect();

        for host in keys.select_hosts(hook, has_host_read(&source)) {
            let origin = format!("a template of the hook {} on {}", hook.name, host.name);
            if Instant::now() >= self.deadline {
                let text = format!(
                    "{} was not checked for all hosts in time; use etcdctl render",
                    template.key
                );
                return self.add(Severity::Note, text, &origin);
            }

            let host = OfflineHost {
                name: Some(host.name.clone()),
                address: host.address.clone(),
            };
            let rendering = render_offline(&hook.name, &settings, Path::new(""), &values, &host);
            for warning in rendering.warnings {
                if !keys.is_about_stand_in(&warning) {
                    self.add(Severity::Warning, warning, &origin);
                }
            }

            match rendering.texts {
                Ok(_) => {}
                Err(error @ PrepareError::Render(SandboxError::Runaway(..))) => {
                    return self.add(Severity::Warning, error.to_string(), &origin);
                }
                // Ignore the error, because it may be spurious. This check had to guess which keys
                // the hook watches, and may have left out a key that the template reads.
                Err(_) if is_guessed => return,
                Err(error) => return self.add_failure(&error, keys, is_exact, &origin),
            }
        }
    }

    /// Adds a rendering error to the findings. `is_exact` says whether the rendering had all of the
    /// host's keys and environment. If not, the error could be spurious, and blocks nothing.
    fn add_failure(&mut self, error: &PrepareError, keys: &HookKeys, is_exact: bool, origin: &str) {
        let text = describe_error(error, self.hides_values);
        // Block the change only if the template itself is wrong. A missing key does not count,
        // because the next change could add it.
        let is_mistake = is_template_mistake(error) && !keys.is_about_stand_in(&text);

        match (is_mistake, is_exact) {
            (true, true) => self.add(Severity::Error, text, origin),
            (true, false) | (false, true) => self.add(Severity::Warning, text, origin),
            (false, false) => {
                let text = format!(
                    "checked only in part, without all of the host's keys and environment: {text}"
                );
                self.add(Severity::Note, text, origin);
            }
        }
    }

    fn list_changes(&self) -> impl Iterator<Item = (&'a str, Option<&'a [u8]>)> + use<'a> {
        self.changes
            .iter()
            .filter_map(|&(key, value)| Some((str::from_utf8(key).ok()?, value)))
    }

    /// Adds a finding, unless the same finding is already recorded for another hook or host.
    pub(crate) fn add(&mut self, severity: Severity, text: String, origin: &str) {
        self.findings
            .entry((severity, text))
            .or_insert_with(|| origin.to_owned());
    }
}

impl HookKeys {
    fn add_listing(&mut self, tree: &Tree, subject: &Subject) {
        let root = clean(&subject.key);
        for node in tree.below(&root).into_iter().chain(tree.find(&root)) {
            if let Some(value) = node.bytes() {
                self.values.insert(node.stored_key().into(), value.to_vec());
            }
        }
    }

    fn is_unreadable(&self, key: &str) -> bool {
        !self.values.contains_key(key.as_bytes())
            && self.unreadable.iter().any(|subject| subject.has_key(key))
    }

    /// Returns the first of the template's input keys that the caller may not read. The inputs are
    /// the key that stores the template, and the `vars` keys.
    fn find_unreadable_input<'i>(
        &self,
        template: &'i StoredTemplate,
        inputs: &'i TemplateInputs,
    ) -> Option<&'i String> {
        let mut keys = [&template.key].into_iter().chain(&inputs.vars);
        keys.find(|key| self.is_unreadable(key))
    }

    /// Gives a placeholder value to each key that the template needs but the user has no permission
    /// to read, such as a secret. Finds those keys by searching `source` for `get('KEY')`.
    fn add_stand_ins(&mut self, source: &str) {
        for arguments in source.split("get(").skip(1) {
            let mut pieces = arguments.trim_start().split(['\'', '"']);
            if let (Some(""), Some(key)) = (pieces.next(), pieces.next())
                && !key.ends_with('/')
                && self.is_unreadable(key)
            {
                self.values.insert(key.into(), STAND_IN.to_vec());
                self.stand_ins.push(key.to_owned());
            }
        }
    }

    /// Returns whether `message` is about a key that was given a placeholder value. Such an error
    /// might not occur with the real value.
    fn is_about_stand_in(&self, message: &str) -> bool {
        self.stand_ins
            .iter()
            .any(|key| message.ends_with(&format!("(key {})", excerpt(key))))
    }

    /// Selects the hosts for which to test-render a template, skipping those that would repeat
    /// another host's output. `reads_host` says whether the template uses the `host` variable.
    fn select_hosts<'h>(
        &self,
        hook: &'h RenderingHook,
        reads_host: bool,
    ) -> Vec<&'h RenderingHost> {
        let mut seen = BTreeSet::new();
        let mut hosts = Vec::new();
        for host in &hook.hosts {
            let find_document =
                |key: &String| self.values.get(key.replace(HOST, &host.name).as_bytes());
            let documents: Vec<_> = hook.inputs.vars.iter().map(find_document).collect();
            if reads_host || seen.insert(documents) {
                hosts.push(host);
            }
        }
        hosts
    }
}

/// Returns the error message of a failed rendering. If `hides_source` is set, omits any detail that
/// could quote the template.
pub(crate) fn describe_error(error: &PrepareError, hides_source: bool) -> String {
    let text = error.to_string();
    let may_quote = matches!(error, PrepareError::Render(SandboxError::Template(_)))
        && !is_template_mistake(error);

    match text.split_once(": ") {
        Some((place, _)) if hides_source && may_quote => {
            format!("{place}: the reason is hidden, since it may quote a secret template")
        }
        Some(_) | None => text,
    }
}

fn is_template_mistake(error: &PrepareError) -> bool {
    let PrepareError::Render(SandboxError::Template(cause)) = error else {
        return false;
    };
    cause.is_type_mistake || cause.is_unknown_name
}

fn to_subjects(inputs: &TemplateInputs) -> Vec<Subject> {
    let to_subject = |key: &String| Subject {
        api: inputs.api,
        key: key.clone(),
        recursive: inputs.is_recursive,
    };
    inputs.keys.iter().map(to_subject).collect()
}

/// Reconstructs a single-template hook from the settings that a host has reported. Returns `None`
/// if the result is not a valid hook.
fn to_hook(inputs: &TemplateInputs, template: &StoredTemplate) -> Option<Hook> {
    let syntax = if template.is_ansible {
        "ansible"
    } else {
        "jinja"
    };
    let mut file = json!({
        "api": inputs.api.name(),
        "key": inputs.keys,
        "recursive": inputs.is_recursive,
        "strict": inputs.is_strict,
        "templates": [{ "dest": "/unused", "source-key": template.key, "syntax": syntax }],
    });
    if !inputs.vars.is_empty() {
        file["vars"] = json!(inputs.vars);
    }
    parse(&file.to_string()).ok()
}

/// Returns whether `key` matches a `vars` pattern, in which `${host}` stands for any host name.
fn is_vars_key(pattern: &str, key: &str) -> bool {
    let Some(start) = pattern.find(HOST) else {
        return pattern == key;
    };

    let count = pattern.matches(HOST).count();
    let length = key.len().saturating_sub(pattern.len() - count * HOST.len()) / count;
    key.get(start..start + length)
        .is_some_and(|name| is_valid_name(name) && pattern.replace(HOST, name) == key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_placeholder_stands_for_one_name() {
        assert!(is_vars_key("/c/${host}.yml", "/c/w1.yml"));
        assert!(is_vars_key("/c/${host}/${host}", "/c/w1/w1"));

        assert!(!is_vars_key("/c/${host}/${host}", "/c/w1/w2"));
        for key in ["/c/.yml", "/c/a/w1.yml", "/d/w1.yml", "/c/w1.j2", "/"] {
            assert!(!is_vars_key("/c/${host}.yml", key), "{key}");
        }
    }
}
