//! Rewrites an Ansible template to use MiniJinja's default delimiters, and applies Jinja's rules
//! for trimming whitespace around tags. Line numbers are preserved.

use std::collections::BTreeMap;

use minijinja::machinery::{Token, tokenize};
use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Value, ValueKind};

use oxetcd_base::util::user_file::excerpt;

use super::output::Ending;
use super::scopes::Scopes;

/// The filters whose result has an arbitrary order in Ansible.
const SET_FILTERS: [&str; 4] = ["difference", "intersect", "symmetric_difference", "union"];

/// The filters whose result does not depend on the order of their input.
const ORDERLESS: [&str; 5] = ["count", "length", "max", "min", "sort"];

/// An Ansible template, converted to MiniJinja's default syntax.
#[derive(Default)]
pub(crate) struct Source {
    pub(crate) text: String,
    pub(crate) ending: Ending,
    pub(crate) warnings: Vec<Problem>,
}

pub(crate) struct Problem {
    pub(crate) line: usize,
    pub(crate) message: String,
}

impl Source {
    /// Converts an Ansible template to MiniJinja's default syntax, applying its header and whitespace control.
    ///
    /// # Errors
    ///
    /// The `#jinja2:` header or a token is not valid, or a statement is not supported.
    pub(crate) fn parse(template: &str) -> Result<Self, Problem> {
        let header = template
            .strip_prefix("#jinja2:")
            .map(|rest| rest.split_once('\n').unwrap_or((rest, "")));

        // Return a file without tags unchanged, because Ansible copies such a file without normalizing its line endings.
        if header.is_none()
            && !["{{", "{%", "{#"]
                .iter()
                .any(|start| template.contains(start))
        {
            return Ok(Self {
                text: template.to_owned(),
                ..Self::default()
            });
        }

        let (settings, body) = header.unwrap_or(("", template));
        let (syntax, newline) = parse_header(settings)?;

        let mut writer = Writer {
            source: Self {
                ending: Ending::new(body),
                ..Self::default()
            },
            newline,
            line: 1,
            words: Vec::new(),
            tag_start: 0,
            scopes: Scopes::default(),
        };
        let body = body.replace("\r\n", "\n").replace('\r', "\n");
        writer.convert(&body, &syntax, usize::from(header.is_some()))?;
        Ok(writer.source)
    }
}

/// Returns the syntax settings and the newline sequence that a `#jinja2:` header selects.
fn parse_header(header: &str) -> Result<(SyntaxConfig, &'static str), Problem> {
    let problem = |predicate: &str| Problem {
        line: 1,
        message: format!("the `#jinja2:` header {predicate}"),
    };

    let mut settings = BTreeMap::from([
        ("trim_blocks", Value::from(true)),
        ("lstrip_blocks", false.into()),
        ("keep_trailing_newline", false.into()),
        ("newline_sequence", "\n".into()),
        ("block_start_string", "{%".into()),
        ("block_end_string", "%}".into()),
        ("variable_start_string", "{{".into()),
        ("variable_end_string", "}}".into()),
        ("comment_start_string", "{#".into()),
        ("comment_end_string", "#}".into()),
    ]);

    for pair in header.split_terminator(',') {
        let (name, literal) = pair
            .split_once(':')
            .ok_or_else(|| problem("must have the form `name: value, name: value`"))?;
        let name = name.trim();
        let setting = settings
            .get_mut(name)
            .ok_or_else(|| problem(&format!("has the unsupported setting `{}`", excerpt(name))))?;
        let expected = if setting.kind() == ValueKind::Bool {
            "True or False, without quotes"
        } else {
            "a text in quotes"
        };
        *setting = parse_literal(literal)
            .filter(|value| value.kind() == setting.kind())
            .ok_or_else(|| problem(&format!("must set `{name}` to {expected}")))?;
    }

    let text = |name| settings[name].to_string();
    let newline = ["\n", "\r\n", "\r"]
        .into_iter()
        .find(|known| *known == text("newline_sequence"));
    let syntax = SyntaxConfig::builder()
        .trim_blocks(settings["trim_blocks"].is_true())
        .lstrip_blocks(settings["lstrip_blocks"].is_true())
        .keep_trailing_newline(settings["keep_trailing_newline"].is_true())
        .block_delimiters(text("block_start_string"), text("block_end_string"))
        .variable_delimiters(text("variable_start_string"), text("variable_end_string"))
        .comment_delimiters(text("comment_start_string"), text("comment_end_string"))
        .build()
        .map_err(|_| problem("has empty or equal delimiters"))?;
    Ok((
        syntax,
        newline.ok_or_else(|| problem("has an invalid `newline_sequence`"))?,
    ))
}

fn parse_literal(text: &str) -> Option<Value> {
    let tokens = tokenize(text, true, SyntaxConfig::default())
        .collect::<Result<Vec<_>, _>>()
        .ok()?;
    match tokens.as_slice() {
        [(Token::Ident("True"), _)] => Some(true.into()),
        [(Token::Ident("False"), _)] => Some(false.into()),
        [(Token::Str(text), _)] => Some(Value::from(*text)),
        [(Token::String(text), _)] => Some(Value::from(&**text)),
        _ => None,
    }
}

struct Writer<'s> {
    source: Source,
    newline: &'static str,
    /// The current line number in the converted text.
    line: usize,
    /// The tokens of the current tag.
    words: Vec<&'s str>,
    /// The offset of the current tag in the converted text.
    tag_start: usize,
    scopes: Scopes,
}

impl<'s> Writer<'s> {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other tokens are copied"
    )]
    fn convert(
        &mut self,
        body: &'s str,
        syntax: &SyntaxConfig,
        header_lines: usize,
    ) -> Result<(), Problem> {
        let mut previous_end = 0;
        for token in tokenize(body, false, syntax.clone()) {
            let (token, span) = token.map_err(|error| Problem {
                line: error.line().map_or(self.line, |line| line + header_lines),
                message: error
                    .detail()
                    .map_or(error.kind().to_string(), str::to_owned),
            })?;
            let line = usize::from(span.start_line) + header_lines;
            let with_spaces = body
                .get(previous_end..span.end_offset as usize)
                .unwrap_or_default();
            previous_end = span.end_offset as usize;

            match token {
                Token::TemplateData(data) => {
                    self.write_data(find_lost_space(body, data, syntax).unwrap_or_default());
                    self.write_data(data);
                }
                Token::VariableStart => self.open_tag("{{ ", line),
                Token::BlockStart => self.open_tag("{% ", line),
                Token::VariableEnd => self.close_tag(" }}"),
                Token::BlockEnd => self.close_statement()?,
                Token::Str(_) | Token::String(_) => {
                    self.write(&convert_escapes(&with_spaces.replace('\n', self.newline)))
                }
                _ => {
                    self.words.push(with_spaces.trim());
                    self.write(with_spaces);
                }
            }
        }
        Ok(())
    }

    fn write(&mut self, text: &str) {
        self.line += text.matches('\n').count();
        self.source.text += text;
    }

    /// Writes literal text, escaping each `{` that could be mistaken for the start of a tag.
    fn write_data(&mut self, data: &str) {
        for (index, part) in data.split('{').enumerate() {
            if index > 0 {
                let may_begin_tag = part.is_empty() || part.starts_with(['%', '#']);
                self.write(if may_begin_tag { "{{ '{' }}" } else { "{" });
            }
            self.write(&part.replace('\n', self.newline));
        }
    }

    fn open_tag(&mut self, delimiter: &str, line: usize) {
        // Pad with a multi-line comment where lines were removed, so that errors keep their original line numbers.
        if line > self.line {
            self.write(&format!("{{#{}#}}", "\n".repeat(line - self.line)));
        }
        self.tag_start = self.source.text.len();
        self.write(delimiter);
    }

    fn close_statement(&mut self) -> Result<(), Problem> {
        // Drop a trailing colon, as in `{% if ready: %}`, which Jinja accepts and MiniJinja does not.
        if self.source.text.ends_with(':') {
            self.source.text.pop();
            self.words.pop();
        }

        let correction = self.scopes.visit(&self.words).map_err(|reason| Problem {
            line: self.line,
            message: reason.to_owned(),
        })?;
        self.source
            .text
            .insert_str(self.tag_start, &correction.before);
        self.close_tag(" %}");
        self.write(correction.after);
        Ok(())
    }

    fn close_tag(&mut self, delimiter: &str) {
        self.write(delimiter);

        let words = std::mem::take(&mut self.words);
        let set_filter = words
            .array_windows()
            .find(|[name, next]| SET_FILTERS.contains(name) && *next == "(");
        let ignores_order = matches!(words.first(), Some(&("if" | "elif")))
            || words.iter().any(|word| ORDERLESS.contains(word));
        if let Some([name, _]) = set_filter
            && !ignores_order
        {
            self.source.warnings.push(Problem {
                line: self.line,
                message: format!("`{name}` keeps the order of its lists, but Ansible's order is arbitrary; add `| sort` to get the same file"),
            });
        }
    }
}

/// Returns the white space after `{% raw %}` that MiniJinja has trimmed from the text token `data`,
/// but that Python's Jinja would keep.
///
/// `data` must be a subslice of `body`, the template's source.
fn find_lost_space<'s>(body: &'s str, data: &str, syntax: &SyntaxConfig) -> Option<&'s str> {
    let (open, close) = syntax.block_delimiters();
    let start = body.substr_range(data)?.start;
    let (before, after) = body.split_at_checked(start)?;

    let tag = before
        .trim_suffix('\n')
        .strip_suffix(close)?
        .rsplit(open)
        .next()?;
    let follows_raw = tag.trim_start_matches(['-', '+']).trim() == "raw";
    let is_stripped = data.is_empty() && after.trim_start().starts_with(&format!("{open}-"));
    if !follows_raw || is_stripped {
        return None;
    }

    if before.ends_with('\n') {
        Some("\n")
    } else if data.is_empty() {
        after.split(open).next()
    } else {
        None
    }
}

/// Rewrites the escape sequences in `literal` that mean something different to MiniJinja than to
/// Python.
fn convert_escapes(literal: &str) -> String {
    let mut out = String::new();
    let mut letters = literal.chars();
    while let Some(letter) = letters.next() {
        if letter != '\\' {
            out.push(letter);
            continue;
        }

        match letters.next() {
            Some('/') => out += r"\\/",
            Some('a') => out += r"\x07",
            Some('v') => out += r"\x0b",
            Some('\n') | None => {}
            // Python's `\N` and `\U`, and a backslash before a non-ASCII character, are not
            // supported. Emit an invalid escape, so that the parser reports an error.
            Some('N' | 'U' | '\u{80}'..) => out += r"\u-",
            Some(other) => out.extend(['\\', other]),
        }
    }
    out
}
