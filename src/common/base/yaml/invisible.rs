//! Finds the characters that look like correct white space in an editor, but that YAML reads differently.

use super::anchors::find_syntax_error;
use super::nesting::find_deep_nesting;
use super::node::{Node, Value};
use super::report::Position;

const TAB: &str = "the indentation has a tab; YAML allows only spaces";
const NO_BREAK_SPACE: &str = "the indentation has a no-break space; use plain spaces";
pub(super) const AFTER_COLON: &str = "a no-break space follows the colon; use a plain space";
const CARRIAGE_RETURN: &str =
    "a carriage return without a line feed is a line break in YAML; remove it";

/// A character that is probably a mistake.
pub struct Invisible {
    /// The line, counted by line feeds.
    pub line: usize,
    pub message: &'static str,
}

/// Returns the character that has probably caused the syntax error at `error`.
pub(super) fn find_cause(text: &str, error: Position) -> Option<Invisible> {
    // The parser notices most mistakes only at one of the next tokens.
    const LINES_ABOVE: usize = 2;

    // The parser counts each lone carriage return as a line, so that its line numbers run ahead of an editor's.
    let mut nearest = None;
    for (count, line) in list_lines_with_return(text).into_iter().enumerate() {
        let parser_line = line + count;
        if parser_line <= error.line && error.line <= parser_line + LINES_ABOVE {
            nearest = Some(Invisible {
                line,
                message: CARRIAGE_RETURN,
            });
        }
    }
    if nearest.is_some() {
        return nearest;
    }

    let line = text.lines().nth(error.line.checked_sub(1)?)?;
    let indentation = to_indentation(line);
    if indentation.contains('\t') && error.column <= indentation.len() {
        return Some(Invisible {
            line: error.line,
            message: TAB,
        });
    }

    let mut near = (1..=error.line)
        .zip(text.lines())
        .skip(error.line.saturating_sub(LINES_ABOVE + 1));
    if let Some((line, _)) = near.find(|(_, line)| line.contains(":\u{a0}")) {
        return Some(Invisible {
            line,
            message: AFTER_COLON,
        });
    }

    // A no-break space becomes part of a key, so the parser may fail many lines later. It is harmless in a block of
    // text, so name it only if plain spaces remove the error.
    let above = (1..=error.line).zip(text.lines());
    let (line, _) = above.filter(|(_, line)| has_no_break_space(line)).last()?;
    let repaired: String = text.split_inclusive('\n').map(to_plain_spaces).collect();
    let is_repaired = || {
        find_deep_nesting(&repaired).is_none()
            && find_syntax_error(repaired.as_bytes()).is_none_or(|at| at.line() > error.line)
    };
    let is_cause = line == error.line || is_repaired();
    is_cause.then_some(Invisible {
        line,
        message: NO_BREAK_SPACE,
    })
}

/// Lists the characters that have probably given valid YAML another meaning, at most one of each kind.
pub fn list_misread(text: &str, root: &Node) -> Vec<Invisible> {
    let indented = find_indented(root).map(|line| Invisible {
        line,
        message: NO_BREAK_SPACE,
    });
    let broken = list_lines_with_return(text).first().map(|&line| Invisible {
        line,
        message: CARRIAGE_RETURN,
    });
    indented.into_iter().chain(broken).collect()
}

/// Returns the line of the first key that begins with a no-break space, or of a list item that has become text by it.
fn find_indented(node: &Node) -> Option<usize> {
    if let Value::Scalar { text, plain: true } = &node.value {
        let is_item = has_no_break_space(text) && text.trim_start().starts_with("- ");
        return is_item.then_some(node.position.line);
    }

    let mut keys = node.pairs().iter().map(|(key, _)| key);
    let key = keys.find(|key| key.plain().is_some_and(has_no_break_space));
    let nested = node.children().find_map(find_indented);
    key.map(|key| key.position.line)
        .into_iter()
        .chain(nested)
        .min()
}

/// Lists the line of each lone carriage return, unless all lines of the text end that way.
fn list_lines_with_return(text: &str) -> Vec<usize> {
    if !text.contains('\n') {
        return Vec::new();
    }

    let lines = (1..).zip(text.lines());
    lines
        .flat_map(|(number, line)| line.matches('\r').map(move |_| number))
        .collect()
}

fn to_indentation(line: &str) -> &str {
    &line[..line.len() - line.trim_start().len()]
}

fn has_no_break_space(line: &str) -> bool {
    !to_indentation(line).is_ascii()
}

fn to_plain_spaces(line: &str) -> String {
    let indentation = to_indentation(line);
    indentation.replace(|letter: char| !letter.is_ascii(), " ") + &line[indentation.len()..]
}
