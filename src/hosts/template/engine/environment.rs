//! Configures the MiniJinja environment: its settings, functions and global variables.

use std::sync::Arc;

use minijinja::value::Value;
use minijinja::{Environment, Error, UndefinedBehavior};

use super::super::host::has_host_read;
use super::super::text::{self, invalid};
use super::super::{ansible, filters, readers, trace};
use super::code::Names;
use super::{HostNames, Input, Options, Variables, backend, error, probe};
use crate::confd;
use crate::watched::tree::Tree;

/// The template functions that read keys or environment variables.
pub(super) const READERS: [&str; 7] =
    ["confd_resource", "env", "get", "glob", "ls", "node", "tree"];

/// The other template functions that oxetcd adds to Jinja, besides those in [`READERS`].
pub(super) const HELPERS: [&str; 4] = ["debug", "exists", "fail", "json"];

/// Builds the MiniJinja environment. Its templates read keys from `tree`, and environment variables
/// from `variables`.
pub(super) fn build(
    tree: &Arc<Tree>,
    variables: &Variables,
    options: Options,
) -> Environment<'static> {
    let mut engine = Environment::new();
    engine.set_undefined_behavior(UndefinedBehavior::SemiStrict);
    engine.set_debug(true);
    engine.set_formatter(|out, state, value| {
        text::print(out, state, value).inspect_err(|_| trace::blame(Some(value)))
    });

    readers::add(&mut engine, tree);
    confd::add_functions(&mut engine, tree, variables);
    let variables = Arc::clone(variables);
    engine.add_function("env", move |name: &str, default: Option<Value>| {
        let value = variables.get(name).map(|value| Value::from(value.as_str()));
        value.or(default).unwrap_or_default()
    });
    engine.add_function("json", parse_json);
    engine.add_function("fail", error::fail);

    filters::add(&mut engine, options.is_lenient());
    backend::add(&mut engine, HostNames::new());
    if options.is_ansible {
        ansible::configure(&mut engine);
    }
    probe::add(&mut engine);
    engine
}

/// Sets the instruction limit, the globals and the handling of undefined values for one template.
pub(super) fn adapt(engine: &mut Environment<'_>, input: &Input<'_>, names: &Names<'_>) {
    engine.set_fuel(input.fuel);
    backend::add(engine, input.unresolved.clone());
    if has_host_read(input.text) {
        engine.add_global("host", input.host.to_value());
    }

    // Under `syntax: ansible`, fail if a condition tests an undefined value, as Ansible does.
    // Exempt templates that read keys, because they use `if get(KEY)` to test for a missing key.
    if input.options.is_ansible && !reads_keys(names) {
        engine.set_undefined_behavior(UndefinedBehavior::Strict);
    }

    // Remove the built-in functions that the template never calls, so that their names are free for
    // variables. `debug | default(false)` would otherwise find the function `debug`.
    if input.options.is_strict || input.options.is_ansible || !input.vars.is_empty() {
        for name in READERS.into_iter().chain(HELPERS) {
            if !names.called.contains(name) {
                engine.remove_global(name);
            }
        }
    }
}

/// Returns whether a template calls a function that reads keys or environment variables.
pub(super) fn reads_keys(names: &Names<'_>) -> bool {
    READERS.iter().any(|name| names.called.contains(name))
}

/// Parses a JSON string. Invalid JSON gives `default`, or an error if there is no default.
fn parse_json(text: Arc<str>, default: Option<Value>) -> Result<Value, Error> {
    serde_json::from_str(&text).or_else(|error| {
        default.ok_or_else(|| {
            trace::blame(Some(&text.into()));
            invalid(format!("not valid JSON: {error}"))
        })
    })
}
