//! Improves the syntax errors for which a parser names neither the cause nor the line to correct.

use oxetcd_template::source::list_tags;

/// The statements of templates that always need an end.
const BLOCKS: [&str; 6] = ["for", "if", "macro", "call", "filter", "with"];

/// Returns the line and the message for an error that the template engine has reported at `line`.
pub(crate) fn explain_template(text: &str, line: usize, message: &str) -> (usize, String) {
    let is_about_blocks =
        message.contains("expected end of block") || message.contains("unknown statement end");
    if is_about_blocks && let Some((start, name)) = find_open_block(text) {
        return (
            start,
            format!("{{% {name} %}} is not closed; add {{% end{name} %}}"),
        );
    }

    let written = text.lines().nth(line.saturating_sub(1)).unwrap_or_default();
    let remedy = if !message.contains("unexpected character") {
        ""
    } else if written.contains('\u{a0}') {
        "; replace the no-break space with a plain one"
    } else if written.contains(['“', '”', '‘', '’']) {
        "; replace the typographic quotes with plain ones"
    } else {
        "; if the tag is for another program, put it into {% raw %}"
    };
    (line, format!("{message}{remedy}"))
}

/// Returns the line before a YAML error, if that line lacks its `: `. The parser fails only at the next setting.
pub(crate) fn find_missing_colon(text: &str, error_line: usize) -> Option<usize> {
    let previous = text.lines().nth(error_line.checked_sub(2)?)?;
    let is_setting = previous.starts_with(|first: char| first.is_ascii_alphabetic());
    let has_colon = previous.contains(": ") || previous.ends_with(':');
    (is_setting && !has_colon).then_some(error_line - 1)
}

/// Returns the line that lacks a closing `}` or `]`. The YAML parser fails only at the next setting.
pub(crate) fn find_open_bracket(text: &str, error_line: usize, cause: &str) -> Option<usize> {
    let (_, context) = cause.split_once("while parsing a flow ")?;
    let (_, position) = context.split_once(" at line ")?;
    let start: usize = position.split(' ').next()?.parse().ok()?;
    let opening = text.lines().nth(start.checked_sub(1)?)?;
    let failed = text
        .lines()
        .nth(error_line.checked_sub(1)?)
        .unwrap_or_default();

    // In a collection that is meant to span lines, the parser's line is the better one.
    let measure_indentation = |line: &str| line.len() - line.trim_start().len();
    let is_continued = opening.trim_end().ends_with(['{', '[', ','])
        || measure_indentation(failed) > measure_indentation(opening);
    if start >= error_line || is_continued {
        return None;
    }
    Some(start)
}

/// Returns the line and the name of the innermost statement that lacks its end.
fn find_open_block(text: &str) -> Option<(usize, &str)> {
    let mut open: Vec<(usize, &str)> = Vec::new();
    for tag in list_tags(text) {
        let name = tag.keyword().unwrap_or_default();
        match name.strip_prefix("end") {
            None if BLOCKS.contains(&name) => open.push((tag.line, name)),
            None | Some("set" | "block" | "raw") => {}
            // The engine has the right line for a misspelled or a surplus end.
            Some(ended) if !open.iter().any(|(_, begun)| *begun == ended) => return None,
            Some(ended) => {
                let innermost = open.pop()?;
                if innermost.1 != ended {
                    return Some(innermost);
                }
            }
        }
    }
    open.pop()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_in_a_comment_or_a_raw_block_opens_and_closes_nothing() {
        let text = "\n{% if a %}\n{# {% endif %} #}\n{% raw %}{% for %}{% endraw %}\n";
        assert_eq!(find_open_block(text), Some((2, "if")));
    }
}
