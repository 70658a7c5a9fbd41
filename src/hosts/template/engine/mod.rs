//! The template engine: it renders a template with keys and variables into text and warnings. This
//! module does no I/O.
//!
//! MiniJinja compiles a template to bytecode, on which the submodules work:
//!
//! - `rewrite` inserts a runtime check (`probe`) at each operator, condition and filter.
//! - `rules` defines the type mistakes that the checks detect, and `findings` collects them.
//! - `line_breaks` keeps a key's value from injecting lines into a `syntax: ansible` template's
//!   output.
//! - `code` and `unknown` analyze the bytecode without running it.
//! - `backend` tests the addresses of a balancer's backends.
//! - `ties` orders the entries of a mapping that compare as equal.
//! - `vars` provides the typed variables.
//! - `site` runs the templates of a site, whose variables may refer to each other.
//!
//! A key's value is data, and is never parsed as a template. The caller limits time and memory, and
//! supplies a large stack.

mod backend;
mod code;
mod document;
mod environment;
mod error;
mod findings;
mod line_breaks;
mod probe;
mod program;
mod rewrite;
mod rules;
pub(super) mod site;
mod ties;
mod unknown;
mod vars;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use oxetcd_base::api::Api;
use oxetcd_base::yaml::report::escape_controls;

use self::findings::WARNINGS_MAX;
use self::probe::Mode;
use self::program::{Program, Source};
use super::host::HostFacts;
use super::trace::has_replaced_bytes;
use crate::usage::KeyUsage;
use crate::watched::tree::Tree;

pub use backend::{HostNames, SkippedKeys};
pub use error::{IN_VARIABLE, NO_VALUE, RenderError};
pub(crate) use vars::Vars;
pub use vars::check_vars;

/// The environment variables that templates may read.
pub type Variables = Arc<BTreeMap<String, String>>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options {
    pub is_ansible: bool,
    /// Whether using a value of the wrong type is an error. Otherwise it is accepted in silence.
    pub is_strict: bool,
    /// Whether `sort` and `dictsort` order a mapping's equal entries by name, instead of as written.
    pub breaks_ties_by_name: bool,
}

impl Options {
    /// The options of a site's templates.
    pub(crate) const SITE: Self = Self {
        is_ansible: true,
        is_strict: true,
        breaks_ties_by_name: false,
    };

    /// Returns whether the template has `strict: false` and the default syntax. Such a template
    /// lacks `loop.previtem`, `loop.nextitem`, and some outer variables in a macro.
    fn is_lenient(self) -> bool {
        !self.is_strict && !self.is_ansible
    }
}

/// A template and all the data that it can read.
pub(crate) struct Input<'a> {
    /// The name of the template in messages.
    pub(crate) name: &'a str,
    pub(crate) text: &'a str,
    pub(crate) options: Options,
    pub(crate) tree: &'a Arc<Tree>,
    pub(crate) environment: &'a Variables,
    pub(crate) vars: &'a Vars,
    pub(crate) host: &'a HostFacts,
    /// The host names that are known not to resolve.
    pub(crate) unresolved: &'a HostNames,
    /// The maximum number of MiniJinja instructions to execute. Callers set it if they cannot
    /// enforce a time limit.
    pub(crate) fuel: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Output {
    pub(crate) text: String,
    /// Warnings of the form `NAME:LINE: MESSAGE`. They never contain a key's value, which may be secret.
    pub(crate) warnings: Vec<String>,
    /// The host names of the backends that the template has tested.
    pub(crate) host_names: HostNames,
    pub(crate) skipped_keys: SkippedKeys,
    /// Empty for a site's template, whose hook declares its inputs.
    pub(crate) usage: KeyUsage,
}

/// Runs the template in `input` against its snapshot of the keys, and returns the text with any
/// warnings.
///
/// # Errors
///
/// - The template is invalid, or uses a missing value.
/// - It prints a control character that comes from a key.
/// - It has a type mistake, and `strict` is on.
pub(crate) fn render(input: &Input<'_>) -> Result<Output, RenderError> {
    let Input { name, options, .. } = *input;
    check_header(name, input.text, options)?;
    let source = Source::prepare(name, input.text, options)?;
    let mut warnings = source.warnings.clone();
    let program = Program::compile(name, &source)?;

    let mut engine = environment::build(input.tree, input.environment, options);
    environment::adapt(&mut engine, input, &program.names);
    let mode = Mode {
        options,
        marks_line_breaks: options.is_ansible && environment::reads_keys(&program.names),
    };

    let (result, findings) = program.run(&engine, input, mode);
    let found = findings.warnings.iter();
    warnings.extend(found.map(|warning| locate(name, warning.line, &warning.message)));
    let skipped = findings.skipped_backends.iter();
    warnings.extend(skipped.map(|warning| escape_controls(warning)));

    // Only warn if the replaced bytes are not in the output. One malformed announcement, which the
    // template tests and skips, must not stop a balancer.
    if let Some(message) = &findings.binary {
        let message = format!("{name}: {}", escape_controls(message));
        if result.as_ref().is_ok_and(|text| has_replaced_bytes(text)) {
            return Err(RenderError::new(message));
        }
        warnings.push(message);
    }
    let text = match result {
        Ok(text) => text,
        Err(error) => return Err(RenderError { warnings, ..error }),
    };

    Ok(Output {
        text,
        warnings,
        host_names: findings.host_names,
        skipped_keys: findings.skipped_keys,
        usage: findings.usage,
    })
}

/// Checks a template statically, without reading keys, and returns the warnings.
///
/// # Errors
///
/// The template is not valid, or uses an unknown filter, test or function.
pub(crate) fn check(name: &str, text: &str, options: Options) -> Result<Vec<String>, RenderError> {
    check_header(name, text, options)?;
    let source = Source::prepare(name, text, options)?;
    let mut warnings = source.warnings.clone();
    let program = Program::compile(name, &source)?;
    let no_keys = Arc::new(Tree::empty("/", Api::V2, 0));
    let engine = environment::build(&no_keys, &Variables::default(), options);

    // An unknown filter, test or function is normally an error. Non-strict and Ansible templates
    // only get a warning if it is in a conditional branch, which might never run.
    let allows_unreached = !options.is_strict || options.is_ansible;
    for code in program.list_code() {
        for unknown in unknown::find(&engine, code, &program.names) {
            let message = locate(name, unknown.line, &unknown.message);
            if !(allows_unreached && unknown.is_conditional) {
                return Err(RenderError::new(message));
            }
            warnings.push(message);
        }
    }

    warnings.dedup();
    warnings.truncate(WARNINGS_MAX);
    Ok(warnings)
}

/// Checks that a template without `syntax: ansible` compiles. Does not look for unknown filters,
/// tests or functions.
pub(crate) fn check_syntax(name: &str, text: &str) -> Result<(), RenderError> {
    let source = Source::prepare(name, text, Options::default())?;
    Program::compile(name, &source).map(drop)
}

/// Refuses a `#jinja2:` header in a strict template without `syntax: ansible`.
fn check_header(name: &str, text: &str, options: Options) -> Result<(), RenderError> {
    if options.is_ansible || !options.is_strict || !text.starts_with("#jinja2:") {
        return Ok(());
    }

    let message = "the `#jinja2:` header is only text in this syntax; set `syntax: ansible`, or remove the line";
    Err(RenderError::new(locate(name, 1, message)))
}

fn locate(name: &str, line: usize, message: &str) -> String {
    format!("{name}:{line}: {}", escape_controls(message))
}
