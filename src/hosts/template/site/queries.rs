//! The compiler's questions about templates. They run in the sandbox, because a site may come from
//! a pull request.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::DeserializeOwned;

use oxetcd_base::api::Api;

use super::value::VarValue;
use super::vars::{EvaluateError, SiteInput, SiteVars, Uses};
use crate::engine::{Options, RenderError};
use crate::sandbox::{self, Job, JobTemplate, SandboxError, Task};
use crate::watched::tree::Tree;

/// The key in which the variables reach the sandbox.
const VARS_KEY: &str = "/vars";

/// Finds the variables, secrets and backends that a template may use, without running it.
///
/// # Errors
///
/// The template is not valid, uses an unknown name, reads keys, or computes a backend's name.
pub fn scan(name: &str, text: &str, vars: &SiteVars) -> Result<Uses, RenderError> {
    ask(Task::Scan, name, text, &to_tree(vars))
}

/// Scans several templates, each given by its name and its text. Unlike repeated calls of [`scan`], this sends
/// the variables to the sandbox only once.
pub fn scan_all(templates: &[(&str, &str)], vars: &SiteVars) -> Vec<Result<Uses, RenderError>> {
    if templates.is_empty() {
        return Vec::new();
    }

    let tree = to_tree(vars);
    if let Ok(answers) = run(Task::Scan, templates, &tree) {
        let pairs = templates.iter().zip(&answers);
        return pairs.map(|((name, _), json)| parse(name, json)).collect();
    }

    // Scan the templates singly, because a job ends at its first failure.
    templates
        .iter()
        .map(|(name, text)| ask(Task::Scan, name, text, &tree))
        .collect()
}

/// Evaluates `values` for each of `targets`, without secrets, backends or `host`.
///
/// # Errors
///
/// The first value that fails or is undefined.
pub fn evaluate(
    vars: &SiteVars,
    targets: &[String],
    values: &[VarValue],
) -> Result<Vec<Vec<VarValue>>, EvaluateError> {
    let needs_engine =
        |value: &VarValue| !value.list_templates().is_empty() || value.find_unusable().is_some();
    let Some(first) = values.iter().position(needs_engine) else {
        return Ok(vec![values.to_vec(); targets.len()]);
    };

    let request = serde_json::json!([targets, values]).to_string();
    ask(Task::Evaluate, "the settings", &request, &to_tree(vars)).unwrap_or_else(|error| {
        Err(EvaluateError {
            target: targets.first().cloned().unwrap_or_default(),
            value: first,
            variable: None,
            message: error.description,
        })
    })
}

fn to_tree(vars: &SiteVars) -> Arc<Tree> {
    let mut tree = Tree::empty("/", Api::V2, 0);
    tree.assume(
        VARS_KEY,
        Some(vars.to_json().as_bytes()),
        &mut Default::default(),
    );
    Arc::new(tree)
}

fn ask<T: DeserializeOwned>(
    task: Task,
    name: &str,
    text: &str,
    tree: &Arc<Tree>,
) -> Result<T, RenderError> {
    parse(name, &run(task, &[(name, text)], tree)?.concat())
}

fn parse<T: DeserializeOwned>(name: &str, json: &str) -> Result<T, RenderError> {
    serde_json::from_str(json).map_err(|error| RenderError::new(format!("{name}: {error}")))
}

/// Returns the answer for each template, as JSON.
fn run(
    task: Task,
    templates: &[(&str, &str)],
    tree: &Arc<Tree>,
) -> Result<Vec<String>, RenderError> {
    let templates = templates.iter().map(|&(name, text)| JobTemplate {
        name: name.to_owned(),
        text: text.to_owned(),
        dest: String::new(),
        options: Options::SITE,
        environment: BTreeMap::new(),
    });
    let job = Job {
        templates: templates.collect(),
        site: Some(SiteInput {
            vars_key: VARS_KEY.to_owned(),
            ..SiteInput::default()
        }),
        task,
        ..Job::default()
    };

    match sandbox::run_blocking(&job, tree) {
        Ok(rendering) => Ok(rendering.texts),
        Err(SandboxError::Template(error)) => Err(error),
        Err(error) => Err(RenderError::new(error.to_string())),
    }
}
