//! Compiles a template, and runs it with added runtime checks (probes) that detect type mistakes.

use std::collections::BTreeMap;

use minijinja::machinery::{self, CodeGenerator, Instruction, Instructions};
use minijinja::syntax::SyntaxConfig;
use minijinja::value::Value;
use minijinja::{AutoEscape, Environment, Error, ErrorKind, State};

use super::super::text::TEXT_BYTES_MAX;
use super::super::{ansible, source, trace};
use super::code::{Code, Names, TruthTest};
use super::findings::{self, Findings};
use super::probe::Mode;
use super::rewrite::Rewriter;
use super::rules::Rules;
use super::{Input, Options, RenderError, locate};
use crate::defects::statements::find_defect;
use crate::usage;
use crate::watched::tree::Tree;

/// A template's text after preprocessing for MiniJinja. Line numbers are preserved.
pub(super) struct Source {
    text: String,
    syntax: SyntaxConfig,
    ending: ansible::Ending,
    pub(super) warnings: Vec<String>,
}

impl Source {
    pub(super) fn prepare(name: &str, text: &str, options: Options) -> Result<Self, RenderError> {
        let mut converted = ansible::Source::default();
        let mut text = text;
        if options.is_ansible {
            converted = ansible::Source::parse(text)
                .map_err(|error| RenderError::new(locate(name, error.line, &error.message)))?;
            text = &converted.text;
        }

        if let Some(defect) = find_defect(text, options.is_lenient()) {
            return Err(RenderError::new(locate(name, defect.line, &defect.message)));
        }

        let warnings = converted.warnings.iter();
        let syntax = SyntaxConfig::builder().keep_trailing_newline(true).build();
        Ok(Self {
            ending: converted.ending,
            warnings: warnings
                .map(|warning| locate(name, warning.line, &warning.message))
                .collect(),
            syntax: syntax.map_err(|error| RenderError::from_engine(name, text, &error))?,
            text: source::instrument(text)
                .map_err(|error| RenderError::new(format!("{name}:{error}")))?,
        })
    }
}

/// The bytecode of a template and of its named blocks.
pub(super) struct Program<'s> {
    source: &'s Source,
    body: Instructions<'s>,
    blocks: BTreeMap<&'s str, Instructions<'s>>,
    pub(super) names: Names<'s>,
}

impl<'s> Program<'s> {
    pub(super) fn compile(name: &'s str, source: &'s Source) -> Result<Self, RenderError> {
        let syntax_tree = machinery::parse(&source.text, name, source.syntax.clone())
            .map_err(|error| RenderError::from_engine(name, &source.text, &error))?;
        let mut generator = CodeGenerator::new(name, &source.text);
        generator.compile_stmt(&syntax_tree);
        let (body, blocks) = generator.finish();

        let mut names = Names::default();
        for code in std::iter::once(&body).chain(blocks.values()).map(Code) {
            refuse_other_templates(name, code)?;
            code.collect_names(&mut names);
        }
        Ok(Self {
            source,
            body,
            blocks,
            names,
        })
    }

    pub(super) fn list_code(&self) -> impl Iterator<Item = Code<'_, 's>> {
        std::iter::once(&self.body)
            .chain(self.blocks.values())
            .map(Code)
    }

    /// Renders the template once. Returns the output, and the findings (such as warnings) that were
    /// collected during the rendering.
    pub(super) fn run(
        &self,
        engine: &Environment<'s>,
        input: &Input<'_>,
        mode: Mode,
    ) -> (Result<String, RenderError>, Findings) {
        // Reset the thread-local state, so that no key reads or findings carry over from an earlier
        // rendering.
        trace::begin(&self.source.text);
        findings::take();
        usage::take();

        let result = self.evaluate(engine, input, mode);
        let usage = usage::take();
        // Take this first, because describing an error clears the trace.
        let binary = trace::take_binary();
        let mut result = result.map_err(|error| self.describe(input.name, &error));
        if result.is_ok() {
            self.warn_of_unreached_conditions(input.tree, input.options);
        }

        // Fail if the template read an unsupported value from `vars`, such as one encrypted by
        // Ansible Vault. That read yielded an undefined value, so any later error is only a
        // symptom.
        let mut findings = findings::take();
        if let Some(message) = findings.unusable.take() {
            let line = result.err().and_then(|error| error.line);
            result = Err(RenderError::from_mistake(input.name, line, &message));
        }

        findings.warnings.sort_by_key(|warning| warning.line);
        findings.binary = binary;
        findings.usage = usage;
        trace::end();
        (result, findings)
    }

    fn evaluate(
        &self,
        engine: &Environment<'s>,
        input: &Input<'_>,
        mode: Mode,
    ) -> Result<String, Error> {
        let rewriter = Rewriter {
            mode,
            checks_conditions: true,
            prelude: None,
            names: &self.names,
            vars: input.vars,
            tree: input.tree,
            engine,
        };
        let context = input.vars.to_context(&self.names.read, mode);
        self.execute(&rewriter, context, |_, text| Ok(text))
    }

    pub(super) fn describe(&self, name: &str, error: &Error) -> RenderError {
        RenderError::from_engine(name, &self.source.text, error)
    }

    /// Runs the template with the variables in `context`, and passes its text to `finish`.
    pub(super) fn execute<T>(
        &self,
        rewriter: &Rewriter<'_, 's>,
        context: Value,
        finish: fn(&State<'_, '_>, String) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let Rewriter { mode, engine, .. } = *rewriter;
        let body = rewriter.rewrite(Code(&self.body));
        let blocks = self.blocks.iter();
        let blocks = blocks
            .map(|(name, block)| (*name, rewriter.rewrite(Code(block))))
            .collect();

        // Use the custom "one line" escaping mode, in which printing a value with a line break is
        // an error. Otherwise, a key's value could inject lines into the file.
        let escaping = if mode.is_plain_ansible() {
            // This template reads no keys or environment variables, so it needs no protection.
            AutoEscape::None
        } else {
            AutoEscape::Custom("one line".into())
        };
        let mut text = String::new();
        let mut output = machinery::make_string_output(&mut text);
        let (_, state) = machinery::eval(engine, &body, context, &blocks, &mut output, escaping)?;
        self.source.ending.restore(&state, &mut text);

        if text.len() > TEXT_BYTES_MAX {
            return Err(ErrorKind::WriteFailure.into());
        }
        finish(&state, text)
    }

    /// Warns about each `if get('KEY')` where the key holds a string such as `"true"` or `"false"`.
    /// Jinja treats both strings as true.
    ///
    /// Includes conditions in branches that were skipped on this host, because another host may run
    /// those branches.
    fn warn_of_unreached_conditions(&self, tree: &Tree, options: Options) {
        for code in self.list_code() {
            for (pc, instruction) in code.iter() {
                if matches!(instruction, Instruction::CallFunction("get", _))
                    && code.find_truth_test(pc) == Some(TruthTest::Condition)
                    && let Some(key) = code.find_text_operand(pc, 0)
                    && let Ok(key) = tree.watched(key)
                    && let Some(value) = tree.find(&key).and_then(|node| trace::read(node))
                {
                    let line = code.line(pc);
                    Rules { line, options }.check_unreached_condition(&Value::from(value));
                }
            }
        }
    }
}

/// Fails if the template uses `include`, `import` or `extends`, which hooks do not support.
fn refuse_other_templates(name: &str, code: Code<'_, '_>) -> Result<(), RenderError> {
    for (pc, instruction) in code.iter() {
        if matches!(
            instruction,
            Instruction::Include(_) | Instruction::LoadBlocks
        ) {
            let message = "unknown statement include, import or extends; instead of an `include`, copy the other template into this one";
            return Err(RenderError::new(locate(name, code.line(pc), message)));
        }
    }
    Ok(())
}
