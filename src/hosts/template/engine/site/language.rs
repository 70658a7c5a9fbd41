//! The template language of a site: Ansible's syntax with `backends`, but without keys.

use std::collections::BTreeSet;
use std::sync::Arc;

use minijinja::machinery::Instruction;
use minijinja::value::Value;
use minijinja::{Environment, ErrorKind, UndefinedBehavior};

use oxetcd_base::api::Api;

use crate::ansible;
use crate::engine::code::Names;
use crate::engine::environment::{self, HELPERS, READERS};
use crate::engine::error::COPY_REMEDY;
use crate::engine::probe::Mode;
use crate::engine::program::{Program, Source};
use crate::engine::rewrite::{Prelude, Rewriter};
use crate::engine::{Options, RenderError, Variables, Vars, findings};
use crate::source::list_tags;
use crate::watched::tree::Tree;

pub(super) const BACKENDS: &str = "backends";

const MODE: Mode = Mode {
    options: Options::SITE,
    marks_line_breaks: false,
};

thread_local! {
    /// The environment from which all others are cloned. Building one takes longer than most templates.
    static ENGINE: Environment<'static> =
        environment::build(&Arc::new(no_keys()), &Variables::default(), Options::SITE);
}

/// The reason why a file or a value cannot be evaluated.
#[derive(Clone, Debug)]
pub(super) struct Failure {
    pub(super) line: Option<usize>,
    pub(super) reason: String,
    /// Whether an undefined value was used. A variable that fails in this way is itself undefined.
    pub(super) is_undefined: bool,
}

/// The place of a template's text.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    File,
    Value,
}

impl Failure {
    pub(super) fn new(reason: impl Into<String>) -> Self {
        Self {
            line: None,
            reason: reason.into(),
            is_undefined: false,
        }
    }

    pub(super) fn at(line: usize, reason: impl Into<String>) -> Self {
        Self {
            line: Some(line),
            ..Self::new(reason)
        }
    }

    /// Converts an error about a template without a name, which has the form `:LINE: REASON`.
    fn from_unnamed(error: &RenderError) -> Self {
        let description = error.description.as_str();
        let (place, reason) = description.split_once(' ').unwrap_or(("", description));
        Self {
            line: place.trim_matches(':').parse().ok(),
            ..Self::new(reason)
        }
    }

    pub(super) fn to_error(&self, name: &str) -> RenderError {
        RenderError::at(name, self.line, &ansible::to_site_advice(&self.reason))
    }
}

pub(super) fn prepare(text: &str, kind: Kind) -> Result<Source, Failure> {
    let source = match kind {
        Kind::File => Source::prepare("", text, Options::SITE),
        Kind::Value => Source::prepare("", &escape_backslashes(text), Options::SITE),
    };
    source.map_err(|error| Failure::from_unnamed(&error))
}

/// Escapes the backslashes in the strings of `{{ }}`, which Ansible takes literally in a variable.
fn escape_backslashes(text: &str) -> String {
    let mut escaped = String::new();
    let mut copied = 0;

    let tags = list_tags(text).into_iter();
    let expressions = tags.filter(|tag| !tag.is_statement);
    for token in expressions.flat_map(|tag| tag.tokens) {
        for quote in ['"', '\''] {
            if let Some(content) = token.strip_circumfix(quote, quote) {
                let start = content.as_ptr().addr() - text.as_ptr().addr();
                escaped += &text[copied..start];
                escaped += &content
                    .replace('\\', r"\\")
                    .replace(quote, &format!("\\{quote}"));
                copied = start + content.len();
            }
        }
    }
    escaped + &text[copied..]
}

/// Compiles a template, and lists the services that it passes to `backends`.
pub(super) fn compile(
    source: &Source,
    kind: Kind,
) -> Result<(Program<'_>, BTreeSet<String>), Failure> {
    let program = Program::compile("", source).map_err(|error| {
        let remedy = match kind {
            Kind::File => "remove `.j2` from its name",
            Kind::Value => "tag it `!unsafe`",
        };
        let mut failure = Failure::from_unnamed(&error);
        failure.reason = failure.reason.replace(COPY_REMEDY, remedy);
        failure
    })?;

    let mut services = BTreeSet::new();
    for code in program.list_code() {
        for (pc, instruction) in code.iter() {
            let Instruction::CallFunction(function, count) = *instruction else {
                continue;
            };
            if program.names.assigned.contains(function) {
                continue;
            }

            if is_reader(function) {
                let reason = format!(
                    "`{function}` is not available in a site; use a variable, a secret or `backends('SERVICE')`"
                );
                return Err(Failure::at(code.line(pc), reason));
            }
            if function == BACKENDS {
                let literal = code.find_text_operand(pc, 0);
                let (Some(service), Some(1), false) = (literal, count, code.ends_branch(pc)) else {
                    let reason = "`backends` needs the name of one service in quotes, as in `backends('shop')`";
                    return Err(Failure::at(code.line(pc), reason));
                };
                services.insert(service.to_owned());
            }
        }
    }
    Ok((program, services))
}

/// Returns whether a function of hooks reads data that a scan of the template cannot see.
fn is_reader(function: &str) -> bool {
    READERS.contains(&function) || matches!(function, "debug" | "exists")
}

/// Returns the environment for a template, without `host` and `backends`.
pub(super) fn build_engine(names: &Names<'_>) -> Environment<'static> {
    let mut engine = ENGINE.with(Environment::clone);
    engine.set_undefined_behavior(UndefinedBehavior::Strict);

    // Free the names of unused functions, so that `env | default('test')` works.
    for name in READERS.into_iter().chain(HELPERS) {
        if is_reader(name) || !names.called.contains(name) {
            engine.remove_global(name);
        }
    }
    engine
}

/// Runs a template, possibly while another one is running. Returns its text, or its typed value.
pub(super) fn run<'s>(
    program: &Program<'s>,
    engine: &Environment<'s>,
    context: Value,
    prelude: Option<Prelude>,
) -> Result<Value, Failure> {
    let rewriter = Rewriter {
        mode: MODE,
        checks_conditions: false,
        prelude,
        names: &program.names,
        vars: &Vars::default(),
        tree: &no_keys(),
        engine,
    };

    let outer = findings::update(|findings| findings.unusable.take());
    let result = program.execute(&rewriter, context, ansible::to_result);
    let unusable = findings::update(|findings| std::mem::replace(&mut findings.unusable, outer));

    // A failed item of a list or a mapping reads as undefined, so a later error is only a symptom.
    if let Some(reason) = unusable {
        return Err(Failure {
            line: result.err().and_then(|error| error.line()),
            ..Failure::new(reason)
        });
    }
    result.map_err(|error| Failure {
        is_undefined: error.kind() == ErrorKind::UndefinedError,
        ..Failure::from_unnamed(&program.describe("", &error))
    })
}

fn no_keys() -> Tree {
    Tree::empty("/", Api::V2, 0)
}
