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
    ask(Task::Scan, name, text.to_owned(), vars)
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
    ask(Task::Evaluate, "the settings", request, vars).unwrap_or_else(|error| {
        Err(EvaluateError {
            target: targets.first().cloned().unwrap_or_default(),
            value: first,
            variable: None,
            message: error.description,
        })
    })
}

fn ask<T: DeserializeOwned>(
    task: Task,
    name: &str,
    text: String,
    vars: &SiteVars,
) -> Result<T, RenderError> {
    let mut tree = Tree::empty("/", Api::V2, 0);
    tree.assume(
        VARS_KEY,
        Some(vars.to_json().as_bytes()),
        &mut Default::default(),
    );

    let job = Job {
        templates: vec![JobTemplate {
            name: name.to_owned(),
            text,
            dest: String::new(),
            options: Options::SITE,
            environment: BTreeMap::new(),
        }],
        site: Some(SiteInput {
            vars_key: VARS_KEY.to_owned(),
            ..SiteInput::default()
        }),
        task,
        ..Job::default()
    };

    match sandbox::run_blocking(&job, &Arc::new(tree)) {
        Ok(rendering) => serde_json::from_str(&rendering.texts.concat())
            .map_err(|error| RenderError::new(format!("{name}: {error}"))),
        Err(SandboxError::Template(error)) => Err(error),
        Err(error) => Err(RenderError::new(error.to_string())),
    }
}
