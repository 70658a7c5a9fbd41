//! Finds the output of a tag that the reader of an environment file would alter.
//!
//! Filters such as `b64decode` and `split` destroy the marks around a secret. So the template is also rendered with marks
//! around each `{{ }}` tag, outside all of its filters. Whatever a tag prints must arrive as it is, unless it is encoded.

use oxetcd_base::util::environment_file::Reading;

use super::marks::{Alteration, BODY, CLOSE, Marks, OPEN, Span, remove_marks};
use super::readers::Reader;

/// The filters that put quotes around a value.
const ENCODERS: [&str; 4] = ["quote", "to_json", "to_nice_json", "tojson"];

/// The ends of the calls whose first argument is a pattern, and so is never printed.
const SEARCHES: [&str; 5] = ["split(", "strip(", "replace(", "search(", "findall("];

/// The ways in which a template, rather than a secret, can put quotes, escapes or blanks into a tag's output.
pub(crate) struct TagSyntax {
    pub(crate) has_encoder: bool,
    pub(crate) is_handwritten: bool,
}

impl TagSyntax {
    /// Examines the `code` that computes the output, and the texts of the `variables` that it may read.
    pub(crate) fn new(code: &str, variables: &[String]) -> Self {
        let mut code = code.to_owned();
        let mut is_handwritten = false;
        for variable in variables {
            is_handwritten |= variable.trim() != variable.as_str();
            for (literal, tag) in split_tags(variable) {
                is_handwritten |= literal.contains(['\'', '"', '\\']);
                code += tag;
            }
        }

        let mut words = code.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        let has_encoder = words.any(|word| ENCODERS.contains(&word));
        is_handwritten |= has_fragile_literal(&code);
        Self {
            has_encoder,
            is_handwritten,
        }
    }
}

/// Returns whether `code` may print a string literal that has a quote, a backslash or an outer blank.
fn has_fragile_literal(code: &str) -> bool {
    let mut rest = code;
    while let Some(start) = rest.find(['\'', '"'])
        && let Some((literal, after)) = split_literal(&rest[start..])
    {
        let call = rest[..start].trim_end();
        let is_pattern = SEARCHES.iter().any(|search| call.ends_with(*search));

        // A backslash before a digit only refers to a group of a regular expression.
        let has_backslash = literal.match_indices('\\').any(|(at, _)| {
            let escaped = literal[at..].trim_start_matches('\\');
            !escaped.starts_with(|letter: char| letter.is_ascii_digit())
        });
        let is_fragile =
            has_backslash || literal.contains(['\'', '"']) || literal.trim() != literal;
        if is_fragile && !is_pattern {
            return true;
        }
        rest = after;
    }
    false
}

/// Splits off the string literal with which `code` begins, and returns its source without the quotes.
fn split_literal(code: &str) -> Option<(&str, &str)> {
    let quote = code.chars().next()?;
    let inner = code.strip_prefix(['\'', '"'])?;

    let mut is_escaped = false;
    for (at, letter) in inner.char_indices() {
        if letter == quote && !is_escaped {
            return Some((&inner[..at], &inner[at + 1..]));
        }
        is_escaped = letter == '\\' && !is_escaped;
    }
    None
}

/// Returns `template` with marks around each tag.
pub(crate) fn mark_tags(template: &str) -> String {
    let mut marked = String::new();
    for (number, (literal, tag)) in split_tags(template).into_iter().enumerate() {
        marked += literal;
        if tag.is_empty() {
            continue;
        }

        // The marks separate the tag from the white space that it should strip, so an empty tag strips that instead.
        if tag.starts_with("{{-") {
            marked += "{{- '' }}";
        }
        marked += &format!("{OPEN}'{number}{BODY}{tag}{CLOSE}");
        if tag.ends_with("-}}") {
            marked += "{{ '' -}}";
        }
    }
    marked
}

/// Lists the altered outputs in `marked`, which is a rendering of [`mark_tags`] for `template`.
/// If the `real` rendering is given, it must confirm each of them.
pub(crate) fn list_altered_outputs<'t>(
    reader: Reader,
    template: &'t str,
    marked: &str,
    real: Option<&str>,
    secrets: &Marks,
    has_encoder: &dyn Fn(&str) -> bool,
) -> Vec<Alteration<'t>> {
    let parts = split_tags(template);
    let (text, spans) = remove_marks(marked, parts.len());
    let reading = Reading::new(&text);
    let mut alterations = Vec::new();

    for mut span in spans {
        let (_, tag) = parts[span.number];
        span.whole.start += measure_name(tag, &text[span.whole.clone()]);
        let output = &text[span.whole.clone()];

        // Skip the template's own text, and a secret that arrives whole, however the tag has escaped it.
        if template.contains(output) || secrets.has_text_in(&reading.deliver(span.whole.clone())) {
            continue;
        }

        let is_enclosed = |quote: &char| {
            output.len() > 1 && output.starts_with(*quote) && output.ends_with(*quote)
        };
        if let Some(quote) = ['\'', '"'].into_iter().find(is_enclosed)
            && has_encoder(tag)
        {
            span.whole = span.whole.start + 1..span.whole.end - 1;
            span.is_quoted |= quote == '\'';
            span.is_json |= quote == '"';
        }

        let body = locate_body(&mut span, &text);
        alterations.extend(span.find_alteration(
            reader,
            &text,
            &reading,
            tag,
            &body,
            real.unwrap_or(&text),
        ));
    }
    alterations
}

/// Returns the length of the `NAME=` with which `tag` itself begins its `output`, as in `{{ 'KEY=' ~ value }}`.
/// Without that, the output would count as a whole assignment that a secret has supplied.
fn measure_name(tag: &str, output: &str) -> usize {
    let Some((name, _)) = output.split_once('=') else {
        return 0;
    };
    let is_name = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    let is_literal = ['\'', '"']
        .iter()
        .any(|quote| tag.contains(&format!("{quote}{name}=")));
    let prints_several_lines = tag.contains("\\n");

    if !name.is_empty() && name.chars().all(is_name) && is_literal && !prints_several_lines {
        name.len() + "=".len()
    } else {
        0
    }
}

/// Narrows the body of `span` to the text within its outer blanks, and returns what that text stands for.
fn locate_body(span: &mut Span, text: &str) -> String {
    let rest = text[span.whole.clone()].trim_ascii_start();
    let written = rest.trim_ascii_end();
    let start = span.whole.end - rest.len();
    span.body = start..start + written.len();

    if span.is_json
        && let Ok(decoded) = serde_json::from_str::<String>(&format!("\"{written}\""))
    {
        return decoded;
    }
    written.to_owned()
}

/// Splits a template into literal texts, each with the tag after it. The last tag is empty.
fn split_tags(template: &str) -> Vec<(&str, &str)> {
    let mut parts = Vec::new();
    let mut rest = template;
    while let Some(start) = rest.find("{{")
        && let Some(after) = skip_tag(&rest[start..])
    {
        let end = rest.len() - after.len();
        parts.push((&rest[..start], &rest[start..end]));
        rest = &rest[end..];
    }

    parts.push((rest, ""));
    parts
}

/// Returns the text after the tag with which `text` begins. A mapping or a string literal in the tag may contain `}}`.
fn skip_tag(text: &str) -> Option<&str> {
    let mut depth = 0_usize;
    let mut rest = text;
    while let Some(at) = rest.find(['{', '}', '\'', '"']) {
        rest = &rest[at..];
        if let Some((_, after)) = split_literal(rest) {
            rest = after;
            continue;
        }

        if rest.starts_with('{') {
            depth += 1;
        } else if rest.starts_with('}') {
            depth -= 1;
        }
        rest = &rest[1..];
        if depth == 0 {
            return Some(rest);
        }
    }

    // The text of a comment or a raw block need not be balanced.
    text.split_once("}}").map(|(_, after)| after)
}
