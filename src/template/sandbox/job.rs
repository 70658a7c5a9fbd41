//! A sandbox job: the templates of one hook, and the engine calls that process them. This module does no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::template::engine::{
    self, HostNames, Input, Options, OrderVerdicts, Output, RenderError, SkippedKeys, Vars,
};
use crate::template::host::HostFacts;
use crate::watched::tree::Tree;

/// The stack size of the thread that renders templates. It is large enough for the deepest nesting
/// that the template engine allows.
pub(super) const STACK_BYTES: usize = 32 << 20;

/// A request to the rendering process: a hook's templates and their inputs. The keys are not
/// included, because that process fetches them on demand.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Job {
    pub(crate) templates: Vec<JobTemplate>,
    /// The keys whose values define template variables, as listed in the hook's `vars` setting.
    pub(crate) vars: Vec<String>,
    pub(crate) host: HostFacts,
    /// The host names of backends that are known not to resolve.
    pub(crate) unresolved: HostNames,
    pub(crate) order_verdicts: OrderVerdicts,
    pub(crate) task: Task,
}

/// The operation to perform on each template of a job. Only `Render` reads keys and produces
/// output.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) enum Task {
    #[default]
    Render,
    /// Compile the template, and look for unknown filters, tests and functions.
    Check,
    /// Compile the template only. Unknown filters, tests and functions are not reported.
    CheckSyntax,
}

/// A template's source text, with the settings that the child process needs to render it.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct JobTemplate {
    /// The template's name in errors and warnings.
    pub(crate) name: String,
    pub(crate) text: String,
    pub(crate) options: Options,
    /// The environment variables that the template can read with `env()`.
    pub(crate) environment: BTreeMap<String, String>,
}

#[derive(Debug, Default)]
pub(crate) struct Rendering {
    /// The rendered text of each template, in the order in which the hook file lists the templates.
    pub(crate) texts: Vec<String>,
    pub(crate) warnings: Vec<String>,
    pub(crate) order_verdicts: OrderVerdicts,
    pub(crate) host_names: HostNames,
    pub(crate) skipped_keys: SkippedKeys,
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

        for template in &self.templates {
            let JobTemplate {
                name,
                text,
                options,
                environment,
            } = template;
            let without_text = |warnings| Output {
                text: String::new(),
                warnings,
                order_verdicts: OrderVerdicts::new(),
                host_names: HostNames::new(),
                skipped_keys: SkippedKeys::new(),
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
                    order_verdicts: &self.order_verdicts,
                    fuel,
                })?,
                Task::Check => without_text(engine::check(name, text, *options)?),
                Task::CheckSyntax => {
                    engine::check_syntax(name, text)?;
                    without_text(Vec::new())
                }
            };
            emit(output);
        }
        Ok(())
    }
}

impl Rendering {
    /// Adds the output of the next template. Skips duplicate warnings, which arise when several files share a template.
    pub(super) fn push(&mut self, output: Output) {
        self.texts.push(output.text);
        self.order_verdicts.extend(output.order_verdicts);
        self.host_names.extend(output.host_names);
        self.skipped_keys.extend(output.skipped_keys);
        for warning in output.warnings {
            if !self.warnings.contains(&warning) {
                self.warnings.push(warning);
            }
        }
    }
}
