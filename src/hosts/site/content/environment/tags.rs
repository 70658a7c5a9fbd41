//! Finds the output of a tag that the reader of an environment file would alter.
//!
//! Filters such as `b64decode` and `split` destroy the marks around a secret. So the template is also rendered with marks
//! around each `{{ }}` tag, outside all of its filters. Whatever a tag prints must arrive as it is, unless it is encoded.

use oxetcd_base::util::environment_file::Reading;
use oxetcd_template::source::{Tag, list_tags};

use super::marks::{Alteration, BODY, CLOSE, Marks, OPEN, Span, remove_marks};
use super::readers::Reader;

/// The filters that put quotes around a value.
const ENCODERS: [&str; 4] = ["quote", "to_json", "to_nice_json", "tojson"];

/// The ends of the names of the functions whose first argument is a pattern, and so is never printed.
const SEARCHES: [&str; 5] = ["split", "strip", "replace", "search", "findall"];

/// The ways in which a template, rather than a secret, can put quotes, escapes or blanks into a tag's output.
pub(crate) struct TagSyntax {
    pub(crate) has_encoder: bool,
    pub(crate) is_handwritten: bool,
}

impl TagSyntax {
    /// Examines the `tags` that compute the output, and the texts of the `variables` that they may read.
    pub(crate) fn new<'t>(mut tags: Vec<Tag<'t>>, variables: &'t [String]) -> Self {
        let mut is_handwritten = false;
        for variable in variables {
            is_handwritten |= variable.trim() != variable.as_str();
            for (literal, expression) in split_at_expressions(variable) {
                is_handwritten |= literal.contains(['\'', '"', '\\']);
                tags.extend(list_tags(expression));
            }
        }

        let calls_encoder = |tag: &Tag<'_>| ENCODERS.iter().any(|name| tag.count_word(name) > 0);
        Self {
            has_encoder: tags.iter().any(calls_encoder),
            is_handwritten: is_handwritten || tags.iter().any(has_fragile_literal),
        }
    }
}

/// Returns whether `tag` may print a string literal that has a quote, a backslash or an outer blank.
fn has_fragile_literal(tag: &Tag<'_>) -> bool {
    tag.tokens.iter().enumerate().any(|(at, token)| {
        let unquoted = token.strip_prefix(['\'', '"']);
        let Some(literal) = unquoted.and_then(|rest| rest.strip_suffix(['\'', '"'])) else {
            return false;
        };
        let is_pattern = matches!(tag.tokens[..at], [.., function, "("]
            if SEARCHES.iter().any(|search| function.ends_with(*search)));

        // A backslash before a digit only refers to a group of a regular expression.
        let has_backslash = literal.match_indices('\\').any(|(at, _)| {
            let escaped = literal[at..].trim_start_matches('\\');
            !escaped.starts_with(|letter: char| letter.is_ascii_digit())
        });
        let is_fragile =
            has_backslash || literal.contains(['\'', '"']) || literal.trim() != literal;
        is_fragile && !is_pattern
    })
}

/// Returns `template` with marks around each tag.
pub(crate) fn mark_tags(template: &str) -> String {
    let mut marked = String::new();
    for (number, (literal, tag)) in split_at_expressions(template).into_iter().enumerate() {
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
    let parts = split_at_expressions(template);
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

/// Splits a template into its `{{ }}` tags, each with the text before it. The last tag is empty.
fn split_at_expressions(template: &str) -> Vec<(&str, &str)> {
    let mut parts = Vec::new();
    let mut end = 0;
    for tag in list_tags(template)
        .into_iter()
        .filter(|tag| !tag.is_statement)
    {
        parts.push((
            &template[end..tag.range.start],
            &template[tag.range.clone()],
        ));
        end = tag.range.end;
    }

    parts.push((&template[end..], ""));
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn braces_in_a_statement_a_comment_or_a_raw_block_are_no_tag() {
        for text in [
            "{% set start = '{{' %}{% set end = '}}' %}A=",
            "{# Each {{ needs its end. #}A=",
            "{% raw %}A={{ .Name }}{% endraw %}",
        ] {
            let template = format!("{text}{{{{ password }}}}\n");
            let expected = [(text, "{{ password }}"), ("\n", "")];
            assert_eq!(split_at_expressions(&template), expected);
        }
    }
}
