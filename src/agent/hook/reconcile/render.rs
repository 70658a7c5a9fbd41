//! Rendering templates: Jinja syntax, with functions that read one [`Tree`] and nothing else.
//!
//! A value that they return is data: it is never parsed as a template. Printed as it is, it must not have a line break or another
//! control character, since most configuration files have one setting on each line.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Rest, Serde, Value};
use minijinja::{AutoEscape, Environment, Error, ErrorKind, State, Template, UndefinedBehavior};

use super::text::{self, TEXT_BYTES_MAX, invalid};
use super::tree::Tree;
use super::{filters, memory, readers, source, trace};
use crate::agent::hook::confd;
use crate::user_file::excerpt;
use crate::yaml::report::escape_controls;

/// The size of the stack on which the engine runs; enough for the limits of `source`.
const STACK_BYTES: usize = 32 << 20;

/// The work that one template may cause, in the units of the template engine: a template that never ends fails.
const FUEL: u64 = 5_000_000;

/// The environment variables that templates may read.
pub(super) type Variables = Arc<BTreeMap<String, String>>;

/// The name and line of a template that was not rendered, and the reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{description}")]
pub(crate) struct RenderError {
    description: String,
    /// The message that the template has passed to `fail`, shortened for a status line.
    pub(super) fail_message: Option<String>,
}

/// A template's call of `fail`, with its message.
#[derive(Debug, thiserror::Error)]
#[error("the template has called fail")]
struct FailCall(String);

impl RenderError {
    fn new(description: String) -> Self {
        Self {
            description,
            fail_message: None,
        }
    }

    fn from_engine(name: &str, source: &str, error: &Error) -> Self {
        let cause = std::error::Error::source(error);
        let Some(FailCall(message)) = cause.and_then(|cause| cause.downcast_ref()) else {
            return Self::new(describe(name, source, error));
        };

        // Show only the template's own text, because a computed message may contain a secret value.
        let is_literal = ['\'', '"']
            .iter()
            .any(|quote| source.contains(&format!("{quote}{message}{quote}")));
        let message = if is_literal {
            escape_controls(message)
        } else {
            String::from(
                "fail was called; to see its message, pass one quoted text without escapes",
            )
        };

        Self {
            description: format!("{name}:{}: {message}", error.line().unwrap_or(1)),
            fail_message: Some(excerpt(&message)),
        }
    }
}

/// Renders templates of one hook from one listing.
pub(super) struct Renderer(Environment<'static>);

impl Renderer {
    /// For the keys of `tree` and these variables.
    pub(super) fn new(tree: &Arc<Tree>, variables: &Variables) -> Self {
        let mut engine = Environment::new();
        let mut syntax = SyntaxConfig::builder();
        if let Ok(syntax) = syntax.keep_trailing_newline(true).build() {
            engine.set_syntax(syntax);
        }
        engine.set_undefined_behavior(UndefinedBehavior::SemiStrict);
        engine.set_fuel(Some(FUEL));
        engine.set_debug(true);
        engine.set_auto_escape_callback(|_| AutoEscape::Custom("one line".into()));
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
        engine.add_function("fail", fail);
        engine.add_function("debug", |state: &State, values: Rest<Value>| {
            filters::PRETTY.measure(state, &values.iter().cloned().collect())?;
            Ok::<_, Error>(minijinja::functions::debug(state, values))
        });
        filters::add(&mut engine);
        Self(engine)
    }

    /// Sets the variable `host`.
    pub(super) fn set_host(&mut self, host: Value) {
        self.0.add_global("host", host);
    }

    /// Render a template; `name` is for messages.
    ///
    /// # Errors
    ///
    /// [`RenderError`]: the template is not valid, reads a key that does not exist or is not watched, prints a value
    /// with a control character, or takes too long.
    pub(super) fn render(&self, name: &str, text: &str) -> Result<String, RenderError> {
        with_template(&self.0, name, text, |template| {
            let mut out = Bounded(Vec::new());
            template.render_captured_to((), &mut out)?;
            String::from_utf8(out.0).map_err(invalid)
        })
    }
}

/// Checks the syntax and the limits of a template.
pub(in crate::agent::hook) fn check_syntax(name: &str, text: &str) -> Result<(), RenderError> {
    with_template(&Environment::empty(), name, text, |_| Ok(()))
}

/// Compiles a template and does `work` with it, on a stack of known size.
fn with_template<T: Send>(
    engine: &Environment<'static>,
    name: &str,
    text: &str,
    work: fn(Template<'_, '_>) -> Result<T, Error>,
) -> Result<T, RenderError> {
    let text =
        source::instrument(text).map_err(|error| RenderError::new(format!("{name}:{error}")))?;
    let run = || {
        trace::begin(&text);
        let done = engine.template_from_named_str(name, &text).and_then(work);
        done.map_err(|error| RenderError::from_engine(name, &text, &error))
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new()
            .stack_size(STACK_BYTES)
            .spawn_scoped(scope, run);
        let thread = thread
            .map_err(|error| RenderError::new(format!("{name}: cannot start a thread: {error}")))?;
        thread
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Output of at most [`TEXT_BYTES_MAX`].
struct Bounded(Vec<u8>);

impl io::Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > TEXT_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Ends the rendering, so that the hook keeps its files and reports the message.
fn fail(message: &str) -> Result<Value, Error> {
    Err(Error::from(ErrorKind::InvalidOperation).with_source(FailCall(message.to_owned())))
}

/// The value of a text in JSON; the default if it is not valid.
fn parse_json(state: &mut State, text: Arc<str>, default: Option<Value>) -> Result<Value, Error> {
    memory::charge_json(state, &text)?;
    match serde_json::from_str::<serde_json::Value>(&text) {
        Ok(value) => Ok(Value::from(Serde(&value))),
        Err(error) => default.ok_or_else(|| {
            trace::blame(Some(&text.into()));
            invalid(format!("not valid JSON: {error}"))
        }),
    }
}

/// Returns `NAME:LINE: REASON`, on one line.
fn describe(name: &str, source: &str, error: &Error) -> String {
    let line = error
        .line()
        .map(|line| format!("{line}:"))
        .unwrap_or_default();
    let tag = error
        .range()
        .and_then(|range| find_tag(source, range.start));
    let reason = match (error.kind(), error.detail()) {
        (ErrorKind::InvalidOperation, Some(detail)) => trace::remove_operands(detail).to_owned(),
        // `**` makes the names of arguments from a value.
        (kind @ ErrorKind::TooManyArguments, _) if source.contains("**") => kind.to_string(),
        (ErrorKind::SyntaxError, Some(detail)) => detail.to_owned(),
        (ErrorKind::OutOfFuel, _) => String::from("the template takes too long"),
        (ErrorKind::WriteFailure, _) => {
            format!("the file is longer than {} MiB", TEXT_BYTES_MAX >> 20)
        }
        (ErrorKind::UndefinedError, _) => {
            let tag = excerpt(&source::restore(tag.unwrap_or("an expression")));
            format!(
                "there is no value, and no default, for `{}`",
                tag.trim_matches('-').trim()
            )
        }
        (kind, Some(detail)) => format!("{kind}: {detail}"),
        (kind, None) => kind.to_string(),
    };
    let is_about_value = matches!(
        error.kind(),
        ErrorKind::InvalidOperation | ErrorKind::CannotUnpack | ErrorKind::UndefinedError
    );
    // The tag of a missing key names it.
    let is_named =
        error.kind() == ErrorKind::UndefinedError && tag.is_some_and(|tag| tag.contains("get("));
    let reason = match trace::describe() {
        Some(keys) if is_about_value && !is_named => format!("{reason} ({keys})"),
        _ => reason,
    };
    format!("{name}:{line} {}", escape_controls(&reason))
}

/// Returns the inside of the tag at an offset.
fn find_tag(source: &str, at: usize) -> Option<&str> {
    let (before, after) = source.split_at_checked(at)?;
    let start = before.rfind("{{").max(before.rfind("{%"))?;
    let end = after.find("}}").into_iter().chain(after.find("%}")).min()?;
    source.get(start + 2..at + end)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(text: &str) -> Result<String, String> {
        let json = r#"{"key":"/s","dir":true,"nodes":[
            {"key":"/s/web","dir":true,"nodes":[{"key":"/s/web/a","value":"10.0.0.1:80"},
                {"key":"/s/web/b","value":"10.0.0.2:80\n} evil {"}]},
            {"key":"/s/json","value":"{\"IP\": \"10.0.0.3\", \"ports\": [80, 81]}"},
            {"key":"/s/template","value":"{{ get('/s/json') }}{% raw %}"}]}"#;
        let tree = Tree::new("/s", 1, Some(serde_json::from_str(json).expect("a node")));
        let variables = BTreeMap::from([(String::from("SITE"), String::from("a"))]);
        let renderer = Renderer::new(&Arc::new(tree), &Arc::new(variables));
        renderer
            .render("t", text)
            .map_err(|error| error.to_string())
    }

    fn good(text: &str) -> String {
        render(text).expect("it is rendered")
    }

    fn bad(text: &str) -> String {
        render(text).expect_err("it is refused")
    }

    #[test]
    fn fail_reports_its_message_but_no_value() {
        assert_eq!(bad("a\n{{ fail('no backend') }}"), "t:2: no backend");
        assert_eq!(good("{{ 'a' or fail('no backend') }}"), "a");
        assert_eq!(
            bad("{{ fail('bad: ' ~ get('/s/web/a')) }}"),
            "t:1: fail was called; to see its message, pass one quoted text without escapes"
        );
    }

    #[test]
    fn keys_are_read() {
        assert_eq!(good("{{ get('/s/web/a') }}\n"), "10.0.0.1:80\n");
        assert_eq!(
            good("{{ get('/s/no', 'x') }}{{ get('/s/no') | default('y') }}"),
            "xy"
        );
        assert_eq!(
            good("{% if get('/s/no') %}1{% endif %}{{ exists('/s/web') }}"),
            "true"
        );
        assert_eq!(
            good("{% for n in ls('/s') %}{{ n.name }}:{{ n.dir }} {% endfor %}"),
            "json:false template:false web:true "
        );
        assert_eq!(
            good("{% for n in tree('/s/web') %}{{ n }} {% endfor %}"),
            "/s/web/a /s/web/b "
        );
        assert_eq!(
            good("{% for n in ls('/s/none') %}x{% else %}none{% endfor %}"),
            "none"
        );
        assert_eq!(
            good("{{ (glob('/s/*/a') | first).value }} {{ get(node('/s/web/a')) }}"),
            "10.0.0.1:80 10.0.0.1:80"
        );
        assert_eq!(
            good("{% set d = json(get('/s/json')) %}{{ d.IP }}:{{ d.ports[1] }}"),
            "10.0.0.3:81"
        );
        assert_eq!(
            good("{{ json('{', {}) | length }}{{ env('SITE') }}{{ env('NO', '-') }}"),
            "0a-"
        );
        assert_eq!(
            good("{{ '/a/b' | basename }}{{ '/a/b' | dirname }}{{ 'x' | b64encode | b64decode }}"),
            "b/ax"
        );
    }

    #[test]
    fn a_missing_key_is_named() {
        assert_eq!(
            bad("\n{{ get('/s/no') }}"),
            "t:2: there is no value, and no default, for `get('/s/no')`"
        );
        assert_eq!(
            bad("{{ get('/other') }}"),
            "t:1: /other is not below /s, the key of the hook"
        );
        assert!(bad("{{ node('/s/web').value }}").contains("there is no value"));
    }

    #[test]
    fn a_value_is_never_a_template_and_adds_no_line() {
        assert_eq!(
            good("{{ get('/s/template') }}"),
            "{{ get('/s/json') }}{% raw %}"
        );
        assert!(bad("{{ get('/s/web/b') }}").contains("line break"));
        assert!(
            bad("{{ tree('/s/web') | map(attribute='value') | join(',') }}").contains("line break")
        );
        assert!(good("{{ get('/s/web/b') | safe }}").contains("\n} evil"));
        assert_eq!(
            good("{{ get('/s/web/b') | quote_nginx }}"),
            r#""10.0.0.2:80\n} evil {""#
        );
        let checked = "{% for n in ls('/s/web') if n.value is address %}{{ n.value }};{% endfor %}";
        assert_eq!(good(checked), "10.0.0.1:80;");
        assert_eq!(
            good("{% macro two() %}a\nb{% endmacro %}{{ two() }}"),
            "a\nb"
        );
    }

    #[test]
    fn a_step_that_would_take_too_much_memory_is_refused() {
        let start = "{% set s = 'x' * 1000000 %}{% set l = [s] * 100000 %}{% set c = confd_resource(keys=[], prefix='/s') %}";
        for step in [
            "l",
            "l ~ ''",
            "l | string",
            "'a' | trim(l)",
            "'a'.replace('a', l)",
            "[1, 2] | join(l)",
            "l | tojson",
            "{'a': l} | pprint",
            "debug(l)",
            "[[1]] | tojson(indent=100000000000)",
            "'{:99999999999}'.format(1)",
            "('{0}' * 100000).format(s)",
            "('%(a)s' * 100000) | format({'a': s})",
            "(s * 8).split('x') | length",
            "(s * 8) | split('x') | length",
            "(s * 8) | join | length",
            "s | wordwrap(1, wrapstring=s)",
            "json('[' ~ '{\"a\":1},' * 400000 ~ '1]') | length",
            "c.print(l | list)",
            "c.join(l | list, '')",
            "c.split(s * 8, 'x') | length",
        ] {
            let error = bad(&format!("{start}{{{{ {step} }}}}"));
            let is_limit =
                error.contains("too much memory") || error.contains("longer than 32 MiB");
            assert!(is_limit, "{step}: {error}");
        }
    }

    #[test]
    fn errors_have_a_line_and_endless_templates_end() {
        assert!(bad("a\n{% for %}").starts_with("t:2: "));
        assert!(bad("{{ nothing() }}").contains("unknown function"));
        let endless =
            "{% for a in range(99999) %}{% for b in range(99999) %}{% endfor %}{% endfor %}";
        assert_eq!(bad(endless), "t:1: the template takes too long");
    }
}
