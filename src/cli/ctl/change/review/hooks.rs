//! Finds the hooks with templates that a change affects.
//!
//! A hook in a key is known completely. Of a local hook, only what its hosts report is known.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use oxetcd_client::RecordError;
use oxetcd_fleet::history::WantedKeys;
use oxetcd_fleet::hook_keys::to_hook_name;
use oxetcd_fleet::report::TemplateUse;
use oxetcd_fleet::report::inputs::{
    RenderingHook, RenderingHost, StoredTemplate, TemplateInputs, UncheckedHook,
};
use oxetcd_fleet::rollout::progress::INCOMPLETE_REPORT_ADVICE;
use oxetcd_hookfile::render::name_inline_template;
use oxetcd_hookfile::schema::template::{Syntax, Template, TemplateText};
use oxetcd_template::watched::subject::Subject;
use oxetcd_template::watched::tree::is_within;

use super::Checker;
use super::definitions::{Definition, HookChange};
use super::finding::{Finding, Place, Severity};
use super::reads::Reads;

/// The hooks that the hosts have reported, as far as a change needs them.
#[derive(Default)]
pub(super) struct ReportedHooks {
    pub(super) rendering: Vec<RenderingHook>,
    pub(super) unchecked: Vec<UncheckedHook>,
    pub(super) template_uses: Vec<TemplateUse>,
}

/// A hook, and the hosts that run it with the same settings.
pub(super) struct CheckedHook {
    pub(super) name: String,
    pub(super) inputs: TemplateInputs,
    pub(super) subjects: Vec<Subject>,
    pub(super) hosts: Vec<RenderingHost>,
    pub(super) templates: Vec<CheckedTemplate>,
    /// The definition, if it is in a key that the caller may read.
    pub(super) definition: Option<Arc<Definition>>,
    /// Whether the change adds or edits the definition.
    pub(super) is_changed: bool,
    /// Whether no host has reported the settings, so that they had to be guessed.
    pub(super) is_guessed: bool,
}

/// A template of a [`CheckedHook`].
#[derive(Default)]
pub(super) struct CheckedTemplate {
    /// The position in the hook's list of templates.
    pub(super) index: usize,
    /// The name in the messages of the template engine.
    pub(super) name: String,
    /// The key that holds the text. For an inline template, that is the key of the hook.
    pub(super) key: String,
    pub(super) is_inline: bool,
    pub(super) is_ansible: bool,
    /// The text, once it has been read.
    pub(super) text: Option<String>,
    pub(super) reads: Reads,
}

impl CheckedHook {
    fn new(hook: RenderingHook, definition: Option<Arc<Definition>>) -> Self {
        let templates = match &definition {
            Some(definition) => list_defined_templates(&hook.name, definition),
            None => list_stored_templates(&hook.inputs),
        };

        Self {
            name: hook.name,
            subjects: to_subjects(&hook.inputs),
            inputs: hook.inputs,
            hosts: hook.hosts,
            templates,
            definition,
            is_changed: false,
            is_guessed: false,
        }
    }

    fn from_change(change: &HookChange<'_>) -> Option<Self> {
        let trusted = change.hosts.iter().filter(|host| host.is_trusted);
        let hosts = trusted.map(|host| to_host(&host.name, host.address.clone()));
        Self::from_definition(
            to_hook_name(&change.key),
            change.definition.clone()?,
            hosts.collect(),
        )
    }

    /// Returns a hook that is checked in full, as a new hook is. `None` if no key reaches its files.
    pub(super) fn from_definition(
        name: &str,
        definition: Arc<Definition>,
        hosts: Vec<RenderingHost>,
    ) -> Option<Self> {
        let hook = RenderingHook {
            name: name.to_owned(),
            inputs: definition.hook.to_template_inputs()?,
            hosts,
        };
        Some(Self {
            is_changed: true,
            ..Self::new(hook, Some(definition))
        })
    }

    /// Names the hook and its first host.
    pub(super) fn describe(&self) -> String {
        match self.hosts.first() {
            Some(host) => format!("the hook {} on {}", self.name, host.name),
            None => format!("the hook {}", self.name),
        }
    }

    pub(super) fn watches(&self, key: &str) -> bool {
        self.subjects.iter().any(|subject| subject.has_key(key))
    }

    /// Returns the settings of the file that `template` renders, if the definition is known.
    pub(super) fn find_file(&self, template: &CheckedTemplate) -> Option<&Template> {
        self.definition.as_ref()?.hook.templates.get(template.index)
    }

    /// Returns the template that a message of the engine is about.
    pub(super) fn find_template(&self, message: &str) -> Option<&CheckedTemplate> {
        let named = self.templates.iter().filter(|template| {
            let rest = message.strip_prefix(template.name.as_str());
            rest.is_some_and(|rest| rest.starts_with(':'))
        });
        named.max_by_key(|template| template.name.len())
    }

    pub(super) fn locate_setting(&self, template: Option<usize>, setting: &str) -> Option<Place> {
        Some(self.definition.as_ref()?.locate(template, setting))
    }

    pub(super) fn locate_line(&self, template: &CheckedTemplate, line: Option<usize>) -> Place {
        match &self.definition {
            Some(definition) if template.is_inline => {
                definition.locate_inline(template.index, line)
            }
            Some(_) | None => Place::new(&template.key, line),
        }
    }
}

impl Checker<'_> {
    /// Fetches the lists that the change needs, all at once.
    pub(super) async fn fetch_reported_hooks(&self) -> Result<ReportedHooks, RecordError> {
        let client = self.client;
        let has_changes = !self.changes.is_empty();
        let fetching_unchecked = async {
            if !has_changes {
                return Ok(Vec::new());
            }
            client.fetch_unchecked_hooks().await
        };

        // The uses of templates matter only for a removed key, and for `guess_hook`, which needs a prefix.
        let has_removals = self.changes.values().any(Option::is_none);
        let has_prefixes = !self.proposal.wanted.prefixes.is_empty();
        let needs_uses = has_removals || has_changes && has_prefixes;
        let fetching_uses = async {
            if !needs_uses {
                return Ok(Vec::new());
            }
            client.fetch_template_uses().await
        };

        let (rendering, unchecked, template_uses) = tokio::try_join!(
            client.fetch_rendering_hooks(),
            fetching_unchecked,
            fetching_uses
        )?;
        Ok(ReportedHooks {
            rendering,
            unchecked,
            template_uses,
        })
    }

    /// Lists the hooks that are changed or watch a changed key, and adds the warnings of hosts.
    pub(super) async fn list_affected_hooks(
        &mut self,
        changes: &[HookChange<'_>],
        reports: ReportedHooks,
    ) -> Vec<CheckedHook> {
        // Ignore what hosts report about a changed hook, because it describes the old definition.
        let mut replaced = BTreeSet::new();
        for change in changes {
            let name = to_hook_name(&change.key);
            replaced.extend(change.hosts.iter().map(|host| (name, host.name.as_str())));
        }

        let mut hooks = Vec::from_iter(changes.iter().filter_map(CheckedHook::from_change));
        let mut reported_templates = BTreeSet::new();
        for mut reported in reports.rendering {
            if !overlaps(&reported.inputs, self.proposal.wanted) {
                continue;
            }
            let stored = reported.inputs.templates.iter();
            reported_templates.extend(stored.map(|template| template.key.clone()));
            let name = reported.name.as_str();
            reported
                .hosts
                .retain(|host| !replaced.contains(&(name, host.name.as_str())));

            if !self.is_affected(&reported.inputs) {
                self.add_reported(&CheckedHook::new(reported, None), false)
                    .await;
                continue;
            }
            for hook in self.split_by_definition(reported).await {
                self.add_reported(&hook, true).await;
                hooks.push(hook);
            }
        }

        self.warn_of_unchecked(reports.unchecked, &replaced);
        for used in reports.template_uses {
            let is_replaced = replaced.contains(&(used.hook.as_str(), used.host.as_str()));
            if used.api != self.proposal.wanted.api || is_replaced {
                continue;
            }
            self.warn_of_removed_template(&used);

            // Reports lack the settings of hosts that went down before
            // the members last restarted.
            if !reported_templates.contains(&used.key)
                && let Some(guess) = guess_hook(&used, self.proposal.wanted)
                && self.is_affected(&guess.inputs)
            {
                hooks.push(CheckedHook {
                    is_guessed: true,
                    ..CheckedHook::new(guess, None)
                });
            }
        }

        hooks.retain(|hook| !hook.hosts.is_empty());
        hooks
    }

    fn is_affected(&self, inputs: &TemplateInputs) -> bool {
        let subjects = to_subjects(inputs);
        let mut keys = self.changes.keys();
        keys.any(|key| subjects.iter().any(|subject| subject.has_key(key)))
    }

    /// Groups the hosts of a reported hook by the key that they take it from, and reads those keys.
    async fn split_by_definition(&mut self, reported: RenderingHook) -> Vec<CheckedHook> {
        let RenderingHook {
            name,
            inputs,
            hosts,
        } = reported;
        let proposal = self.proposal;

        let mut sources = BTreeMap::new();
        for group in proposal.groups {
            for host in group
                .hosts
                .iter()
                .filter(|host| !host.local_hooks.contains(&name))
            {
                if let Some(key) = host.hook_keys.iter().find(|key| to_hook_name(key) == name) {
                    sources.insert(host.name.as_str(), (group.prefix.as_str(), key.as_str()));
                }
            }
        }
        let mut by_source: BTreeMap<Option<(&str, &str)>, Vec<RenderingHost>> = BTreeMap::new();
        for host in hosts {
            let source = sources.get(host.name.as_str()).copied();
            by_source.entry(source).or_default().push(host);
        }

        let mut hooks = Vec::new();
        for (source, hosts) in by_source {
            let mut definition = None;
            // Compare the settings, because a halted rollout leaves hosts with an older definition.
            if let Some((prefix, key)) = source
                && let Some(value) = self.read_value(prefix, key).await
                && let Ok(stored) = Definition::parse(inputs.api, key, &value)
                && stored.hook.to_template_inputs().as_ref() == Some(&inputs)
            {
                self.check_settings(&stored);
                definition = Some(Arc::new(stored));
            }

            let hook = RenderingHook {
                name: name.clone(),
                inputs: inputs.clone(),
                hosts,
            };
            hooks.push(CheckedHook::new(hook, definition));
        }
        hooks
    }

    /// Adds the warnings of the hook's hosts, except those that a new rendering supersedes.
    async fn add_reported(&mut self, hook: &CheckedHook, is_rendered: bool) {
        let time = if is_rendered {
            " before this change"
        } else {
            ""
        };

        for host in &hook.hosts {
            let origin = format!("reported by the hook {} on {}{time}", hook.name, host.name);
            for warning in &host.warnings {
                if !is_rendered || hook.find_template(warning).is_none() {
                    self.add_message(hook, Severity::Existing, warning, &origin)
                        .await;
                }
            }
        }
    }

    /// Warns of each host whose report lacks the settings of a hook that the change may affect.
    fn warn_of_unchecked(
        &mut self,
        reported: Vec<UncheckedHook>,
        replaced: &BTreeSet<(&str, &str)>,
    ) {
        let api = self.proposal.wanted.api;
        let mut by_host: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for unchecked in reported {
            let is_replaced =
                replaced.contains(&(unchecked.hook.as_str(), unchecked.host.as_str()));
            let may_be_affected = unchecked
                .scope
                .is_none_or(|scope| self.changes.keys().any(|key| scope.watches(api, key)));
            if may_be_affected && !is_replaced {
                by_host
                    .entry(unchecked.host)
                    .or_default()
                    .push(unchecked.hook);
            }
        }

        for (host, hooks) in by_host {
            let text = format!(
                "the report of {host} is incomplete, so this change was not checked against these hooks: {}; \
                 {INCOMPLETE_REPORT_ADVICE}",
                hooks.join(", ")
            );
            self.add(Finding::new(Severity::Existing, text));
        }
    }

    fn warn_of_removed_template(&mut self, used: &TemplateUse) {
        if matches!(self.changes.get(used.key.as_str()), Some(None)) {
            let text = format!(
                "this removes {}, a template of the hook {} on {}, which fails without it",
                used.key, used.hook, used.host
            );
            self.add(Finding::warning(text).at(Place::new(&used.key, None)));
        }
    }
}

fn list_stored_templates(inputs: &TemplateInputs) -> Vec<CheckedTemplate> {
    let stored = inputs.templates.iter().enumerate();
    let templates = stored.map(|(index, template)| CheckedTemplate {
        index,
        name: template.key.clone(),
        key: template.key.clone(),
        is_ansible: template.is_ansible,
        ..CheckedTemplate::default()
    });
    templates.collect()
}

fn list_defined_templates(hook_name: &str, definition: &Definition) -> Vec<CheckedTemplate> {
    let mut templates = Vec::new();
    for (index, template) in definition.hook.templates.iter().enumerate() {
        let (name, key, text) = match &template.text {
            TemplateText::Key(key) => (key.clone(), key, None),
            TemplateText::Inline(text) => {
                let name = name_inline_template(hook_name, template);
                (name, &definition.key, Some(text.clone()))
            }
            // A hook in a key cannot name a local file.
            TemplateText::File(_) => continue,
        };

        templates.push(CheckedTemplate {
            index,
            name,
            key: key.clone(),
            is_inline: text.is_some(),
            is_ansible: template.syntax == Syntax::Ansible,
            text,
            reads: Reads::default(),
        });
    }
    templates
}

fn overlaps(inputs: &TemplateInputs, wanted: &WantedKeys) -> bool {
    let roots = wanted.list_roots();
    let overlaps_prefix = |key: &String| {
        roots
            .iter()
            .any(|root| is_within(key, root) || is_within(root, key))
    };
    inputs.api == wanted.api && inputs.keys.iter().any(overlaps_prefix)
}

fn to_subjects(inputs: &TemplateInputs) -> Vec<Subject> {
    let to_subject = |key: &String| Subject {
        api: inputs.api,
        key: key.clone(),
        recursive: inputs.is_recursive,
    };
    inputs.keys.iter().map(to_subject).collect()
}

/// Describes a host that has reported nothing about a hook.
pub(super) fn to_host(name: &str, address: Option<String>) -> RenderingHost {
    RenderingHost {
        name: name.to_owned(),
        address,
        warnings: Vec::new(),
        is_pending: false,
    }
}

/// Guesses the settings of the hook whose template is stored in `used.key`, so that the template
/// can be checked even if no host has reported those settings.
///
/// The hook is assumed to watch the prefix in `wanted` that contains `used.key`. Returns `None` if
/// there is no such prefix.
fn guess_hook(used: &TemplateUse, wanted: &WantedKeys) -> Option<RenderingHook> {
    let prefix = wanted
        .prefixes
        .iter()
        .find(|prefix| is_within(&used.key, prefix))?;

    // If the template's key is hidden (has a segment that starts with `_`), assume that the hook
    // watches that key directly. A hook that watched only the prefix could not see the key.
    let is_hidden = used.key[prefix.len()..].contains("/_");
    let key = if is_hidden { &used.key } else { prefix };

    Some(RenderingHook {
        name: used.hook.clone(),
        inputs: TemplateInputs {
            api: used.api,
            keys: vec![key.clone()],
            is_recursive: true,
            templates: vec![StoredTemplate {
                key: used.key.clone(),
                is_ansible: false,
            }],
            ..TemplateInputs::default()
        },
        hosts: vec![to_host(&used.host, None)],
    })
}
