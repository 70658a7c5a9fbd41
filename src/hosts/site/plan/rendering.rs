//! Renders one version of a service for its hosts.
//!
//! A service with secrets is rendered twice. The real secrets decide whether a file changes, and the checks
//! read the rendering with placeholders. Single files can be rendered again: with masks for a diff, or with a [`Probe`].

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::util::digest::digest;
use oxetcd_base::util::plural::join_names;
use oxetcd_hookfile::copies::list_wanted;
use oxetcd_hookfile::offline::build_tree;
use oxetcd_hookfile::render::decode_template;
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::template::{Syntax, Template, TemplateText};
use oxetcd_hookfile::site::to_site_input;
use oxetcd_hookfile::wanted::{Content, Rendered};
use oxetcd_template::engine::Options;
use oxetcd_template::host::HostFacts;
use oxetcd_template::sandbox::{
    Batch, Job, JobTemplate, OUTPUT_BYTES_MAX, Runaway, SandboxError, Task,
};
use oxetcd_template::site::{Backend, SiteInput, SiteVars, Uses, VarValue, scan, scan_all};
use oxetcd_template::source::list_tags;
use oxetcd_template::watched::tree::Tree;
use oxetcd_template::watched::v3::Warnings;

use super::template_inputs::TemplateInputs;
use super::version::{Fault, Keys, ServiceVersion};
use crate::content::{Marks, TagSyntax};
use crate::diagnostic::undefined;
use crate::{Check, Compiled, Diagnostic};

pub(super) type Backends = BTreeMap<String, Vec<Backend>>;

pub(super) struct Renderer<'a> {
    pub(super) service: &'a ServiceVersion,
    batch: &'a Batch,
    /// The input of the first target. The other targets differ only in their name.
    input: Option<SiteInput>,
    /// The keys, with a placeholder for each secret whose value is unknown.
    tree: Arc<Tree>,
    secrecy: Option<Secrecy>,
    has_runaway: Cell<bool>,
}

/// The further inputs of a service with secrets.
struct Secrecy {
    /// The keys, with a placeholder for every secret.
    tree: Arc<Tree>,
    disguised: Arc<Tree>,
    marked: Arc<Tree>,
    marks: Marks,
    vars: SiteVars,
    /// The variables and secrets of each template, by key.
    uses: BTreeMap<String, Uses>,
}

/// A variant of the secrets, with which a check finds out what a template does with them.
#[derive(Clone, Copy)]
pub(super) enum Probe {
    Real,
    /// Each text and number differs from the real one.
    Disguised,
    /// Each known text has [`Marks`].
    Marked,
}

pub(super) struct HostRendering<'a> {
    job: Job,
    pub(super) hook: &'a Hook,
    pub(super) paths: BTreeMap<PathBuf, PathState>,
    pub(super) warnings: Vec<Fault>,
    /// The failures that a placeholder may have caused.
    pub(super) doubts: Vec<Fault>,
    /// The bytes by which the rendered files exceed their templates.
    pub(super) growth_bytes: usize,
}

#[derive(Clone)]
pub(super) struct PathState {
    pub(super) rendered: Rendered,
    pub(super) default_mode: Option<u32>,
    pub(super) owner: Option<String>,
    /// The content with placeholders for all secrets, or `None` if the template fails with those.
    /// A placeholder can take another branch than its secret, so no diff may show this for a file with a secret.
    pub(super) public: Option<Content>,
    pub(super) has_secret: bool,
    /// The digest of the file's known inputs, if it also needs a secret whose value is unknown.
    pub(super) known_inputs: Option<String>,
}

/// The problems of renderings, each with the hosts that have it.
#[derive(Default)]
pub(super) struct HostFaults(BTreeMap<Fault, BTreeSet<String>>);

impl<'a> Renderer<'a> {
    pub(super) fn new(
        service: &'a ServiceVersion,
        backends: &Backends,
        batch: &'a Batch,
    ) -> Result<Self, Fault> {
        let Some(hook) = service.hooks.first() else {
            return Err(Fault::new(
                &service.hook_key(),
                "the service has no valid hook",
            ));
        };

        let mut keys = service.keys.clone();
        let mut secrecy = None;
        if service.has_secrets() {
            secrecy = Some(Secrecy::new(service, hook, &mut keys)?);
        }

        let tree = to_tree(hook, &keys);
        let input = to_site_input(hook, &tree, backends.clone())
            .map_err(|error| Fault::new(&service.hook_key(), &error.to_string()))?;
        Ok(Self {
            service,
            batch,
            input,
            tree,
            secrecy,
            has_runaway: Cell::new(false),
        })
    }

    /// Returns whether a rendering has failed because a template has exceeded a limit. A caller that refuses the service
    /// for that error should skip the further hosts, each of which could spend the whole limit again.
    pub(super) fn has_runaway(&self) -> bool {
        self.has_runaway.get()
    }

    /// Renders the paths of a host, or returns the fault of each template that fails.
    pub(super) fn render(
        &self,
        target: &str,
        host: HostFacts,
    ) -> Result<HostRendering<'a>, Vec<Fault>> {
        let to_faults = |message: &str| vec![Fault::new(&self.service.hook_key(), message)];
        let Some(hook) = self.service.find_hook(target) else {
            return Err(to_faults("the hook lacks this host"));
        };
        let job = self
            .to_job(hook, target, host)
            .map_err(|fault| vec![fault])?;

        let mut warnings = Vec::new();
        let mut doubts = Vec::new();
        let mut errors = Vec::new();
        let mut texts = Vec::new();
        for result in self.run(&job, &self.tree, &mut warnings) {
            match &result {
                Ok(_) => {}
                Err(fault) if self.lacks_secret(&fault.key) && !fault.is_runaway => {
                    doubts.push(fault.clone())
                }
                Err(fault) => errors.push(self.to_error(fault.clone())),
            }
            texts.push(result.unwrap_or_default());
        }
        if errors.iter().any(|error| error.is_runaway) {
            self.has_runaway.set(true);
        }
        if !errors.is_empty() {
            errors.dedup();
            return Err(errors);
        }
        warnings.retain(|warning| !self.lacks_secret(&warning.key));

        let pairs = texts.iter().zip(&job.templates);
        let growth_bytes = pairs
            .map(|(text, template)| text.len().saturating_sub(template.text.len()))
            .sum();

        let wanted = list_wanted(hook, &self.tree, texts, &[])
            .map_err(|error| to_faults(&error.to_string()))?;
        let mut paths = to_states(hook, wanted);
        self.insert_placeholders(&job, target, &mut paths);

        let paths = paths
            .into_iter()
            .map(|path| (path.rendered.dest.clone(), path));
        Ok(HostRendering {
            job,
            hook,
            paths: paths.collect(),
            warnings,
            doubts,
            growth_bytes,
        })
    }

    /// Renders the templates of `dests` again, after `rewrite` and with a comment at the end.
    /// A result is `None` if its template fails.
    pub(super) fn probe(
        &self,
        probe: Probe,
        rendering: &HostRendering<'_>,
        dests: &[&str],
        rewrite: fn(&str) -> String,
    ) -> Vec<Option<String>> {
        let Some(secrecy) = self.secrecy.as_ref().filter(|_| !dests.is_empty()) else {
            return Vec::new();
        };
        let tree = match probe {
            Probe::Real => &self.tree,
            Probe::Disguised => &secrecy.disguised,
            Probe::Marked => &secrecy.marked,
        };

        let mut job = rendering.job.clone();
        job.templates
            .retain(|template| dests.contains(&template.dest.as_str()));

        // Add a comment, because the engine merges a secret's last line break with that of the file.
        for template in &mut job.templates {
            template.text = rewrite(&template.text) + "\n#\n";
        }
        let results = self.run(&job, tree, &mut Vec::new());

        let names = job.templates.iter().map(|template| template.dest.as_str());
        let mut texts = BTreeMap::from_iter(names.zip(results));
        dests.iter().map(|dest| texts.remove(*dest)?.ok()).collect()
    }

    /// Renders a template with a mask for each value that comes from a secret. Fails if a secret could affect the rest.
    pub(super) fn render_masked(
        &self,
        rendering: &HostRendering<'_>,
        template: &JobTemplate,
    ) -> Result<String, Fault> {
        let mut job = rendering.job.clone();
        job.templates = vec![template.clone()];
        job.task = Task::RenderMasked;

        let tree = self
            .secrecy
            .as_ref()
            .map_or(&self.tree, |secrecy| &secrecy.tree);
        self.run(&job, tree, &mut Vec::new()).into_iter().collect()
    }

    pub(super) fn list_inputs(&self, template: &JobTemplate, target: &str) -> TemplateInputs {
        let JobTemplate { name, text, .. } = template;
        if let Some((secrecy, uses)) = self.secrecy.as_ref().zip(self.find_uses(name)) {
            return TemplateInputs::new(text, uses, &secrecy.vars, target);
        }

        // A service without secrets has not been scanned yet. Its rendering has reported any error.
        let vars = read_vars(self.service).unwrap_or_default();
        let uses = scan(name, text, &vars).unwrap_or_default();
        TemplateInputs::new(text, &uses, &vars, target)
    }

    pub(super) fn list_secrets(&self) -> BTreeSet<String> {
        let names = self
            .secrecy
            .iter()
            .flat_map(|secrecy| &secrecy.vars.secrets);
        names.cloned().collect()
    }

    /// Returns the inputs of the template in `key`, if the service has secrets.
    pub(super) fn find_uses(&self, key: &str) -> Option<&Uses> {
        self.secrecy.as_ref()?.uses.get(key)
    }

    pub(super) fn marks(&self) -> Option<&Marks> {
        self.secrecy.as_ref().map(|secrecy| &secrecy.marks)
    }

    /// Returns whether the template in `key` may use the secret `name`.
    pub(super) fn has_use(&self, key: &str, name: &str) -> bool {
        self.find_uses(key)
            .is_some_and(|uses| uses.secrets.contains(name))
    }

    /// Examines what computes the output of `tag`, which is in the `template` in `key`. Returns `None` if no secret does.
    pub(super) fn trace_tag(&self, key: &str, template: &str, tag: &str) -> Option<TagSyntax> {
        let secrecy = self.secrecy.as_ref()?;
        let file_uses = secrecy.uses.get(key)?;
        let tag_uses = scan(key, tag, &secrecy.vars).ok();
        let mut tags = list_tags(tag);

        // A local variable may come from any statement, and so from anything that the template reads.
        let uses = match &tag_uses {
            Some(uses) if uses.reads.is_subset(&file_uses.reads) => uses,
            Some(_) | None => {
                tags.extend(
                    list_tags(template)
                        .into_iter()
                        .filter(|tag| tag.is_statement),
                );
                file_uses
            }
        };
        if uses.secrets.is_empty() {
            return None;
        }

        let values = uses
            .words
            .iter()
            .flat_map(|word| secrecy.vars.list_definitions(word));
        let texts = values
            .flat_map(VarValue::list_scalars)
            .filter_map(VarValue::to_text);
        Some(TagSyntax::new(tags, &Vec::from_iter(texts)))
    }

    fn to_job(&self, hook: &Hook, target: &str, host: HostFacts) -> Result<Job, Fault> {
        let mut site = self.input.clone();
        if let Some(site) = &mut site {
            target.clone_into(&mut site.target);
        }

        let templates = hook
            .templates
            .iter()
            .map(|template| read_template(self.service, hook, template));
        Ok(Job {
            templates: templates.collect::<Result<_, _>>()?,
            host,
            site,
            ..Job::default()
        })
    }

    /// Returns the result of each template of `job`.
    fn run(
        &self,
        job: &Job,
        tree: &Arc<Tree>,
        warnings: &mut Vec<Fault>,
    ) -> Vec<Result<String, Fault>> {
        let error = match self.batch.run(job, tree) {
            Ok(rendering) => {
                warnings.extend(rendering.warnings.iter().map(|text| self.to_warning(text)));
                return rendering.texts.into_iter().map(Ok).collect();
            }
            Err(error) => error,
        };

        // Give up the whole job at a limit, because each of its other templates could spend that limit again.
        if let SandboxError::Runaway(name, _) = &error {
            return fail_all(job, name, &error);
        }
        if let [template] = job.templates.as_slice() {
            return vec![Err(Fault::new(&template.name, &error.to_string()))];
        }

        // Run the templates singly, because a job ends at its first failure.
        let mut single = job.clone();
        let mut results = Vec::new();
        for template in &job.templates {
            single.templates = vec![template.clone()];
            results.extend(self.run(&single, tree, warnings));
            if let Some(Err(fault)) = results.last()
                && fault.is_runaway
            {
                return vec![Err(fault.clone()); job.templates.len()];
            }

            // The sandbox cannot limit the output of single jobs together.
            if results.iter().flatten().map(String::len).sum::<usize>() > OUTPUT_BYTES_MAX {
                let error = SandboxError::Runaway(template.name.clone(), Runaway::TotalSize);
                return fail_all(job, &template.name, &error);
            }
        }
        results
    }

    fn to_error(&self, fault: Fault) -> Fault {
        match undefined::explain_missing_item(&fault.message, &self.list_secrets()) {
            Some(message) => Fault { message, ..fault }.with_check(Check::UndefinedVariable),
            None => fault,
        }
    }

    fn to_warning(&self, text: &str) -> Fault {
        let fault = match text.split_once(':') {
            Some((key, _)) if self.service.keys.contains_key(key) => Fault::new(key, text),
            Some(_) | None => Fault::new(&self.service.hook_key(), text),
        };
        fault.with_check(Check::DoubtfulTemplate)
    }

    /// Replaces the public content of the templates, which are the first of `paths`.
    fn insert_placeholders(&self, job: &Job, target: &str, paths: &mut [PathState]) {
        let Some(secrecy) = &self.secrecy else {
            return;
        };
        let masked = self.run(job, &secrecy.tree, &mut Vec::new());

        for ((path, template), text) in paths.iter_mut().zip(&job.templates).zip(masked) {
            path.public = text.ok().map(|text| Content::File(text.into()));
            let Some(uses) = secrecy.uses.get(&template.name) else {
                continue;
            };

            path.has_secret = !uses.secrets.is_empty();
            if self.lacks_secret(&template.name) {
                let inputs = self.list_inputs(template, target);
                let secrets = uses
                    .secrets
                    .iter()
                    .flat_map(|name| [name.as_bytes(), self.find_secret(name).unwrap_or_default()]);
                let public = inputs.list_texts().map(str::as_bytes);
                path.known_inputs = Some(digest(public.into_iter().chain(secrets)));
            }
        }
    }

    /// Returns whether the template in `key` uses a secret whose value is unknown.
    fn lacks_secret(&self, key: &str) -> bool {
        self.find_uses(key).is_some_and(|uses| {
            uses.secrets
                .iter()
                .any(|name| self.find_secret(name).is_none())
        })
    }

    pub(super) fn find_secret(&self, name: &str) -> Option<&[u8]> {
        let key = layout::secret_key(&self.service.site, &self.service.name, name);
        self.service.keys.get(&key).map(|value| &**value)
    }
}

impl HostRendering<'_> {
    pub(super) fn target(&self) -> &str {
        self.job.site.as_ref().map_or("", |site| &site.target)
    }

    pub(super) fn find_template_in(&self, key: &str) -> Option<&JobTemplate> {
        let mut templates = self.job.templates.iter();
        templates.find(|template| template.name == key)
    }

    pub(super) fn find_template(&self, dest: &Path) -> Option<&JobTemplate> {
        let mut templates = self.job.templates.iter();
        templates.find(|template| Path::new(&template.dest) == dest)
    }
}

impl Secrecy {
    /// Prepares the rendering with placeholders, and adds one to `keys` for each unknown secret.
    fn new(service: &ServiceVersion, hook: &Hook, keys: &mut Keys) -> Result<Self, Fault> {
        let vars = read_vars(service)?;
        let prefix = layout::secrets_prefix(&service.site, &service.name);
        let mut masked = keys.clone();
        masked.retain(|key, _| !key.starts_with(&prefix));
        let mut disguised = masked.clone();
        let mut marked = masked.clone();
        let mut marks = Marks::default();

        for name in &vars.secrets {
            let key = layout::secret_key(&service.site, &service.name, name);
            let value: Option<VarValue> = keys
                .get(&key)
                .and_then(|json| serde_json::from_slice(json).ok());
            let placeholder = value
                .as_ref()
                .unwrap_or(&VarValue::Null)
                .to_placeholder(name);

            let other = value
                .as_ref()
                .unwrap_or(&placeholder)
                .map_scalars(&mut disguise);
            let with_marks = value.map(|value| {
                value.map_scalars(&mut |scalar| {
                    let VarValue::Text(text) = scalar else {
                        return scalar.clone();
                    };
                    VarValue::Text(marks.add(name, text))
                })
            });
            disguised.insert(key.clone(), other.to_json().into());
            marked.insert(
                key.clone(),
                with_marks.as_ref().unwrap_or(&placeholder).to_json().into(),
            );

            keys.entry(key.clone())
                .or_insert_with(|| placeholder.to_json().into());
            masked.insert(key, placeholder.to_json().into());
        }

        let templates: Vec<JobTemplate> = hook
            .templates
            .iter()
            .filter(|template| template.syntax == Syntax::Ansible)
            .map(|template| read_template(service, hook, template))
            .collect::<Result<_, _>>()?;
        let texts = Vec::from_iter(
            templates
                .iter()
                .map(|template| (template.name.as_str(), template.text.as_str())),
        );

        let mut uses = BTreeMap::new();
        for (&(name, _), result) in texts.iter().zip(scan_all(&texts, &vars)) {
            let found = result.map_err(|error| Fault::new(name, &error.to_string()))?;
            uses.insert(name.to_owned(), found);
        }

        Ok(Self {
            tree: to_tree(hook, &masked),
            disguised: to_tree(hook, &disguised),
            marked: to_tree(hook, &marked),
            marks,
            vars,
            uses,
        })
    }
}

impl HostFaults {
    pub(super) fn add(&mut self, host: &str, faults: &[Fault]) {
        for fault in faults {
            self.0
                .entry(fault.clone())
                .or_default()
                .insert(host.to_owned());
        }
    }

    /// Returns a diagnostic for each fault, with the warnings first.
    pub(super) fn locate(&self, compiled: &Compiled) -> Vec<Diagnostic> {
        let mut diagnostics = Vec::new();
        let mut definitions = BTreeSet::new();

        for (fault, hosts) in &self.0 {
            let mut found = fault.locate(compiled);
            found.message += &format!(" (on {})", join_names(hosts.iter().map(String::as_str)));

            if let Some(expression) = undefined::parse_expression(&fault.message) {
                found.check = Some(Check::UndefinedVariable);
                found.message +=
                    "; correct the name, define it, or list it under `secrets` in service.yaml";
                definitions.extend(undefined::find_similar(
                    expression,
                    compiled.unused_variables(),
                ));
            }
            diagnostics.push(found);
        }

        diagnostics.sort_by_key(Diagnostic::is_error);
        diagnostics.extend(definitions);
        diagnostics
    }
}

/// Returns another number, or a text of the same length that differs in every character.
fn disguise(scalar: &VarValue) -> VarValue {
    let text = scalar.to_text().unwrap_or_default();
    if matches!(scalar, VarValue::Integer(_) | VarValue::Float(_)) {
        let other = if text == "1" { "2" } else { "1" };
        return VarValue::Integer(other.to_owned());
    }

    let replace = |letter: char| {
        if letter.eq_ignore_ascii_case(&'x') {
            'y'
        } else {
            'x'
        }
    };
    VarValue::Text(text.chars().map(replace).collect())
}

/// Reads a template, and names it after the key that holds its text.
fn read_template(
    service: &ServiceVersion,
    hook: &Hook,
    template: &Template,
) -> Result<JobTemplate, Fault> {
    let (name, text) = match &template.text {
        TemplateText::Inline(text) => (service.hook_key(), text.clone()),
        TemplateText::Key(key) => {
            let value = service
                .keys
                .get(key)
                .ok_or_else(|| Fault::new(key, "the template is missing"))?;
            let text = decode_template(key, value).map_err(|_| {
                Fault::new(key, "a template must be text of at most 1 MiB; to copy the file, remove .j2 from its name")
            })?;
            (key.clone(), text)
        }
        TemplateText::File(_) => {
            return Err(Fault::new(
                &service.hook_key(),
                "a site cannot read a host's file",
            ));
        }
    };

    Ok(JobTemplate {
        name,
        text,
        dest: template.dest.display().to_string(),
        options: Options {
            is_ansible: template.syntax == Syntax::Ansible,
            is_strict: hook.is_strict(),
            ..Options::default()
        },
        environment: hook.environment.iter().cloned().collect(),
    })
}

fn to_tree(hook: &Hook, keys: &Keys) -> Arc<Tree> {
    let subjects = hook.subject().with_keys(&hook.more_keys);
    let values = Vec::from_iter(keys.iter().map(|(key, value)| (key.as_str(), &**value)));
    Arc::new(build_tree(&subjects, &values, &mut Warnings::default()))
}

/// Adds the hook's settings to the result of [`list_wanted`], and omits the implied directories.
fn to_states(hook: &Hook, wanted: Vec<Rendered>) -> Vec<PathState> {
    let templates = hook.templates.iter().map(|item| &item.owner);
    let others = hook.paths.iter().map(|item| &item.owner);

    let paths = wanted.into_iter().zip(templates.chain(others));
    let states = paths.map(|(rendered, owner)| PathState {
        public: Some(rendered.content.clone()),
        default_mode: hook.find_default_mode(&rendered.dest),
        rendered,
        owner: owner.clone(),
        has_secret: false,
        known_inputs: None,
    });
    states.collect()
}

fn read_vars(service: &ServiceVersion) -> Result<SiteVars, Fault> {
    let key = layout::vars_key(&service.site, &service.name);
    let json = service.keys.get(&key).cloned().unwrap_or_default();
    SiteVars::from_json(&json).map_err(|error| Fault::new(&key, &error.to_string()))
}

/// Returns the same fault for each template of `job`, which has exceeded a limit at the template `name`.
fn fail_all(job: &Job, name: &str, error: &SandboxError) -> Vec<Result<String, Fault>> {
    let fault = Fault {
        is_runaway: true,
        ..Fault::new(name, &error.to_string())
    };
    vec![Err(fault); job.templates.len()]
}
