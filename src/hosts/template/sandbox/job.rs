//! A sandbox job: the templates of one hook, and the engine calls that process them. This module does no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::engine::site::{self, Site};
use crate::engine::{self, HostNames, Input, Options, Output, RenderError, SkippedKeys, Vars};
use crate::host::HostFacts;
use crate::site::{SiteInput, VarValue};
use crate::usage::KeyUsage;
use crate::watched::tree::Tree;

/// The stack size of the thread that renders templates. It is large enough for the deepest nesting
/// that the template engine allows.
pub(super) const STACK_BYTES: usize = 32 << 20;

/// A request to the rendering process: a hook's templates and their inputs. The keys are not
/// included, because that process fetches them on demand.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Job {
    pub templates: Vec<JobTemplate>,
    /// The keys whose values define template variables, as listed in the hook's `vars` setting.
    pub vars: Vec<String>,
    /// The inputs of a site's service. Only templates in Ansible's syntax get them.
    pub site: Option<SiteInput>,
    pub host: HostFacts,
    /// The host names of backends that are known not to resolve.
    pub unresolved: HostNames,
    pub task: Task,
}

/// The operation to perform on each template of a job.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub enum Task {
    #[default]
    Render,
    /// Compile the template, and look for unknown filters, tests and functions.
    Check,
    /// Compile the template only. Unknown filters, tests and functions are not reported.
    CheckSyntax,
    /// Find what a site's template uses. The output is JSON.
    Scan,
    /// Evaluate a site's settings. The template's text is JSON with the targets and the values, and
    /// the output is JSON too.
    Evaluate,
    /// Render a site's template with masks in place of its secrets.
    RenderMasked,
}

/// A template's source text, with the settings that the child process needs to render it.
#[derive(Clone, Serialize, Deserialize)]
pub struct JobTemplate {
    /// The template's name in errors and warnings.
    pub name: String,
    pub text: String,
    /// The path of the rendered file. Only the rendering of a site's template needs it.
    pub dest: String,
    pub options: Options,
    /// The environment variables that the template can read with `env()`.
    pub environment: BTreeMap<String, String>,
}

#[derive(Debug, Default)]
pub struct Rendering {
    /// The rendered text of each template, in the order in which the hook file lists the templates.
    pub texts: Vec<String>,
    /// The keys that each template has used, in the same order.
    pub usages: Vec<KeyUsage>,
    pub warnings: Vec<String>,
    pub host_names: HostNames,
    pub skipped_keys: SkippedKeys,
}

impl Job {
    /// Renders or checks each template, depending on `self.task`, and passes its output to `emit`.
    /// Stops at the first error.
    pub(super) fn execute(
        &self,
        tree: &Arc<Tree>,
        fuel: Option<u64>,
        mut emit: impl FnMut(Output),
    ) -> Result<(), RenderError> {
        let vars = Vars::load(&self.vars, tree, &self.host)?;
        let load_site = |input| Site::load(input, tree, &self.host, &self.unresolved, fuel);
        let site = self.site.as_ref().map(load_site).transpose()?;

        for template in &self.templates {
            if let Some(site) = &site
                && template.options.is_ansible
            {
                emit(self.execute_in_site(site, template)?);
                continue;
            }

            let JobTemplate {
                name,
                text,
                options,
                environment,
                ..
            } = template;
            let without_text = |warnings| Output {
                warnings,
                ..Output::default()
            };

            let output = match self.task {
                Task::Render => engine::render(&Input {
                    name,
                    text,
                    options: *options,
                    tree,
                    environment: &Arc::new(environment.clone()),
                    vars: &vars,
                    host: &self.host,
                    unresolved: &self.unresolved,
                    fuel,
                })?,
                Task::Check => without_text(engine::check(name, text, *options)?),
                Task::CheckSyntax => {
                    engine::check_syntax(name, text)?;
                    without_text(Vec::new())
                }
                Task::Scan | Task::Evaluate | Task::RenderMasked => {
                    return Err(RenderError::new(format!("{name}: it belongs to no site")));
                }
            };
            emit(output);
        }
        Ok(())
    }

    fn execute_in_site(
        &self,
        site: &Arc<Site>,
        template: &JobTemplate,
    ) -> Result<Output, RenderError> {
        let JobTemplate { name, text, .. } = template;
        let json = match self.task {
            Task::Render => return site::render(site, name, text, &template.dest),
            Task::RenderMasked => return site::render_masked(site, name, text, &template.dest),
            Task::Check | Task::CheckSyntax | Task::Scan => {
                serde_json::to_string(&site::scan(site, name, text)?)
            }
            Task::Evaluate => serde_json::from_str::<(Vec<String>, Vec<VarValue>)>(text).and_then(
                |(targets, values)| serde_json::to_string(&site::evaluate(site, &targets, &values)),
            ),
        };

        Ok(Output {
            text: json.map_err(|error| RenderError::new(format!("{name}: {error}")))?,
            ..Output::default()
        })
    }
}

impl Rendering {
    /// Adds the output of the next template. Skips duplicate warnings, which arise when several files share a template.
    pub(super) fn push(&mut self, output: Output) {
        self.texts.push(output.text);
        self.usages.push(output.usage);
        self.host_names.extend(output.host_names);
        self.skipped_keys.extend(output.skipped_keys);
        for warning in output.warnings {
            if !self.warnings.contains(&warning) {
                self.warnings.push(warning);
            }
        }
    }
}
