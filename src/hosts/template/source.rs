//! Finds the tags in a template's source, and rewrites the source to add checks that MiniJinja has no
//! setting for. Line numbers are preserved. This module does no I/O.
//!
//! - Filters, slices and the operands of `~` are wrapped in the checks from `filters`, which catch
//!   mistakes such as undefined values.
//! - An expression or a chain of `elif`s is rejected if it is long enough to overflow the
//!   compiler's stack.
//!
//! MiniJinja's tokenizer cannot replace this scanner, because it stops at the first invalid token. A
//! variable of a site may have such a token, because a backslash in its strings is no escape.

use std::ops::Range;

use super::ansible;
use super::filters::{BROKE, CHECKED, DEFINED, OPERAND, is_checked};

/// The limit that keeps a template from overflowing the stack of MiniJinja's compiler. It applies
/// separately to:
///
/// - The number of tokens in one expression. In a list, only the longest item counts.
/// - The number of `elif`s in an `if` block, plus those in the blocks that enclose it.
const CHAIN_MAX: usize = 2000;

/// Maximum nesting depth of brackets and blocks. It matches MiniJinja's own limit.
const DEPTH_MAX: usize = 150;

/// The Jinja keywords that have lower precedence than the concatenation operator `~`.
pub const KEYWORDS: [&str; 8] = ["and", "elif", "else", "if", "in", "not", "or", "recursive"];

/// The error for a template that is too complex. The field is the line at which a limit was
/// exceeded.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0}: the template is too complex (at most {CHAIN_MAX} tokens in an expression, {CHAIN_MAX} elif, and {DEPTH_MAX} levels of nesting)"
)]
pub(crate) struct TooComplex(usize);

/// An expression `{{ }}` or a statement `{% %}` of a template.
pub struct Tag<'t> {
    /// The tag's offsets in the template, including its delimiters.
    pub range: Range<usize>,
    /// The line on which the tag begins.
    pub line: usize,
    pub is_statement: bool,
    /// The strings with their quotes, the numbers, the names, and each other character by itself.
    pub tokens: Vec<&'t str>,
}

impl<'t> Tag<'t> {
    /// Returns the first word of a statement, such as `for`.
    pub fn keyword(&self) -> Option<&'t str> {
        if !self.is_statement {
            return None;
        }
        self.tokens.first().copied()
    }

    /// Counts the word `name`. It also counts in a string, because `vars['name']` reads that variable.
    pub fn count_word(&self, name: &str) -> usize {
        let words = self
            .tokens
            .iter()
            .flat_map(|token| token.split(|letter| !is_word(letter)));
        words.filter(|word| *word == name).count()
    }
}

/// The snippets to insert into the template source, each with its byte offset.
type Insertions = Vec<(usize, &'static str)>;

/// Rewrites a template's source so that it calls the runtime checks of the `filters` module, such
/// as the check for undefined values. Leaves syntax errors for MiniJinja to report.
pub(crate) fn instrument(text: &str) -> Result<String, TooComplex> {
    let mut insertions = scan(text, |_, _| {})?;
    insertions.sort_by_key(|(at, _)| *at);

    let mut result = String::new();
    let mut copied = 0;
    for (at, insertion) in insertions {
        result.extend([&text[copied..at], insertion]);
        copied = at;
    }
    Ok(result + &text[copied..])
}

/// Lists the closed tags outside of comments and raw blocks. Stops early if the template is too complex.
pub fn list_tags(text: &str) -> Vec<Tag<'_>> {
    let mut tags = Vec::<Tag<'_>>::new();
    let _ = scan(text, |start, end| {
        let is_statement = text[..start].ends_with("{%");
        let closing = if is_statement { "%}" } else { "}}" };
        if !text[end..].starts_with(closing) {
            return;
        }

        let mut rest = text[start..end].trim_matches(['-', '+']).trim();
        let mut tokens = Vec::new();
        while !rest.is_empty() {
            let first = token(rest);
            tokens.push(first);
            rest = rest[first.len()..].trim_start();
        }

        let (counted, line) = tags
            .last()
            .map_or((0, 1), |last| (last.range.start, last.line));
        tags.push(Tag {
            range: start - 2..end + 2,
            line: line + text[counted..start].matches('\n').count(),
            is_statement,
            tokens,
        });
    });
    tags
}

/// Returns a site's template with the default delimiters, because its `#jinja2:` header may choose others.
pub fn to_default_syntax(text: &str) -> String {
    ansible::Source::parse(text).map_or_else(|_| text.to_owned(), |source| source.text)
}

/// Scans a template, and returns the snippets of code to insert as runtime checks, each with its
/// offset in `text`. Also calls `visit` with the start and end offsets of each tag's content.
fn scan(text: &str, mut visit: impl FnMut(usize, usize)) -> Result<Insertions, TooComplex> {
    let mut insertions = Insertions::new();
    let mut blocks = Blocks::default();
    let mut at = 0;

    while let Some(start) = text[at..].find('{').map(|found| at + found) {
        let rest = &text[start..];
        let too_complex = || TooComplex(text[..start].matches('\n').count() + 1);
        let keyword = statement(rest);
        blocks.visit(
            keyword,
            start + rest.find(keyword).unwrap_or(0),
            &mut insertions,
        );
        if blocks.elifs > CHAIN_MAX || blocks.open.len() > DEPTH_MAX {
            return Err(too_complex());
        }

        at = if let Some(comment) = rest.strip_prefix("{#") {
            comment.find("#}").map_or(text.len(), |end| start + end + 4)
        } else if statement(rest) == "raw" {
            let mut tags = rest.match_indices("{%").map(|(tag, _)| start + tag);
            tags.find(|tag| statement(&text[*tag..]) == "endraw")
                .unwrap_or(text.len())
        } else if rest.starts_with("{{") || rest.starts_with("{%") {
            let end = instrument_tag(text, start + 2, &mut insertions).ok_or_else(too_complex)?;
            visit(start + 2, end);
            end
        } else {
            start + 1
        };
    }
    Ok(insertions)
}

/// The `if` and `for` blocks that enclose the current position in a template.
#[derive(Default)]
struct Blocks {
    open: Vec<Block>,
    /// The number of `elif`s in the open blocks. MiniJinja treats each as another level of nesting.
    elifs: usize,
}

enum Block {
    /// An `if` block. Holds the value of `Blocks::elifs` to restore at the block's `endif`.
    If(usize),
    /// The body of a loop, with the offsets of its `break`s.
    For(Vec<usize>),
    /// The `{% else %}` branch of a `for` loop.
    Else,
}

impl Blocks {
    /// Tracks the open `if` and `for` blocks as the scanner passes one Jinja statement. The
    /// statement's `keyword` is at byte offset `at`. Any code to add to the template goes into
    /// `insertions`.
    fn visit(&mut self, keyword: &str, at: usize, insertions: &mut Insertions) {
        match (keyword, self.open.last_mut()) {
            ("if", _) => self.open.push(Block::If(self.elifs)),
            ("for", _) => self.open.push(Block::For(Vec::new())),
            ("elif", _) => self.elifs += 1,
            ("break", _) => {
                if let Some(Block::For(breaks)) = self
                    .open
                    .iter_mut()
                    .rfind(|block| matches!(block, Block::For(_)))
                {
                    breaks.push(at);
                }
            }
            // Work around a MiniJinja bug: a loop's `else` body runs after a `break` at the first
            // item.
            ("else", Some(Block::For(breaks))) => {
                // Before each `break`, set a flag if the loop is at its first item.
                for at in breaks.drain(..) {
                    insertions.extend(
                        ["if ", BROKE, "(loop.first) %}{% endif %}{% "].map(|text| (at, text)),
                    );
                }
                // Skip the `else` body if that flag is set, because the loop was not empty.
                insertions.extend(
                    [" %}{% if not ", BROKE, "(false)"].map(|text| (at + keyword.len(), text)),
                );
                self.open.pop();
                self.open.push(Block::Else);
            }
            ("endif" | "endfor", _) => match self.open.pop() {
                Some(Block::If(outside)) => self.elifs = outside,
                Some(Block::Else) => insertions.push((at, "endif %}{% ")),
                Some(Block::For(_)) | None => {}
            },
            _ => {}
        }
    }
}

/// Strips the internal filters and functions that [`instrument`] added, so that an error message
/// quotes the template as the user wrote it.
pub(crate) fn restore(text: &str) -> String {
    let text = text.replace(&format!("|{OPERAND} "), "");
    text.replace(&format!(" {DEFINED}"), "")
        .replace(CHECKED, "")
}

/// Returns the keyword of the `{% ... %}` tag at the start of `text`, or an empty string if there
/// is no such tag.
fn statement(text: &str) -> &str {
    let inside = text.strip_prefix("{%").unwrap_or_default();
    token(inside.trim_start_matches(['-', '+']).trim_start())
}

fn is_word(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// Returns the first token of `text`: a string, a number, a name, `%}`, or any other single
/// character.
fn token(text: &str) -> &str {
    let Some(first) = text.chars().next() else {
        return text;
    };

    let mut before = ' ';
    let end = match first {
        '"' | '\'' => {
            let closes = |letter| {
                let is_escaped = before == '\\';
                before = if is_escaped { ' ' } else { letter };
                letter == first && !is_escaped
            };
            text[1..].find(closes).map(|end| end + 2)
        }
        '0'..='9' => text.find(|letter| {
            let is_exponent = matches!(std::mem::replace(&mut before, letter), 'e' | 'E');
            !(is_word(letter) || is_exponent && matches!(letter, '-' | '+'))
        }),
        _ if is_word(first) => text.find(|letter| !is_word(letter)),
        _ if text.starts_with("%}") => Some(2),
        _ => Some(first.len_utf8()),
    };
    &text[..end.unwrap_or(text.len())]
}

/// The scanner's state for one nesting level: a tag, or a pair of brackets within it.
#[derive(Default)]
struct Level {
    /// The number of tokens in the current comma-separated item.
    length: usize,
    /// The number of tokens in the longest comma-separated item before the current one.
    longest: usize,
    /// Whether the current operand follows Jinja's concatenation operator, `~`.
    is_concatenated: bool,
    /// The byte offset in the template at which the current operand starts.
    operand: usize,
    /// The start and end offsets of `x`, if this bracket level is the subscript in `x[...]`.
    subject: Option<(usize, usize)>,
}

/// Finds where one template tag needs runtime checks, such as for undefined values, and adds the
/// text of those checks to `insertions`. The tag's content starts at offset `at`.
///
/// Returns the tag's end offset, or `None` if an expression is too long or too deeply nested.
fn instrument_tag(text: &str, mut at: usize, insertions: &mut Insertions) -> Option<usize> {
    let mut level = Level::default();
    let mut outer = Vec::<Level>::new();
    let mut before = "";
    let mut follows_operand = false;
    // The number of the expression's tokens that precede the innermost open bracket. They count
    // towards `CHAIN_MAX` together with the tokens inside that bracket.
    let mut enclosing = 0;

    loop {
        let start = text.len() - text[at..].trim_start().len();
        let token = token(&text[start..]);
        let is_keyword = KEYWORDS.contains(&token) && before != ".";
        let ends_operand = is_keyword || token == "%}" || "~+-=!<>,:)]}".contains(token);
        if follows_operand && ends_operand {
            if level.is_concatenated || token == "~" {
                insertions.extend([(at, "|"), (at, OPERAND), (at, " ")]);
            }
            level.is_concatenated = token == "~";
        }

        let is_atom = !is_keyword
            && token != "is"
            && token.starts_with(|first| is_word(first) || "\"'".contains(first));
        level.length += 1;
        match token {
            "" | "%}" => return Some(start),
            "(" | "[" | "{" => {
                let subject = (follows_operand && token == "[").then_some((level.operand, at));
                if !follows_operand {
                    level.operand = start;
                }
                enclosing += level.length;
                outer.push(std::mem::take(&mut level));
                level.subject = subject;
            }
            ")" | "]" | "}" => {
                let Some(parent) = outer.pop() else {
                    return Some(start);
                };
                enclosing -= parent.length;
                let inner = std::mem::replace(&mut level, parent);
                level.length += inner.length.max(inner.longest);
            }
            "," => level.longest = level.longest.max(std::mem::take(&mut level.length)),
            ":" => {
                if let Some((from, to)) = level.subject.take() {
                    insertions.extend([(from, " "), (from, DEFINED), (from, "("), (to, ")")]);
                }
            }
            _ if before == "|" && is_checked(token) => insertions.push((start, CHECKED)),
            // Record the start of a new operand. The `b` in `a.b` or in `"a" "b"` is excluded,
            // because it is part of the current operand.
            _ if is_atom && before != "." && !before.ends_with(['"', '\'']) => {
                level.operand = start
            }
            _ => {}
        }

        if enclosing + level.length > CHAIN_MAX || outer.len() > DEPTH_MAX {
            return None;
        }

        follows_operand = is_atom || ")]}".contains(token);
        at = start + token.len();
        before = token;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_ends_at_its_own_delimiter() {
        for tag in [
            "{{ base | combine({'tls': {'on': true}}, {'key': token}) }}",
            r#"{{- '}}' ~ "\"}}" ~ token -}}"#,
            "{% set text = '%}' ~ token %}",
            "{%+ if '{{' in token %}",
        ] {
            let text = format!("a {{ b\n{tag} c }}}}");
            let tags = list_tags(&text);
            let found = tags.iter().map(|found| {
                (
                    &text[found.range.clone()],
                    found.line,
                    found.count_word("token"),
                )
            });
            assert_eq!(Vec::from_iter(found), [(tag, 2, 1)]);
        }
    }

    #[test]
    fn a_comment_a_raw_block_and_an_unclosed_tag_have_no_expression() {
        for text in [
            "{# {{ token }} #}",
            "{% raw %}{{ token }} {{ it's {% endraw %}",
            "{{ token",
            "{{ token }",
        ] {
            assert!(list_tags(text).iter().all(|tag| tag.is_statement), "{text}");
        }
    }

    #[test]
    fn a_tag_has_the_line_on_which_it_begins() {
        let tags = list_tags("{{ a\n}}{#\n#}{% if '\n' %}\n{{ b }}{{ c }}");
        assert_eq!(
            Vec::from_iter(tags.iter().map(|tag| tag.line)),
            [1, 3, 5, 5]
        );
    }
}
