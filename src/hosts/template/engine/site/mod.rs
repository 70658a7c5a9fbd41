//! Runs the templates of a site, which read variables, secrets and backends, but no keys.
//!
//! - `inputs` loads the variables and the secrets.
//! - `language` compiles and runs one template.
//! - `scope` evaluates variables when a template reads them.
//! - `scan` finds what a template may read.
//! - `masked_run` runs a template without its secrets, for which `masks` has the stand-ins.

mod inputs;
mod language;
mod masked_run;
mod masks;
mod scan;
mod scope;

use std::sync::Arc;

use minijinja::value::{Value, ValueKind};

use self::language::Failure;
use self::scope::{Purpose, Session};
use super::rules::list_items;
use super::rules::list_pairs;
use super::{Output, RenderError, findings};
use crate::ansible::{self, is_list};
use crate::site::{EvaluateError, VarValue};

pub(crate) use inputs::Site;
pub(crate) use scan::scan;

/// The maximum nesting of a setting's value. It stops a value that contains itself.
const DEPTH_MAX: usize = 30;

/// Renders the file `dest` of a service.
pub(crate) fn render(
    site: &Arc<Site>,
    name: &str,
    text: &str,
    dest: &str,
) -> Result<Output, RenderError> {
    let session = Session::new(site, &site.target, Purpose::File);
    let (text, mut warnings) = session.render(name, text, dest)?;

    let findings = findings::take();
    warnings.extend(findings.skipped_backends);
    if findings.has_listed_host_vars {
        warnings.push(format!(
            "{name}: the variables of a host in `hostvars` are listed in another order than in \
             Ansible, and without its facts; read them by name"
        ));
    }

    Ok(Output {
        text,
        warnings,
        host_names: findings.host_names,
        skipped_keys: findings.skipped_keys,
        ..Output::default()
    })
}

/// Renders the file `dest` with a mask for each value that comes from a secret. It reads no secret.
///
/// # Errors
///
/// The template fails, or the text outside the masks could depend on a secret.
pub(crate) fn render_masked(
    site: &Arc<Site>,
    name: &str,
    text: &str,
    dest: &str,
) -> Result<Output, RenderError> {
    let session = Session::new(site, &site.target, Purpose::MaskedFile);
    let (text, _) = session.render(name, text, dest)?;

    Ok(Output {
        text: masks::to_readable(&text).map_err(|failure| failure.to_error(name))?,
        ..Output::default()
    })
}

/// Evaluates the settings of a service for each of `targets`.
pub(crate) fn evaluate(
    site: &Arc<Site>,
    targets: &[String],
    values: &[VarValue],
) -> Result<Vec<Vec<VarValue>>, EvaluateError> {
    let mut results = Vec::new();
    for target in targets {
        let session = Session::new(site, target, Purpose::Setting);

        let mut settings = Vec::new();
        for (position, value) in values.iter().enumerate() {
            let setting = session
                .evaluate(value)
                .and_then(|value| to_setting(&session, &value, 0));
            settings.push(setting.map_err(|failure| EvaluateError {
                target: target.clone(),
                value: position,
                variable: session.find_failed_variable(&failure.reason),
                message: failure.reason,
            })?);
        }
        results.push(settings);
    }
    Ok(results)
}

/// Converts a result to plain data, and so evaluates all of its items.
fn to_setting(session: &Session, value: &Value, depth: usize) -> Result<VarValue, Failure> {
    if let Some(reason) = findings::update(|findings| findings.unusable.take()) {
        return Err(Failure::new(reason));
    }
    if depth > DEPTH_MAX {
        return Err(Failure::new("a value is nested too deeply"));
    }

    let convert = |item: Value| to_setting(session, &item, depth + 1);
    if is_list(value) {
        let items = list_items(value).filter(|item| !ansible::is_omitted(item));
        return items
            .map(convert)
            .collect::<Result<_, _>>()
            .map(VarValue::List);
    }
    if value.kind() == ValueKind::Map {
        let mut pairs = Vec::new();
        for (key, item) in list_pairs(value).filter(|(_, item)| !ansible::is_omitted(item)) {
            pairs.push((convert(key)?, convert(item)?));
        }
        return Ok(VarValue::Map(pairs));
    }

    to_scalar(value).ok_or_else(|| Failure::new(session.explain_undefined("an item has no value")))
}

fn to_scalar(value: &Value) -> Option<VarValue> {
    Some(if value.is_none() || ansible::is_omitted(value) {
        VarValue::Null
    } else if value.kind() == ValueKind::Bool {
        VarValue::Bool(value.is_true())
    } else if value.is_integer() {
        VarValue::Integer(value.to_string())
    } else if value.is_number() {
        VarValue::Float(format!("{:?}", f64::try_from(value.clone()).ok()?))
    } else if let Some(date) = value.downcast_object_ref::<ansible::Date>() {
        VarValue::Date(date.0.clone())
    } else {
        VarValue::Text(value.as_str()?.to_owned())
    })
}
